//! Every command, as a script meets it: with exit code 3 if no replica responds, and 2 when it was typed wrong.

use std::collections::VecDeque;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_quorate");
const SAMPLE: &str = "../../tests/data/sample.parquet";

/// What each command needs, and its exit code when no replica is there. None: it starts servers.
pub(crate) const COMMANDS: &[(&str, &str, Option<i32>)] = &[
    ("status", "", Some(3)),
    ("init", "--members 127.0.0.1:1=NOBODY", Some(3)),
    ("member list", "", Some(3)),
    (
        "member apply",
        "--members 127.0.0.1:1=NOBODY --dry-run",
        Some(3),
    ),
    ("member add", "127.0.0.1:1=127.0.0.1:2", Some(3)),
    ("member promote", "1", Some(3)),
    ("member update", "1 127.0.0.1:1=127.0.0.1:2", Some(3)),
    ("member relocate", "127.0.0.1:1=NOBODY", Some(3)),
    ("member remove", "1", Some(3)),
    ("leader transfer", "", Some(3)),
    ("tokens create", "--role reader --name a", Some(3)),
    ("tokens list", "", Some(3)),
    ("tokens revoke", "a", Some(3)),
    ("whoami", "", Some(3)),
    ("events", "", Some(3)),
    ("history", "--since 30m segments", Some(3)),
    ("audit", "", Some(3)),
    ("console", "--no-browser", Some(3)),
    ("debug", "FOLDER/debug.json", Some(3)),
    ("certs", "--out FOLDER/certs --hosts a", Some(0)),
    ("certs list", "FOLDER/none", Some(1)),
    ("certs revoke", "FOLDER/none", Some(1)),
    ("collections create", "c --field id:int64:primary", Some(3)),
    ("collections list", "", Some(3)),
    ("collections show", "c", Some(3)),
    ("collections set", "c collection.ttl.seconds=60", Some(3)),
    ("collections unset", "c collection.ttl.seconds", Some(3)),
    ("collections drop", "c", Some(3)),
    ("collections restore", "c", Some(3)),
    ("partitions create", "p --collection c", Some(3)),
    ("partitions list", "--collection c", Some(3)),
    ("partitions drop", "p --collection c", Some(3)),
    ("partitions restore", "p --collection c", Some(3)),
    ("segments list", "", Some(3)),
    ("segments show", "1", Some(3)),
    ("segments abandon", "1", Some(3)),
    ("watch", "", Some(3)),
    ("channels list", "", Some(3)),
    ("channels show", "c", Some(3)),
    ("nodes list", "", Some(3)),
    ("nodes drain", "1", Some(3)),
    ("nodes undrain", "1", Some(3)),
    ("flush", "--collection c", Some(3)),
    ("compact", "--collection c", Some(3)),
    ("compactions list", "", Some(3)),
    ("compactions plan", "", Some(3)),
    ("index create", "--collection c --field f", Some(3)),
    ("index list", "", Some(3)),
    ("index show", "i --collection c", Some(3)),
    ("index drop", "i --collection c", Some(3)),
    ("index restore", "i --collection c", Some(3)),
    (
        "search",
        "--collection c --query SAMPLE --object-store FOLDER",
        Some(3),
    ),
    ("gc run", "", Some(3)),
    ("gc plan", "", Some(3)),
    ("gc adopt", "", Some(3)),
    ("gc pause", "", Some(3)),
    ("gc resume", "", Some(3)),
    ("clock hold", "", Some(3)),
    ("clock count", "", Some(3)),
    ("clock take-back", "", Some(3)),
    ("check", "", Some(3)),
    ("doctor", "", Some(3)),
    ("keys", "", Some(3)),
    ("snapshot save", "FOLDER/snapshot", Some(3)),
    ("snapshot list", "FOLDER", Some(0)),
    ("snapshot status", "FOLDER/absent", Some(1)),
    (
        "snapshot restore",
        "FOLDER/absent --data-dir FOLDER/data --name a --initial-cluster a=127.0.0.1:1=127.0.0.1:2",
        Some(1),
    ),
    ("snapshot verify", "FOLDER/absent", Some(1)),
    ("snapshot adopt", "", Some(3)),
    ("snapshot keygen", "FOLDER/backup.key", Some(0)),
    ("recover", "--data-dir FOLDER/absent", Some(1)),
    ("migrate etcd", "--from NOBODY", Some(3)),
    ("migrate milvus", "--dry-run", Some(3)),
    ("inspect", "FOLDER/absent", Some(1)),
    ("meta put", "k v", Some(3)),
    ("meta get", "k", Some(3)),
    ("meta cas", "k v --absent", Some(3)),
    ("meta list", "", Some(3)),
    ("ingest", "SAMPLE --collection c", Some(3)),
    (
        "verify",
        "SAMPLE --collection c --object-store FOLDER",
        Some(3),
    ),
    ("delete", "--collection c --ids 1", Some(3)),
    ("server", "", None),
    ("etcd", "", None),
    ("sidecar", "", None),
    ("config check", "", Some(0)),
    ("config show", "", Some(0)),
    ("config reload", "", Some(3)),
    ("datanode", "", None),
    ("dev", "", None),
    ("demo", "", None),
    ("completions", "bash", Some(0)),
    ("man", "", Some(0)),
    ("version", "", Some(0)),
];

