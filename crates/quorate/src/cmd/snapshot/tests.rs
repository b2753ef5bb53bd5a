use super::*;
use crate::error::Exit;

/// A snapshot in the first format there was.
const FIRST_FORMAT: &str = "../raft-store/tests/data/format-1.snapshot";

async fn status_of(path: &std::path::Path) -> Result<CommandOutput, CliError> {
    status::run(
        status::Args::of(path.display().to_string()),
        &BTreeSet::new(),
    )
    .await
}

#[tokio::test]
async fn a_file_tells_where_it_stands_and_what_is_in_it() {
    let answer = status_of(FIRST_FORMAT.as_ref()).await.unwrap();
    assert_eq!(answer.json["index"], 43);
    assert_eq!(answer.json["cluster_id"], "test");
    let tables = answer.json["tables"].as_array().unwrap();
    let rows: u64 = tables.iter().map(|t| t["rows"].as_u64().unwrap()).sum();
    assert_eq!(answer.json["rows"], rows);
    assert!(answer.text.contains("2023-11-14T22:13:20.000Z"));
}

#[tokio::test]
async fn a_file_of_a_newer_release_is_refused_as_that() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("new");
    let mut bytes = std::fs::read(FIRST_FORMAT).unwrap();
    bytes[8..12].copy_from_slice(&99u32.to_be_bytes());
    // The checksum of a head that says 99.
    bytes[16..20].copy_from_slice(&0x6a96_f806_u32.to_be_bytes());
    std::fs::write(&path, &bytes).unwrap();
    let error = status_of(&path).await.unwrap_err();
    assert_eq!(error.exit(), Exit::Failed);
    let text = error.to_string();
    assert!(text.contains("has format 99"), "{text}");
    assert!(text.contains("use a newer release"), "{text}");
}

#[tokio::test]
async fn a_changed_byte_is_refused_with_its_place() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bad");
    let mut bytes = std::fs::read(FIRST_FORMAT).unwrap();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    let error = status_of(&path).await.unwrap_err();
    assert_eq!(error.exit(), Exit::Failed);
    let text = error.to_string();
    assert!(text.contains("from byte"), "{text}");
    assert!(text.contains("wrong checksum of frame"), "{text}");
}
