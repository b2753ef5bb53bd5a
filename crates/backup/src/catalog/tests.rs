//! Property test: for any target, a restore delivers exactly what the catalog promises, or fails.
#![allow(clippy::unwrap_used, clippy::panic)]

mod history;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use quorate_raft_store::{MemDisk, open_mem};
use quorate_replica::MetaMachine;
use rand::RngExt;

use super::{Catalog, Until};
use crate::restore::{BackupRestoreError, Destination, InitialMember, RestorePoint, plan};
use crate::target::{PieceName, SnapshotName};
use history::History;

const SEEDS: u64 = 120;

/// Bugs that the test must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    GuessesCluster,
    IgnoresGap,
    IgnoresClockStep,
}

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

impl Bug {
    pub(super) fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }
}

/// A cluster and a log index.
type State = (String, u64);

macro_rules! ensure {
    ($holds:expr, $($message:tt)*) => {
        if !$holds {
            return Err(format!($($message)*));
        }
    };
}

struct Check {
    history: History,
    catalog: Catalog,
}

impl Check {
    /// Restores a member, and identifies its state by its content alone.
    async fn restore(
        &self,
        cluster_id: Option<&str>,
        until: Option<Until>,
    ) -> Result<State, BackupRestoreError> {
        let point = RestorePoint::find(&self.history.target, &self.catalog, cluster_id, until);
        let point = point.await?;
        let member = InitialMember {
            name: "a".into(),
            peer_addr: "a:1".into(),
            client_addr: String::new(),
        };
        let (plan, disk) = (
            plan(&point.source, &[member], "a", "", false)?,
            MemDisk::new(),
        );
        let restoring = point.restore(&plan, Destination::Simulated(&disk), |_, _, _| {});
        restoring.await?;
        let machine = Arc::new(MetaMachine::new());
        open_mem(&disk, machine.clone(), Duration::ZERO).unwrap();
        let mark = machine.read().now();
        let found = self.history.states.iter().find_map(|(id, states)| {
            let (index, _) = states.iter().find(|(_, it)| it.mark == mark)?;
            Some((id.clone(), *index))
        });
        let reported = (point.source.cluster_id, point.source.position.index);
        assert_eq!(found.as_ref(), Some(&reported));
        Ok(reported)
    }

    /// Checks that a restore yields the promised state. It may fail only on a corrupt file, which listings cannot show.
    async fn expect(
        &self,
        cluster_id: Option<&str>,
        until: Option<Until>,
        promised: Option<State>,
    ) -> Result<(), String> {
        let result = self.restore(cluster_id, until).await;
        let is_excused = result.is_err() && self.history.is_corrupt;
        ensure!(
            result.as_ref().ok() == promised.as_ref() || is_excused,
            "{cluster_id:?} until {until:?}: promised {promised:?}, got {result:?}"
        );
        self.check_choices(result).await
    }

    async fn check_choices(&self, result: Result<State, BackupRestoreError>) -> Result<(), String> {
        let Err(BackupRestoreError::Unrestorable(error)) = result else {
            return Ok(());
        };
        for choice in error.choices {
            let chosen = self.restore(Some(&choice.cluster_id), Some(choice.until));
            let chosen = chosen.await;
            ensure!(
                chosen.is_ok() || self.history.is_corrupt,
                "{choice:?} was offered, but: {chosen:?}"
            );
        }
        Ok(())
    }

    /// The highest log index in the names of a cluster's files.
    async fn last_backed_up(&self, cluster_id: &str) -> Option<u64> {
        let files = self.history.files().await;
        let own = files.iter().filter(|it| it.as_ref().contains(cluster_id));
        own.filter_map(|path| {
            let name = path.filename()?;
            let piece = PieceName::parse(name).map(|it| it.last);
            piece.or(SnapshotName::parse(name).map(|it| it.index))
        })
        .max()
    }

    /// Checks a restore without options, and returns whether the catalog promises one.
    async fn check_latest(&self) -> Result<bool, String> {
        let latest = |catalog: &Catalog| {
            let cluster = catalog.latest_cluster().ok()?;
            Some((cluster.id.clone(), cluster.latest().ok()?.index))
        };
        let listed = latest(&self.catalog);
        // This is what the leader reports.
        let status = latest(&Catalog::read_latest(&self.history.target).await.unwrap());
        ensure!(status == listed, "status: {status:?}, list: {listed:?}");
        self.expect(None, None, listed.clone()).await?;

        let current = &self.history.current;
        let Some((id, index)) = listed else {
            ensure!(self.history.is_damaged, "a sound target cannot be restored");
            return Ok(false);
        };
        let last = self.last_backed_up(current).await;
        ensure!(
            (&id, Some(index)) == (current, last),
            "the latest state is {current} at {last:?}, not {id} at {index}"
        );
        Ok(true)
    }

