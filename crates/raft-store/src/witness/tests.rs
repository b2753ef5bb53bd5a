//! What a witness file says when parts of it are old, torn or damaged.
#![allow(clippy::unwrap_used)]

use proptest::prelude::*;

use super::*;
use crate::engine::{MemDisk, Volume};
use crate::types::{MemberId, log_id};

fn block() -> (Arc<MemDisk>, Arc<dyn Block>) {
    let disk = MemDisk::new();
    let volume = disk.volume();
    volume.create_block(NAME, &empty_witness()).unwrap();
    let block = volume.open_block(NAME).unwrap();
    (disk, block)
}

fn testimony(number: u64) -> Testimony {
    Testimony {
        group: number,
        last: Some(ChainPosition {
            log_id: log_id(number, number * 10),
            link: 7,
        }),
        vote: Some(Vote::new_committed(number, MemberId(3))),
    }
}

/// The number of the first record that is not blank.
const FIRST: u64 = SLOTS;

/// The file after each of `count` testimonies.
fn history(count: u64) -> Vec<Vec<u8>> {
    let (_disk, block) = block();
    let mut witness = Witness::open(block.clone()).unwrap();
    (1..=count)
        .map(|number| {
            witness.record(testimony(number), None).unwrap();
            witness.log_is_synced();
            block.read(0, FILE_BYTES).unwrap()
        })
        .collect()
}

/// The number of the newest record, and what it says.
fn newest(file: &[u8]) -> io::Result<(u64, Testimony)> {
    let (found, _) = read(file)?;
    Ok((found[0].record.sequence, found[0].record.testimony))
}

fn copy(sequence: u64, which: usize) -> std::ops::Range<usize> {
    let start = offsets(sequence)[which];
    start..start + RECORD_BYTES
}

#[test]
fn the_newest_testimony_comes_back() {
    assert_eq!(
        newest(&empty_witness()).unwrap(),
        (FIRST - 1, Testimony::default())
    );
    for (file, number) in history(SLOTS + 3).iter().zip(1..) {
        let expected = (FIRST - 1 + number, testimony(number));
        assert_eq!(newest(file).unwrap(), expected);
    }
}

#[test]
fn any_one_damaged_copy_changes_nothing() {
    let mut file = history(5).pop().unwrap();
    let last = FIRST + 4;
    for sequence in [last + 1 - SLOTS, last - 1, last] {
        for which in 0..2 {
            for bit in 0..RECORD_BYTES * 8 {
                let at = copy(sequence, which).start + bit / 8;
                file[at] ^= 1 << (bit % 8);
                assert_eq!(newest(&file).unwrap(), (last, testimony(5)));
                file[at] ^= 1 << (bit % 8);
            }
        }
    }
}

#[test]
fn a_slot_without_a_sound_copy_is_doubt() {
    let file = history(5).pop().unwrap();
    for sequence in 0..SLOTS {
        let mut file = file.clone();
        for which in 0..2 {
            file[copy(sequence, which)].fill(0);
        }
        assert!(read(&file).is_err(), "slot {sequence}");
    }
    // The first copy of every record is whole from here on.
    let enough = COPY_BYTES - SLOT_BYTES + RECORD_BYTES;
    for length in [0, 100, SLOT_BYTES, enough - 1, enough, COPY_BYTES] {
        let cut = &file[..length];
        assert_eq!(read(cut).is_ok(), length >= enough, "{length}");
    }
}

#[test]
fn a_write_cut_off_by_a_power_loss_leaves_sound_evidence() {
    let files = history(5);
    let (before, after) = (&files[3], &files[4]);
    // Each copy of the record being written is old or new.
    for new in [[false, false], [true, false], [false, true], [true, true]] {
        let mut file = before.clone();
        for (which, is_new) in new.into_iter().enumerate() {
            if is_new {
                let place = copy(FIRST + 4, which);
                file[place.clone()].copy_from_slice(&after[place]);
            }
        }
        let expected = if new.contains(&true) { 5 } else { 4 };
        assert_eq!(newest(&file).unwrap().1, testimony(expected), "{new:?}");
    }
}

#[test]
fn an_old_record_among_new_ones_is_doubt() {
    let files = history(SLOTS + 5);
    let (old, mut file) = (&files[3], files.last().unwrap().clone());
    for which in 0..2 {
        let place = copy(FIRST + 3, which);
        file[place.clone()].copy_from_slice(&old[place]);
    }
    assert!(read(&file).is_err());
}