pub(crate) fn quorate(words: &str) -> Command {
    let mut command = Command::new(BINARY);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("QUORATE_") {
            command.env_remove(name);
        }
    }
    command
        .args(words.split_whitespace())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Fills in the placeholders of [`COMMANDS`].
pub(crate) fn arguments(words: &str, endpoint: &str, folder: &std::path::Path) -> String {
    words
        .replace("NOBODY", endpoint)
        .replace("SAMPLE", SAMPLE)
        .replace("FOLDER", &folder.display().to_string())
}

fn assert_ended(words: &str, output: &Output, code: i32) {
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{words}: {text}");
    assert!(
        code == 0 || !output.stdout.is_empty() || text.contains("error"),
        "{words} ends without a word"
    );
    assert!(!text.contains("panicked"), "{words}: {text}");
    // No replica got a request that changes something.
    assert!(!text.contains("may have been applied"), "{words}: {text}");
}

/// One file of variables is enough for all containers.
#[test]
fn replicas_read_the_variable_of_the_object_store() {
    let shown = quorate("config show -o json")
        .env("QUORATE_OBJECT_STORE", "s3://bucket/prefix")
        .output()
        .unwrap();
    let settings: serde_json::Value = serde_json::from_slice(&shown.stdout).unwrap();
    let mut settings = settings.as_array().unwrap().iter();
    let url = settings.find(|setting| setting["key"] == "quorate.objectStore.url");
    let url = url.unwrap();
    assert_eq!(url["value"], "s3://bucket/prefix");
    assert_eq!(url["from"], "QUORATE_OBJECT_STORE");
}

#[test]
fn a_replica_advertises_an_address_that_its_certificate_has() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path().display();
    let warnings = |name: &str| {
        let certs = format!("certs --out {at} --hosts {name}");
        assert!(quorate(&certs).output().unwrap().status.success());
        let checked = quorate("config check")
            .env("QUORATE_ADVERTISE_CLIENT", "pod.namespace:1, pod:1")
            .env("QUORATE_CLIENT_TLS_CERT", format!("{at}/{name}.pem"))
            .env("QUORATE_CLIENT_TLS_KEY", format!("{at}/{name}-key.pem"))
            .output()
            .unwrap();
        String::from_utf8([checked.stdout, checked.stderr].concat()).unwrap()
    };
    for name in ["pod", "pod.namespace"] {
        let text = warnings(name);
        assert!(!text.contains("is not valid for"), "{text}");
    }
    let text = warnings("other");
    assert!(text.contains("is not valid for pod.namespace,"), "{text}");
}

#[test]
fn variables_are_trimmed_and_empty_ones_are_unset() {
    let mut command = quorate("version");
    command.env("QUORATE_TIMEOUT", "2s\r");
    command.env("QUORATE_TLS_CA", "");
    assert_ended("version", &command.output().unwrap(), 0);

    // The data node gets past its variables, and stops at the missing certificate.
    let mut command = quorate("datanode");
    command.env("QUORATE_DATANODE_LISTEN", "127.0.0.1:0\r");
    command.env("QUORATE_DATANODE_HEALTH_LISTEN", "");
    command.env("QUORATE_DATANODE_TLS", "true\r");
    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("requires a certificate"), "{error}");
}

#[test]
fn config_check_recognizes_an_environment_file() {
    let words = "config check ../../cluster/config/datanode-1.env";
    let output = quorate(words).output().unwrap();
    assert_ended(words, &output, 1);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("not a replica's configuration"), "{text}");
}

#[test]
fn exit_codes_are_those_of_the_manual() {
    let folder = tempfile::tempdir().unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let nobody = listener.local_addr().unwrap().to_string();
    drop(listener);
    let mut commands = COMMANDS.iter().filter_map(|(name, rest, code)| {
        let code = (*code)?;
        let words = arguments(&format!("{name} {rest}"), &nobody, folder.path());
        let command = quorate(&words)
            .env("QUORATE_ENDPOINTS", &nobody)
            .env("QUORATE_TIMEOUT", "1")
            .spawn();
        Some((words, command.unwrap(), code))
    });
    // A few at a time: all at once can keep one from the CPU until its time is up.
    let mut running: VecDeque<_> = commands.by_ref().take(6).collect();
    while let Some((words, command, code)) = running.pop_front() {
        assert_ended(&words, &command.wait_with_output().unwrap(), code);
        running.extend(commands.next());
    }
}

