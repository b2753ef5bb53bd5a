//! Generates a cluster's CA, and one certificate for each replica and client.
//!
//! The CA key stays in the output directory so that certificates can be added later. The CA's name and extensions never
//! change, so certificates signed later verify against the original CA certificate.
//!
//! Files are written atomically, each key before its certificate, and are never overwritten. An interrupted run can
//! therefore be repeated: it reuses a key that has no certificate yet.

use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_rpc::TlsFiles;
use quorate_rpc::tls::{Certificate, PEER_NAME, key_id, read_pem};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, date_time_ymd,
};
use time::{Date, OffsetDateTime};

use crate::error::CliError;

/// Years the authority's certificate is valid.
const AUTHORITY_YEARS: i32 = 30;
const CA_CERT: &str = "ca.pem";
const CA_KEY: &str = "ca-key.pem";
/// End of the names of files that are being written.
const UNFINISHED: &str = ".unfinished";

/// Makes certificates in a directory.
pub struct Authority {
    folder: PathBuf,
    issuer: Issuer<'static, KeyPair>,
    expires: OffsetDateTime,
    per_holder: bool,
}

/// Files of one party.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// Host or client.
    pub name: String,
    /// Its certificate.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

fn failed(doing: &str) -> impl Fn(rcgen::Error) -> CliError {
    move |error| CliError::failed(error).context(format!("cannot {doing}"))
}

/// Writes a new file, whole or not at all, with these permissions.
fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), CliError> {
    let write = || -> std::io::Result<()> {
        let mut file = tempfile::Builder::new()
            .prefix(".")
            .suffix(UNFINISHED)
            .permissions(Permissions::from_mode(mode))
            .tempfile_in(path.parent().unwrap_or(Path::new(".")))?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        Ok(())
    };
    write().map_err(|error| {
        let taken = error.kind() == std::io::ErrorKind::AlreadyExists;
        let failure = CliError::failed(error).context(format!("cannot write {}", path.display()));
        if taken {
            failure
                .hint("existing files are never overwritten; move the file or choose another --out")
        } else {
            failure
        }
    })
}

