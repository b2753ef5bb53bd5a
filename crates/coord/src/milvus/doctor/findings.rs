//! The checks, with their texts, and what they have found.

use std::collections::BTreeMap;

use quorate_meta::text::truncate_reason;
use quorate_rpc::proto::quorate::doctor::{Finding, MilvusReport};

/// Most occurrences that a finding lists.
pub const EXAMPLES_MAX: usize = 20;
/// Most segments of one check that are checked again. Further ones count without that.
const RECHECKED_MAX: usize = 200;

/// A problem in Milvus's metadata, most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "`finding` describes each")]
pub enum Check {
    NoFiles,
    BinlogFiles,
    IndexFiles,
    BinlogRows,
    CompactionInputLive,
    UnreadableKey,
    SegmentWithoutCollection,
    IndexWithoutCollection,
    CheckpointWithoutCollection,
    LoadWithoutCollection,
    StuckDrop,
    CheckpointBehind,
    UnknownFiles,
}

impl Check {
    /// A finding with this many occurrences, of which these are the first.
    pub fn finding(self, count: u64, examples: Vec<String>) -> Finding {
        const REMOVE: &str = "Back up the keys. If the collection's key was lost, restore it; otherwise remove these \
                              keys with Birdwatcher or etcdctl, and restart the coordinators";
        let (check, problem, advice) = match self {
            Self::NoFiles => (
                "no-files",
                "the object store has none of the files in the metadata",
                "Check the URL: it must end with Milvus's minio.rootPath, as in s3://a-bucket/files",
            ),
            Self::BinlogFiles => (
                "binlog-files",
                "live segments have missing or truncated binlogs, so they cannot be loaded or compacted",
                "Restore the files from a backup or from the bucket's versions. Otherwise drop the segments and \
                 insert their rows again",
            ),
            Self::IndexFiles => (
                "index-files",
                "finished indexes have missing or truncated files, so their segments cannot be loaded",
                "Release the collection, drop the index and create it again. No rows are lost",
            ),
            Self::BinlogRows => (
                "binlog-rows",
                "the binlog keys of flushed segments do not add up to their row counts",
                "Restore the segments' datacoord-meta/binlog keys from a backup before Milvus's garbage collection \
                 deletes the files",
            ),
            Self::CompactionInputLive => (
                "compaction-input-live",
                "segments are live beside their compaction output, so rows exist twice and deleted rows can return",
                "Back up the keys, check that the output has its files, and mark the input as dropped with Birdwatcher",
            ),
            Self::UnreadableKey => (
                "unreadable-key",
                "keys cannot be decoded, which stops a coordinator from starting",
                "Restore these keys from a backup before you restart Milvus",
            ),
            Self::SegmentWithoutCollection => (
                "segment-without-collection",
                "live segments belong to no collection or partition, so their rows are unreachable and never deleted",
                REMOVE,
            ),
            Self::IndexWithoutCollection => (
                "index-without-collection",
                "indexes belong to no collection",
                REMOVE,
            ),
            Self::CheckpointWithoutCollection => (
                "checkpoint-without-collection",
                "checkpoints belong to no collection's channel",
                REMOVE,
            ),
            Self::LoadWithoutCollection => (
                "load-without-collection",
                "QueryCoord has load entries for collections that do not exist",
                REMOVE,
            ),
            Self::StuckDrop => (
                "stuck-drop",
                "collections are stuck in dropping, so their files are never deleted",
                "Search the logs of RootCoord and the data nodes for the collection ID, and check that \
                 dataCoord.enableGarbageCollection is on. Restarting RootCoord retries the drop",
            ),
            Self::CheckpointBehind => (
                "checkpoint-behind",
                "channel checkpoints are far behind, so flushes hang and rows can expire from the message queue",
                "Search the data nodes' logs for the channel, and restart the node that has it",
            ),
            Self::UnknownFiles => (
                "unknown-files",
                "collections have files older than eight days that the metadata does not reference",
                "Check that Milvus's garbage collection runs and that no other Milvus shares this path. Do not delete \
                 the files if metadata may have been lost",
            ),
        };
        let severity = match self <= Self::UnreadableKey {
            true => Severity::Critical,
            false => Severity::Warning,
        };
        Finding {
            check: check.to_owned(),
            severity: severity.name().to_owned(),
            problem: problem.to_owned(),
            advice: advice.to_owned(),
            count,
            examples,
        }
    }
}

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// Data is lost or at risk, or the service is down.
    Critical,
    /// It needs attention, but not immediately.
    Warning,
}

impl Severity {
    /// The name in a [`Finding`].
    pub fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

/// A number with its noun.
pub fn counted(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// A time of over an hour, rounded down.
pub fn format_age(ms: u64) -> String {
    match ms / 3_600_000 {
        hours @ ..48 => format!("{hours} h"),
        hours => format!("{} days", hours / 24),
    }
}

/// A segment that looks damaged at the revision that was read.
pub(super) struct Suspect {
    pub check: Check,
    /// `COLLECTION/PARTITION/SEGMENT`.
    pub segment: String,
    pub text: String,
}

/// What was found so far.
#[derive(Default)]
pub(super) struct Findings {
    found: BTreeMap<Check, (u64, Vec<String>)>,
    suspects: BTreeMap<Check, Vec<Suspect>>,
    not_checked: Vec<String>,
    pub leftover_keys: u64,
}

impl Findings {
    pub fn add(&mut self, check: Check, text: &str) {
        let (count, examples) = self.found.entry(check).or_default();
        *count += 1;
        if examples.len() < EXAMPLES_MAX {
            examples.push(truncate_reason(text).into_owned());
        }
    }

    pub fn suspect(&mut self, check: Check, segment: &str, text: String) {
        let suspects = self.suspects.entry(check).or_default();
        match suspects.len() < RECHECKED_MAX {
            true => suspects.push(Suspect {
                check,
                segment: segment.to_owned(),
                text,
            }),
            false => self.found.entry(check).or_default().0 += 1,
        }
    }

    pub fn take_suspects(&mut self) -> Vec<Suspect> {
        std::mem::take(&mut self.suspects)
            .into_values()
            .flatten()
            .collect()
    }

    pub fn not_checked(&mut self, text: impl Into<String>) {
        self.not_checked.push(text.into());
    }

    pub fn finish(self, report: &mut MilvusReport) {
        report.leftover_keys = self.leftover_keys;
        report.not_checked = self.not_checked;
        for (check, (count, examples)) in self.found {
            let finding = check.finding(count, examples);
            // None of the segments that were checked again had the problem.
            match finding.examples.is_empty() {
                true => report.not_checked.push(format!(
                    "{} of {count} segments, which changed during the check: run it again",
                    finding.check
                )),
                false => report.findings.push(finding),
            }
        }
    }
}
