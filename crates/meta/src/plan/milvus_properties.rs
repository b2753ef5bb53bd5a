//! Decides which properties one of Milvus's collections has (`docs/rules.md` §11.10 to §11.12, ADR 32).
//!
//! When RootCoord 2.3.5 alters a collection, it stores the properties from before the alteration, and it returns to
//! them when it restarts. So the properties are read from RootCoord once, and then follow its broadcasts.

use super::expiry::{TTL, ttl_seconds};
use crate::pb::{CollectionRow, MilvusProperties, MilvusProperty, PropertySource};
use crate::text::truncate;

/// The property that disables automatic compaction.
pub const AUTO_COMPACTION: &str = "collection.autocompaction.enabled";
/// The longest TTL in seconds, about 31 years.
const SECONDS_MAX: u64 = 999_999_999;

/// The properties in one message from Milvus.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties {
    /// The value of [`TTL`].
    pub ttl: Option<String>,
    /// The value of [`AUTO_COMPACTION`].
    pub auto_compaction: Option<String>,
}

impl Properties {
    /// Selects them from keys and values. As in Milvus, the last value of a key counts.
    pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut found = Self::default();
        for (key, value) in pairs {
            match key {
                TTL => found.ttl = Some(truncate(value).into_owned()),
                AUTO_COMPACTION => found.auto_compaction = Some(truncate(value).into_owned()),
                _ => {}
            }
        }
        found
    }

    /// Those that a collection's record has.
    pub fn of_row(row: &CollectionRow) -> Self {
        let known = row.milvus_properties.clone().unwrap_or_default();
        Self {
            ttl: known.ttl.and_then(|it| it.value),
            auto_compaction: known.auto_compaction.and_then(|it| it.value),
        }
    }

    /// The TTL in seconds, given that of `common.entityExpiration`; 0 = none.
    pub fn ttl_seconds(&self, default: u64) -> u64 {
        parse_ttl(self.ttl.as_deref(), default)
    }

    /// Whether they disable automatic compaction.
    pub fn disable_auto_compaction(&self) -> bool {
        disables(self.auto_compaction.as_deref())
    }

    /// Describes a TTL that Milvus's DataCoord could not parse.
    pub fn ttl_problem(&self) -> Option<String> {
        let value = self.ttl.as_ref().filter(|it| it.parse::<i64>().is_err())?;
        Some(format!("{TTL}: {value:?} is not a whole number"))
    }

    /// The same for [`AUTO_COMPACTION`].
    pub fn auto_compaction_problem(&self) -> Option<String> {
        let value = self
            .auto_compaction
            .as_ref()
            .filter(|it| parse_bool(it).is_none())?;
        Some(format!(
            "{AUTO_COMPACTION}: {value:?} is neither true nor false"
        ))
    }
}

/// As in Milvus, no row expires under an invalid TTL.
fn parse_ttl(value: Option<&str>, default: u64) -> u64 {
    let own = value.map(|it| it.parse::<i64>().unwrap_or(0).max(0).unsigned_abs());
    own.unwrap_or(default).min(SECONDS_MAX)
}

