//! `quorate certs`: generates certificates for replicas and clients.

mod issued;

use std::path::PathBuf;

use serde::Serialize;

use crate::answer::{CommandOutput, TableColumn, format_table};
use crate::certs::{Authority, CertificateFiles};
use crate::context::Context;
use crate::error::CliError;

#[derive(Debug, clap::Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<issued::Command>,
    /// Output directory. If it contains a CA from an earlier run, that CA signs the new certificates
    #[arg(long, value_name = "DIR", required = true)]
    out: Option<PathBuf>,
    /// Give each holder a directory with ca.pem, cert.pem and key.pem, for --tls-dir and quorate.tls.certsDir
    #[arg(long)]
    per_holder: bool,
    /// Host names or IP addresses of the replicas; each gets a certificate
    #[arg(long, value_delimiter = ',', value_name = "HOST,…")]
    hosts: Vec<String>,
    /// Additional names or addresses (SANs) for every replica certificate, for example 127.0.0.1
    #[arg(long, value_delimiter = ',', value_name = "NAME,…")]
    names: Vec<String>,
    /// Number of client certificates to generate, named client-1, client-2, …
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=1000))]
    clients: u16,
    /// Generate a client certificate with this name; can be repeated
    #[arg(long = "client", value_name = "NAME")]
    named_clients: Vec<String>,
    /// Validity of the certificates, in years
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(i32).range(1..=25))]
    years: i32,
}

/// This file exists during a run, and after a run that was interrupted.
const RUNNING: &str = ".making-certificates";

#[derive(Debug, Serialize)]
struct MadeView {
    name: String,
    role: &'static str,
    cert: String,
    key: String,
}

impl Args {
    fn has_holders(&self) -> bool {
        !self.hosts.is_empty() || self.clients > 0 || !self.named_clients.is_empty()
    }
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    match &args.command {
        Some(_) if args.has_holders() => Err(CliError::usage(
            "--hosts, --clients and --client only generate certificates",
        )),
        Some(command) => issued::run(context, command, args.out.as_deref()).await,
        None => generate(&args),
    }
}

fn generate(args: &Args) -> Result<CommandOutput, CliError> {
    let Some(out) = args.out.as_deref().filter(|_| args.has_holders()) else {
        return Err(CliError::usage(
            "specify at least one of --hosts, --clients and --client",
        ));
    };
    let clients: Vec<String> = (1..=args.clients)
        .map(|number| format!("client-{number}"))
        .chain(args.named_clients.iter().cloned())
        .collect();
    for name in args.hosts.iter().chain(&clients) {
        check_name(name)?;
    }
    let authority = Authority::open(out, args.years)?.per_holder(args.per_holder);
    let is_there = |name: &&String| authority.paths(name).cert.exists();
    let kept: Vec<&String> = args.hosts.iter().chain(&clients).filter(is_there).collect();
    let running = out.join(RUNNING);
    // Checked before anything is made, so that a second run changes nothing. An interrupted run is continued.
    if let Some(name) = kept.first()
        && !running.exists()
    {
        return Err(CliError::failed(anyhow::anyhow!(
            "a certificate for {name} already exists: {}",
            authority.paths(name).cert.display()
        ))
        .hint("existing files are never overwritten; move the files or omit this name"));
    }
    std::fs::write(&running, "")?;
    let mut made = Vec::new();
    for host in args.hosts.iter().filter(|name| !is_there(name)) {
        made.push(view(authority.replica(host, &args.names)?, "replica"));
    }
    for client in clients.iter().filter(|name| !is_there(name)) {
        made.push(view(authority.client(client)?, "client"));
    }
    std::fs::remove_file(&running)?;
    let columns = [
        TableColumn::Text("name"),
        TableColumn::Text("role"),
        TableColumn::Text("certificate"),
        TableColumn::Text("key"),
    ];
    let rows = made.iter().map(|made| {
        vec![
            made.name.clone(),
            made.role.to_owned(),
            made.cert.clone(),
            made.key.clone(),
        ]
    });
    let ca = authority.ca().display().to_string();
    let expires = authority.expires().to_string();
    let mut text = format!(
        "{}\n\nvalid until {expires}\nCA          {ca} (needed by all replicas and clients; keep its key off \
         the replicas)",
        format_table(&columns, rows)
    );
    if !kept.is_empty() {
        let names: Vec<&str> = kept.iter().map(|name| name.as_str()).collect();
        text.push_str(&format!(
            "\nkept from an earlier, interrupted run: {}",
            names.join(", ")
        ));
    }
    let value = serde_json::json!({
        "ca": ca, "made": made, "kept": kept, "valid_until": expires,
    });
    CommandOutput::new(&value, text)
}

fn view(made: CertificateFiles, role: &'static str) -> MadeView {
    MadeView {
        name: made.name,
        role,
        cert: made.cert.display().to_string(),
        key: made.key.display().to_string(),
    }
}

/// Names become file names.
fn check_name(name: &str) -> Result<(), CliError> {
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':');
    if name.is_empty() || name.starts_with(['.', '-']) || !name.chars().all(good) {
        return Err(CliError::usage(format!(
            "{name:?} is not a valid host or client name; do not include a port"
        )));
    }
    if matches!(name, "ca" | "ca-key") {
        return Err(CliError::usage("the name ca is reserved for the CA"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(out: &std::path::Path, hosts: &[&str], clients: u16) -> Args {
        Args {
            command: None,
            per_holder: false,
            out: Some(out.to_owned()),
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            names: Vec::new(),
            clients,
            named_clients: Vec::new(),
            years: 5,
        }
    }

    #[test]
    fn hosts_are_added_later_and_never_twice() {
        let dir = tempfile::tempdir().unwrap();
        let first = generate(&args(dir.path(), &["a.example", "10.0.0.1"], 1)).unwrap();
        assert_eq!(first.json["made"].as_array().unwrap().len(), 3);
        generate(&args(dir.path(), &["b.example"], 0)).unwrap();
        let error = generate(&args(dir.path(), &["c.example", "a.example"], 0)).unwrap_err();
        assert!(error.to_string().contains("a.example"), "{error}");
        assert!(!dir.path().join("c.example.pem").exists());
    }

    #[test]
    fn an_interrupted_run_is_repeated_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        generate(&args(dir.path(), &["a", "b"], 1)).unwrap();
        let made = std::fs::read(dir.path().join("a.pem")).unwrap();
        // As if the run had been killed at `b`.
        std::fs::write(dir.path().join(RUNNING), "").unwrap();
        std::fs::remove_file(dir.path().join("b.pem")).unwrap();
        std::fs::remove_file(dir.path().join("client-1.pem")).unwrap();
        std::fs::remove_file(dir.path().join("client-1-key.pem")).unwrap();
        let again = generate(&args(dir.path(), &["a", "b"], 1)).unwrap();
        assert_eq!(again.json["kept"], serde_json::json!(["a"]));
        assert_eq!(again.json["made"].as_array().unwrap().len(), 2);
        assert_eq!(std::fs::read(dir.path().join("a.pem")).unwrap(), made);
        assert!(generate(&args(dir.path(), &["a", "b"], 1)).is_err());
    }

    #[test]
    fn a_name_that_is_no_host_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        for host in ["", "../x", "a/b", "ca", "-x", "a b"] {
            assert!(generate(&args(dir.path(), &[host], 0)).is_err(), "{host}");
        }
        assert!(generate(&args(dir.path(), &[], 0)).is_err());
    }
}
