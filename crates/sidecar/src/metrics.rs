//! Metrics that a sidecar publishes at its health port.

use quorate_runtime::metrics::{Counter, Gauge, Label, Metric, Publisher, declare};

use crate::routing::Port;

pub(crate) const LIMIT: &str = "limit";
pub(crate) const NO_REPLICA: &str = "no-replica";
const PORT: Label = Label::known(&["port"], || Port::ALL.map(Port::name).into());

declare! {
    pub static METRICS;

    pub(crate) static SERVING: Gauge<1> = Gauge::new(Metric {
        name: "quorate_sidecar_replicas_serving",
        text: "Replicas that respond to this sidecar and serve requests",
        publisher: Publisher::Sidecar,
        unit: "replicas",
        question: "How many replicas can the sidecar use?",
        labels: [PORT],
    });

    pub(crate) static CONNECTIONS: Gauge<1> = Gauge::new(Metric {
        name: "quorate_sidecar_connections",
        text: "Open client connections",
        publisher: Publisher::Sidecar,
        unit: "connections",
        question: "Does Milvus connect through the sidecar? `--max-connections` sets the limit",
        labels: [PORT],
    });

    pub(crate) static RESETS: Counter<1> = Counter::new(Metric {
        name: "quorate_sidecar_resets_total",
        text: "Client connections reset because their replica was silent or did not serve",
        publisher: Publisher::Sidecar,
        unit: "connections",
        question: "Were clients moved to another replica? If no replica failed, raise `--silence-timeout`",
        labels: [PORT],
    });

    pub(crate) static REJECTED: Counter<1> = Counter::new(Metric {
        name: "quorate_sidecar_rejected_total",
        text: "Client connections closed before they reached a replica",
        publisher: Publisher::Sidecar,
        unit: "connections",
        question: "Are clients rejected, and why?",
        labels: [Label::known(&["reason"], || vec![LIMIT, NO_REPLICA])],
    });
}
