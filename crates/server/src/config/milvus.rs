//! Defaults and required values that apply when Quorate is Milvus's DataCoord.

/// Milvus 2.3.5's defaults. They replace Quorate's in Milvus mode, because users would notice the difference.
pub(super) const DEFAULTS: [(&str, &str); 8] = [
    ("dataCoord.compaction.triggerInterval", "60s"),
    ("dataCoord.compaction.global.interval", "60s"),
    ("dataCoord.compaction.minSegmentToMerge", "3"),
    ("dataCoord.compaction.single.deltalog.maxsize", "2MB"),
    // Milvus limits a segment by its size alone.
    ("dataCoord.segment.maxRows", "4294967295"),
    ("dataCoord.segment.sealProportion", "0.23"),
    ("dataCoord.segment.sealProportionJitter", "0"),
    ("dataCoord.flush.minSizeToFlush", "16MB"),
];

/// Milvus settings that must keep their default: the key, the required value, and the effect of any other value.
const REQUIRED: [(&str, &str, &str); 6] = [
    (
        "dataNode.timetick.byRPC",
        "true",
        "no time ticks arrive, and flushes never complete",
    ),
    (
        "common.ttMsgEnabled",
        "true",
        "no time ticks arrive, and flushes never complete",
    ),
    (
        "etcd.metaSubPath",
        "meta",
        "Milvus does not find Quorate as its DataCoord",
    ),
    (
        "metastore.type",
        "etcd",
        "Quorate cannot read Milvus's collections",
    ),
    (
        "msgChannel.subNamePrefix.dataCoordWatchSubPath",
        "channelwatch",
        "data nodes receive no channels",
    ),
    (
        "indexCoord.bindIndexNodeMode.enable",
        "false",
        "the bound index node receives no builds",
    ),
];

/// The default of `key` in Milvus mode, if it differs from the regular default.
pub(super) fn default_of(key: &str) -> Option<&'static str> {
    DEFAULTS
        .iter()
        .find_map(|(name, value)| (*name == key).then_some(*value))
}

/// Returns a warning if this `milvus.yaml` value does not work with Quorate as the DataCoord.
pub(super) fn conflict(key: &str, value: &str) -> Option<String> {
    let (_, required, otherwise) = REQUIRED
        .iter()
        .find(|(name, ..)| name.eq_ignore_ascii_case(key))?;
    let is_other = !value.trim().is_empty() && !value.trim().eq_ignore_ascii_case(required);
    is_other.then(|| {
        format!(
            "{key} must be {required} when Quorate is Milvus's DataCoord; otherwise {otherwise}"
        )
    })
}
