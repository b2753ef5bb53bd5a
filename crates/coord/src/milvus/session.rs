//! Keeps the leader registered in Milvus's session keys, and tracks Milvus's nodes (`docs/milvus.md`).

mod nodes;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use quorate_admin::alarm::Alarm;
use quorate_etcd::log::command::Command as Change;
use quorate_meta::command::Command;
use quorate_meta::pb::MilvusMove;
use quorate_meta::plan::import::abandoned;
use quorate_meta::{State, feature, pb};
use tokio::time::Instant;

use super::registration::hide_standbys;
use super::release::OtherRelease;
use crate::coordinator::Coordinator;
use crate::leader::Scope;
use crate::milvus::{
    LEASE, MilvusKeys, NodeSession, PrefixCopy, Registration, find_strangers, found_by,
    has_collections, has_metadata, is_registered, register, running_nodes, unregister,
    write_registration,
};
use quorate_etcd_server::{EtcdResult, change_as_leader};

/// Time between two rounds. A node of the Milvus is seen, and a gone one missed, after as long at most.
const ROUND: Duration = Duration::from_millis(250);
/// The same while there is no Milvus.
const IDLE_ROUND: Duration = Duration::from_secs(1);
/// Time between two checks whether channels have left their data node while no key has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two looks for what is left of bulk inserts.
const DROP_INTERVAL: Duration = Duration::from_secs(60);
/// A new cluster supports this after a second. If it takes longer, some replica has to be upgraded.
const LEVEL_PATIENCE: Duration = Duration::from_secs(10);

/// The Milvus with the root path in the settings, as this leader sees it.
struct ServedMilvus {
    root_path: String,
    keys: MilvusKeys,
    since: Instant,
    sessions: PrefixCopy,
    /// Its running data nodes and index nodes, by `sessions`.
    nodes: Vec<NodeSession>,
    /// A process of an unsupported release, by `sessions`.
    other_release: Option<OtherRelease>,
    watches: PrefixCopy,
    /// When `watches` were last compared with the channels; none if some keys are left to delete.
    checked: Option<Instant>,
}

impl ServedMilvus {
    fn new(coordinator: &Coordinator, root_path: String) -> Self {
        let keys = MilvusKeys::new(&root_path);
        Self {
            since: Instant::now(),
            sessions: PrefixCopy::new(coordinator, keys.session(""), false),
            nodes: Vec::new(),
            other_release: None,
            watches: PrefixCopy::new(coordinator, keys.watches(), true),
            checked: None,
            root_path,
            keys,
        }
    }
}

pub(crate) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let never = tokio::sync::Notify::new();
    let mut served: Option<ServedMilvus> = None;
    let mut failure = String::new();
    let mut dropped = None;
    loop {
        let root_path = coordinator.settings().mode.root_path().to_owned();
        let pause = match root_path.is_empty() {
            true => IDLE_ROUND,
            false => ROUND,
        };
        scope.follow_milvus_move();
        // A call that moves the metadata is alone with the keys.
        if let Ok(_single) = scope.milvus_step.try_lock() {
            let looked = if root_path.is_empty() {
                served = None;
                leave(&coordinator, &scope).await
            } else {
                let known = served.take().filter(|known| known.root_path == root_path);
                let known = known.unwrap_or_else(|| ServedMilvus::new(&coordinator, root_path));
                serve(&coordinator, &scope, served.insert(known)).await
            };
            match looked {
                Ok(problem) => {
                    coordinator.alarms.set(Alarm::Milvus, problem);
                    failure.clear();
                }
                Err(error) => {
                    let text = error.to_string();
                    if text != failure {
                        tracing::info!(%error, "failed to sync with Milvus's session keys; will retry");
                        failure = text;
                    }
                }
            }
        }
        if dropped.is_none_or(|at: Instant| at.elapsed() >= DROP_INTERVAL) {
            drop_abandoned(&coordinator, &scope).await;
            dropped = Some(Instant::now());
        }
        if !scope.next_round(&never, pause).await {
            coordinator.alarms.set(Alarm::Milvus, None);
            return;
        }
    }
}