/// Accepts the spellings of Go's `strconv.ParseBool`.
fn parse_bool(value: &str) -> Option<bool> {
    match value {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// As in Milvus, an invalid value disables automatic compaction.
fn disables(value: Option<&str>) -> bool {
    value.is_some_and(|it| parse_bool(it) != Some(true))
}

/// Whether rows expire sooner under `ttl` than under `other`; 0 = never.
pub fn is_shorter(ttl: u64, other: u64) -> bool {
    ttl != 0 && (other == 0 || ttl < other)
}

/// How the properties in RootCoord's key relate to those that the user has set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The collection was never altered, so the key is correct.
    Unaltered,
    /// The RootCoord process that executed the last alteration is running.
    Served {
        /// The properties that it serves.
        properties: Properties,
        /// It has had another TTL before, so the user has set this one last.
        is_ttl_altered: bool,
    },
    /// RootCoord has stopped since the last alteration, and has lost it.
    Lost,
}

impl Evidence {
    /// What it proves that RootCoord serves these properties. Its key has `stored`, and the running process has written
    /// the versions in `written`. Each version has the properties from before an alteration.
    pub fn of_served(properties: Properties, stored: &Properties, written: &[Properties]) -> Self {
        if written.is_empty() && properties == *stored {
            return Self::Lost;
        }
        let is_ttl_altered = written
            .iter()
            .chain([stored])
            .any(|it| it.ttl != properties.ttl);
        Self::Served {
            properties,
            is_ttl_altered,
        }
    }
}

fn property(value: Option<&String>, source: PropertySource) -> MilvusProperty {
    MilvusProperty {
        value: value.cloned(),
        source: source.into(),
    }
}

/// A collection's properties after a broadcast, which has only those that the user passed.
pub fn after_broadcast(row: &CollectionRow, altered: &Properties) -> MilvusProperties {
    let known = row.milvus_properties.clone().unwrap_or_default();
    let set = |value| property(Some(value), PropertySource::Broadcast);
    MilvusProperties {
        revision: known.revision,
        ttl: altered.ttl.as_ref().map(set).or(known.ttl),
        auto_compaction: altered
            .auto_compaction
            .as_ref()
            .map(set)
            .or(known.auto_compaction),
    }
}

/// Whether [`after_reading`] can change a collection's properties.
pub fn needs_reading(row: &CollectionRow) -> bool {
    let known = row.milvus_properties.as_ref();
    ttl_seconds(row) != 0 || known.is_none_or(|it| it.ttl.is_none() || it.auto_compaction.is_none())
}

/// A collection's properties after reading RootCoord's key, which has `stored`. This never shortens a known TTL.
pub fn after_reading(
    row: &CollectionRow,
    stored: &Properties,
    evidence: &Evidence,
    default: u64,
) -> MilvusProperties {
    let (read, source) = match evidence {
        Evidence::Unaltered => (stored, PropertySource::Creation),
        Evidence::Served { properties, .. } => (properties, PropertySource::RootCoord),
        Evidence::Lost => (stored, PropertySource::Unconfirmed),
    };
    let (old, new) = (ttl_seconds(row), read.ttl_seconds(default));
    let is_upgraded = row.milvus.is_some() && row.milvus_properties.is_none();
    let missed_raise = matches!(
        evidence,
        Evidence::Served {
            is_ttl_altered: true,
            ..
        }
    ) && is_shorter(old, new);
    let known = row.milvus_properties.clone().unwrap_or_default();
    let ttl = match known.ttl {
        Some(ttl) if !missed_raise => ttl,
        None if is_upgraded && source == PropertySource::RootCoord && is_shorter(new, old) => {
            property(Some(&old.to_string()), PropertySource::Upgrade)
        }
        _ => property(read.ttl.as_ref(), source),
    };
    let auto_compaction = property(read.auto_compaction.as_ref(), source);
    MilvusProperties {
        revision: known.revision,
        ttl: Some(ttl),
        auto_compaction: known.auto_compaction.or(Some(auto_compaction)),
    }
}

/// The TTL in seconds that a collection has with these properties; 0 = none.
pub fn effective_ttl(row: &CollectionRow, properties: &MilvusProperties, default: u64) -> u64 {
    match &properties.ttl {
        None => ttl_seconds(row),
        Some(ttl) if ttl.source() == PropertySource::Unconfirmed => 0,
        Some(ttl) => parse_ttl(ttl.value.as_deref(), default),
    }
}

/// Whether a collection allows only manual compaction.
pub fn is_auto_compaction_disabled(row: &CollectionRow) -> bool {
    let known = row.milvus_properties.as_ref();
    match known.and_then(|it| it.auto_compaction.as_ref()) {
        Some(property) => disables(property.value.as_deref()),
        None => row
            .milvus
            .as_ref()
            .is_some_and(|it| it.auto_compaction_disabled),
    }
}

/// Where a collection's TTL comes from. Events store this text, so changing it needs a feature level.
pub fn ttl_source(row: &CollectionRow) -> &'static str {
    let known = row.milvus_properties.as_ref();
    let Some(ttl) = known.and_then(|it| it.ttl.as_ref()) else {
        return "the collection's settings";
    };
    match ttl.source() {
        PropertySource::Unconfirmed => "an alteration that RootCoord has lost",
        _ if ttl.value.is_none() => "common.entityExpiration",
        PropertySource::Creation => "Milvus's create_collection",
        PropertySource::Broadcast => "Milvus's set_properties",
        PropertySource::RootCoord => "Milvus's set_properties, read from RootCoord",
        PropertySource::Upgrade => "an earlier release of Quorate",
    }
}

#[cfg(test)]
mod tests;
