//! Metric declarations. [`declare!`] defines a metric's name, help text, labels and publisher once, and code records
//! values through the declared item. Help texts, zero-initialized series, buckets and the tables in `docs/metrics.md`
//! are generated from the declarations.
//!
//! No other crate of the workspace may use the `metrics` crate (`xtask layers`), so an undeclared metric cannot be
//! recorded.
//!
//! ```
//! use quorate_runtime::metrics::{Counter, Label, Metric, Publisher, declare};
//!
//! declare! {
//!     pub static METRICS;
//!
//!     /// Doors that were opened.
//!     static DOORS_OPENED: Counter<1> = Counter::new(Metric {
//!         name: "house_doors_opened_total",
//!         text: "Doors that were opened, by side",
//!         publisher: Publisher::Replica,
//!         unit: "doors",
//!         question: "Is the garden door in use?",
//!         labels: [Label::known(&["side"], || vec!["street", "garden"])],
//!     });
//! }
//!
//! DOORS_OPENED.with(["garden"]).increment(1);
//! ```

mod buckets;
mod declared;

use ::metrics::{Key, Level, Metadata, with_recorder};

pub use buckets::{Buckets, COUNTS, JOB_SECONDS, MILLISECONDS, SECONDS};
pub use declared::{Declared, Kind, Label, Metric, Publisher};
pub use metrics::{
    Counter as CounterSeries, Histogram as HistogramSeries, SharedString, with_local_recorder,
};

static METADATA: Metadata<'static> =
    Metadata::new(module_path!(), Level::INFO, Some(module_path!()));

/// Declares metrics as statics. The first line names the list of all that follow.
#[macro_export]
macro_rules! declare {
    (
        $list_visible:vis static $list:ident;
        $($(#[$attribute:meta])* $visible:vis static $item:ident: $kind:ty = $metric:expr;)*
    ) => {
        $($(#[$attribute])* $visible static $item: $kind = $metric;)*

        /// The metrics that are declared here.
        $list_visible static $list: &[$crate::metrics::Declared] = &[$($item.declared()),*];
    };
}

pub use crate::declare;

macro_rules! kind {
    ($(#[$attribute:meta])* $kind:ident, $register:ident) => {
        $(#[$attribute])*
        pub struct $kind<const LABELS: usize = 0> {
            metric: Metric<[Label; LABELS]>,
            kind: Kind,
            /// The key of a series without labels, hashed once.
            key: Key,
        }

        impl<const LABELS: usize> $kind<LABELS> {
            const fn of(metric: Metric<[Label; LABELS]>, kind: Kind) -> Self {
                Self {
                    key: Key::from_static_name(metric.name),
                    metric,
                    kind,
                }
            }

            /// The series whose labels have these values, in the order of their declaration.
            pub fn with<V: Into<SharedString>>(&self, values: [V; LABELS]) -> metrics::$kind {
                let metric: &Metric = &self.metric;
                let key = metric.key(values);
                with_recorder(|recorder| recorder.$register(&key, &METADATA))
            }

            /// Its declaration, as lists of metrics hold it.
            pub const fn declared(&'static self) -> Declared {
                Declared {
                    kind: self.kind,
                    metric: &self.metric,
                }
            }
        }

        impl $kind {
            /// The only series of a metric without labels.
            fn series(&self) -> metrics::$kind {
                with_recorder(|recorder| recorder.$register(&self.key, &METADATA))
            }
        }
    };
}

kind! {
    /// A number of events, which only grows while the process runs.
    Counter, register_counter
}

kind! {
    /// A number that can rise and fall.
    Gauge, register_gauge
}

kind! {
    /// How many values are in each bucket.
    Histogram, register_histogram
}

impl<const LABELS: usize> Counter<LABELS> {
    /// A counter with this declaration.
    pub const fn new(metric: Metric<[Label; LABELS]>) -> Self {
        Self::of(metric, Kind::Counter)
    }
}

impl<const LABELS: usize> Gauge<LABELS> {
    /// A gauge with this declaration.
    pub const fn new(metric: Metric<[Label; LABELS]>) -> Self {
        Self::of(metric, Kind::Gauge)
    }
}

impl<const LABELS: usize> Histogram<LABELS> {
    /// A histogram with these buckets and this declaration.
    pub const fn new(buckets: &'static Buckets, metric: Metric<[Label; LABELS]>) -> Self {
        Self::of(metric, Kind::Histogram(buckets))
    }
}

impl Counter {
    /// Adds this number of events.
    pub fn increment(&self, events: u64) {
        self.series().increment(events);
    }
}

impl Gauge {
    /// Sets the number.
    pub fn set(&self, value: f64) {
        self.series().set(value);
    }
}

impl Histogram {
    /// Records a value.
    pub fn record(&self, value: f64) {
        self.series().record(value);
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    declare! {
        static METRICS;

        static CALLS: Counter<2> = Counter::new(Metric {
            name: "calls_total",
            text: "Calls, by outcome",
            publisher: Publisher::Replica,
            unit: "calls",
            question: "Do calls succeed?",
            labels: [
                Label::known(&["kind", "type"], || vec!["read", "write"]),
                Label::known(&["outcome"], || vec!["success"]),
            ],
        });

        static ROOM: Gauge = Gauge::new(Metric {
            name: "room_bytes",
            text: "Room that is left",
            publisher: Publisher::Replica,
            unit: "bytes",
            question: "Is there room?",
            labels: [],
        });

        static PANICS: Counter<1> = Counter::new(Metric {
            name: "panics_total",
            text: "Panics, by task",
            publisher: Publisher::Replica,
            unit: "panics",
            question: "Does a task fail?",
            labels: [Label::open(&["task"])],
        });
    }

    /// What `/metrics` shows after `work`, as sorted lines.
    fn recorded(work: impl FnOnce()) -> Vec<String> {
        let recorder = PrometheusBuilder::new().build_recorder();
        with_local_recorder(&recorder, work);
        let text = recorder.handle().render();
        let mut lines: Vec<String> = text
            .lines()
            .filter(|line| !line.is_empty())
            .map(str::to_owned)
            .collect();
        lines.sort();
        lines
    }

    #[test]
    fn counters_begin_at_0_for_all_values_that_are_known_before() {
        let begun = recorded(|| METRICS.iter().for_each(Declared::begin));
        assert_eq!(
            begun,
            [
                "# HELP calls_total Calls, by outcome",
                "# TYPE calls_total counter",
                r#"calls_total{kind="read",type="read",outcome="success"} 0"#,
                r#"calls_total{kind="write",type="write",outcome="success"} 0"#,
            ]
        );
    }

    #[test]
    fn what_is_recorded_has_the_name_and_the_labels_of_its_declaration() {
        let recorded = recorded(|| {
            CALLS.with(["read", "success"]).increment(2);
            ROOM.set(7.0);
            PANICS.with(["loop".to_owned()]).increment(1);
        });
        let series: Vec<&String> = recorded
            .iter()
            .filter(|line| !line.starts_with('#'))
            .collect();
        assert_eq!(
            series,
            [
                r#"calls_total{kind="read",type="read",outcome="success"} 2"#,
                r#"panics_total{task="loop"} 1"#,
                "room_bytes 7",
            ]
        );
    }
}