#[test]
fn a_slot_copied_over_another_is_doubt() {
    let mut file = history(5).pop().unwrap();
    let (first, second) = file.split_at_mut(COPY_BYTES);
    for half in [first, second] {
        half.copy_within(..SLOT_BYTES, SLOT_BYTES);
    }
    assert!(read(&file).is_err());
}

#[test]
fn a_renewed_witness_has_no_damaged_copy() {
    let (_disk, block) = block();
    let mut witness = Witness::open(block.clone()).unwrap();
    witness.record(testimony(1), None).unwrap();
    block
        .write(offsets(FIRST + 2)[0] as u64, &[0xff; 20])
        .unwrap();
    let file = || block.read(0, FILE_BYTES).unwrap();
    assert!(!read(&file()).unwrap().1);
    let mut witness = Witness::open(block.clone()).unwrap();
    witness.renew(testimony(1)).unwrap();
    assert!(read(&file()).unwrap().1);
    assert_eq!(newest(&file()).unwrap().1, testimony(1));
}

#[test]
fn what_was_not_synced_is_not_remembered() {
    let (disk, block) = block();
    let mut witness = Witness::open(block).unwrap();
    witness.record(testimony(1), None).unwrap();
    disk.crash();
    let volume = disk.volume();
    let witness = Witness::open(volume.open_block(NAME).unwrap()).unwrap();
    assert_eq!(*witness.testimony(), testimony(1));
}

fn batch(number: u64) -> Vec<u8> {
    format!("the batch of group {number}").into_bytes()
}

/// A file that holds the batches of groups 1 to `count`, and the number of the last record.
fn with_batches(count: u64) -> (Arc<dyn Block>, u64) {
    let (_disk, block) = block();
    let mut witness = Witness::open(block.clone()).unwrap();
    for number in 1..=count {
        if witness.is_full() {
            witness.log_is_synced();
        }
        let batch = batch(number);
        witness.record(testimony(number), Some(&batch)).unwrap();
    }
    (block, witness.sequence)
}

#[test]
fn the_last_batches_are_there_for_a_log_that_lacks_them() {
    let count = SLOTS * 2 + 3;
    let (block, _) = with_batches(count);
    for group in 0..=count + 1 {
        let mut witness = Witness::open(block.clone()).unwrap();
        // All there are, or nothing: a log with a hole would be another log.
        let expected: Vec<Vec<u8>> = if (count - SLOTS..=count).contains(&group) {
            (count - SLOTS + 1..=count).map(batch).collect()
        } else {
            Vec::new()
        };
        assert_eq!(witness.missing_batches(group), expected, "{group}");
        assert_eq!(*witness.testimony(), testimony(count));
    }
}

#[test]
fn a_batch_that_only_the_witness_has_is_never_overwritten() {
    let (_disk, block) = block();
    let mut witness = Witness::open(block.clone()).unwrap();
    let mut group = 0;
    while !witness.is_full() {
        group += 1;
        witness
            .record(testimony(group), Some(&batch(group)))
            .unwrap();
    }
    assert_eq!(group, SLOTS);
    let mut opened = Witness::open(block).unwrap();
    assert_eq!(opened.missing_batches(0).len() as u64, group);
    assert!(witness.record(testimony(group), None).is_err());
    witness.log_is_synced();
    assert!(!witness.is_full());
    witness.record(testimony(group), None).unwrap();
}

#[test]
fn a_repeated_testimony_hides_no_batch() {
    let (block, _) = with_batches(3);
    let mut witness = Witness::open(block.clone()).unwrap();
    witness.record(testimony(3), None).unwrap();
    let mut witness = Witness::open(block).unwrap();
    assert_eq!(witness.missing_batches(1), [batch(1), batch(2), batch(3)]);
}

#[test]
fn one_whole_copy_of_a_batch_is_enough_and_without_any_it_was_never_promised() {
    for torn in [[true, false], [false, true], [true, true]] {
        let (block, last) = with_batches(3);
        for (offset, _) in offsets(last)
            .into_iter()
            .zip(torn)
            .filter(|(_, torn)| *torn)
        {
            let at = offset + RECORD_BYTES + 3;
            block.write(at as u64, &[0]).unwrap();
        }
        let mut witness = Witness::open(block).unwrap();
        let missing = witness.missing_batches(1);
        let (expected, last) = match torn {
            [true, true] => (vec![batch(1), batch(2)], 2),
            _ => (vec![batch(1), batch(2), batch(3)], 3),
        };
        assert_eq!((missing, *witness.testimony()), (expected, testimony(last)));
    }
}