/// Removes what interrupted runs were writing.
fn remove_unfinished(folder: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().ends_with(UNFINISHED) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn prepare(folder: &Path) -> Result<(), CliError> {
    std::fs::create_dir_all(folder)
        .and_then(|()| remove_unfinished(folder))
        .map_err(|error| {
            CliError::failed(error)
                .context(format!("cannot use the directory {}", folder.display()))
        })
}

/// The key in a file; a new one when there is none.
fn key_at(path: &Path) -> Result<KeyPair, CliError> {
    if !path.exists() {
        let key = KeyPair::generate().map_err(failed("generate a key"))?;
        write_new(path, &key.serialize_pem(), 0o600)?;
        return Ok(key);
    }
    let text = read_pem(path).map_err(CliError::failed)?;
    KeyPair::from_pem(&text).map_err(|error| {
        CliError::failed(error)
            .context(format!("cannot use the key in {}", path.display()))
            .hint("if no certificate was issued for this key, delete the file and try again")
    })
}

/// The same day and time, this many years from now.
fn in_years(years: i32) -> OffsetDateTime {
    years_after(SystemTime::now().into(), years)
}

fn years_after(from: OffsetDateTime, years: i32) -> OffsetDateTime {
    let year = from.year() + years;
    // 29 February has its anniversary a day earlier.
    from.replace_year(year)
        .or_else(|_| (from - Duration::from_secs(24 * 3600)).replace_year(year))
        .unwrap_or(from)
}

/// Names the subject, and makes it valid from a day that is past on every clock.
fn issue_to(params: &mut CertificateParams, name: &str, expires: OffsetDateTime) {
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date_time_ymd(2024, 1, 1);
    params.not_after = expires;
}

/// What the authority is called and may do; the same every time.
fn authority_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    let expires = in_years(AUTHORITY_YEARS);
    issue_to(&mut params, "Quorate cluster authority", expires);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// When the certificate of a key expires. During a CA rotation, the file has several.
fn expiry(path: &Path, key: &KeyPair) -> Result<OffsetDateTime, CliError> {
    let id = key_id(&key.subject_public_key_info());
    let found = Certificate::read(path).map_err(CliError::failed)?;
    let Some(Certificate { expires, .. }) = found.into_iter().find(|it| it.key_id == id) else {
        let problem = anyhow::anyhow!("{CA_KEY} is not the key of {}", path.display());
        return Err(CliError::failed(problem)
            .hint("put the certificate and the key of one CA into this directory"));
    };
    OffsetDateTime::from_unix_timestamp(expires)
        .map_err(|error| CliError::failed(error).context(format!("cannot use {}", path.display())))
}

impl Authority {
    /// The directory's authority; a new one if it has none. What it signs is valid for this many years, but
    /// no longer than the authority itself.
    pub fn open(folder: &Path, years: i32) -> Result<Self, CliError> {
        prepare(folder)?;
        let (cert, key) = (folder.join(CA_CERT), folder.join(CA_KEY));
        if cert.exists() && !key.exists() {
            let missing = anyhow::anyhow!(
                "{} exists, but {} is missing",
                cert.display(),
                key.display()
            );
            return Err(CliError::failed(missing).hint(
                "put the CA key back next to its certificate, or choose another --out to create a new CA",
            ));
        }
        let key = key_at(&key)?;
        if !cert.exists() {
            // With the same key and name, it also verifies what was signed before the old one was lost.
            let made = authority_params()
                .self_signed(&key)
                .map_err(failed("generate the CA certificate"))?;
            write_new(&cert, &made.pem(), 0o644)?;
        }
        Ok(Self {
            folder: folder.to_owned(),
            expires: in_years(years).min(expiry(&cert, &key)?),
            issuer: Issuer::new(authority_params(), key),
            per_holder: false,
        })
    }

    /// Selects whether each holder gets a directory with all files that it needs.
    #[must_use]
    pub fn per_holder(self, per_holder: bool) -> Self {
        Self { per_holder, ..self }
    }

    /// The authority's certificate, which all clients and replicas need.
    pub fn ca(&self) -> PathBuf {
        self.folder.join(CA_CERT)
    }

    /// The last day on which the certificates it makes are valid.
    pub fn expires(&self) -> Date {
        self.expires.date()
    }

    /// A replica's certificate: for its host, for these further names and addresses, and for its role as a replica.
    pub fn replica(&self, host: &str, further: &[String]) -> Result<CertificateFiles, CliError> {
        let mut names = vec![host.to_owned(), PEER_NAME.to_owned()];
        for name in further {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        let usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        self.make(host, names, usages)
    }

    /// A client's certificate. It names no host, so it is valid for none.
    pub fn client(&self, name: &str) -> Result<CertificateFiles, CliError> {
        self.make(name, Vec::new(), vec![ExtendedKeyUsagePurpose::ClientAuth])
    }

    fn make(
        &self,
        name: &str,
        names: Vec<String>,
        usages: Vec<ExtendedKeyUsagePurpose>,
    ) -> Result<CertificateFiles, CliError> {
        let mut params = CertificateParams::new(names).map_err(|error| {
            CliError::usage(format!("{name:?} is not a valid certificate name: {error}"))
        })?;
        issue_to(&mut params, name, self.expires);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;
        let made = self.paths(name);
        if let Some(directory) = made.cert.parent().filter(|_| self.per_holder) {
            prepare(directory)?;
            if !directory.join(CA_CERT).exists() {
                write_new(
                    &directory.join(CA_CERT),
                    &read_pem(&self.ca()).map_err(CliError::failed)?,
                    0o644,
                )?;
            }
        }
        let key = key_at(&made.key)?;
        let cert = params
            .signed_by(&key, &self.issuer)
            .map_err(failed("sign a certificate"))?;
        write_new(&made.cert, &cert.pem(), 0o644)?;
        Ok(made)
    }

    /// Where the files of a party are.
    pub fn paths(&self, name: &str) -> CertificateFiles {
        CertificateFiles::of(&self.folder, name, self.per_holder)
    }
}

impl CertificateFiles {
    pub(crate) fn of(folder: &Path, name: &str, per_holder: bool) -> Self {
        // Colons of IPv6 addresses have no place in file names.
        let file = name.replace(':', "_");
        let [cert, key, _] = TlsFiles::NAMES;
        let [cert, key] = match per_holder {
            true => [cert, key].map(|it| folder.join(&file).join(it)),
            false => [".pem", "-key.pem"].map(|it| folder.join(format!("{file}{it}"))),
        };
        Self {
            name: name.to_owned(),
            cert,
            key,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use quorate_rpc::{ClientTls, ServerTls, TlsFiles};

    use super::*;

    fn files(authority: &Authority, made: &CertificateFiles) -> TlsFiles {
        TlsFiles {
            cert: Some(made.cert.clone()),
            key: Some(made.key.clone()),
            ca: Some(authority.ca()),
        }
    }

    #[test]
    fn replicas_can_be_peers_and_clients_cannot() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::open(dir.path(), 5).unwrap();
        let replica = authority
            .replica("host-1", &["127.0.0.1".to_owned()])
            .unwrap();
        let client = authority.client("client-1").unwrap();
        assert!(ServerTls::for_peers(&files(&authority, &replica)).is_ok());
        assert!(ServerTls::for_peers(&files(&authority, &client)).is_err());
        assert!(ClientTls::from_files(&files(&authority, &client)).is_ok());
    }

    #[test]
    fn nothing_is_overwritten_and_keys_are_for_their_owner() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::open(dir.path(), 5).unwrap();
        let made = authority.replica("host-1", &[]).unwrap();
        let before = std::fs::read(&made.key).unwrap();
        let error = authority.replica("host-1", &[]).unwrap_err().to_string();
        assert!(error.contains("host-1.pem"), "{error}");
        assert_eq!(std::fs::read(&made.key).unwrap(), before);
        for key in [made.key, dir.path().join(CA_KEY)] {
            let mode = std::fs::metadata(key).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
    }

    /// Parties that have only the first certificate must trust what is signed later.
    #[test]
    fn the_stored_key_signs_what_the_first_certificate_vouches_for() {
        let dir = tempfile::tempdir().unwrap();
        let first = Authority::open(dir.path(), 5).unwrap();
        let ca = std::fs::read(first.ca()).unwrap();
        let one = first.replica("host-1", &[]).unwrap();
        let later = Authority::open(dir.path(), 5).unwrap();
        assert_eq!(std::fs::read(later.ca()).unwrap(), ca);
        let two = later.replica("host-2", &[]).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let server = ServerTls::for_peers(&files(&first, &one)).unwrap();
            let connections = quorate_rpc::tls::incoming(listener, Some(server), "test");
            let options = quorate_rpc::ChannelOptions {
                tls: Some(ClientTls::for_peers(&files(&later, &two)).unwrap()),
                ..Default::default()
            };
            let serving = tokio::spawn(
                quorate_rpc::channel::server(&options)
                    .add_routes(tonic::service::Routes::default())
                    .serve_with_incoming(connections),
            );
            let connected = quorate_rpc::channel::connect(&address, &options).await;
            assert!(connected.is_ok(), "{:?}", connected.err());
            serving.abort();
        });
    }

    /// Wherever a run was interrupted, the next one continues from there, and all files fit together.
    #[test]
    fn an_interrupted_run_is_gone_on_with() {
        let dir = tempfile::tempdir().unwrap();
        let whole = Authority::open(dir.path(), 5).unwrap();
        let made = whole.replica("host-1", &[]).unwrap();
        let order = [dir.path().join(CA_KEY), whole.ca(), made.key, made.cert];
        for come_to in 1..order.len() {
            let left = tempfile::tempdir().unwrap();
            std::fs::write(left.path().join(".Xy12.unfinished"), "-----BEGIN").unwrap();
            for file in &order[..come_to] {
                std::fs::copy(file, left.path().join(file.file_name().unwrap())).unwrap();
            }
            let authority = Authority::open(left.path(), 5).unwrap();
            let made = authority.replica("host-1", &[]).unwrap();
            assert!(ServerTls::for_peers(&files(&authority, &made)).is_ok());
            assert_eq!(std::fs::read_dir(left.path()).unwrap().count(), order.len());
        }
    }

    #[test]
    fn an_authority_without_its_key_is_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::open(dir.path(), 5).unwrap().ca();
        std::fs::remove_file(dir.path().join(CA_KEY)).unwrap();
        let before = std::fs::read(&ca).unwrap();
        let error = Authority::open(dir.path(), 5).err().unwrap().to_string();
        assert!(error.contains(CA_KEY), "{error}");
        assert_eq!(std::fs::read(&ca).unwrap(), before);
    }

    #[test]
    fn the_key_must_belong_to_one_of_the_trusted_cas() {
        let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [own, other] = [&old, &new]
            .map(|dir| read_pem(&Authority::open(dir.path(), 5).unwrap().ca()).unwrap());
        for (trusted, is_usable) in [(other.clone(), false), (other + &own, true)] {
            std::fs::write(old.path().join(CA_CERT), trusted).unwrap();
            assert_eq!(Authority::open(old.path(), 5).is_ok(), is_usable);
        }
    }

    #[test]
    fn years_are_years() {
        let after = |year, month, day, years| years_after(date_time_ymd(year, month, day), years);
        assert_eq!(after(2026, 12, 21, 1), date_time_ymd(2027, 12, 21));
        assert_eq!(after(2028, 2, 29, 1), date_time_ymd(2029, 2, 28));
        assert_eq!(after(2028, 2, 29, 4), date_time_ymd(2032, 2, 29));
        // No certificate outlives the authority that signed it.
        let dir = tempfile::tempdir().unwrap();
        let (short, long) = (1, AUTHORITY_YEARS + 5);
        let short = Authority::open(dir.path(), short).unwrap().expires();
        let long = Authority::open(dir.path(), long).unwrap();
        assert!(short < long.expires());
        assert_eq!(
            long.expires(),
            expiry(&long.ca(), long.issuer.key()).unwrap().date()
        );
    }
}
