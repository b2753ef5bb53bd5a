//! Damage to log and witness of a stopped member: it never starts as if nothing had been, unless
//! nothing acknowledged was lost.

use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::StreamExt;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use quorate_raft_store::{
    DataDir, Entry, LogStore, MemberId, Options, SnapshotData, SnapshotOrigin, SnapshotScan,
    StateStore, Vote, open,
};
use tempfile::TempDir;

use crate::fixture::{Folder, Kv, Stores, append, apply, copy, normal, small};

fn entries() -> Vec<Entry> {
    (0..300)
        .map(|index| normal(2, index, &format!("key-{index}={}", "v".repeat(200))))
        .collect()
}

fn vote() -> Vote {
    Vote::new_committed(2, MemberId(3))
}

/// A stopped member with a part of its log in a table file and the rest in the write-ahead log.
async fn member() -> Folder {
    let folder = Folder::new();
    let all = entries();
    let (mut log, state) = folder.open();
    append(&mut log, all[..150].to_vec()).await.unwrap();
    drop((log, state));
    let (mut log, _state) = folder.open();
    // More groups than the witness holds.
    for chunk in all[150..].chunks(3) {
        append(&mut log, chunk.to_vec()).await.unwrap();
    }
    log.save_vote(&vote()).await.unwrap();
    folder
}

/// The largest file in `log/` whose name contains `part`.
fn log_file(folder: &Path, part: &str) -> PathBuf {
    largest(&folder.join("log"), part)
}

/// The largest file in `folder` whose name contains `part`.
fn largest(folder: &Path, part: &str) -> PathBuf {
    fs::read_dir(folder)
        .unwrap()
        .map(|item| item.unwrap().path())
        .filter(|path| path.file_name().unwrap().to_string_lossy().contains(part))
        .max_by_key(|path| path.metadata().unwrap().len())
        .unwrap_or_else(|| panic!("no {part} in {}", folder.display()))
}

/// Replaces a file by what `change` makes of it.
fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// What is done to a file's bytes.
type Damage = fn(&mut Vec<u8>);

#[derive(Debug, PartialEq)]
enum After {
    /// Everything acknowledged is there.
    Whole,
    /// It does not start.
    Refused,
}

/// Damages a copy of `member` and tries to start it, twice.
async fn damaged(member: &Folder, name: &str, damage: impl FnOnce(&Path)) -> After {
    let copied = TempDir::new().unwrap();
    copy(member.0.path(), copied.path());
    damage(copied.path());
    for _ in 0..2 {
        let dir = DataDir::open(copied.path()).unwrap();
        match open(&dir, Arc::<Kv>::default(), &small()) {
            Ok((mut log, _state)) => {
                let held = log.try_get_log_entries(..).await.unwrap();
                assert_eq!(
                    held,
                    entries(),
                    "{name}: opened without what it had acknowledged"
                );
                assert_eq!(log.read_vote().await.unwrap(), Some(vote()), "{name}");
                return After::Whole;
            }
            Err(refused) => {
                let text = refused.to_string();
                let place = copied.path().display().to_string();
                assert!(
                    text.contains(&place)
                        && text.contains("quorate member remove")
                        && text.contains("quorate member add"),
                    "{name}: {text}"
                );
            }
        }
    }
    After::Refused
}

#[tokio::test]
async fn an_undamaged_copy_is_whole() {
    let member = member().await;
    assert_eq!(damaged(&member, "nothing", |_| {}).await, After::Whole);
}

#[tokio::test]
async fn a_damaged_write_ahead_log_is_refused_unless_the_witness_has_what_it_lost() {
    let member = member().await;
    let rows: [(&str, Damage, After); 7] = [
        (
            "cut by 30 bytes",
            |bytes| bytes.truncate(bytes.len() - 30),
            After::Whole,
        ),
        (
            "a bit of the last record flipped",
            |bytes| {
                let at = bytes.len() - 10;
                bytes[at] ^= 1;
            },
            After::Whole,
        ),
        (
            "its end zeroed",
            |bytes| {
                let at = bytes.len() - 100;
                bytes[at..].fill(0);
            },
            After::Whole,
        ),
        (
            "a bit flipped in the middle",
            |bytes| {
                let at = bytes.len() / 2;
                bytes[at] ^= 1;
            },
            After::Refused,
        ),
        (
            "cut in half",
            |bytes| bytes.truncate(bytes.len() / 2),
            After::Refused,
        ),
        ("emptied", Vec::clear, After::Refused),
        (
            "a page zeroed",
            |bytes| {
                let at = bytes.len() / 2 / 4096 * 4096;
                bytes[at..at + 4096].fill(0);
            },
            After::Refused,
        ),
    ];
    for (name, damage, expected) in rows {
        let after = damaged(&member, name, |folder| {
            change(&log_file(folder, ".log"), damage);
        });
        assert_eq!(after.await, expected, "{name}");
    }
    let after = damaged(&member, "gone", |folder| {
        fs::remove_file(log_file(folder, ".log")).unwrap();
    });
    assert_eq!(after.await, After::Refused, "gone");
}

