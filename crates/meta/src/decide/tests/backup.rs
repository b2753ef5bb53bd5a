//! The record of the backup.

use super::*;
use crate::feature::KNOWN_BACKUP;
use crate::pb::update_backup::Update;

fn update(update: Update) -> Command {
    Command::UpdateBackup(pb::UpdateBackup {
        update: Some(update),
    })
}

fn destination(target_id: u64, key_id: &str) -> Command {
    update(Update::Destination(pb::BackupDestination {
        cluster_id: "own".into(),
        target_id,
        url: "/backup".into(),
        key_id: key_id.into(),
    }))
}

fn verification(at_ms: u64, problem: &str) -> Command {
    update(Update::Verification(pb::BackupVerification {
        at_ms,
        problem: problem.into(),
        ..Default::default()
    }))
}

/// Applies a command, and returns whether it requests a new snapshot.
fn requests_snapshot(store: &mut Store, command: Command) -> bool {
    let before = store.state.backup().snapshot_from_index;
    store.done(command);
    store.state.backup().snapshot_from_index > before
}

#[test]
fn the_destination_belongs_to_the_cluster_that_recorded_it() {
    let mut store = Store::new();
    store.done(raise(KNOWN_BACKUP - 1));
    assert!(store.run(destination(5, "")).into_reply().is_err());
    store.done(raise(KNOWN_BACKUP));
    store.done(destination(5, ""));
    assert!(
        store
            .run(destination(5, &"k".repeat(20_000)))
            .into_reply()
            .is_err()
    );
    let state = store.reloaded();
    assert_eq!(state.backup_destination("own").unwrap().target_id, 5);
    assert_eq!(state.backup_destination("restored"), None);
    store.done(destination(0, ""));
    assert_eq!(store.state.backup_destination("own"), None);
}

#[test]
fn a_new_key_and_the_first_failed_verification_request_a_snapshot() {
    let mut store = Store::new();
    store.done(raise(KNOWN_BACKUP));
    assert!(!requests_snapshot(&mut store, destination(5, "")));
    assert!(requests_snapshot(&mut store, destination(5, "key")));
    assert!(requests_snapshot(&mut store, verification(1, "corrupt")));
    assert!(!requests_snapshot(&mut store, verification(2, "corrupt")));
    assert!(!requests_snapshot(&mut store, verification(3, "")));
    assert_eq!(store.state.backup().failed, None);
    // Another target has not been verified.
    store.done(destination(6, "key"));
    assert_eq!(store.state.backup().verified, None);
}