/// Returns what keeps this cluster from being the DataCoord.
async fn serve(
    coordinator: &Coordinator,
    scope: &Scope,
    milvus: &mut ServedMilvus,
) -> EtcdResult<Option<String>> {
    if coordinator.state().feature_level() < feature::MILVUS_NODES {
        let is_late = milvus.since.elapsed() >= LEVEL_PATIENCE;
        return Ok(is_late.then(|| {
            "Milvus is not served until every replica runs this release; upgrade the other replicas (`quorate status \
             -o json` shows their versions)"
                .into()
        }));
    }
    if let Some(problem) = follow_move(coordinator, scope).await? {
        return Ok(Some(problem.to_owned()));
    }
    if milvus.sessions.refresh(coordinator).await? {
        milvus.nodes = running_nodes(&milvus.keys, milvus.sessions.keys());
        milvus.other_release = OtherRelease::among(&milvus.keys, milvus.sessions.keys());
    }
    let unsupported = milvus.other_release.as_ref();
    let unsupported = unsupported.map(|other| other.alarm(has_collections(&coordinator.state())));
    let is_incompatible = milvus
        .other_release
        .as_ref()
        .is_some_and(OtherRelease::is_incompatible);
    let sessions = milvus.sessions.keys();
    let Some((_, leader)) = coordinator.consensus().leader() else {
        return Ok(None);
    };
    let address = coordinator.settings().session_address(&leader.client_addr);
    match register(&milvus.keys, sessions, &address) {
        Registration::Current => {
            // The session of another release stays, because the alarm depends on it.
            if let Some(txn) =
                hide_standbys(&milvus.keys, sessions).filter(|_| unsupported.is_none())
            {
                change_as_leader(scope, Change::Txn(txn)).await?;
                tracing::info!("deleted the session keys of Milvus's standby DataCoord");
            }
        }
        Registration::Taken(address) => {
            nodes::remove_all(coordinator, scope).await?;
            let has_none = !has_collections(&coordinator.state());
            if has_none && is_incompatible {
                return Ok(unsupported);
            }
            if has_none && has_metadata(coordinator, &milvus.keys).await? {
                return Ok(Some(format!(
                    "Milvus is using its own DataCoord at {address}, which has channels or segments; run `quorate \
                     migrate milvus` to take them over"
                )));
            }
            return Ok(Some(taken(&coordinator.state(), &address)));
        }
        // The session keys would keep its own coordinator from starting.
        Registration::Write(_) if is_incompatible && !is_registered(sessions) => {
            return Ok(unsupported);
        }
        Registration::Write(txn) => {
            if !is_registered(sessions)
                && let Some(obstacle) = find_obstacle(coordinator, scope, &milvus.keys).await?
            {
                return Ok(Some(obstacle));
            }
            write_registration(scope, txn).await?;
            tracing::info!(address, "registered as Milvus's DataCoord");
        }
    }
    nodes::follow(coordinator, scope, &milvus.nodes).await?;
    let has_changed = milvus.watches.refresh(coordinator).await?;
    let is_due = |at: Instant| at.elapsed() >= CHECK_INTERVAL;
    if has_changed || milvus.checked.is_none_or(is_due) {
        let watches = milvus.watches.keys();
        let is_all = watches::forget_left(coordinator, scope, &milvus.keys, watches).await?;
        milvus.checked = is_all.then(Instant::now);
    }
    // A Milvus without nodes does not run.
    let problem = scope.root_clock.problem(scope.clock.stamp());
    Ok(unsupported.or(problem.filter(|_| !milvus.nodes.is_empty())))
}

/// The alarm about another DataCoord. Its garbage collection knows none of the files of collections that are here.
fn taken(state: &State, address: &str) -> String {
    let danger = match has_collections(state) {
        true => " and will delete the files of this cluster's collections",
        false => "",
    };
    format!(
        "Milvus has another DataCoord, at {address}{danger}; set dataCoord.enableActiveStandby: true and restart \
         Milvus, or do not start the datacoord role"
    )
}

