//! Every command that needs a cluster, against every kind of first-contact mistake.

mod servers;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

use futures::{StreamExt, stream};
use quorate_local_cluster::Cluster;

use crate::commands::{COMMANDS, arguments, quorate};
use servers::{Servers, free_address, options};

/// The `--timeout` for mistakes. It is longer than [`PATIENCE`], so a command that retries a mistake fails the test.
const TIMEOUT: &str = "600";
const PATIENCE: Duration = Duration::from_secs(120);
/// Most of a command's time is waiting.
const AT_A_TIME: usize = 12;

/// Commands that [`COMMANDS`] does not run against a cluster.
const MORE_COMMANDS: [(&str, &str); 3] = [
    ("config show", "--collection c"),
    (
        "datanode",
        "--listen 127.0.0.1:0 --object-store FOLDER/objects",
    ),
    (
        "sidecar",
        "--etcd-listen 127.0.0.1:0 --datacoord-listen 127.0.0.1:0 --health-listen 127.0.0.1:0",
    ),
];

/// One command for each way to connect. In the quick suite, only these run the variants of each kind of mistake.
const REPRESENTATIVE: &[&str] = &[
    "collections create",
    "datanode",
    "doctor",
    "ingest",
    "init",
    "sidecar",
    "snapshot save",
    "status",
    "watch",
];

/// Commands that change the cluster with their first request.
const WRITING: &[&str] = &[
    "check",
    "clock count",
    "collections create",
    "datanode",
    "gc pause",
    "init",
    "leader transfer",
    "member add",
    "member remove",
    "meta put",
    "nodes drain",
    "snapshot save",
    "tokens create",
];

/// Commands that need only the methods of every release, or list missing ones as not checked.
const FOR_EVERY_RELEASE: &[&str] = &[
    "config reload",
    "console",
    "datanode",
    "debug",
    "doctor",
    "member apply",
    "member list",
    "member relocate",
    "migrate etcd",
    "sidecar",
    "status",
    "whoami",
];

/// One row of the table.
struct Case {
    endpoint: String,
    options: String,
    /// Parts of the error, which has exit code 1. For an outage there are none, and the exit code is 3.
    says: Vec<String>,
    applies_to: fn(&str) -> bool,
    /// The main case of its kind, which every command runs in the quick suite.
    is_main: bool,
}

impl Case {
    fn new(endpoint: impl ToString, says: &[&str]) -> Self {
        Self {
            endpoint: endpoint.to_string(),
            options: String::new(),
            says: says.iter().map(|&part| part.to_owned()).collect(),
            applies_to: |_| true,
            is_main: false,
        }
    }

    /// Servers wait for a cluster without a limit.
    fn outage(endpoint: impl ToString) -> Self {
        Self::new(endpoint, &[]).only(|name| !matches!(name, "datanode" | "sidecar"))
    }

    /// The sidecar has no TLS options and no credentials.
    fn with(self, options: impl ToString) -> Self {
        let options = options.to_string();
        Self { options, ..self }.only(|name| name != "sidecar")
    }

    fn only(self, applies_to: fn(&str) -> bool) -> Self {
        Self { applies_to, ..self }
    }

    fn main(self) -> Self {
        Self {
            is_main: true,
            ..self
        }
    }

    /// Runs a command, and returns what is wrong with its result.
    async fn check(&self, words: &str, folder: &Path) -> Option<String> {
        let is_outage = self.says.is_empty();
        let words = format!(
            "{} {}",
            arguments(words, &self.endpoint, folder),
            self.options
        );
        let mut command = tokio::process::Command::from(quorate(&words));
        command.env("QUORATE_ENDPOINTS", &self.endpoint);
        command.env("QUORATE_TIMEOUT", if is_outage { "1" } else { TIMEOUT });
        let running = tokio::time::timeout(PATIENCE, command.kill_on_drop(true).output());
        let line = format!("quorate {words} (at {})", self.endpoint);
        let Ok(output) = running.await else {
            return Some(format!("{line} did not exit"));
        };
        let output = output.unwrap();
        let is_right = match is_outage {
            true => output.status.code() == Some(3),
            false => self.is_diagnosed(&output),
        };
        (!is_right).then(|| format!("{line}: expected {:?}, got {output:?}", self.says))
    }

    fn is_diagnosed(&self, output: &Output) -> bool {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let errors: Vec<_> = stderr
            .lines()
            .filter(|it| it.starts_with("error:"))
            .collect();
        output.status.code() == Some(1)
            && output.stdout.is_empty()
            && matches!(errors[..], [error] if self.says.iter().all(|it| error.contains(it)))
    }
}

