//! The real binary and a file as pandas writes it: rows with missing values, categories, doubles
//! and row numbers go all the way a row goes.

use std::process::Command;
use std::time::{Duration, Instant};

use quorate_local_cluster::Cluster;
use quorate_local_cluster::cluster::Options;
use serde_json::{Value, json};

const BINARY: &str = env!("CARGO_BIN_EXE_quorate");
const FILE: &str = "../../tests/data/pandas.parquet";

/// Only there to end a test that would hang.
const PATIENCE: Duration = Duration::from_secs(60);

/// What a command answers, which must have succeeded.
fn quorate(cluster: &Cluster, args: &[&str]) -> Value {
    let output = Command::new(BINARY)
        .env("QUORATE_ENDPOINTS", cluster.endpoints().join(","))
        .env("QUORATE_OBJECT_STORE", cluster.store_url())
        .args(args)
        .args(["-o", "json"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test]
async fn a_file_of_pandas_is_what_it_was_after_ingest_flush_and_compaction() {
    let cluster = Cluster::start(Options {
        binary: BINARY.into(),
        ..Options::new(1, 1)
    })
    .await
    .unwrap();

    let ingest = ["ingest", FILE, "--collection", "c", "--create"];
    let options = ["--skip-columns", "tags", "--delete-fraction", "0.3"];
    let ingested = quorate(&cluster, &[&ingest[..], &options[..]].concat());
    assert_eq!(
        (&ingested["rows"], &ingested["deleted"]),
        (&json!(600), &json!(180))
    );

    let shown = quorate(&cluster, &["collections", "show", "c"]);
    let fields = shown["fields"].as_array().unwrap().iter();
    let fields: Vec<Value> = fields
        .map(|field| json!([field["name"], field["data_type"], field["nullable"]]))
        .collect();
    assert_eq!(
        Value::from(fields),
        json!([
            ["id", "Int64", false],
            ["section", "VarChar", true],
            ["Release Date", "VarChar", true],
            ["size", "Double", true],
            ["rating", "Float", true],
            ["note", "VarChar", true],
            ["embedding", "FloatVector", false],
        ])
    );

    let verify = [
        "verify",
        FILE,
        "--collection",
        "c",
        "--delete-fraction",
        "0.3",
    ];
    let stored = quorate(&cluster, &verify);
    assert_eq!(stored["columns_left_out"], json!(["tags"]));
    quorate(&cluster, &["flush", "--collection", "c", "--wait"]);
    let compacted = quorate(&cluster, &["compact", "--collection", "c", "--wait"]);
    assert_ne!(compacted["merges"], json!([]), "{compacted}");
    // The deletes reach their segments first; then those are written again without the rows.
    let started = Instant::now();
    loop {
        let now = quorate(&cluster, &verify);
        assert_eq!(
            (&now["ok"], &now["rows_found"]),
            (&json!(true), &json!(420))
        );
        if now["rows_deleted"] == 0 {
            break;
        }
        assert!(started.elapsed() < PATIENCE, "{now}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    // The variable of the replicas' setting counts, too: nothing is found at another place.
    let elsewhere = tempfile::tempdir().unwrap();
    let output = Command::new(BINARY)
        .env("QUORATE_ENDPOINTS", cluster.endpoints().join(","))
        .env("QUORATE_OBJECTSTORE_URL", elsewhere.path())
        .args(verify)
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    cluster.stop().await;
}

#[tokio::test]
async fn the_name_of_a_datasets_folder_is_a_field() {
    let cluster = Cluster::start(Options {
        binary: BINARY.into(),
        ..Options::new(1, 1)
    })
    .await
    .unwrap();
    let dataset = tempfile::tempdir().unwrap();
    let folder = dataset.path().join("region=eu%20west");
    std::fs::create_dir(&folder).unwrap();
    let file = folder.join("part-0.parquet").display().to_string();
    std::fs::copy(FILE, &file).unwrap();

    let with = |command: &'static str, file: &str| {
        [command, file, "--collection", "c", "--skip-columns", "tags"].map(str::to_owned)
    };
    let run = |words: &[String]| {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        quorate(&cluster, &words)
    };
    run(&[&with("ingest", &file)[..], &["--create".to_owned()]].concat());
    let shown = quorate(&cluster, &["collections", "show", "c"]);
    let fields = shown["fields"].as_array().unwrap();
    let region = fields.iter().find(|field| field["name"] == "region");
    assert_eq!(region.unwrap()["data_type"], "VarChar", "{shown}");
    let stored = run(&with("verify", &file));
    assert_eq!(stored["ok"], true, "{stored}");
    // Another value would be another row.
    let elsewhere = dataset.path().join("region=us");
    std::fs::rename(&folder, &elsewhere).unwrap();
    let file = elsewhere.join("part-0.parquet").display().to_string();
    let output = Command::new(BINARY)
        .env("QUORATE_ENDPOINTS", cluster.endpoints().join(","))
        .args(with("verify", &file))
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let told = String::from_utf8_lossy(&output.stdout);
    assert!(told.contains("eu west"), "{told}");
    cluster.stop().await;
}
