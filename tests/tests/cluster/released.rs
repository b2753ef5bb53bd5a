//! What an earlier release left still works: its data folder, its snapshot, and the commands, settings and protocol
//! that programs use. `scripts/fixtures.sh` wrote `tests/data/RELEASE` with the binary of that release.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use prost_reflect::{DescriptorPool, EnumDescriptor, MessageDescriptor, MethodDescriptor};
use quorate_rpc::proto;
use quorate_tests::cluster::{Cluster, Options, Process, run, start, until};
use serde_json::{Value, json};

use crate::backup::restored;

const RELEASES: [&str; 3] = ["0.1.0", "0.2.0", "0.3.0"];
/// The address under which the fixture's replica is a member.
const HOST: &str = "127.83.17.5";

fn fixture(release: &str, name: &str) -> PathBuf {
    Path::new("data").join(release).join(name)
}

fn lines(release: &str, name: &str) -> Vec<String> {
    let text = std::fs::read_to_string(fixture(release, name)).unwrap();
    text.lines().map(str::to_owned).collect()
}

/// Runs a program of the system and returns its output.
fn printed(program: &str, args: &[&str]) -> Vec<u8> {
    let output = std::process::Command::new(program).args(args).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{program} {args:?}: {output:?}");
    output.stdout
}

/// The replica of the fixture, started again in a copy of its data folder.
struct Successor {
    folder: tempfile::TempDir,
    process: Process,
}

impl Successor {
    fn start(release: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let place = folder.path().display().to_string();
        let packed = fixture(release, "cluster.tar.gz").display().to_string();
        printed("tar", &["-xzf", &packed, "-C", &place]);
        let args = [
            "server",
            "--data-dir",
            &format!("{place}/replica"),
            "--client-listen",
            &format!("{HOST}:13333"),
            "--peer-listen",
            &format!("{HOST}:13334"),
            "--health-listen",
            &format!("{HOST}:9091"),
            "--set",
            "quorate.peer.insecure=true",
            "--set",
            &format!("quorate.listen.etcd={HOST}:2379"),
            "--set",
            &format!("quorate.objectStore.url={place}/objects"),
        ]
        .map(str::to_owned);
        let process = start(&args, &folder.path().join("replica.log"));
        Self { folder, process }
    }

    /// Runs a command and returns the JSON that it prints; none when it fails.
    async fn json(&self, args: &[&str]) -> Option<Value> {
        let variables = [("QUORATE_ENDPOINTS", format!("{HOST}:13333"))];
        let output = run(&[args, &["-o", "json"]].concat(), &variables).await;
        let answer = serde_json::from_slice(&output.stdout).ok()?;
        output.status.success().then_some(answer)
    }
}

/// The values of these fields, which do not change by themselves.
fn kept(list: &Value, fields: &[&str]) -> Vec<Vec<Value>> {
    let list = list.as_array().unwrap().iter();
    list.map(|one| fields.iter().map(|field| one[field].clone()).collect())
        .collect()
}

/// The live segments. Dropped ones are deleted at some time, so they are left out.
fn alive(segments: &Value) -> Vec<Vec<Value>> {
    let fields = ["id", "state", "rows", "partition_id", "level", "channel"];
    let mut alive = kept(segments, &fields);
    alive.retain(|segment| segment[1] != "Dropped");
    alive
}

#[tokio::test]
async fn a_data_folder_of_an_earlier_release_opens_whole() {
    for release in RELEASES {
        check_data_directory(release).await;
    }
}

