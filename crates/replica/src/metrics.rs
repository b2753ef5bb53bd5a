//! Metrics of the connections to other members, under etcd's names. The label `To` is the node ID in hexadecimal.

use quorate_runtime::metrics::{Counter, Histogram, Label, Metric, Publisher, SECONDS, declare};

declare! {
    pub static METRICS;

    pub(crate) static PEER_ROUND_TRIP_SECONDS: Histogram<1> = Histogram::new(&SECONDS, Metric {
        name: "etcd_network_peer_round_trip_time_seconds",
        text: "Round trip to another member, in seconds",
        publisher: Publisher::Replica,
        unit: "seconds",
        question: "How far away is each member?",
        labels: [Label::open(&["To"])],
    });

    pub(crate) static PEER_FAILURES: Counter<1> = Counter::new(Metric {
        name: "etcd_network_peer_sent_failures_total",
        text: "Failed attempts to reach another member",
        publisher: Publisher::Replica,
        unit: "attempts",
        question: "Which member cannot be reached?",
        labels: [Label::open(&["To"])],
    });
}
