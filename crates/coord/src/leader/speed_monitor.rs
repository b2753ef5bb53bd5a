//! Detects slow data nodes and a slow object store. The latencies come from heartbeats, so a new leader has them after
//! one heartbeat from each data node.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use quorate_admin::alarm::Alarm;
use quorate_meta::DataNodeId;
use quorate_meta::plan::slowness::{
    Baseline, Measured, Pace, SlowWork, Slowness, Work, find_slow_work,
};
use quorate_rpc::proto::quorate::node::{Speed, Speeds};
use quorate_runtime::millis;
use tokio::time::Instant;

use super::NodeLease;

/// Most slow data nodes that an alarm names.
const NAMED_MAX: usize = 5;

/// What is slow at the moment.
#[derive(Debug)]
pub struct SpeedMonitor {
    began: Instant,
    slow: Mutex<SlowWork>,
}

impl Default for SpeedMonitor {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            slow: Mutex::default(),
        }
    }
}

impl SpeedMonitor {
    /// Takes in what the data nodes have told last. Logs what begins and ends to be slow.
    pub fn update(&self, leases: &Mutex<BTreeMap<DataNodeId, NodeLease>>) {
        let (nodes, told): (BTreeSet<DataNodeId>, BTreeMap<_, _>) = {
            let leases = leases.lock();
            let speeds = leases.iter().filter_map(|(id, it)| Some((*id, it.speeds?)));
            let told = speeds.flat_map(|(id, speeds)| {
                measured(speeds).map(move |(work, measured)| ((work, id), measured))
            });
            (leases.keys().copied().collect(), told.collect())
        };
        let now_ms = millis(self.began.elapsed());
        let mut slow = self.slow.lock();
        let before = slow.clone();
        slow.nodes.retain(|(_, node), _| nodes.contains(node));
        *slow = find_slow_work(&told, &slow, now_ms);
        for ((work, node), found) in &slow.nodes {
            if !before.nodes.contains_key(&(*work, *node)) {
                tracing::warn!(node = node.0, "slow: {}", describe(*work, found));
            }
        }
        for (work, node) in before.nodes.keys() {
            if !slow.nodes.contains_key(&(*work, *node)) {
                tracing::info!(
                    node = node.0,
                    ?work,
                    "data node is no longer slow, or has left"
                );
            }
        }
    }

    /// In what this data node is slow, for people; empty: in nothing.
    pub fn slow_in(&self, node: DataNodeId) -> String {
        let slow = self.slow.lock();
        let own = slow.nodes.iter().filter(|((_, of), _)| *of == node);
        let told: Vec<String> = own
            .map(|((work, _), found)| describe(*work, found))
            .collect();
        told.join("; ")
    }

    /// The alarms about what is slow. `address` gives that of a data node.
    pub fn alarms(&self, address: impl Fn(DataNodeId) -> String) -> Vec<(Alarm, String)> {
        let slow = self.slow.lock().clone();
        let nodes: BTreeSet<DataNodeId> = slow.nodes.keys().map(|(_, node)| *node).collect();
        let mut alarms = Vec::new();
        if let Some(first) = nodes.first() {
            let named = nodes.iter().take(NAMED_MAX).flat_map(|node| {
                let own = slow.nodes.iter().filter(move |((_, of), _)| of == node);
                let place = address(*node);
                own.map(move |((work, _), found)| {
                    format!(
                        "data node {node} ({place}) takes {}",
                        describe(*work, found)
                    )
                })
            });
            let mut text = named.collect::<Vec<_>>().join("; ");
            if nodes.len() > NAMED_MAX {
                text.push_str(&format!("; and {} others", nodes.len() - NAMED_MAX));
            }
            text.push_str(&format!(
                "; check the machine, its disk and its network, or run `quorate nodes drain {first}` to move its work \
                 to other nodes"
            ));
            alarms.push((Alarm::SlowDataNodes, text));
        }
        if let Some(store) = slow.store {
            let told = describe(Work::StoreWrite, &store);
            let text = format!(
                "most data nodes take {told}; check the object store and the network path to it"
            );
            alarms.push((Alarm::SlowObjectStore, text));
        }
        alarms
    }
}

