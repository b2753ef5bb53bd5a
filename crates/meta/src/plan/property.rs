//! Per-collection settings and the resulting policy (`docs/rules.md` §11). Except for those that exist only per
//! collection, they can also be set in the configuration file.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use super::compact::Packing;
use super::{PlanPolicy, expiry};
use crate::id::CollectionId;
use crate::pb;
use crate::state::State;
use crate::text::truncate;

/// The unit of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A plain number.
    Count,
    /// Bytes.
    Bytes,
    /// Bytes; a small number without a unit counts megabytes, as in Milvus.
    BytesOrMb,
    /// Milliseconds.
    Ms,
    /// Seconds.
    Seconds,
    /// Thousandths.
    Permille,
}

impl Unit {
    /// A value as it stands in a settings file, with its unit.
    ///
    /// ```
    /// # use quorate_meta::plan::property::Unit::*;
    /// let shown = [Bytes.show(64 << 20), Bytes.show(3 << 19), Bytes.show(1500), Ms.show(600_000), Ms.show(1500), Permille.show(850)];
    /// assert_eq!(shown, ["64MB", "1.5MB", "1500B", "600s", "1500ms", "0.85"]);
    /// ```
    pub fn show(self, value: u64) -> String {
        match self {
            Self::Count | Self::Seconds => value.to_string(),
            Self::Bytes | Self::BytesOrMb => {
                let units = [(30_u32, "GB"), (20, "MB"), (10, "KB")];
                // The largest unit of which it is a whole number, or one and a half.
                let fitting = units.into_iter().find(|&(power, _)| {
                    let half = 1_u64 << (power - 1);
                    value > half && value.is_multiple_of(half)
                });
                let Some((power, unit)) = fitting else {
                    return format!("{value}B");
                };
                let half = match value.is_multiple_of(1_u64 << power) {
                    true => "",
                    false => ".5",
                };
                format!("{}{half}{unit}", value >> power)
            }
            Self::Ms if value.is_multiple_of(1000) => format!("{}s", value / 1000),
            Self::Ms => format!("{value}ms"),
            Self::Permille => (value as f64 / 1000.0).to_string(),
        }
    }

    /// Whether a value is in a range.
    ///
    /// # Errors
    /// It is not; the text names the range.
    pub fn check(self, value: u64, range: &RangeInclusive<u64>) -> Result<(), String> {
        match range.contains(&value) {
            true => Ok(()),
            false => Err(self.beyond(&self.show(value), range)),
        }
    }

    /// The text for a value, as the user wrote it, that is not in a range.
    pub fn beyond(self, value: &str, range: &RangeInclusive<u64>) -> String {
        let [least, most] = [range.start(), range.end()].map(|&value| self.show(value));
        format!("{value} is not between {least} and {most}")
    }
}

/// How a value is read from the policy, and written into it.
#[derive(Clone, Copy)]
struct Place {
    get: fn(&PlanPolicy) -> u64,
    set: fn(&mut PlanPolicy, u64),
}

/// A setting that a single collection can have.
pub struct Property {
    /// Its name: that of the setting of the cluster, if there is one.
    pub name: &'static str,
    /// What it does, for people.
    pub meaning: &'static str,
    /// The unit of its value.
    pub unit: Unit,
    /// Values that are allowed.
    pub range: RangeInclusive<u64>,
    /// `None`: the policy has no field for it.
    place: Option<Place>,
}

/// A property that is a field of the policy.
macro_rules! property {
    ($name:literal, $unit:ident, $range:expr, $($field:ident).+, $meaning:literal) => {
        Property {
            name: $name,
            meaning: $meaning,
            unit: Unit::$unit,
            range: $range,
            place: Some(Place {
                get: |policy| u64::try_from(policy.$($field).+).unwrap_or(u64::MAX),
                set: |policy, value| policy.$($field).+ = value.try_into().unwrap_or_default(),
            }),
        }
    };
}

