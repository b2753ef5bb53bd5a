//! Format 7: entry files, blob files, a state without a write-ahead log, and the upgrade from format 6.

use std::fs;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use quorate_raft_store::{
    DataDir, Entry, FORMAT_VERSION, Inspection, MemDisk, OLDEST_FORMAT, OpenError, Payload,
    Restore, SNAPSHOT_FORMAT, ScrubError, SnapshotOrigin, SnapshotVerifier, StateStore, log_id,
    open,
};
use tempfile::TempDir;

use crate::fixture::{
    Folder, Kv, Stores, append, apply, built, bulky, copy, members, normal, open_disk, rows, scan,
    small,
};

/// Entries of 4 kB that do not compress, each with the key that `key` gives for its index.
fn values(indexes: Range<u64>, key: impl Fn(u64) -> u64) -> Vec<Entry> {
    let rekey = |entry: Entry| {
        let quorate_raft_store::EntryPayload::Normal(Payload(text)) = entry.payload else {
            panic!("a bulky entry has a payload");
        };
        let (index, text) = (entry.log_id.index, std::str::from_utf8(&text).unwrap());
        normal(1, index, &format!("{:06}{text}", key(index)))
    };
    bulky(1, indexes).into_iter().map(rekey).collect()
}

/// Appends, commits and applies entries, in groups that are too large for the durability marker.
async fn write((log, state): &mut Stores, entries: &[Entry]) {
    for group in entries.chunks(100) {
        append(log, group.to_vec()).await.unwrap();
        let last = group.last().map(|entry| entry.log_id);
        log.save_committed(last).await.unwrap();
        apply(state, group.to_vec()).await;
    }
}

fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap();
    let mut paths: Vec<PathBuf> = paths.map(|item| item.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|own| own == extension));
    paths.sort();
    paths
}

fn entry_files(member: &Folder) -> Vec<PathBuf> {
    files(&member.0.path().join("log"), "entries")
}

fn blob_files(member: &Folder) -> Vec<PathBuf> {
    files(&member.0.path().join("state/1"), "blob")
}

