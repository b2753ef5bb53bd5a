//! What a member notices about itself while it runs: the pace of its disk, damage to its files, and the
//! digests by which it is compared with others.

use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use openraft::storage::RaftLogStorage;
use quorate_raft_store::{
    Entry, MemDisk, OLDEST_FORMAT, ScrubError, StateMark, StateStore, log_id,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::fixture::{Folder, Kv, append, apply, normal, open_disk};

/// Applies 600 entries, so many at a time, of which one may have another value.
async fn marks(at_a_time: usize, other: Option<u64>) -> Vec<StateMark> {
    let disk = MemDisk::new();
    let (_log, mut state) = open_disk(&disk);
    let entries: Vec<_> = (0..600)
        .map(|index| match other == Some(index) {
            true => normal(1, index, "key=other"),
            false => normal(1, index, "key=value"),
        })
        .collect();
    for batch in entries.chunks(at_a_time) {
        apply(&mut state, batch.to_vec()).await;
    }
    state.marks()
}

#[tokio::test]
async fn equal_histories_have_equal_marks_and_a_difference_stays() {
    let whole = marks(600, None).await;
    let indexes: Vec<u64> = whole.iter().map(|mark| mark.index).collect();
    assert_eq!(indexes, [0, 256, 512]);
    assert_eq!(marks(7, None).await, whole);
    let other = marks(7, Some(300)).await;
    assert_eq!(other[..2], whole[..2]);
    assert_ne!(other[2], whole[2]);
}

/// Entries with values that cannot be packed.
fn noise(value_bytes: usize) -> Vec<Entry> {
    let mut rng = StdRng::seed_from_u64(1);
    (0..300)
        .map(|index| {
            let letters = (0..value_bytes).map(|_| char::from(rng.random_range(b'a'..=b'z')));
            normal(
                1,
                index,
                &format!("key-{index}={}", letters.collect::<String>()),
            )
        })
        .collect()
}

/// The largest table below a folder.
fn table(folder: &Path) -> PathBuf {
    fs::read_dir(folder)
        .unwrap()
        .map(|item| item.unwrap().path())
        .filter(|path| path.extension().is_some_and(|ext| ext == "sst"))
        .max_by_key(|path| path.metadata().unwrap().len())
        .unwrap()
}

fn damage(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn names(found: Result<(), ScrubError>, path: &Path) {
    let Err(ScrubError::Unsound(error)) = found else {
        panic!("damage to {} is not seen: {found:?}", path.display());
    };
    let text = error.to_string();
    assert!(text.contains(&path.display().to_string()), "{text}");
}

#[tokio::test]
async fn a_table_damaged_while_it_is_open_is_named() {
    let folder = Folder::new();
    let (mut log, mut state): (_, StateStore<Kv>) = folder.open();
    let entries = noise(5000);
    append(&mut log, entries.clone()).await.unwrap();
    apply(&mut state, entries).await;
    drop((log, state));

    // What was in memory is in tables now, and in the cache.
    let (log, state) = folder.open();
    let monitor = log.monitor();
    let mut read = 0;
    let mut pace = |bytes| {
        read += bytes;
        ControlFlow::Continue(())
    };
    monitor.scrub(&mut pace).unwrap();
    state.scrub(&mut pace).unwrap();
    state.scrub_snapshot(&mut pace).unwrap();
    assert!(read > 0);

    let of_log = table(&folder.0.path().join("log"));
    damage(&of_log);
    names(monitor.scrub(&mut |_| ControlFlow::Continue(())), &of_log);
    let of_state = table(&folder.0.path().join("state/1"));
    damage(&of_state);
    names(state.scrub(&mut |_| ControlFlow::Continue(())), &of_state);
}

#[tokio::test]
async fn damage_to_purged_entries_is_found_while_the_file_holds_them() {
    let folder = Folder::new();
    let (mut log, _state): (_, StateStore<Kv>) = folder.open();
    append(&mut log, noise(5000)).await.unwrap();
    drop((log, _state));
    let (mut log, _state) = folder.open();
    log.purge(log_id(1, 250)).await.unwrap();
    let monitor = log.monitor();
    monitor.scrub(&mut |_| ControlFlow::Continue(())).unwrap();
    let of_log = table(&folder.0.path().join("log"));
    damage(&of_log);
    names(monitor.scrub(&mut |_| ControlFlow::Continue(())), &of_log);
}

#[tokio::test]
async fn a_read_that_fails_is_not_forgotten() {
    // In this format, large values are in tables.
    let folder = Folder::of_format(OLDEST_FORMAT);
    let (log, mut state) = folder.open();
    // More than the cache holds.
    apply(&mut state, noise(20_000)).await;
    drop((log, state));
    let (_log, state) = folder.open();
    assert_eq!(state.read_failure(), None);
    let path = table(&folder.0.path().join("state/1"));
    let mut bytes = fs::read(&path).unwrap();
    let data = bytes.len() * 3 / 4;
    bytes[..data]
        .iter_mut()
        .step_by(1000)
        .for_each(|byte| *byte ^= 1);
    fs::write(&path, bytes).unwrap();
    let read = state.with_view(|view| {
        (0..300).try_for_each(|n| view.get(format!("key-{n}").as_bytes()).map(drop))
    });
    assert!(read.unwrap().is_err());
    let failure = state.read_failure().unwrap();
    assert!(failure.contains(".sst"), "{failure}");
}

#[tokio::test]
async fn every_sync_is_timed_and_a_probe_is_one() {
    let folder = Folder::new();
    let (log, _state) = folder.open();
    let monitor = log.monitor();
    assert!(monitor.sync_times().unwrap().ended.is_empty());
    let before = log.state();
    monitor.probe().await.unwrap();
    assert!(!monitor.sync_times().unwrap().ended.is_empty());
    assert_eq!(log.state(), before);
    drop(log);
    assert!(monitor.probe().await.is_err());
}
