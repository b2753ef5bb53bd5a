//! The results of measurements across distance, and the goals that Quorate must meet.

use std::fmt;
use std::time::Duration;

use crate::product::Product;

/// What a lone put or get may take beyond one round trip.
const OVERHEAD_MAX: Duration = Duration::from_millis(15);

/// How fast a cluster is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Speed {
    /// The median round trip from the leader to a follower.
    pub(super) ping: Duration,
    /// The median latency of a lone put at the leader.
    pub(super) put: Duration,
    /// The same of a linearizable get at a follower.
    pub(super) get: Duration,
    pub(super) puts_per_second: f64,
}

impl fmt::Display for Speed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            ping,
            put,
            get,
            puts_per_second,
        } = self;
        write!(
            f,
            "ping {ping:.1?}, lone put {put:.1?}, lone get {get:.1?}, {puts_per_second:.0} puts a second"
        )
    }
}

/// The result of one product at one round trip.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outcome {
    pub(super) product: Product,
    pub(super) round_trip: Duration,
    pub(super) speed: Speed,
    /// New terms since the cluster first served.
    pub(super) elections: u64,
}

/// A Markdown table, ordered by round trip.
pub(super) fn table(outcomes: &[Outcome]) -> String {
    let mut outcomes = outcomes.to_vec();
    outcomes.sort_by_key(|outcome| outcome.round_trip);
    let row = |Outcome {
                   product,
                   round_trip,
                   speed,
                   elections,
               }: Outcome| {
        format!(
            "| {round_trip:?} | {} | {:.1?} | {:.1?} | {:.1?} | {:.0} | {elections} |\n",
            product.name(),
            speed.ping,
            speed.put,
            speed.get,
            speed.puts_per_second
        )
    };
    let head = "| Round trip | Product | Measured | Lone put | Lone get | Puts a second | Elections |\n\
                | --- | --- | --- | --- | --- | --- | --- |\n";
    head.to_owned() + &outcomes.into_iter().map(row).collect::<String>()
}

/// The goals that Quorate missed.
pub(super) fn missed(outcomes: &[Outcome]) -> Vec<String> {
    let of = |product: Product| outcomes.iter().filter(move |it| it.product == product);
    let mut missed = Vec::new();
    for ours in of(Product::Quorate) {
        let mut miss = |what: String| missed.push(format!("at {:?}, {what}", ours.round_trip));
        let Speed {
            ping,
            put,
            get,
            puts_per_second,
        } = ours.speed;
        if ours.elections > 0 {
            miss(format!("the term changed {} times", ours.elections));
        }
        for (request, took) in [("put", put), ("get", get)] {
            if took > ping + OVERHEAD_MAX {
                miss(format!(
                    "a {request} takes {took:.1?}, more than {ping:.1?} plus {OVERHEAD_MAX:?}"
                ));
            }
        }
        let etcd = of(Product::Etcd).find(|etcd| etcd.round_trip == ours.round_trip);
        if let Some(theirs) = etcd.map(|etcd| etcd.speed.puts_per_second)
            && puts_per_second < theirs
        {
            miss(format!(
                "{puts_per_second:.0} puts a second are fewer than etcd's {theirs:.0}"
            ));
        }
    }
    missed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(product: Product, put_ms: u64, puts_per_second: f64, elections: u64) -> Outcome {
        let speed = Speed {
            ping: Duration::from_millis(102),
            put: Duration::from_millis(put_ms),
            get: Duration::from_millis(105),
            puts_per_second,
        };
        Outcome {
            product,
            round_trip: Duration::from_millis(100),
            speed,
            elections,
        }
    }

    #[test]
    fn each_goal_applies_only_to_quorate() {
        let etcd = outcome(Product::Etcd, 300, 1000.0, 5);
        let missed = |put_ms, rate, elections| {
            missed(&[outcome(Product::Quorate, put_ms, rate, elections), etcd])
        };
        assert!(missed(117, 1000.0, 0).is_empty());
        assert_eq!(
            missed(118, 1000.0, 0),
            ["at 100ms, a put takes 118.0ms, more than 102.0ms plus 15ms"]
        );
        assert_eq!(
            missed(117, 999.0, 0),
            ["at 100ms, 999 puts a second are fewer than etcd's 1000"]
        );
        assert_eq!(
            missed(117, 1000.0, 2),
            ["at 100ms, the term changed 2 times"]
        );
    }
}
