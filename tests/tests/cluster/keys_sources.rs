//! `keys`, `doctor` and `migrate etcd` with `--from` and `--from-file`, and the values that `keys show` recognizes.

use std::io::Write;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::{Cluster, Options, run};
use serde_json::{Value, json};

use crate::etcd_user::{User, start};
use crate::keys::{column, put};

/// See `tests/data/README.md`.
const OF_ETCD: &str = "data/etcd-3.5.snapshot";

/// The output of a command that must need no cluster, or its exit code and error.
async fn offline(args: &[&str]) -> Result<Value, (i32, String)> {
    let output = run(&[args, &["-o", "json"]].concat(), &[]).await;
    match output.status.code().unwrap() {
        0 => Ok(serde_json::from_slice(&output.stdout).unwrap()),
        code => Err((code, String::from_utf8(output.stderr).unwrap())),
    }
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn write(directory: &Path, name: &str, bytes: &[u8]) -> String {
    let path = directory.join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, bytes).unwrap();
    path.display().to_string()
}

async fn etcd_snapshot(user: &User) -> Vec<u8> {
    let parts = user.maintenance().snapshot(api::SnapshotRequest {}).await;
    let (mut parts, mut file) = (parts.unwrap().into_inner(), Vec::new());
    while let Some(part) = parts.message().await.unwrap() {
        file.extend(part.blob);
    }
    file
}

/// Removes what depends on the source or on time.
fn comparable(mut output: Value) -> Value {
    const VARYING: [&str; 9] = [
        "source",
        "store",
        "quotas",
        "age_ms",
        "at_ms",
        "growth_seconds",
        "keys_growth",
        "bytes_growth",
        "remaining_seconds",
    ];
    match &mut output {
        Value::Object(fields) => {
            fields.retain(|name, _| !VARYING.contains(&name.as_str()) && name != "client");
            fields
                .values_mut()
                .for_each(|it| *it = comparable(it.take()));
        }
        Value::Array(items) => items.iter_mut().for_each(|it| *it = comparable(it.take())),
        _ => {}
    }
    output
}

async fn filled() -> (Cluster, User) {
    let (cluster, token) = start(Options::new(1, 0), false).await;
    let user = User::new(&cluster, 0, &token);
    // More than the first pages hold.
    for number in 0..70 {
        let key = format!("app/{}/{number}", ["a", "b", "b", "c:d"][number % 4]);
        put(&user, key.as_bytes(), &vec![b'v'; number]).await;
    }
    put(&user, b"\xff\xff", b"last").await;
    for lease in [9, 8] {
        user.grant(lease).await.unwrap();
        user.put(&format!("lock/{lease}"), lease).await.unwrap();
    }
    (cluster, user)
}

#[tokio::test]
async fn every_source_shows_what_the_cluster_shows() {
    let (mut cluster, user) = filled().await;
    let directory = tempfile::tempdir().unwrap();
    let commands: [&[&str]; 6] = [
        &[],
        &["app/b/"],
        &["list"],
        &["list", "app/b/", "--start", "2", "--limit", "20"],
        &["locks"],
        &["show", "app/a/4", "--value"],
    ];
    let mut expected = Vec::new();
    for command in commands {
        expected.push(comparable(
            cluster.json(&[&["keys"], command].concat()).await,
        ));
    }
    let check = async |source: [&str; 2]| {
        for (command, expected) in commands.iter().zip(&expected) {
            let shown = offline(&[&["keys"], *command, &source].concat())
                .await
                .unwrap();
            assert!(
                shown["source"]["name"]
                    .as_str()
                    .unwrap()
                    .ends_with(source[1])
            );
            assert_eq!(&comparable(shown), expected, "{command:?} {source:?}");
        }
    };
    let etcd = write(
        directory.path(),
        "etcd.gz",
        &gzip(&etcd_snapshot(&user).await),
    );
    let own = directory.path().join("own").display().to_string();
    cluster.json(&["snapshot", "save", &own]).await;
    check(["--from", &cluster.etcd_endpoints()[0]]).await;
    check(["--from-file", &etcd]).await;
    check(["--from-file", &own]).await;

    let (code, error) = offline(&["migrate", "etcd", "--from-file", &own])
        .await
        .unwrap_err();
    assert!(
        code == 1 && error.contains("quorate snapshot restore"),
        "{error}"
    );
    let data = cluster.folder().join("replica-1").display().to_string();
    let (_, error) = offline(&["keys", "--from-file", &data]).await.unwrap_err();
    assert!(error.contains("--endpoints"), "{error}");
    cluster.kill_replica(0).await;
    let stopped = offline(&["keys", "--from-file", &data]).await.unwrap();
    assert_eq!(
        stopped["source"]["name"],
        format!("Quorate data directory {data}")
    );
}

#[tokio::test]
async fn from_is_an_endpoint_or_where_a_list_begins() {
    let (cluster, user) = filled().await;
    let etcd = &cluster.etcd_endpoints()[0];
    for name in ["b0", "c:7", "b,x"] {
        let old = cluster.cli(&["keys", "list", "app/", "--from", name]).await;
        let new = cluster
            .cli(&["keys", "list", "app/", "--start", name])
            .await;
        assert!(old.status.success() && old.stdout == new.stdout, "{old:?}");
        assert!(String::from_utf8(old.stderr).unwrap().contains("--start"));
    }
    let listed = offline(&["keys", "--from", etcd, "list", "app/", "--from=b0"]).await;
    assert_eq!(column(&listed.unwrap()["entries"], "name"), json!(["c:d/"]));
    let (code, error) = offline(&["keys", "writers", "--from", etcd])
        .await
        .unwrap_err();
    assert!(
        code == 2 && error.contains("only a running Quorate"),
        "{error}"
    );

    put(&user, b"app/a/4", b"second").await;
    let shown = offline(&["keys", "show", "app/a/4", "--from", etcd])
        .await
        .unwrap();
    assert_eq!(column(&shown["revisions"], "value_bytes"), json!([6, 4]));
}