#[test]
fn a_command_ends_with_its_own_code_when_nobody_can_be_told() {
    let full = || std::fs::File::options().write(true).open("/dev/full");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let nobody = listener.local_addr().unwrap();
    drop(listener);
    let unanswered = format!("status --endpoints {nobody} --timeout 1");
    for (words, code) in [
        (unanswered.as_str(), 3),
        ("collections list --endpoints nowhere:port", 2),
        ("server --config /nowhere.yaml", 2),
    ] {
        let status = quorate(words).stderr(full().unwrap()).status().unwrap();
        assert_eq!(status.code(), Some(code), "{words}");
    }
}

#[test]
fn a_wrong_command_line_ends_every_command_with_code_2() {
    for (name, rest, _) in COMMANDS {
        let words = format!("{name} {rest} --no-such-option");
        assert_ended(&words, &quorate(&words).output().unwrap(), 2);
    }
}

#[test]
fn no_command_is_missing_here() {
    fn add(command: &clap::Command, path: &str, names: &mut Vec<String>) {
        // Those that are hidden are in quorate-lab.
        let shown = command.get_subcommands();
        for command in shown.filter(|command| !command.is_hide_set()) {
            let path = format!("{path} {}", command.get_name());
            if command.is_subcommand_required_set() || command.is_subcommand_negates_reqs_set() {
                add(command, &path, names);
            }
            if !command.is_subcommand_required_set() {
                names.push(path.trim().to_owned());
            }
        }
    }
    let mut names = Vec::new();
    add(&quorate::command(), "", &mut names);
    let mut listed: Vec<&str> = COMMANDS.iter().map(|(name, ..)| *name).collect();
    names.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, names);
}

#[test]
fn a_man_page_has_own_options_first_then_examples_and_exit_codes() {
    let folder = tempfile::tempdir().unwrap();
    let words = format!("man --out {}", folder.path().display());
    assert_ended(&words, &quorate(&words).output().unwrap(), 0);
    let page = std::fs::read_to_string(folder.path().join("quorate-doctor.1")).unwrap();
    let parts = [
        "no\\-files",
        "GLOBAL OPTIONS",
        "endpoints",
        "EXAMPLES",
        "EXIT STATUS",
    ];
    let rest = parts
        .iter()
        .try_fold(&*page, |rest, part| Some(rest.split_once(part)?.1));
    assert!(rest.is_some(), "{page}");
}

/// This binary in a directory of its own, with nothing on the `PATH`.
fn alone(folder: &std::path::Path, words: &str) -> Command {
    let binary = folder.join("quorate");
    std::fs::hard_link(BINARY, &binary).unwrap();
    let mut command = Command::new(binary);
    command.args(words.split_whitespace()).env("PATH", "");
    command
}

#[test]
fn soak_and_bench_are_run_by_the_program_beside_this_one() {
    for words in [
        "soak --minutes 1 --endpoints a:1",
        "-o json bench api --replicas 1",
        "bench --help",
    ] {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let lab = folder.path().join("quorate-lab");
        std::fs::write(&lab, "#!/bin/sh\necho \"$@\"\nexit 7\n").unwrap();
        std::fs::set_permissions(&lab, Permissions::from_mode(0o755)).unwrap();
        let output = alone(folder.path(), words).output().unwrap();
        assert_eq!(output.status.code(), Some(7), "{words}: {output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), words);
    }
}

#[test]
fn without_that_program_soak_and_bench_say_where_it_is() {
    for words in ["soak", "bench api"] {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let output = alone(folder.path(), words).output().unwrap();
        assert_ended(words, &output, 1);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(said.lines().count(), 1, "{said}");
        assert!(said.contains("quorate-lab"), "{said}");
    }
}

#[test]
fn the_version_is_the_second_word_and_the_commit_follows() {
    let version = env!("CARGO_PKG_VERSION");
    for words in ["--version", "version"] {
        let output = quorate(words).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        let begin = format!("quorate {version} (commit ");
        assert!(said.starts_with(&begin), "{said}");
    }
    let output = quorate("version -o json").output().unwrap();
    let said: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(said["version"], version);
    assert!(said.as_object().unwrap().contains_key("commit"), "{said}");
}
