#![allow(clippy::unwrap_used)]
use std::sync::Arc;

use quorate_raft_store::{MemDisk, SnapshotOrigin, open_mem};
use quorate_replica::MetaMachine;

use super::*;

/// The frames of an empty state.
async fn frames() -> Vec<io::Result<Bytes>> {
    let disk = MemDisk::new();
    let machine = Arc::new(MetaMachine::new());
    let (_log, state) = open_mem(&disk, machine, std::time::Duration::ZERO).unwrap();
    let origin = SnapshotOrigin {
        cluster_id: "c".into(),
        created_ms: 7,
        release: "1".into(),
    };
    let read = state.export(origin).await.unwrap();
    read.frames.collect().await
}

async fn at(path: &std::path::Path, to_write: bool) -> Result<SnapshotFile, BackupError> {
    let config = ObjectStoreConfig::from_url(path.display().to_string());
    SnapshotFile::open(&config, Encryption::default(), to_write).await
}

fn names(dir: &std::path::Path) -> Vec<String> {
    let items = std::fs::read_dir(dir).unwrap();
    items
        .map(|item| item.unwrap().file_name().into_string().unwrap())
        .collect()
}

async fn written(path: &std::path::Path) -> SnapshotFile {
    let file = at(path, true).await.unwrap();
    let size = file
        .write(0, stream::iter(frames().await), |_| Ok(()))
        .await
        .unwrap();
    assert_eq!(size, std::fs::metadata(path).unwrap().len());
    file
}

#[tokio::test]
async fn what_was_written_is_read_back_and_verified() {
    let dir = tempfile::tempdir().unwrap();
    let file = written(&dir.path().join("new/a file.snapshot")).await;
    let mut seen = (0, 0);
    let (summary, _) = file.verify(|at, size| seen = (at, size)).await.unwrap();
    assert_eq!(summary.manifest.cluster_id, "c");
    assert_eq!(summary.manifest.created_ms, 7);
    assert_eq!(seen.0, seen.1);
}

#[tokio::test]
async fn a_snapshot_that_breaks_off_leaves_the_old_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a");
    let file = written(&path).await;
    let before = std::fs::read(&path).unwrap();
    let mut broken = frames().await;
    broken.pop();
    broken.push(Err(io::Error::other("the line is dead")));
    let error = file.write(0, stream::iter(broken), |_| Ok(())).await;
    assert!(matches!(error, Err(BackupError::Source { .. })));
    let rejected = file.write(0, stream::iter(frames().await), |frame| match frame {
        Some(_) => Ok(()),
        None => Err(io::Error::other("not whole")),
    });
    assert!(rejected.await.is_err());
    assert_eq!(std::fs::read(&path).unwrap(), before);
    assert_eq!(names(dir.path()), ["a"]);
}

#[tokio::test]
async fn every_changed_byte_and_every_cut_is_refused_with_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a");
    let file = written(&path).await;
    let good = std::fs::read(&path).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1;
        std::fs::write(&path, &bad).unwrap();
        match file.verify(|_, _| {}).await {
            Err(BackupError::Content { offset, .. }) => assert!(offset <= at as u64),
            other => panic!("byte {at}: {other:?}"),
        }
        std::fs::write(&path, &good[..at]).unwrap();
        assert!(file.verify(|_, _| {}).await.is_err(), "cut at {at}");
    }
    std::fs::write(&path, [&good[..], b"x"].concat()).unwrap();
    assert!(file.verify(|_, _| {}).await.is_err());
}

#[tokio::test]
async fn what_is_no_file_is_refused_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let error_text =
        async |path: &str, to_write| at(path.as_ref(), to_write).await.unwrap_err().to_string();
    let directory = dir.path().display().to_string();
    assert!(
        error_text(&directory, true)
            .await
            .contains("is a directory")
    );
    assert!(
        error_text(&format!("{directory}/a/b"), false)
            .await
            .ends_with("does not exist")
    );
    assert!(!dir.path().join("a").exists());
    assert!(
        error_text("s3://bucket", true)
            .await
            .contains("is a bucket")
    );
    let of_etcd = at("../../tests/data/etcd-3.5.snapshot".as_ref(), false)
        .await
        .unwrap();
    let error = of_etcd.verify(|_, _| {}).await.unwrap_err();
    assert!(
        error.to_string().contains("migrate etcd --from-file"),
        "{error}"
    );
}

#[tokio::test]
async fn an_encrypted_snapshot_needs_its_key_and_every_byte() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a");
    let plain = written(&path).await;
    let with_new_key = || SnapshotFile {
        encryption: Encryption::parse(&crate::generate_key()).unwrap(),
        ..plain.clone()
    };
    let error_of = async |file: &SnapshotFile| file.verify(|_, _| {}).await.unwrap_err();
    let file = with_new_key();
    assert!(
        error_of(&file)
            .await
            .to_string()
            .contains("--allow-unencrypted")
    );
    file.write(0, stream::iter(frames().await), |_| Ok(()))
        .await
        .unwrap();
    assert_eq!(
        file.verify(|_, _| {}).await.unwrap().0.manifest.cluster_id,
        "c"
    );
    assert!(
        error_of(&plain)
            .await
            .to_string()
            .contains("--encryption-key-file")
    );
    assert!(
        error_of(&with_new_key())
            .await
            .to_string()
            .contains("not in the key file")
    );
    let good = std::fs::read(&path).unwrap();
    std::fs::write(&path, &good[..good.len() - 1]).unwrap();
    assert!(error_of(&file).await.is_bad_snapshot());
}

#[tokio::test(start_paused = true)]
async fn a_program_that_takes_nothing_ends_the_save() {
    let (stream, _program) = tokio::io::duplex(8);
    let keys = Encryption::default();
    let sent = send_snapshot(stream, "there", &keys, stream::iter(frames().await), |_| {
        Ok(())
    })
    .await;
    assert!(matches!(sent, Err(BackupError::Silent { .. })), "{sent:?}");
}