#[tokio::test]
async fn an_etcd_file_has_revisions_and_may_be_a_data_directory() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = std::fs::read(OF_ETCD).unwrap();
    write(
        directory.path(),
        "member/snap/db",
        &snapshot[..snapshot.len() - 32],
    );
    for path in [OF_ETCD, directory.path().to_str().unwrap()] {
        let keys =
            async |args: &[&str]| offline(&[&["keys", "--from-file", path], args].concat()).await;
        let usage = keys(&[]).await.unwrap();
        let store = &usage["store"];
        assert_eq!(
            json!([
                store["keys"],
                store["revision"],
                store["compacted_revision"]
            ]),
            json!([43, 52, 47])
        );
        assert_eq!(store["bytes"], usage["total"]["bytes"]);
        assert_eq!(usage["largest_keys"][0]["key"], "large");
        assert_eq!(
            keys(&["leases"]).await.unwrap()["leases"][0]["first_key"],
            "leased"
        );
        let deleted = keys(&["show", "k/06", "--value", "--revision", "47"])
            .await
            .unwrap();
        assert_eq!(
            column(&deleted["revisions"], "is_deletion"),
            json!([true, false])
        );
        assert!(deleted["value"].is_string());
        let (_, error) = keys(&["show", "a", "--value", "--revision", "3"])
            .await
            .unwrap_err();
        assert!(error.contains("compacted"), "{error}");
    }
}

#[tokio::test]
async fn every_command_names_what_it_cannot_read() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name, bytes: &[u8]| write(directory.path(), name, bytes);
    let compressed = gzip(&std::fs::read(OF_ETCD).unwrap());
    let tar = [&[0; 257][..], b"ustar"].concat();
    for (path, problem) in [
        (file("empty", b""), "is an empty file"),
        (file("dump", b"{\"kvs\": []}"), "is a text file"),
        (file("a.zst", b"\x28\xb5\x2f\xfd"), "zstd file; decompress"),
        (
            file("a.tgz", &gzip(&tar)),
            "tar archive, compressed with gzip; extract",
        ),
        (
            file("cut.gz", &compressed[..compressed.len() - 9]),
            "gzip file is truncated",
        ),
        (file("0.wal", &[1, 0]), "WAL; pass etcd's data directory"),
        (file("other", &[1, 0]), "neither an etcd database"),
        ("data/sample.parquet".to_owned(), "is a Parquet file"),
        ("data/archive-1".to_owned(), "is a Quorate backup"),
        ("data".to_owned(), "without an etcd database"),
        ("127.0.0.1:1".to_owned(), "use --from"),
    ] {
        for command in [&["keys"][..], &["doctor"], &["migrate", "etcd"]] {
            let failed = offline(&[command, &["--from-file", &path]].concat()).await;
            let (code, error) = failed.unwrap_err();
            assert!(code == 1 && error.contains(problem), "{command:?}: {error}");
        }
    }
}

#[tokio::test]
async fn values_of_milvus_and_kubernetes_are_recognized() {
    let (cluster, token) = start(Options::new(1, 0), false).await;
    let user = User::new(&cluster, 0, &token);
    let show = async |key: &str, value: &[u8], options: &[&str]| {
        put(&user, key.as_bytes(), value).await;
        let args = [&["keys", "show", key], options].concat();
        let text = String::from_utf8(cluster.cli(&args).await.stdout).unwrap();
        (text, cluster.json(&args).await)
    };
    for (value, name) in [
        (
            &b"k8s\0\n\t\n\x02v1\x12\x03Pod\x12\x06secret"[..],
            "v1 Pod (protobuf)",
        ),
        (
            br#"{"apiVersion":"a.io/v1","kind":"Job","spec":"secret"}"#,
            "a.io/v1 Job (JSON)",
        ),
        (
            b"k8s:enc:aescbc:v1:key1:secret",
            "(encrypted by aescbc v1 with key1)",
        ),
    ] {
        let (text, json) = show("/registry/a", value, &[]).await;
        assert!(text.contains(&format!("type: Kubernetes {name}")), "{text}");
        assert!(!format!("{text}{json}").contains("secret"));
    }
    assert_eq!(
        show("plain", b"{}", &["--value"]).await.1["content"],
        Value::Null
    );

    let (key, segment) = ("by-dev/meta/datacoord-meta/s/1/2/7", b"\x08\x07\x28\x2a");
    let (text, json) = show(key, segment, &[]).await;
    assert!(text.contains("type: Milvus segment") && json["content"]["fields"].is_null());
    let (text, json) = show(key, segment, &["--value"]).await;
    assert!(
        text.contains("num_of_rows") && !text.contains(r"\x08"),
        "{text}"
    );
    assert!(
        json["content"]["fields"]["num_of_rows"]
            .to_string()
            .contains("42")
    );
    assert_eq!(json["value"], r"\x08\x07(*");
    assert!(
        show(key, segment, &["--raw"])
            .await
            .0
            .contains(r"\x08\x07(*")
    );
    let (text, _) = show(key, b"\xff", &["--value"]).await;
    assert!(
        text.contains("cannot show its fields") && text.contains(r"\xff"),
        "{text}"
    );

    let key = "by-dev/meta/root-coord/credential/users/root";
    let (text, _) = show(key, br#"{"encrypted_password":"$2a$hash"}"#, &["--value"]).await;
    assert!(
        text.contains("type: Milvus") && !text.contains("$2a$hash"),
        "{text}"
    );
}