/// Counts that cannot be zero.
pub const ANY_COUNT: RangeInclusive<u64> = 1..=u32::MAX as u64;
/// Sizes, in bytes.
pub const ANY_SIZE: RangeInclusive<u64> = 1..=1 << 50;
/// Times, in milliseconds.
pub const ANY_TIME: RangeInclusive<u64> = 1..=999_999_999_000;
/// Parts of a whole, in thousandths.
pub const ANY_SHARE: RangeInclusive<u64> = 0..=1000;

/// All properties, in the order of the documentation. Apply refuses others, so a new one has to wait for a feature
/// level.
pub static PROPERTIES: &[Property] = &[
    Property {
        name: expiry::TTL,
        meaning: "time to live of rows; 0 or -1: rows never expire",
        unit: Unit::Seconds,
        range: 0..=999_999_999,
        place: None,
    },
    property!(
        "dataCoord.segment.maxSize",
        BytesOrMb,
        ANY_SIZE,
        segment.size_bytes_max,
        "maximum size of a segment"
    ),
    property!(
        "dataCoord.segment.maxRows",
        Count,
        ANY_COUNT,
        segment.rows_max,
        "maximum number of rows in a segment"
    ),
    property!(
        "dataCoord.segment.sealProportion",
        Permille,
        ANY_SHARE,
        segment.seal_permille,
        "fraction of the capacity at which a segment is sealed"
    ),
    property!(
        "dataCoord.segment.sealProportionJitter",
        Permille,
        ANY_SHARE,
        segment.seal_jitter_permille,
        "random jitter subtracted from the seal threshold"
    ),
    property!(
        "dataCoord.segment.maxLife",
        Ms,
        ANY_TIME,
        seal.life_ms_max,
        "age at which a segment is sealed regardless of its size"
    ),
    property!(
        "dataCoord.segment.maxBinlogFileNumber",
        Count,
        ANY_COUNT,
        seal.binlog_files_max,
        "number of binlogs per field at which a segment is sealed"
    ),
    property!(
        "dataCoord.flush.maxIdleDuration",
        Ms,
        ANY_TIME,
        seal.idle_ms_max,
        "age at which a segment is sealed if it has reached dataCoord.flush.minSizeToFlush"
    ),
    property!(
        "dataCoord.flush.minSizeToFlush",
        Bytes,
        ANY_SIZE,
        seal.idle_size_bytes_min,
        "minimum size for a segment to be sealed at the age dataCoord.flush.maxIdleDuration"
    ),
    property!(
        "dataCoord.segment.smallProportion",
        Permille,
        ANY_SHARE,
        compact.small_permille,
        "fraction of the capacity below which a segment counts as small"
    ),
    property!(
        "dataCoord.segment.compactableProportion",
        Permille,
        ANY_SHARE,
        compact.full_permille,
        "fraction of the capacity that a merged segment must reach"
    ),
    property!(
        "dataCoord.segment.expansionRate",
        Permille,
        1000..=100_000,
        compact.expansion_permille,
        "how far a merged segment may exceed the capacity"
    ),
    property!(
        "dataCoord.compaction.minSegmentToMerge",
        Count,
        2..=100_000,
        compact.merge_inputs_min,
        "minimum number of segments per merge"
    ),
    property!(
        "dataCoord.compaction.maxSegmentToMerge",
        Count,
        2..=100_000,
        compact.merge_inputs_max,
        "maximum number of segments per merge"
    ),
    property!(
        "quorate.compaction.minBenefit",
        Permille,
        ANY_SHARE,
        compact.benefit_permille_min,
        "minimum benefit of an automatic compaction: 0.7 × fraction of deleted rows + 0.3 × fraction of small segments"
    ),
    property!(
        "dataCoord.compaction.single.ratio.threshold",
        Permille,
        ANY_SHARE,
        compact.delete_ratio_permille,
        "fraction of deleted or expired rows that triggers a rewrite of a segment"
    ),
    property!(
        "dataCoord.compaction.single.deltalog.maxsize",
        Bytes,
        ANY_SIZE,
        compact.delta_bytes_max,
        "total deltalog size that triggers a rewrite of a segment"
    ),
    property!(
        "dataCoord.compaction.single.deltalog.maxnum",
        Count,
        ANY_COUNT,
        compact.delta_files_max,
        "number of deltalogs that triggers a rewrite of a segment"
    ),
    property!(
        "dataCoord.compaction.single.expiredlog.maxsize",
        Bytes,
        ANY_SIZE,
        expiry.bytes_max,
        "size of expired rows that triggers a rewrite of a segment"
    ),
    property!(
        "dataCoord.compaction.levelzero.forceTrigger.minSize",
        Bytes,
        ANY_SIZE,
        compact.level0_bytes_min,
        "total size of L0 segments that triggers a compaction"
    ),
    property!(
        "dataCoord.compaction.levelzero.forceTrigger.maxSize",
        Bytes,
        ANY_SIZE,
        compact.level0_bytes_max,
        "maximum total size of L0 segments in one compaction"
    ),
    property!(
        "dataCoord.compaction.levelzero.forceTrigger.deltalogMinNum",
        Count,
        ANY_COUNT,
        compact.level0_files_min,
        "number of L0 deltalogs that triggers a compaction"
    ),
    property!(
        "dataCoord.compaction.levelzero.forceTrigger.deltalogMaxNum",
        Count,
        ANY_COUNT,
        compact.level0_files_max,
        "maximum number of L0 deltalogs in one compaction"
    ),
    property!(
        "dataCoord.compaction.clustering.newDataSizeThreshold",
        Bytes,
        ANY_SIZE,
        cluster.new_bytes_min,
        "amount of new data per partition and channel that triggers a clustering compaction"
    ),
    property!(
        "dataCoord.compaction.clustering.minInterval",
        Ms,
        ANY_TIME,
        cluster.pause_ms,
        "minimum interval between clustering compactions per partition and channel"
    ),
    property!(
        "dataCoord.compaction.clustering.maxInterval",
        Ms,
        ANY_TIME,
        cluster.wait_ms_max,
        "interval after which new rows are clustered regardless of their size"
    ),
    property!(
        "dataCoord.compaction.clustering.preferSegmentSizeRatio",
        Permille,
        ANY_SHARE,
        cluster.preferred_permille,
        "fraction of the capacity that clustered segments fill"
    ),
    property!(
        "dataCoord.gc.dropTolerance",
        Ms,
        ANY_TIME,
        gc.drop_tolerance_ms,
        "retention period for dropped data"
    ),
];