fn wrong_servers(at: &Servers) -> Vec<Case> {
    let (ports, health) = (at.open.ports(0), &["the health port", "pass "]);
    let client = format!("client address, {}", ports.client);
    let lacks_method = |name: &str| !FOR_EVERY_RELEASE.contains(&name);
    vec![
        Case::new(ports.etcd(), &["is the etcd port of a Quorate", &client])
            .with("")
            .main(),
        Case::new(at.guarded.ports(0).etcd(), &["is the etcd port"]).with(""),
        Case::new(&at.sidecar, &["is the etcd port", &client]).with(""),
        Case::new(&at.datacoord, &["is the DataCoord port", "13333"]).with(""),
        Case::new(ports.peer, &["is the peer port", "pass "]),
        Case::new(at.tls.ports(0).peer, &["is the peer port"]).with(at.certificate("client")),
        Case::new(ports.health, health),
        Case::new(ports.health, health).with(at.ca()),
        Case::new(at.open.data_node_address(0), &["is a data node", "pass "]),
        Case::new(&at.http, &["is an HTTP server", "pass "]),
        Case::new(&at.milvus, &["is Milvus", "pass "]),
        Case::new(&at.etcd, &["is etcd 3.", "pass "]).main(),
        Case::new(&at.older, &["earlier release", "upgrade"])
            .only(lacks_method)
            .main(),
        Case::new(&at.older_etcd_port, &["is the etcd port", "13333"]).with(""),
        Case::new(&at.older_etcd_port, &["earlier release"]).only(|name| name == "sidecar"),
    ]
}

/// `prefix` begins the names of the TLS options that the advice must use.
fn wrong_tls(at: &Servers, prefix: &str) -> Vec<Case> {
    let (ca, cert) = (format!("{prefix}ca"), format!("{prefix}cert"));
    let [tls, plain, misnamed, expired] =
        [&at.tls, &at.open, &at.misnamed, &at.expired].map(|it| it.ports(0).client);
    let client = at.certificate("client");
    let cases = [
        Case::new(tls, &["requires TLS", &ca]).with("").main(),
        Case::new(plain, &["does not speak TLS", &ca])
            .with(at.ca())
            .main(),
        Case::new(tls, &["unknown CA", &ca])
            .with(at.other_ca())
            .main(),
        Case::new(tls, &["requires a client certificate", &cert]).with(at.ca()),
        Case::new(tls, &["rejected our certificate", &cert]).with(at.certificate("expired")),
        Case::new(misnamed, &["host name, only for elsewhere"]).with(&client),
        Case::new(expired, &["has expired", "renew"]).with(&client),
    ];
    let renamed = |case: Case| Case {
        options: case.options.replace("--tls-", prefix),
        ..case
    };
    cases.map(renamed).into()
}

fn wrong_credentials(at: &Servers) -> Vec<Case> {
    let guarded = at.guarded.ports(0).client;
    let case = |says| Case::new(guarded, &[says, "--token-file"]);
    let beside_outage = format!("{guarded},{}", free_address());
    vec![
        case("has no token").with("").main(),
        case("has expired").with(at.token("expired")).main(),
        case("unknown token").with(at.token("unknown")),
        case("is a reader")
            .with(at.token("reader"))
            .only(|name| WRITING.contains(&name)),
        case("is a reader")
            .with(at.token("prefix"))
            .only(|name| !name.starts_with("keys") && !matches!(name, "whoami" | "sidecar")),
        Case::new(guarded, &["cannot log in as reader", "--user"])
            .with("--user reader --password wrong")
            .only(|name| !matches!(name, "datanode" | "sidecar")),
        Case::new(beside_outage, &["has no token"]).only(|name| {
            !matches!(
                name,
                "init" | "member apply" | "member relocate" | "sidecar"
            )
        }),
    ]
}

/// The commands that exit with 3 without a cluster, with their optional subcommands. Another test keeps [`COMMANDS`]
/// complete.
fn commands() -> Vec<(String, String)> {
    let listed = COMMANDS.iter().filter(|(.., code)| *code == Some(3));
    let listed = listed.map(|(name, rest, _)| (*name, *rest));
    let (root, mut all) = (quorate::command(), Vec::new());
    for (name, rest) in listed.chain(MORE_COMMANDS) {
        all.push((name.to_owned(), format!("{name} {rest}")));
        let command = name
            .split(' ')
            .try_fold(&root, |at, it| at.find_subcommand(it));
        for inner in command.unwrap().get_subcommands() {
            let name = format!("{name} {}", inner.get_name());
            all.push((name.clone(), format!("{name} key")));
        }
    }
    all
}