    async fn check_indexes(&mut self) -> Result<(), String> {
        for cluster in self.catalog.clusters() {
            let windows = cluster.windows();
            let edges = windows.iter().flat_map(|it| {
                let (from, until) = (it.from.index, it.until.index);
                [from - 1, from, until, until + 1]
            });
            let any = self.history.rng.random_range(0..=cluster.last_index());
            for index in edges.chain([any]) {
                let is_promised = windows
                    .iter()
                    .any(|it| (it.from.index..=it.until.index).contains(&index));
                let promised = is_promised.then(|| (cluster.id.clone(), index));
                self.expect(Some(&cluster.id), Some(Until::Index(index)), promised)
                    .await?;
            }
        }
        Ok(())
    }

    async fn check_time(&self, ms: u64, cluster_id: Option<&str>) -> Result<(), String> {
        let result = self.restore(cluster_id, Some(Until::Time(ms))).await;
        let Ok((id, restored)) = &result else {
            let is_promised = cluster_id
                .and_then(|id| self.catalog.cluster(id))
                .is_some_and(|cluster| {
                    let mut windows = cluster.windows().iter();
                    windows.any(|it| (it.from.ms..=it.until.ms).contains(&ms))
                        && !cluster.ambiguous_times().iter().any(|it| it.contains(&ms))
                });
            ensure!(
                !is_promised || self.history.is_corrupt,
                "{cluster_id:?} at {ms} was promised, but: {result:?}"
            );
            return self.check_choices(result).await;
        };
        // Nothing is known about the times in a gap.
        let windows = self.catalog.cluster(id).unwrap().windows().iter();
        for index in windows.flat_map(|it| it.from.index..=it.until.index) {
            let wall_ms = self.history.states[id][&index].wall_ms;
            ensure!(
                (wall_ms <= ms) == (index <= *restored),
                "{id} at {ms} restored index {restored}, but {index} was written at {wall_ms}"
            );
        }
        Ok(())
    }

    async fn check_times(&mut self) -> Result<(), String> {
        let states = self.history.states.iter();
        let times = states.flat_map(|(id, it)| it.values().map(|it| (id.clone(), it.wall_ms)));
        let times: Vec<(String, u64)> = times.collect();
        for _ in 0..6 {
            let rng = &mut self.history.rng;
            let (id, ms) = &times[rng.random_range(0..times.len())];
            let ms = ms + rng.random_range(0..3) - 1;
            let cluster_id = rng.random_bool(0.5).then_some(id.as_str());
            self.check_time(ms, cluster_id).await?;
        }
        Ok(())
    }
}

/// Returns whether the seed's target has a latest state.
async fn check(seed: u64) -> Result<bool, String> {
    let history = History::generate(seed).await;
    let catalog = Catalog::read(&history.target).await.unwrap();
    let mut check = Check { history, catalog };
    let has_latest = check.check_latest().await?;
    check.check_indexes().await?;
    check.check_times().await?;
    Ok(has_latest)
}

#[tokio::test]
async fn a_restore_delivers_what_the_catalog_promises_or_fails() {
    let seeds = std::env::var("SEEDS").map_or(SEEDS, |it| it.parse().unwrap());
    let mut restorable = 0;
    for seed in 0..seeds {
        let checked = check(seed).await;
        restorable += u64::from(checked.unwrap_or_else(|why| panic!("seed {seed}: {why}")));
    }
    assert!(
        (seeds / 4..seeds * 9 / 10).contains(&restorable),
        "both outcomes must be common, but {restorable} of {seeds} targets had a latest state"
    );
}

#[tokio::test]
async fn the_property_test_finds_planted_bugs() {
    'bugs: for bug in [Bug::GuessesCluster, Bug::IgnoresGap, Bug::IgnoresClockStep] {
        PLANTED.set(Some(bug));
        for seed in 0..SEEDS {
            if check(seed).await.is_err() {
                continue 'bugs;
            }
        }
        panic!("{bug:?} was not found");
    }
}