impl Property {
    /// The one with this name.
    ///
    /// # Errors
    /// There is none; the text lists all.
    pub fn named(name: &str) -> Result<&'static Self, String> {
        PROPERTIES
            .iter()
            .find(|property| property.name == name)
            .ok_or_else(|| {
                let names: Vec<&str> = PROPERTIES.iter().map(|property| property.name).collect();
                format!(
                    "{} cannot be set per collection; valid settings: {}",
                    truncate(name),
                    names.join(", ")
                )
            })
    }

    /// Whether a value is allowed.
    ///
    /// # Errors
    /// It is not; the text names the range.
    pub fn check(&self, value: u64) -> Result<(), String> {
        let checked = self.unit.check(value, &self.range);
        checked.map_err(|problem| format!("{}: {problem}", self.name))
    }

    /// Its value in a policy; `None`: the policy has no field for it.
    pub fn of(&self, policy: &PlanPolicy) -> Option<u64> {
        self.place.map(|place| (place.get)(policy))
    }

    /// Puts a value into a policy.
    pub fn put(&self, policy: &mut PlanPolicy, value: u64) {
        if let Some(place) = self.place {
            (place.set)(policy, value);
        }
    }
}

/// A collection's own settings after a change; `None`: it has none.
///
/// # Errors
/// There is no such setting, or a value is not allowed.
pub fn altered(
    before: Option<&pb::CollectionOwn>,
    set: &[pb::Property],
    unset: &[String],
) -> Result<Option<pb::CollectionOwn>, String> {
    let mut own = before.cloned().unwrap_or_default();
    for key in unset {
        Property::named(key)?;
        own.properties.retain(|property| property.key != *key);
    }
    for new in set {
        Property::named(&new.key)?.check(new.value)?;
        own.properties.retain(|property| property.key != new.key);
        own.properties.push(new.clone());
    }
    own.properties.sort_by(|a, b| a.key.cmp(&b.key));
    Ok((own != pb::CollectionOwn::default()).then_some(own))
}

