//! Metric declarations, and the series that are registered at startup.

use ::metrics::{Key, KeyName, SharedString, with_recorder};

use super::METADATA;
use super::buckets::Buckets;

/// The declaration of a metric, without its kind. Its labels are an array where it is recorded, so that the compiler
/// checks the number of their values, and a slice in lists of metrics.
#[derive(Debug)]
pub struct Metric<Labels: ?Sized = [Label]> {
    /// Its name in Prometheus. The names of counters end in `_total`, unless Milvus uses another one.
    pub name: &'static str,
    /// Its help text in `/metrics`.
    pub text: &'static str,
    /// Who publishes it.
    pub publisher: Publisher,
    /// The unit of its values.
    pub unit: &'static str,
    /// The question that it answers; Markdown for `docs/metrics.md`.
    pub question: &'static str,
    /// Its labels, by which its series differ.
    pub labels: Labels,
}

/// Who publishes a metric. That decides how the values of several replicas are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Publisher {
    /// Every replica, each about itself.
    Replica,
    /// Every replica, each about its own time as the leader. The sum is the cluster's.
    ReplicaThatLed,
    /// Only the leader, about the cluster.
    Leader,
    /// Every data node, each about itself.
    DataNode,
    /// Every sidecar, each about itself.
    Sidecar,
}

/// A label of a metric.
#[derive(Clone, Copy, Debug)]
pub struct Label {
    /// Its names. Some of Milvus's metrics repeat one value under several.
    pub names: &'static [&'static str],
    /// All values that it can have; `None` if they are not known in advance.
    pub values: Option<fn() -> Vec<&'static str>>,
}

impl Label {
    /// A label with these values. Counters and histograms begin at 0 for each of them, since a rate misses the event
    /// with which a series begins.
    pub const fn known(names: &'static [&'static str], values: fn() -> Vec<&'static str>) -> Self {
        let values = Some(values);
        Self { names, values }
    }

    /// A label whose values are not known in advance, such as the names of collections.
    pub const fn open(names: &'static [&'static str]) -> Self {
        Self {
            names,
            values: None,
        }
    }
}

/// How a metric combines the recorded values.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// It adds them up.
    Counter,
    /// It keeps the last one.
    Gauge,
    /// It counts how many are in which bucket.
    Histogram(&'static Buckets),
}

impl Kind {
    /// Its name in Prometheus.
    pub fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram(_) => "histogram",
        }
    }
}

/// A metric, as lists of metrics hold it.
#[derive(Clone, Copy, Debug)]
pub struct Declared {
    /// Its kind.
    pub kind: Kind,
    /// The rest of its declaration.
    pub metric: &'static Metric,
}

impl Metric {
    /// Pairs the names of the labels with these values.
    pub fn labelled<V: Into<SharedString>>(
        &self,
        values: impl IntoIterator<Item = V>,
    ) -> impl Iterator<Item = (&'static str, SharedString)> {
        self.labels.iter().zip(values).flat_map(|(label, value)| {
            let value: SharedString = value.into();
            label.names.iter().map(move |name| (*name, value.clone()))
        })
    }

    pub(crate) fn key<V: Into<SharedString>>(&self, values: impl IntoIterator<Item = V>) -> Key {
        let labels: Vec<metrics::Label> = self
            .labelled(values)
            .map(|(name, value)| metrics::Label::new(name, value))
            .collect();
        Key::from_parts(self.name, labels)
    }

    /// All combinations of the labels' values; none if the values of one label are not known.
    fn known(&self) -> Vec<Vec<&'static str>> {
        let mut known: Vec<Vec<&'static str>> = vec![Vec::new()];
        for label in &self.labels {
            let values = label.values.map(|values| values()).unwrap_or_default();
            let longer = known.iter().flat_map(|before| {
                values
                    .iter()
                    .map(move |value| [&before[..], &[*value]].concat())
            });
            known = longer.collect();
        }
        known
    }
}

impl Declared {
    /// Gives the current recorder the metric's help text.
    pub fn describe(&self) {
        let name = KeyName::from(self.metric.name);
        let text = SharedString::from(self.metric.text);
        with_recorder(|recorder| match self.kind {
            Kind::Counter => recorder.describe_counter(name, None, text),
            Kind::Gauge => recorder.describe_gauge(name, None, text),
            Kind::Histogram(_) => recorder.describe_histogram(name, None, text),
        });
    }

    /// Describes the metric. The known series of a counter or histogram begin at 0.
    pub fn begin(&self) {
        self.describe();
        for values in self.metric.known() {
            let key = self.metric.key(values);
            with_recorder(|recorder| match self.kind {
                Kind::Counter => recorder.register_counter(&key, &METADATA).increment(0),
                Kind::Gauge => {}
                Kind::Histogram(_) => drop(recorder.register_histogram(&key, &METADATA)),
            });
        }
    }
}
