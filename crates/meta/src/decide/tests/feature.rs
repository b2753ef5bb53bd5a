//! The feature level.

use super::*;
use crate::command::{EntryError, decode_entry, encode_entry};
use crate::feature::{RELEASED, SUPPORTED};

/// The field numbers in `Stamped.command` at level [`RELEASED`]. Only a release changes this list.
const RELEASED_COMMANDS: &[std::ops::RangeInclusive<u32>] = &[
    10..=23,
    30..=36,
    40..=46,
    50..=53,
    60..=61,
    70..=74,
    80..=85,
    90..=94,
    100..=104,
    110..=111,
    115..=118,
    120..=120,
    130..=137,
    140..=143,
    150..=153,
];

#[test]
fn a_command_that_the_last_release_lacks_needs_a_higher_level() {
    let mut store = Store::new();
    store.done(raise(RELEASED));
    for number in 3..20_000 {
        let mut encoded = Vec::new();
        prost::encoding::bytes::encode(number, &Bytes::new(), &mut encoded);
        let stamped: pb::Stamped = prost::Message::decode(&encoded[..]).unwrap();
        if RELEASED_COMMANDS.iter().any(|it| it.contains(&number)) {
            assert!(stamped.command.is_some(), "command {number} was removed");
        } else if let Some(command) = stamped.command {
            assert!(
                SUPPORTED > store.state.feature_level(),
                "command {number} needs a new level"
            );
            let outcome = store.run(command);
            assert!(
                matches!(&outcome, CommandOutcome::Rejected(_, why) if why.contains("until every replica supports")),
                "command {number} could reach a replica of the last release: {outcome:?}"
            );
        }
    }
}

// Rule 9.9
#[test]
fn a_level_never_falls() {
    let mut store = Store::new();
    assert_eq!(store.state.feature_level(), 0);
    store.done(raise(SUPPORTED));
    assert_eq!(store.run(raise(SUPPORTED - 1)), CommandOutcome::already());
    assert_eq!(store.state.feature_level(), SUPPORTED);
    assert_eq!(store.reloaded().feature_level(), SUPPORTED);
}

#[test]
fn a_replica_stops_at_a_level_of_a_newer_release() {
    let entry = |level| encode_entry(vec![unfenced(Ts(1), raise(level))]);
    assert!(decode_entry(&entry(SUPPORTED)).is_ok());
    let error = decode_entry(&entry(SUPPORTED + 1)).unwrap_err();
    assert!(matches!(error, EntryError::Unsupported(_)), "{error}");
    assert!(
        error.to_string().contains("upgrade this replica"),
        "{error}"
    );
}