async fn check_all(
    cases: &[Case],
    commands: &[(String, String)],
    includes: fn(&Case, &str) -> bool,
) {
    let (folder, mut runs) = (tempfile::tempdir().unwrap(), Vec::new());
    for case in cases {
        let is_run = |name: &str| (case.applies_to)(name) && includes(case, name);
        let before = runs.len();
        let commands = commands.iter().filter(|(name, _)| is_run(name));
        runs.extend(commands.map(|(_, words)| case.check(words, folder.path())));
        assert!(runs.len() > before, "no command for {:?}", case.says);
    }
    let results: Vec<_> = stream::iter(runs)
        .buffer_unordered(AT_A_TIME)
        .collect()
        .await;
    let problems: Vec<_> = results.into_iter().flatten().collect();
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

async fn check_table(includes: fn(&Case, &str) -> bool) {
    let at = Servers::start().await;
    let mut cases = vec![
        Case::outage(&at.silent),
        Case::outage(at.closed_etcd_port()),
    ];
    cases.extend(wrong_servers(&at));
    cases.extend(wrong_tls(&at, "--tls-"));
    cases.extend(wrong_credentials(&at));
    check_all(&cases, &commands(), includes).await;
}

#[tokio::test]
async fn every_command_diagnoses_every_kind_of_mistake() {
    check_table(|case, name| case.is_main || REPRESENTATIVE.contains(&name)).await;
}

/// In the slow suite: it starts over 2,000 processes.
#[tokio::test]
async fn every_command_diagnoses_every_variant_of_every_mistake() {
    check_table(|_, _| true).await;
}

#[tokio::test]
async fn commands_that_read_from_etcd_advise_their_own_options() {
    let at = Servers::start().await;
    let ports = at.open.ports(0);
    let mut cases = wrong_tls(&at, "--etcd-");
    cases.extend([
        Case::new(ports.health, &["the health port", "2379) to --from"]),
        Case::new(&at.milvus, &["is Milvus", "2379) to --from"]),
    ]);
    let migrate = format!("migrate etcd --endpoints {}", ports.client);
    let commands =
        ["doctor", "keys", &migrate].map(|it| (it.to_owned(), format!("{it} --from NOBODY")));
    check_all(&cases, &commands, |_, _| true).await;

    // etcdctl's names apply to whichever server the command reads.
    let etcdctl = at
        .certificate("client")
        .replace("--tls-ca", "--cacert")
        .replace("--tls-", "--");
    let case = Case::new(at.misnamed.ports(0).client, &["host name"])
        .with(etcdctl + " --dial-timeout 30s");
    let status = (
        "status".to_owned(),
        "endpoint status --cluster --command-timeout 5m -w json".to_owned(),
    );
    check_all(&[case], &[&commands[..2], &[status]].concat(), |_, _| true).await;

    // One wrong endpoint beside a right one is named, and is no outage.
    let both = format!("{},{}", ports.health, ports.client);
    let list = ("list".to_owned(), "collections list".to_owned());
    check_all(
        &[Case::new(&both, &["the health port"])],
        &[list],
        |_, _| true,
    )
    .await;
    let output = quorate(&format!("status --serving --endpoints {both}"))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(
        text.contains("is the health port") && !text.contains("DOWN"),
        "{text}"
    );
}

#[tokio::test]
async fn a_port_serves_the_metrics_or_says_where_they_are() {
    let cluster = Cluster::start(options(0)).await.unwrap();
    let ports = cluster.ports(0);
    for (port, says) in [
        (ports.etcd(), "# HELP"),
        (ports.client, "use the health port"),
        (ports.peer, "use the health port"),
    ] {
        let (mut tcp, mut page) = (TcpStream::connect(port).unwrap(), String::new());
        tcp.set_read_timeout(Some(PATIENCE)).unwrap();
        tcp.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        tcp.read_to_string(&mut page).unwrap();
        assert!(page.contains(says), "{page}");
    }
}

#[test]
fn an_outage_says_what_was_found() {
    // A label of this length is rejected without asking a name server.
    let unresolvable = format!("{}:13333", "a".repeat(64));
    for (endpoint, says) in [
        (free_address(), "nothing listens"),
        (unresolvable, "does not resolve"),
    ] {
        let words = format!("collections list --timeout 3 --endpoints {endpoint}");
        let output = quorate(&words).output().unwrap();
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(says),
            "{output:?}"
        );
    }
}

#[test]
fn guesses_get_advice() {
    for (words, says) in [
        ("backup", "quorate snapshot save"),
        ("restore file", "quorate snapshot restore"),
        ("-o json alarm list", "`quorate status` lists the alarms"),
        (
            "member restore",
            "unrecognized subcommand 'restore'\n\n  tip: some similar",
        ),
        ("status --insecure-skip-tls-verify=true", "always verified"),
        ("status --password secret", "requires --user"),
    ] {
        let output = quorate(words).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(says),
            "{output:?}"
        );
    }
}