async fn check_data_directory(release: &str) {
    let before: Value =
        serde_json::from_slice(&std::fs::read(fixture(release, "answers.json")).unwrap()).unwrap();
    let mut successor = Successor::start(release);
    let segments = until("the replica leads again", async || {
        successor.json(&["segments", "list"]).await
    })
    .await;
    assert_eq!(alive(&segments), alive(&before["segments"]));
    let identity = successor.folder.path().join("replica/identity.json");
    until("the directory has the newest format", async || {
        let identity: Value = serde_json::from_slice(&std::fs::read(&identity).unwrap()).unwrap();
        (identity["format_version"] == 7).then_some(())
    })
    .await;
    for (name, args, fields) in [
        (
            "collections",
            vec!["collections", "list"],
            vec!["name", "channels", "fields", "created_at"],
        ),
        (
            "partitions",
            vec!["partitions", "list", "--collection", "docs"],
            vec!["id", "name"],
        ),
        (
            "indexes",
            vec!["index", "list"],
            vec!["id", "name", "params", "state", "indexed_rows"],
        ),
        (
            "annotations",
            vec!["meta", "list"],
            vec!["key", "value", "revision"],
        ),
        (
            "tokens",
            vec!["tokens", "list"],
            vec!["id", "name", "role", "expires_at"],
        ),
    ] {
        let after = successor.json(&args).await.unwrap();
        assert!(!after.as_array().unwrap().is_empty(), "{name}");
        assert_eq!(
            kept(&after, &fields),
            kept(&before[name], &fields),
            "{name}"
        );
    }
    let own = successor.json(&["collections", "show", "docs"]).await;
    assert_eq!(
        own.unwrap()["properties"],
        before["collection"]["properties"]
    );

    // Keys of etcd's clients, with their revisions and leases.
    let range = json!({"key": "ay8=", "range_end": "azA="}).to_string();
    let url = format!("http://{HOST}:2379/v3/kv/range");
    let keys = printed("curl", &["--silent", "--fail", &url, "--data", &range]);
    let keys: Value = serde_json::from_slice(&keys).unwrap();
    assert_eq!(keys["kvs"].as_array().unwrap().len(), 90);
    assert_eq!(keys["kvs"], before["keys"]["kvs"]);
    if let Some(length) = before["large_value_bytes"].as_u64() {
        let range = json!({"key": "bGFyZ2U="}).to_string();
        let large = printed("curl", &["--silent", "--fail", &url, "--data", &range]);
        let large: Value = serde_json::from_slice(&large).unwrap();
        // Zeros, in Base64.
        assert!(large["kvs"][0]["value"] == "AAAA".repeat(length as usize / 3));
    }

    // Each row is still where the state says.
    let objects = successor.folder.path().join("objects");
    let verify = [
        "verify",
        "data/pandas.parquet",
        "--collection",
        "docs",
        "--partition",
        "old",
        "--delete-fraction",
        "0.1",
        "--object-store",
        objects.to_str().unwrap(),
    ];
    let verified = successor.json(&verify).await;
    assert!(verified.is_some(), "rows are missing or wrong");
    // The next release's replica has the same address.
    successor.process.kill().await.unwrap();
}

#[tokio::test]
async fn a_snapshot_of_an_earlier_release_is_restored_whole() {
    for release in RELEASES {
        check_restore(release, &format!("data/{release}/state.snapshot")).await;
    }
}

#[tokio::test]
async fn an_archive_of_an_earlier_release_is_restored_whole() {
    // 0.1.0 had no archive.
    for release in &RELEASES[1..] {
        let target = tempfile::tempdir().unwrap();
        let (packed, place) = (
            fixture(release, "backup.tar.gz"),
            target.path().to_str().unwrap(),
        );
        printed("tar", &["-xzf", packed.to_str().unwrap(), "-C", place]);
        check_restore(release, &format!("{place}/backup")).await;
    }
}

async fn check_restore(release: &str, source: &str) {
    check_restored(release, &restored(1, source).await).await;
    let mut options = Options::new(1, 0).set("dataCoord.enableCompaction", false);
    if Path::new(source).is_dir() {
        options = options.set("quorate.snapshot.target", source);
    }
    let running = Cluster::waiting(options).await;
    let output = running.restore_into(&[source]).await;
    assert!(output.status.success(), "{output:?}");
    check_restored(release, &running).await;
}

async fn check_restored(release: &str, cluster: &Cluster) {
    let before: Value =
        serde_json::from_slice(&std::fs::read(fixture(release, "answers.json")).unwrap()).unwrap();
    let segments = cluster.json(&["segments", "list"]).await;
    assert_eq!(alive(&segments), alive(&before["segments"]));
    let indexes = cluster.json(&["index", "list"]).await;
    let fields = ["id", "name", "params", "indexed_rows"];
    assert_eq!(kept(&indexes, &fields), kept(&before["indexes"], &fields));
    assert_eq!(cluster.get("fixture").await.unwrap().value, b"of a release");
}