#[test]
fn an_earlier_batch_without_a_whole_copy_is_a_loss() {
    let (block, last) = with_batches(3);
    for offset in offsets(last - 1) {
        let at = offset + RECORD_BYTES + 3;
        block.write(at as u64, &[0]).unwrap();
    }
    let mut witness = Witness::open(block).unwrap();
    assert!(witness.missing_batches(1).is_empty());
    assert_eq!(*witness.testimony(), testimony(3));
}

#[test]
fn a_batch_that_is_too_long_is_refused() {
    let (_disk, block) = block();
    let mut witness = Witness::open(block.clone()).unwrap();
    let longest = vec![7; BATCH_BYTES_MAX];
    witness.record(testimony(1), Some(&longest)).unwrap();
    let mut opened = Witness::open(block).unwrap();
    assert_eq!(opened.missing_batches(0), [longest]);
    let long = vec![0; BATCH_BYTES_MAX + 1];
    assert!(witness.record(testimony(2), Some(&long)).is_err());
}

/// What a log holds that agrees with `testimony(3)`.
fn whole() -> LogEvidence {
    LogEvidence {
        group: 3,
        purged: None,
        last: testimony(3).last.map(|last| last.log_id),
        vote: testimony(3).vote,
        at_last: testimony(3).last,
    }
}

#[test]
fn a_log_that_holds_what_was_promised_is_believed() {
    let witness = testimony(3);
    witness.check(&whole()).unwrap();
    let longer = LogEvidence {
        group: 4,
        last: Some(log_id(4, 31)),
        vote: Some(Vote::new(4, MemberId(1))),
        ..whole()
    };
    witness.check(&longer).unwrap();
    let purged = LogEvidence {
        purged: Some(log_id(4, 40)),
        at_last: None,
        ..longer
    };
    witness.check(&purged).unwrap();
    Testimony::default().check(&LogEvidence::default()).unwrap();
}

#[test]
fn a_log_that_lost_something_is_not() {
    let other = ChainPosition {
        log_id: log_id(4, 30),
        link: 7,
    };
    let unlike = ChainPosition {
        link: 8,
        ..testimony(3).last.unwrap()
    };
    for (name, found) in [
        ("nothing left", LogEvidence::default()),
        (
            "a shorter log",
            LogEvidence {
                last: Some(log_id(3, 29)),
                at_last: None,
                ..whole()
            },
        ),
        (
            "another entry",
            LogEvidence {
                at_last: Some(other),
                ..whole()
            },
        ),
        (
            "another history",
            LogEvidence {
                at_last: Some(unlike),
                ..whole()
            },
        ),
        (
            "another purge",
            LogEvidence {
                purged: Some(log_id(2, 30)),
                at_last: None,
                ..whole()
            },
        ),
        (
            "no vote",
            LogEvidence {
                vote: None,
                ..whole()
            },
        ),
        (
            "an older vote",
            LogEvidence {
                vote: Some(Vote::new(3, MemberId(3))),
                ..whole()
            },
        ),
        (
            "another's vote",
            LogEvidence {
                vote: Some(Vote::new_committed(2, MemberId(9))),
                ..whole()
            },
        ),
        (
            "an older group",
            LogEvidence {
                group: 2,
                ..whole()
            },
        ),
        (
            "an old witness",
            LogEvidence {
                group: 5,
                ..whole()
            },
        ),
    ] {
        assert!(testimony(3).check(&found).is_err(), "{name}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_file_makes_reading_panic(
        noise in prop::collection::vec(any::<u8>(), 0..600),
        at in 0..FILE_BYTES,
        flips in prop::collection::vec((0..FILE_BYTES, 1..=255u8), 0..6),
    ) {
        prop_assert!(read(&noise).is_err());
        let file = history(3).pop().unwrap();
        let expected = (FIRST + 2, testimony(3));
        if let Ok(said) = newest(&file[..at]) {
            prop_assert_eq!(said, expected);
        }
        let mut near = file;
        for (at, bits) in flips {
            near[at] ^= bits;
        }
        if let Ok(said) = newest(&near) {
            prop_assert_eq!(said, expected);
        }
    }
}