/// What forbids this cluster to become the DataCoord of a Milvus that it does not serve yet. Its place in another Milvus is
/// given up if that one has no collections here.
async fn find_obstacle(
    coordinator: &Coordinator,
    scope: &Scope,
    keys: &MilvusKeys,
) -> EtcdResult<Option<String>> {
    if let Some(strangers) = find_strangers(coordinator).await? {
        return Ok(Some(strangers));
    }
    if has_metadata(coordinator, keys).await? {
        return Ok(Some(
            "Milvus's own DataCoord has stored channels or segments; run `quorate migrate milvus` to take them over"
                .into(),
        ));
    }
    unregister(coordinator, scope).await?;
    Ok(None)
}

/// Ends a move of the metadata that has broken off when nearly everything was done. Returns why the Milvus is not served,
/// if that follows from a move.
async fn follow_move(coordinator: &Coordinator, scope: &Scope) -> EtcdResult<Option<&'static str>> {
    let moves = coordinator.state().milvus_move();
    let problem = match moves {
        MilvusMove::None => return Ok(None),
        MilvusMove::Taking => {
            // The session keys are written last.
            if found_by(coordinator).await?.is_some() {
                coordinator.end_milvus_takeover(scope).await?;
                return Ok(None);
            }
            "a takeover of Milvus's metadata is in progress: if it was interrupted, run `quorate migrate milvus` to \
             restart it, or add --back to leave the metadata with Milvus"
        }
        MilvusMove::Giving => {
            "a rollback to Milvus's own DataCoord is in progress: if it was interrupted, run `quorate migrate milvus \
             --back` to restart it"
        }
        MilvusMove::Forgetting | MilvusMove::Given => {
            unregister(coordinator, scope).await?;
            nodes::remove_all(coordinator, scope).await?;
            if moves == MilvusMove::Forgetting {
                coordinator.forget_milvus(scope).await?;
            }
            "the metadata was rolled back to Milvus: remove quorate.milvus.rootPath from every replica's settings, or \
             take the metadata over again with `quorate migrate milvus`"
        }
    };
    Ok(Some(problem))
}

/// Drops what is left of bulk inserts that have broken off, also when there is no Milvus any more.
async fn drop_abandoned(coordinator: &Coordinator, scope: &Scope) {
    let segments = abandoned(&coordinator.state(), scope.clock.stamp());
    for id in segments {
        if let Err(error) = coordinator.drop_segment(scope, id).await {
            tracing::info!(segment = id.0, %error, "failed to drop the leftover segments of a bulk insert; will retry");
            return;
        }
        tracing::warn!(
            segment = id.0,
            "segment dropped: its bulk insert did not finish within a day"
        );
    }
}

/// Removes what an earlier leader wrote for a Milvus. Returns what forbids it: a DataCoord that does not know the files of
/// its collections deletes them.
async fn leave(coordinator: &Coordinator, scope: &Scope) -> EtcdResult<Option<String>> {
    let problem = follow_move(coordinator, scope).await?;
    if coordinator.state().milvus_move() == MilvusMove::Given {
        let to = MilvusMove::None.into();
        let command = Command::StepMilvusMove(pb::StepMilvusMove { to, ids_below: 0 });
        scope.propose_fenced(command).await?;
    } else if problem.is_some() {
        return Ok(Some(
            "Milvus's metadata is partially migrated, but quorate.milvus.rootPath is not set: set it again on every \
             replica, and run `quorate migrate milvus` to resume"
                .into(),
        ));
    }
    let lease = coordinator
        .etcd
        .read(|rows| quorate_etcd::lease(rows, LEASE))?;
    if lease.is_some() {
        if has_collections(&coordinator.state()) {
            return Ok(Some(
                "this cluster has Milvus collections, but quorate.milvus.rootPath is not set: set it again on every \
                 replica, then roll back with `quorate migrate milvus --back`"
                    .into(),
            ));
        }
        unregister(coordinator, scope).await?;
    }
    nodes::remove_all(coordinator, scope).await?;
    Ok(None)
}