#[tokio::test]
async fn every_command_of_an_earlier_release_has_its_options() {
    for release in RELEASES {
        check_commands(release).await;
    }
}

async fn check_commands(release: &str) {
    for line in lines(release, "commands.txt") {
        let (command, options) = line.split_once(':').unwrap();
        let args: Vec<&str> = command.split_whitespace().chain(["--help"]).collect();
        let output = run(&args, &[]).await;
        let help = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{command}: {output:?}");
        let words: Vec<&str> = help
            .split(|c: char| c.is_whitespace() || ",[]=".contains(c))
            .collect();
        for option in options.split_whitespace() {
            assert!(words.contains(&option), "{command} {option}: {help}");
        }
    }
}

#[tokio::test]
async fn a_settings_file_of_an_earlier_release_is_accepted() {
    for release in RELEASES {
        check_settings(release).await;
    }
}

async fn check_settings(release: &str) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("quorate.yaml");
    let settings = lines(release, "settings.tsv");
    let settings = settings.iter().map(|line| line.split_once('\t').unwrap());
    // A value in brackets is a description of a setting that was not set.
    let given: Vec<_> = settings
        .filter(|(_, value)| !value.starts_with('('))
        .collect();
    assert!(given.len() > 50);
    let text: String = given
        .iter()
        .map(|(key, value)| format!("{key}: \"{value}\"\n"))
        .collect();
    std::fs::write(&file, text).unwrap();
    let file = file.to_str().unwrap();
    let checked = run(&["config", "check", file], &[]).await;
    assert!(checked.status.success(), "{checked:?}");
    let shown = run(&["config", "show", "--config", file, "-o", "json"], &[]).await;
    let shown: Value = serde_json::from_slice(&shown.stdout).unwrap();
    let shown: BTreeMap<_, _> = shown
        .as_array()
        .unwrap()
        .iter()
        .map(|setting| (setting["key"].as_str().unwrap(), &setting["value"]))
        .collect();
    for (key, value) in given {
        assert_eq!(*shown[key], value, "{key}");
    }
}

/// What determines the bytes and the JSON form of each field, by its number.
fn fields(message: &MessageDescriptor) -> BTreeMap<u32, String> {
    let fields = message.fields().map(|field| {
        let form = format!(
            "{} {:?} {:?}",
            field.name(),
            field.cardinality(),
            field.kind()
        );
        (field.number(), form)
    });
    fields.collect()
}

fn values(one: &EnumDescriptor) -> BTreeMap<i32, String> {
    let values = one.values();
    values
        .map(|value| (value.number(), value.name().to_owned()))
        .collect()
}

fn form(method: &MethodDescriptor) -> String {
    format!(
        "{} {} {} {}",
        method.input().full_name(),
        method.is_client_streaming(),
        method.output().full_name(),
        method.is_server_streaming()
    )
}

#[test]
fn the_protocol_of_an_earlier_release_is_still_spoken() {
    for release in RELEASES {
        check_protocol(release);
    }
}

fn check_protocol(release: &str) {
    let packed = fixture(release, "protocol.gz").display().to_string();
    let before = printed("gzip", &["-dc", &packed]);
    let before = DescriptorPool::decode(before.as_slice()).unwrap();
    let after = proto::descriptor_pool();
    for message in before.all_messages() {
        let name = message.full_name();
        let now = after.get_message_by_name(name).expect(name);
        let now = fields(&now);
        for (number, field) in fields(&message) {
            assert_eq!(now.get(&number), Some(&field), "{name}, field {number}");
        }
    }
    for one in before.all_enums() {
        let name = one.full_name();
        let now = values(&after.get_enum_by_name(name).expect(name));
        for (number, value) in values(&one) {
            assert_eq!(now.get(&number), Some(&value), "{name}, value {number}");
        }
    }
    let methods = before.services().flat_map(|service| {
        let methods: Vec<_> = service.methods().collect();
        methods
    });
    for method in methods {
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let now = proto::method(&path).expect(&path);
        assert_eq!(form(&now), form(&method), "{path}");
    }
}