#[tokio::test]
async fn a_cut_of_the_write_ahead_log_is_refused_unless_it_is_short() {
    let member = member().await;
    let length = fs::read(log_file(member.0.path(), ".log")).unwrap().len();
    for part in 0..24 {
        let name = format!("cut to {part}/24");
        let after = damaged(&member, &name, |folder| {
            change(&log_file(folder, ".log"), |bytes| {
                bytes.truncate(length * part / 24);
            });
        });
        // A third of the groups is in the witness.
        match (after.await, part) {
            (After::Whole, 16..) | (After::Refused, ..17) => {}
            (after, _) => panic!("{name}: {after:?}"),
        }
    }
}

/// RocksDB begins another write-ahead log when it writes a table out. A power loss meanwhile may take the end of
/// one and leave the beginning of the next.
#[tokio::test]
async fn a_power_loss_between_two_write_ahead_logs_loses_nothing() {
    let (live, left) = (Folder::new(), TempDir::new().unwrap());
    let options = Options {
        write_buffer_bytes: 128 << 10,
        ..small()
    };
    let (mut log, _state) = open(&live.dir(), Arc::<Kv>::default(), &options).unwrap();
    let entry = |index| normal(1, index, &format!("key-{index}={}", "v".repeat(3000)));
    // Ten entries, each too small for an entry file.
    let group = |number: u64| Vec::from_iter((number * 10..number * 10 + 10).map(entry));
    append(&mut log, group(0)).await.unwrap();
    copy(live.0.path(), left.path());
    let first = log_file(live.0.path(), ".log");
    let newest = || {
        let logs = fs::read_dir(live.0.path().join("log")).unwrap();
        let logs = logs.map(|item| item.unwrap().path());
        let logs = logs.filter(|path| path.extension().is_some_and(|end| end == "log"));
        logs.max().unwrap()
    };
    let mut end = 1;
    while newest() == first {
        append(&mut log, group(end)).await.unwrap();
        end += 1;
    }
    append(&mut log, group(end)).await.unwrap();
    // Once this one is acknowledged the one before it is in the log.
    append(&mut log, group(end + 1)).await.unwrap();
    let second = newest();
    fs::copy(
        &second,
        left.path().join("log").join(second.file_name().unwrap()),
    )
    .unwrap();
    fs::copy(live.0.path().join("witness"), left.path().join("witness")).unwrap();

    let dir = DataDir::open(left.path()).unwrap();
    let (mut log, _state) = open(&dir, Arc::<Kv>::default(), &options).unwrap();
    let held = log.try_get_log_entries(..).await.unwrap();
    assert_eq!(held, (0..end + 2).flat_map(group).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_damaged_table_file_is_refused() {
    let member = member().await;
    for (name, damage) in [
        (
            "a bit flipped",
            (|bytes| {
                let at = bytes.len() / 3;
                bytes[at] ^= 1;
            }) as Damage,
        ),
        ("cut", |bytes| bytes.truncate(bytes.len() / 2)),
        ("its end zeroed", |bytes| {
            let at = bytes.len() - 48;
            bytes[at..].fill(0);
        }),
    ] {
        let after = damaged(&member, name, |folder| {
            change(&log_file(folder, ".sst"), damage);
        });
        assert_eq!(after.await, After::Refused, "{name}");
    }
    let after = damaged(&member, "gone", |folder| {
        fs::remove_file(log_file(folder, ".sst")).unwrap();
    });
    assert_eq!(after.await, After::Refused, "gone");
}

#[tokio::test]
async fn damaged_bookkeeping_of_the_database_loses_nothing_silently() {
    let member = member().await;
    // What becomes of these is RocksDB's to say; `damaged` checks that it is one of the two.
    for file in ["MANIFEST", "CURRENT", "OPTIONS"] {
        let flip = |bytes: &mut Vec<u8>| {
            let at = bytes.len() / 2;
            bytes[at] ^= 1;
        };
        let cut = |bytes: &mut Vec<u8>| bytes.truncate(bytes.len().saturating_sub(10));
        damaged(&member, &format!("{file} flipped"), |folder| {
            change(&log_file(folder, file), flip);
        })
        .await;
        damaged(&member, &format!("{file} cut"), |folder| {
            change(&log_file(folder, file), cut);
        })
        .await;
        damaged(&member, &format!("{file} empty"), |folder| {
            change(&log_file(folder, file), Vec::clear);
        })
        .await;
        damaged(&member, &format!("{file} gone"), |folder| {
            fs::remove_file(log_file(folder, file)).unwrap();
        })
        .await;
    }
    let after = damaged(&member, "the log gone", |folder| {
        fs::remove_dir_all(folder.join("log")).unwrap();
    });
    assert_eq!(after.await, After::Refused);
}

/// Both copies of each record of a witness.
fn witness_records() -> impl Iterator<Item = [usize; 2]> {
    (0..16).map(|slot| [slot * (64 << 10), (16 + slot) * (64 << 10)])
}

#[tokio::test]
async fn a_witness_is_believed_only_while_it_proves_something() {
    let member = member().await;
    for copies in witness_records() {
        for at in copies {
            let after = damaged(&member, "one copy flipped", |folder| {
                change(&folder.join("witness"), |bytes| bytes[at + 20] ^= 1);
            });
            assert_eq!(after.await, After::Whole, "one copy, at {at}");
        }
        let after = damaged(&member, "one slot flipped", |folder| {
            change(&folder.join("witness"), |bytes| {
                for at in copies {
                    bytes[at + 20] ^= 1;
                }
            });
        });
        assert_eq!(after.await, After::Refused, "both copies, at {copies:?}");
    }
    let rows: [(&str, Damage); 4] = [
        ("all slots", |bytes| {
            for at in witness_records().flatten() {
                bytes[at + 20] ^= 1;
            }
        }),
        ("zeroed", |bytes| bytes.fill(0)),
        ("emptied", Vec::clear),
        ("cut to one slot", |bytes| bytes.truncate(64 << 10)),
    ];
    for (name, damage) in rows {
        let after = damaged(&member, name, |folder| {
            change(&folder.join("witness"), damage);
        });
        assert_eq!(after.await, After::Refused, "{name}");
    }
    let after = damaged(&member, "gone", |folder| {
        fs::remove_file(folder.join("witness")).unwrap();
    });
    assert_eq!(after.await, After::Refused, "gone");
}

#[tokio::test]
async fn an_old_copy_of_log_or_witness_is_refused() {
    let old = member().await;
    let new = TempDir::new().unwrap();
    copy(old.0.path(), new.path());
    {
        let dir = DataDir::open(new.path()).unwrap();
        let (mut log, _state) = open(&dir, Arc::<Kv>::default(), &small()).unwrap();
        // More groups than the witness holds.
        for index in 300..320 {
            append(&mut log, vec![normal(2, index, "a=1")])
                .await
                .unwrap();
        }
    }
    for part in ["log", "witness"] {
        let mixed = TempDir::new().unwrap();
        copy(new.path(), mixed.path());
        let (from, to) = (old.0.path().join(part), mixed.path().join(part));
        if from.is_dir() {
            fs::remove_dir_all(&to).unwrap();
            copy(&from, &to);
        } else {
            fs::copy(from, to).unwrap();
        }
        let dir = DataDir::open(mixed.path()).unwrap();
        let refused = open(&dir, Arc::<Kv>::default(), &small()).err();
        assert!(refused.is_some(), "an old {part}");
    }
}

#[tokio::test]
async fn a_damaged_state_is_refused() {
    let member = member().await;
    let rubbish: Damage = |bytes| bytes.fill(0xa5);
    for file in ["state/CURRENT", "state/1/CURRENT"] {
        let after = damaged(&member, file, |folder| change(&folder.join(file), rubbish)).await;
        assert_eq!(after, After::Refused, "{file}");
    }
    for (name, damage) in [
        ("flipped", (|bytes| bytes[20] ^= 1) as Damage),
        ("empty", Vec::clear),
    ] {
        let after = damaged(&member, name, |folder| {
            change(&largest(&folder.join("state/1"), "MANIFEST"), damage);
        })
        .await;
        assert_eq!(after, After::Refused, "MANIFEST {name}");
    }
    let after = damaged(&member, "MANIFEST gone", |folder| {
        fs::remove_file(largest(&folder.join("state/1"), "MANIFEST")).unwrap();
    })
    .await;
    assert_eq!(after, After::Refused, "MANIFEST gone");
}

/// Asks for the newest snapshot as a leader does that sends it, and reads it to its end.
async fn send(state: &mut StateStore<Kv>) -> Result<u64, String> {
    let newest = state.get_current_snapshot().await;
    let snapshot: SnapshotData = newest.map_err(|error| error.to_string())?.unwrap().snapshot;
    let mut reader = snapshot.reader(1 << 10);
    let mut frames = 0;
    while reader
        .next_chunk()
        .map_err(|error| error.to_string())?
        .is_some()
    {
        frames += 1;
    }
    Ok(frames)
}

/// Opens a folder whose rows are read from the disk each time.
fn open_uncached(dir: &DataDir) -> Stores {
    let options = Options {
        block_cache_bytes: 0,
        ..small()
    };
    open(dir, Arc::<Kv>::default(), &options).unwrap()
}

/// A member whose state has a snapshot.
async fn with_snapshot() -> (Folder, LogStore, StateStore<Kv>) {
    let member = Folder::new();
    let (mut log, mut state) = open_uncached(&member.dir());
    append(&mut log, entries()).await.unwrap();
    apply(&mut state, entries()).await;
    let mut builder = state.get_snapshot_builder().await;
    builder.build_snapshot().await.unwrap();
    (member, log, state)
}

/// Flips a byte among the rows of the largest table in `folder`, whoever has it open or linked.
fn flip_a_row(folder: &Path) {
    change(&largest(folder, ".sst"), |bytes| {
        let at = bytes.len() / 3;
        bytes[at] ^= 1;
    });
}

/// The folder of a stopped member whose snapshot is damaged, and its state is not.
async fn with_damaged_snapshot() -> TempDir {
    let (member, log, state) = with_snapshot().await;
    drop((log, state));
    // In the copy state and snapshot share no file.
    let copied = TempDir::new().unwrap();
    copy(member.0.path(), copied.path());
    let snapshots = fs::read_dir(copied.path().join("snapshots")).unwrap();
    for snapshot in snapshots {
        flip_a_row(&snapshot.unwrap().path());
    }
    copied
}

#[tokio::test]
async fn a_snapshot_that_a_check_finds_damaged_is_never_sent() {
    let copied = with_damaged_snapshot().await;
    let dir = DataDir::open(copied.path()).unwrap();
    let (_log, mut state) = open_uncached(&dir);
    let mut pace = |_| ControlFlow::Continue(());
    assert!(state.scrub_snapshot(&mut pace).is_err());
    assert!(send(&mut state).await.unwrap() > 2);
    state.scrub_snapshot(&mut pace).unwrap();
}

#[tokio::test]
async fn a_snapshot_that_cannot_be_read_is_made_anew() {
    let copied = with_damaged_snapshot().await;
    let dir = DataDir::open(copied.path()).unwrap();
    let (_log, mut state) = open_uncached(&dir);
    let refused = send(&mut state).await.unwrap_err();
    assert!(refused.contains("checksum"), "{refused}");
    for _ in 0..2 {
        assert!(send(&mut state).await.unwrap() > 2);
    }
}

#[tokio::test]
async fn a_table_that_was_damaged_before_it_was_copied_is_found_in_the_copy() {
    let (member, _log, state) = with_snapshot().await;
    flip_a_row(&member.0.path().join("state/1"));
    let read = state.export(SnapshotOrigin::default()).await.unwrap();
    let frames: Vec<_> = read.frames.map(Result::unwrap).collect().await;
    let folder = TempDir::new().unwrap();
    let mut scan = SnapshotScan::begin(folder.path()).unwrap();
    for frame in frames {
        scan.push(&frame).unwrap();
    }
    let found = scan.finish().unwrap_err().to_string();
    assert!(found.contains("checksum"), "{found}");
}

#[tokio::test]
async fn a_state_that_cannot_be_read_is_no_source_of_snapshots() {
    let (member, _log, mut state) = with_snapshot().await;
    flip_a_row(&member.0.path().join("state/1"));
    let mut last = String::new();
    for _ in 0..3 {
        last = send(&mut state).await.unwrap_err();
    }
    let place = member.0.path().display().to_string();
    assert!(
        last.contains(&place) && last.contains("quorate member remove"),
        "{last}"
    );
}
