//! The level and the format of a server's log.

use std::fmt;
use std::time::SystemTime;

use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// What a server logs, and how.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogSettings {
    pub(crate) level: &'static str,
    pub(crate) is_json: bool,
}

/// Formats each event as one JSON object with the fields that etcd has: `level`, `ts`, `caller` and `msg`.
pub(super) struct EtcdJson;

struct Fields(Map<String, Value>);

impl Fields {
    fn set(&mut self, field: &Field, value: impl Into<Value>) {
        let name = match field.name() {
            "message" => "msg",
            "level" => "feature_level",
            name => name,
        };
        self.0.insert(name.to_owned(), value.into());
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.set(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.set(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.set(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.set(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.set(field, value);
    }
}

impl<S, N> FormatEvent<S, N> for EtcdJson
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut line: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let (metadata, mut fields) = (event.metadata(), Fields(Map::new()));
        event.record(&mut fields);
        let (level, time) = (
            metadata.level().as_str().to_lowercase(),
            humantime::format_rfc3339_micros(SystemTime::now()),
        );
        let caller = Value::from(format!(
            "{}:{}",
            metadata.target(),
            metadata.line().unwrap_or(0)
        ));
        let message = fields
            .0
            .remove("msg")
            .unwrap_or_else(|| metadata.name().into());
        write!(
            line,
            r#"{{"level":"{level}","ts":"{time}","caller":{caller},"msg":{message}"#
        )?;
        for (name, value) in fields.0 {
            write!(line, ",{}:{value}", Value::from(name))?;
        }
        writeln!(line, "}}")
    }
}
