//! Generates self-signed certificates, as etcd does for `--auto-tls` and `--peer-auto-tls`.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::SystemTime;

use quorate_rpc::socket::unix_path;
use quorate_rpc::tls::Certificate;
use rcgen::{CertificateParams, DnType, KeyPair};
use time::{Duration, OffsetDateTime};

/// A certificate is replaced at startup once it has fewer days left, which is when its alarm begins.
const RENEW_DAYS: i64 = 30;

fn write(path: &Path, text: &str) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path.parent().unwrap_or(path))?;
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Creates a certificate for the host of `address` and for loopback, unless a valid one exists.
pub(super) fn ensure((cert, key): (&Path, &Path), address: &str, years: u32) -> io::Result<()> {
    let is_valid = |found: Vec<Certificate>| {
        found
            .first()
            .is_some_and(|it| it.days_left(SystemTime::now()) > RENEW_DAYS)
    };
    if key.exists() && Certificate::read(cert).is_ok_and(is_valid) {
        return Ok(());
    }
    let host = address
        .rsplit_once(':')
        .filter(|_| unix_path(address).is_none())
        .map(|(host, _)| host.trim_matches(['[', ']']));
    let names: Vec<String> = host
        .into_iter()
        .chain(["localhost", "127.0.0.1", "::1"])
        .map(str::to_owned)
        .collect();
    let mut params = CertificateParams::new(names).map_err(io::Error::other)?;
    params
        .distinguished_name
        .push(DnType::CommonName, "Quorate self-signed");
    params.not_before = OffsetDateTime::now_utc() - Duration::hours(1);
    params.not_after = params.not_before + Duration::days(365 * i64::from(years));
    let pair = KeyPair::generate().map_err(io::Error::other)?;
    let certificate = params.self_signed(&pair).map_err(io::Error::other)?;
    // An old certificate must never be left beside the new key.
    if cert.exists() {
        fs::remove_file(cert)?;
    }
    write(key, &pair.serialize_pem())?;
    write(cert, &certificate.pem())?;
    tracing::info!(file = %cert.display(), "generated a self-signed certificate");
    Ok(())
}
