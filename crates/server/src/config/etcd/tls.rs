//! Translates etcd's TLS flags. As in etcd, those of a port without TLS are ignored, except for authentication.

use std::path::Path;

use super::given::Given;
use super::network::{LISTEN_CLIENT, LISTEN_PEER};
use super::{Result, Translation, fail};

const CLIENT_FLAGS: [(&str, &str); 8] = [
    ("--cert-file", "cert"),
    ("--key-file", "key"),
    ("--trusted-ca-file", "ca"),
    ("--client-crl-file", "crl"),
    ("--client-cert-allowed-hostname", "allowedHosts"),
    ("--client-cert-allowed-cn", "commonNames"),
    ("--client-cert-file", "outgoing.cert"),
    ("--client-key-file", "outgoing.key"),
];

const PEER_FLAGS: [(&str, &str); 7] = [
    ("--peer-cert-file", "cert"),
    ("--peer-key-file", "key"),
    ("--peer-trusted-ca-file", "ca"),
    ("--peer-crl-file", "crl"),
    ("--peer-cert-allowed-hostname", "allowedHosts"),
    ("--peer-client-cert-file", "outgoing.cert"),
    ("--peer-client-key-file", "outgoing.key"),
];

const PROTOCOL_FLAGS: [(&str, &str); 4] = [
    ("--cipher-suites", "cipherSuites"),
    ("--tls-min-version", "minVersion"),
    ("--tls-max-version", "maxVersion"),
    ("--self-signed-cert-validity", "selfSignedYears"),
];

/// Maps flags to the keys of one section of settings.
fn map(
    given: &Given,
    has_tls: bool,
    flags: &[(&'static str, &str)],
    section: &str,
    out: &mut Translation,
) {
    for (flag, key) in flags {
        match given.get(flag) {
            Some(value) if has_tls => out.set(flag, &format!("quorate.{section}.{key}"), value),
            Some(_) => out.ignored.push(flag),
            None => {}
        }
    }
}

fn require(given: &Given, flags: &[&str], by: &str) -> Result<()> {
    match flags.iter().find(|flag| given.get(flag).is_none()) {
        Some(missing) => fail(format!("{by} requires {missing}")),
        None => Ok(()),
    }
}

/// Generates a certificate where etcd does, so that the one of a member that is taken over stays in use.
fn self_signed(flag: &'static str, side: &str, data_dir: &Path, out: &mut Translation) {
    out.set(flag, &format!("quorate.{side}.tls.selfSigned"), true);
    for file in ["cert", "key"] {
        let path = data_dir.join(format!("fixtures/{side}/{file}.pem"));
        out.set(flag, &format!("quorate.{side}.tls.{file}"), path.display());
    }
}

/// Translates the flags for the client and metrics URLs, which share a certificate.
pub(super) fn clients(
    given: &Given,
    clients_have_tls: bool,
    metrics_have_tls: bool,
    data_dir: &Path,
    out: &mut Translation,
) -> Result<()> {
    const AUTH: &str = "--client-cert-auth";
    let has_tls = clients_have_tls || metrics_have_tls;
    if has_tls && given.is_set("--auto-tls")? && given.get("--cert-file").is_none() {
        self_signed("--auto-tls", "client", data_dir, out);
    } else if clients_have_tls {
        require(given, &["--cert-file", "--key-file"], "an https client URL")?;
    } else if metrics_have_tls && require(given, &["--cert-file", "--key-file"], "").is_err() {
        // etcd's text, which deployers look up.
        return fail(
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
                .to_owned(),
        );
    }
    if given.is_set(AUTH)? {
        if !has_tls {
            return fail(format!(
                "{AUTH} has no effect without TLS; use https in {LISTEN_CLIENT}"
            ));
        }
        require(given, &["--trusted-ca-file"], AUTH)?;
    } else if has_tls {
        out.set(AUTH, "quorate.access.certificateUsers", false);
    }
    map(given, has_tls, &CLIENT_FLAGS, "client.tls", out);
    let any_tls = has_tls
        || given
            .get(LISTEN_PEER)
            .is_some_and(|urls| urls.contains("s://"));
    map(given, any_tls, &PROTOCOL_FLAGS, "tls", out);
    Ok(())
}

/// Translates the flags for the peer URLs.
pub(super) fn peers(
    given: &Given,
    has_tls: bool,
    data_dir: &Path,
    out: &mut Translation,
) -> Result<()> {
    const NAMES: &str = "--peer-cert-allowed-cn";
    const AUTO: &str = "--peer-auto-tls";
    let authenticates = given.is_set("--peer-client-cert-auth")?
        || given
            .get(NAMES)
            .or(given.get("--peer-cert-allowed-hostname"))
            .is_some();
    map(given, has_tls, &PEER_FLAGS, "peer.tls", out);
    if !has_tls {
        if authenticates {
            return fail(format!(
                "peer certificates cannot be checked without TLS; use https in {LISTEN_PEER}"
            ));
        }
        out.set(LISTEN_PEER, "quorate.peer.insecure", true);
    } else if given.is_set(AUTO)? && given.get("--peer-cert-file").is_none() {
        if authenticates || given.get("--peer-trusted-ca-file").is_some() {
            return fail(format!(
                "peer certificates cannot be checked with {AUTO}; use --peer-cert-file and \
                 --peer-key-file"
            ));
        }
        self_signed(AUTO, "peer", data_dir, out);
    } else {
        require(
            given,
            &["--peer-cert-file", "--peer-key-file"],
            "an https peer URL",
        )?;
        if authenticates {
            require(
                given,
                &["--peer-trusted-ca-file"],
                "checking peer certificates",
            )?;
        } else if given.get("--peer-trusted-ca-file").is_none() {
            // As in etcd, any client is then a peer.
            out.set(LISTEN_PEER, "quorate.peer.tls.unverified", true);
            return Ok(());
        }
        out.set(
            NAMES,
            "quorate.peer.tls.commonNames",
            given.get(NAMES).unwrap_or("*"),
        );
    }
    Ok(())
}