/// What a data node tells, by the kinds of work by which it is judged.
fn measured(speeds: Speeds) -> impl Iterator<Item = (Work, Measured)> {
    let told = [
        (Work::Insert, speeds.insert),
        (Work::StoreWrite, speeds.store_write),
        (Work::Compaction, speeds.compaction),
    ];
    let measured = |speed: Speed| Measured {
        count: speed.count,
        now: Pace {
            latency_us: speed.latency_us,
            bytes_per_second: speed.bytes_per_second,
        },
        before: (speed.usual_latency_us > 0).then_some(Pace {
            latency_us: speed.usual_latency_us,
            bytes_per_second: speed.usual_bytes_per_second,
        }),
    };
    told.into_iter()
        .filter_map(move |(work, speed)| Some((work, measured(speed?))))
}

/// As in "412 ms to write a file to the object store, compared with 38 ms on other nodes".
fn describe(work: Work, slow: &Slowness) -> String {
    let what = match work {
        Work::Insert => "to accept an insert",
        Work::StoreWrite => "to write a file to the object store",
        Work::Compaction => "for a compaction",
    };
    let [now, normal] = [slow.now, slow.normal].map(|pace| duration(pace.latency_us));
    match slow.than {
        Baseline::Others => format!("{now} {what}, compared with {normal} on other nodes"),
        Baseline::Before => format!("{now} {what}, up from {normal}"),
    }
}

fn duration(us: u64) -> String {
    match us {
        0..10_000 => format!("{:.1} ms", us as f64 / 1e3),
        10_000..1_000_000 => format!("{} ms", us / 1000),
        _ => format!("{:.1} s", us as f64 / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_name_who_is_slow_and_in_what() {
        let speed = |latency_us: u64, usual_latency_us: u64| Speed {
            count: 20,
            latency_us,
            bytes_per_second: 1_000_000_000 / latency_us,
            usual_latency_us,
            usual_bytes_per_second: 1_000_000_000 / usual_latency_us.max(1),
            ..Speed::default()
        };
        let leases = |writes: [Speed; 3]| {
            let clock = quorate_replica::machine::LeaseClock::default();
            let nodes = (7..).map(DataNodeId).zip(writes);
            let leases = nodes.map(|(id, store_write)| {
                let speeds = Speeds {
                    store_write: Some(store_write),
                    ..Speeds::default()
                };
                let lease = NodeLease {
                    speeds: Some(speeds),
                    ..NodeLease::begin(&clock)
                };
                (id, lease)
            });
            Mutex::new(leases.collect::<BTreeMap<_, _>>())
        };
        let monitor = SpeedMonitor::default();
        let address = |node: DataNodeId| format!("host:{node}");

        monitor.update(&leases([
            speed(38_000, 0),
            speed(412_000, 0),
            speed(40_000, 0),
        ]));
        let alarms = monitor.alarms(address);
        let [(Alarm::SlowDataNodes, text)] = &alarms[..] else {
            panic!("{alarms:?}");
        };
        let told = "412 ms to write a file to the object store, compared with 38 ms on other nodes";
        let named = format!("data node 8 (host:8) takes {told}; check");
        assert!(text.starts_with(&named), "{text}");
        assert!(text.contains("nodes drain 8"), "{text}");
        assert_eq!(monitor.slow_in(DataNodeId(8)), told);
        assert_eq!(monitor.slow_in(DataNodeId(7)), "");

        monitor.update(&leases([speed(1_200_000, 40_000); 3]));
        let alarms = monitor.alarms(address);
        let [(Alarm::SlowObjectStore, text)] = &alarms[..] else {
            panic!("{alarms:?}");
        };
        let told = "most data nodes take 1.2 s to write a file to the object store, up from 40 ms";
        assert!(text.starts_with(told), "{text}");

        monitor.update(&Mutex::default());
        let known: Vec<Alarm> = monitor.alarms(address).into_iter().map(|it| it.0).collect();
        assert_eq!(
            known,
            [Alarm::SlowObjectStore],
            "nobody writes, so nobody knows"
        );
    }
}