fn flip_a_bit(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let at = bytes.len() / 2;
    bytes[at] ^= 1;
    fs::write(file, bytes).unwrap();
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !holds().await {
        assert!(Instant::now() < deadline, "timed out: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The frames of a saved snapshot, and its format.
async fn saved(state: &StateStore<Kv>) -> (Vec<bytes::Bytes>, u32) {
    let export = state.export(SnapshotOrigin::default()).await.unwrap();
    let frames: Vec<_> = export.frames.map(Result::unwrap).collect().await;
    let mut verifier = SnapshotVerifier::default();
    frames.iter().for_each(|it| verifier.push(it).unwrap());
    (frames, verifier.finish().unwrap().manifest.format)
}

#[tokio::test]
async fn a_directory_has_no_new_kind_of_file_until_it_is_upgraded() {
    let member = Folder::of_format(OLDEST_FORMAT);
    let entries = values(0..400, |index| index);
    let mut stores = member.open();
    write(&mut stores, &entries[..200]).await;
    assert_eq!(saved(&stores.1).await.1, 2);
    assert!(entry_files(&member).is_empty() && blob_files(&member).is_empty());

    stores.1.upgrade_format().unwrap();
    write(&mut stores, &entries[200..]).await;
    assert_eq!(saved(&stores.1).await.1, SNAPSHOT_FORMAT);
    assert!(!entry_files(&member).is_empty() && !blob_files(&member).is_empty());
    let before = rows(&stores.1);
    drop(stores);

    let identity = member.dir().identity().unwrap();
    assert_eq!(identity.format_version, FORMAT_VERSION);
    let (mut log, state) = member.open();
    assert_eq!(log.try_get_log_entries(..).await.unwrap(), entries);
    assert_eq!((before.len(), &before), (400, &rows(&state)));
}

#[tokio::test]
async fn restoring_blob_files_upgrades_the_directory() {
    let member = Folder::new();
    let mut stores = member.open();
    write(&mut stores, &values(0..100, |index| index)).await;
    let restored = Folder(TempDir::new().unwrap());
    let identity = Folder::of_format(OLDEST_FORMAT).dir().identity().unwrap();
    let machine = Arc::<Kv>::default();
    let mut restore = Restore::begin(restored.0.path(), identity, machine, &small()).unwrap();
    for frame in saved(&stores.1).await.0 {
        restore.push(&frame).unwrap();
    }
    let quorate_raft_store::EntryPayload::Membership(alone) = members(1, 0, &[1]).payload else {
        panic!("it is a membership");
    };
    restore.finish(alone, Payload::default()).await.unwrap();
    let identity = restored.dir().identity().unwrap();
    assert_eq!(identity.format_version, FORMAT_VERSION);
    assert_eq!(rows(&restored.open().1), rows(&stores.1));
}

#[tokio::test]
async fn after_a_crash_the_committed_entries_are_replayed_also_for_an_inspection() {
    let member = Folder::new();
    let mut stores = member.open();
    write(&mut stores, &values(0..150, |index| index)).await;
    append(&mut stores.0, vec![normal(1, 150, "last=1")])
        .await
        .unwrap();
    append(&mut stores.0, vec![normal(1, 151, "uncommitted=1")])
        .await
        .unwrap();
    let committed = Some(log_id(1, 150));
    stores.0.save_committed(committed).await.unwrap();
    apply(&mut stores.1, vec![normal(1, 150, "last=1")]).await;
    // No further write carries the commit index: the idle writer stores it.
    let mut left = None;
    until("the commit index is on disk", async || {
        let copied = left.insert(Folder(TempDir::new().unwrap()));
        copy(member.0.path(), copied.0.path());
        let found = Inspection::open(copied.0.path()).unwrap();
        found.log().unwrap().committed == committed
    })
    .await;
    let left = left.unwrap();

    let flushed = Inspection::open(left.0.path()).unwrap();
    assert_eq!(flushed.applied().log_id, None, "nothing was flushed");
    let replayed = flushed.replay(Arc::<Kv>::default()).unwrap();
    assert_eq!(*replayed.applied(), stores.1.applied());
    assert_eq!(replayed.with_view(scan).unwrap(), rows(&stores.1));
    drop(replayed);
    let unchanged = Inspection::open(left.0.path()).unwrap().applied().log_id;
    assert_eq!(unchanged, None);

    let (_log, state) = left.open();
    assert_eq!(state.applied(), stores.1.applied());
    assert_eq!(rows(&state), rows(&stores.1));
}

#[tokio::test(start_paused = true)]
async fn entries_that_are_acknowledged_from_the_marker_survive_a_power_loss() {
    let entry = |index| normal(1, index, &format!("{index}={}", ".".repeat(60_000)));
    // The marker overwrites a group after 16 others, and the first file is full after 140.
    for count in (1..40).chain(138..160) {
        let entries: Vec<Entry> = (0..count).map(entry).collect();
        let disk = MemDisk::new();
        let (mut log, _state) = open_disk(&disk);
        for entry in &entries {
            append(&mut log, vec![entry.clone()]).await.unwrap();
        }
        disk.crash();
        let (mut log, _state) = open_disk(&disk);
        assert!(
            log.try_get_log_entries(..).await.unwrap() == entries,
            "{count}"
        );
    }
}

#[tokio::test]
async fn entry_files_are_reused_and_then_deleted() {
    let member = Folder::new();
    let entries = values(0..12_000, |_| 0);
    let mut stores = member.open();
    write(&mut stores, &entries[..8000]).await;
    built(&stores.1).await;
    let full = entry_files(&member);
    assert_eq!(full.len(), 4);

    stores.0.purge(log_id(1, 4499)).await.unwrap();
    write(&mut stores, &entries[8000..]).await;
    assert_eq!(entry_files(&member), full, "no file is new");
    drop(stores);
    let (mut log, state) = member.open();
    assert!(log.try_get_log_entries(..).await.unwrap() == entries[4500..]);

    log.truncate_after(Some(log_id(1, 7999))).await.unwrap();
    drop((log, state));
    assert_eq!(entry_files(&member).len(), 2);
    // The state is ahead, so the log restarts after it.
    drop(member.open());
    assert_eq!(entry_files(&member), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn a_corrupt_entry_file_is_found_by_a_scrub_and_at_startup() {
    let damages: [fn(&Path); 3] = [
        flip_a_bit,
        |file| fs::write(file, &fs::read(file).unwrap()[..1000]).unwrap(),
        |file| fs::remove_file(file).unwrap(),
    ];
    for damage in damages {
        let member = Folder::new();
        let mut stores = member.open();
        write(&mut stores, &values(0..100, |index| index)).await;
        // Once this is acknowledged, the group before it is in the database.
        stores.0.monitor().probe().await.unwrap();
        let scrub = || stores.0.monitor().scrub(&mut |_| ControlFlow::Continue(()));
        scrub().unwrap();
        damage(&entry_files(&member)[0]);
        assert!(matches!(scrub(), Err(ScrubError::Unsound(_))));
        drop(stores);
        let dir = DataDir::open(member.0.path()).unwrap();
        let Err(error @ OpenError::Untrusted { .. }) = open(&dir, Arc::<Kv>::default(), &small())
        else {
            panic!("it opened, or may open later");
        };
        assert!(error.to_string().contains("000001.entries"), "{error}");
    }
}

#[tokio::test]
async fn a_corrupt_blob_is_an_error_and_not_a_value() {
    let member = Folder::new();
    let mut stores = member.open();
    write(&mut stores, &values(0..100, |index| index)).await;
    built(&stores.1).await;
    flip_a_bit(&blob_files(&member)[0]);
    let scrubbed = stores.1.scrub(&mut |_| ControlFlow::Continue(()));
    assert!(matches!(scrubbed, Err(ScrubError::Unsound(_))));
    assert!(stores.1.with_view(scan).unwrap().is_err());
    assert!(stores.1.read_failure().is_some());
}

/// A state with so many values, of which every fourth is left. So every blob file has some.
async fn thinned_out(member: &Folder, count: u64) -> StateStore<Kv> {
    let (_log, mut state) = member.open();
    for group in values(0..count, |index| index).chunks(100) {
        apply(&mut state, group.to_vec()).await;
    }
    built(&state).await;
    assert!(state.disk_bytes() > count * 3500, "{}", state.disk_bytes());
    let deleted = (0..count).filter(|key| key % 4 != 0).zip(count..);
    let deleted = deleted.map(|(key, index)| normal(1, index, &format!("{key:06}k")));
    apply(&mut state, deleted.collect()).await;
    built(&state).await;
    state
}

#[tokio::test]
async fn defragmenting_frees_the_space_of_deleted_blobs() {
    let member = Folder::new();
    let state = thinned_out(&member, 2000).await;
    let (before, left) = (state.disk_bytes(), rows(&state));
    state.defragment(&b"0"[..]..&b"9"[..]).await.unwrap();
    assert!(state.disk_bytes() < before / 2, "{}", state.disk_bytes());
    assert_eq!((left.len(), &left), (500, &rows(&state)));
}

#[tokio::test]
async fn the_space_of_many_deleted_blobs_is_freed_in_the_background() {
    let member = Folder::new();
    let state = thinned_out(&member, 16_000).await;
    until("garbage is collected", async || {
        state.disk_bytes() < 16_000 * 4096 * 3 / 4
    })
    .await;
    assert_eq!(rows(&state).len(), 4000);
}