impl PlanPolicy {
    /// The policy for a collection: this one, with the collection's own settings.
    pub fn of_row(&self, row: &pb::CollectionRow) -> Cow<'_, Self> {
        let own = row
            .own
            .as_ref()
            .map_or(&[][..], |own| own.properties.as_slice());
        let places = own.iter().filter_map(|own| {
            let property = Property::named(&own.key).ok()?;
            Some((property.place?, own.value))
        });
        let mut policy = Cow::Borrowed(self);
        for (place, value) in places {
            (place.set)(policy.to_mut(), value);
        }
        if policy.compact.packing == Packing::Milvus {
            // As in Milvus, merges have the row capacity of a new segment.
            policy.to_mut().segment.rows_max = policy.segment.capacity(row.row_size_bytes);
        }
        policy
    }

    /// The same by the collection's id. An unknown collection has no settings of its own.
    pub fn of(&self, state: &State, collection: CollectionId) -> Cow<'_, Self> {
        match state.collection(collection) {
            Some(row) => self.of_row(row),
            None => Cow::Borrowed(self),
        }
    }

    /// Settings that contradict each other, if any do.
    pub fn contradiction(&self) -> Option<&'static str> {
        (self.compact.merge_inputs_min > self.compact.merge_inputs_max).then_some(
            "dataCoord.compaction.minSegmentToMerge must not exceed dataCoord.compaction.maxSegmentToMerge",
        )
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn row(properties: &[(&str, u64)]) -> pb::CollectionRow {
        let properties = properties.iter().map(|&(key, value)| pb::Property {
            key: key.to_owned(),
            value,
        });
        pb::CollectionRow {
            own: Some(pb::CollectionOwn {
                properties: properties.collect(),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    // Rule 11.1
    #[test]
    fn a_collection_goes_by_the_cluster_but_for_its_own() {
        let cluster = PlanPolicy::default();
        let plain = cluster.of_row(&pb::CollectionRow::default()).into_owned();
        assert_eq!(plain, cluster);
        let own = row(&[
            ("dataCoord.segment.maxSize", 7),
            (expiry::TTL, 9),
            // Of a later release, which knows it.
            ("dataCoord.segment.maxWeight", 1),
        ]);
        let mut expected = cluster.clone();
        expected.segment.size_bytes_max = 7;
        assert_eq!(*cluster.of_row(&own), expected);
    }

    // Rule 7.49
    #[test]
    fn with_milvus_the_row_limit_follows_from_the_size_limit() {
        let mut cluster = PlanPolicy::default();
        cluster.compact.packing = Packing::Milvus;
        let own = pb::CollectionRow {
            row_size_bytes: 300,
            ..row(&[("dataCoord.segment.maxSize", 30_000)])
        };
        assert_eq!(cluster.of_row(&own).segment.rows_max, 100);
    }

    #[test]
    fn every_property_sets_what_it_reads() {
        for property in PROPERTIES {
            let cluster = PlanPolicy::default();
            let Some(default) = property.of(&cluster) else {
                continue;
            };
            assert_eq!(property.check(default), Ok(()), "{}", property.name);
            let most = *property.range.end();
            for value in [*property.range.start(), most.min(900)] {
                let policy = cluster.of_row(&row(&[(property.name, value)])).into_owned();
                assert_eq!(property.of(&policy), Some(value), "{}", property.name);
            }
        }
    }

    #[test]
    fn what_is_refused_says_what_would_do() {
        let unknown = Property::named("dataCoord.port").err().unwrap();
        assert!(unknown.contains(expiry::TTL), "{unknown}");
        let share = Property::named("dataCoord.segment.sealProportion").unwrap();
        let wrong = share.check(1001).unwrap_err();
        assert!(wrong.ends_with("1.001 is not between 0 and 1"), "{wrong}");
    }
}
