//! Tracks channel moves, because balancing waits until no channel has moved for a while (`docs/rules.md` §5.5).

use std::collections::BTreeSet;

use parking_lot::Mutex;
use quorate_meta::DataNodeId;
use quorate_meta::plan::channel_balance::MoveActivity;
use quorate_runtime::millis;
use tokio::time::Instant;

/// What this leader has seen of moves. A new leader starts without it.
#[derive(Debug)]
pub struct MoveMonitor(Mutex<Seen>);

#[derive(Debug)]
struct Seen {
    /// Data nodes that take work.
    nodes: Vec<DataNodeId>,
    /// Since when no channel has moved, and no data node has come or gone.
    since: Instant,
    /// When every data node was last found to have its share.
    looked: Option<Instant>,
    /// While channels are being balanced: the ones that were released last.
    balanced: Option<BTreeSet<String>>,
}

impl Default for MoveMonitor {
    fn default() -> Self {
        Self(Mutex::new(Seen {
            nodes: Vec::new(),
            since: Instant::now(),
            looked: None,
            balanced: None,
        }))
    }
}

impl MoveMonitor {
    /// Takes in which data nodes take work and which channels are moving. Balancing ends when other channels move, when
    /// data nodes come or go, or when one has `failed` with a channel that was moved.
    pub fn update(&self, nodes: Vec<DataNodeId>, moving: &[&str], failed: impl Fn(&str) -> bool) {
        let mut seen = self.0.lock();
        let is_undisturbed = |balanced: &BTreeSet<String>| {
            seen.nodes == nodes
                && moving.iter().all(|channel| balanced.contains(*channel))
                && !balanced.iter().any(|channel| failed(channel))
        };
        let goes_on = seen.balanced.as_ref().is_some_and(is_undisturbed);
        if !goes_on {
            seen.balanced = None;
        }
        if !moving.is_empty() || seen.nodes != nodes {
            seen.since = Instant::now();
            seen.looked = None;
        }
        seen.nodes = nodes;
    }

    /// Whether channels are being balanced, or else for how long none has moved.
    pub fn activity(&self) -> MoveActivity {
        let seen = self.0.lock();
        match seen.balanced {
            Some(_) => MoveActivity::Balancing,
            None => MoveActivity::Still {
                for_ms: millis(seen.since.elapsed()),
                looked_ms: seen.looked.map(|at| millis(at.elapsed())),
            },
        }
    }

    /// Records that these channels leave their data node, so that another one has its share.
    pub fn begin_balancing(&self, channels: BTreeSet<String>) {
        self.0.lock().balanced = Some(channels);
    }

    /// Records that every data node has its share.
    pub fn finish_balancing(&self) {
        let mut seen = self.0.lock();
        seen.balanced = None;
        seen.looked = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn moves_of_balancing_do_not_disturb_it_and_others_do() {
        let quiet = MoveMonitor::default();
        let see = |nodes: &[i64], moving: &[&str]| {
            let nodes = nodes.iter().copied().map(DataNodeId).collect();
            quiet.update(nodes, moving, |_| false);
        };
        let still = |seconds: u64| MoveActivity::Still {
            for_ms: seconds * 1000,
            looked_ms: None,
        };
        see(&[1, 2], &[]);
        tokio::time::sleep(SECOND).await;
        see(&[1, 2], &[]);
        assert_eq!(quiet.activity(), still(1));
        see(&[1, 2, 3], &[]);
        assert_eq!(quiet.activity(), still(0), "a data node came");

        quiet.begin_balancing(BTreeSet::from(["a".to_owned()]));
        see(&[1, 2, 3], &["a"]);
        see(&[1, 2, 3], &[]);
        assert_eq!(quiet.activity(), MoveActivity::Balancing);
        see(&[1, 2, 3], &["a", "b"]);
        assert_eq!(quiet.activity(), still(0), "another channel moves");

        quiet.begin_balancing(BTreeSet::from(["a".to_owned()]));
        quiet.update([1, 2, 3].map(DataNodeId).to_vec(), &["a"], |channel| {
            channel == "a"
        });
        assert_eq!(quiet.activity(), still(0), "a data node failed");
    }

    #[tokio::test(start_paused = true)]
    async fn a_look_that_found_equal_shares_counts_until_something_moves() {
        let quiet = MoveMonitor::default();
        quiet.update(vec![DataNodeId(1)], &[], |_| false);
        quiet.finish_balancing();
        tokio::time::sleep(SECOND).await;
        quiet.update(vec![DataNodeId(1)], &[], |_| false);
        let looked = |quiet: &MoveMonitor| match quiet.activity() {
            MoveActivity::Still { looked_ms, .. } => looked_ms,
            MoveActivity::Balancing => panic!("nothing moves"),
        };
        assert_eq!(looked(&quiet), Some(1000));
        quiet.update(vec![DataNodeId(1)], &["a"], |_| false);
        assert_eq!(looked(&quiet), None);
    }
}
