//! A pass over all keys of a Milvus deployment: their size by table, its release, and its clock.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use quorate_etcd::KeyValue;
use quorate_etcd_server::EtcdResult;
use quorate_meta::Ts;
use quorate_meta::byte_text::escape;
use quorate_meta::state::key::prefix_end;
use quorate_rpc::proto::quorate::doctor::{MilvusReport, TableSize};

use super::findings::{Findings, counted};
use crate::milvus::messages::CREATING;
use crate::milvus::release::{
    LATER_TABLES, OtherRelease, SUPPORTED, release_of_segment, release_of_table,
};
use crate::milvus::stored::{FILE_TABLES, Flaw, KeyReader, SegmentPage};
use crate::milvus::{CollectionInfo, MilvusKeys, is_registered, session_address, table};

/// Most tables that are listed. The keys of others are added up.
const TABLES_MAX: usize = 200;
const TABLE_NAME_BYTES_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Survey {
    /// Keys and bytes.
    tables: BTreeMap<String, (u64, u64)>,
    /// The release of the running processes.
    running: Option<String>,
    /// The first release that can have written the keys, if it is later than the supported one.
    earliest: Option<&'static str>,
    /// The time of RootCoord's timestamp bound. It stands still while Milvus is stopped.
    pub now_ms: Option<u64>,
    /// When the drop of each collection began, by RootCoord's history.
    pub dropped_ms: BTreeMap<i64, u64>,
    pub has_quorate_datacoord: bool,
    with_unknown_fields: u64,
}

/// The leading parts of a key that have no digits, such as `root-coord/fields`.
fn table_of(rest: &[u8]) -> String {
    let mut parts: Vec<&[u8]> = rest.splitn(4, |byte| *byte == b'/').collect();
    if parts.len() > 1 {
        parts.pop();
    }
    let is_name = |part: &&[u8]| !part.iter().any(u8::is_ascii_digit);
    let names = 1 + parts.iter().skip(1).copied().take_while(is_name).count();
    let name = parts[..names].join(&b'/');
    escape(&name[..name.len().min(TABLE_NAME_BYTES_MAX)])
}

impl Survey {
    /// Reads all keys but those of segments, which [`add_page`](Self::add_page) gets.
    pub async fn read(
        reader: &KeyReader<'_>,
        keys: &MilvusKeys,
        root_path: &str,
    ) -> EtcdResult<Self> {
        let mut survey = Self::default();
        let root = keys.key("");
        let skipped = FILE_TABLES.into_iter().chain([table::SEGMENTS]);
        let skipped: BTreeSet<Vec<u8>> = skipped.map(|it| keys.below(it).into_bytes()).collect();
        let begins = [root.clone().into_bytes()]
            .into_iter()
            .chain(skipped.iter().map(|it| prefix_end(it)));
        let ends = skipped.iter().cloned().chain([prefix_end(root.as_bytes())]);
        let gaps: Vec<_> = begins.zip(ends).collect();
        for (from, to) in gaps {
            let mut next = Some(from);
            while let Some(from) = next {
                let page;
                (page, next) = reader.page(&from, &to, 0).await?;
                page.iter()
                    .for_each(|kv| survey.add_key(&kv.key[root.len()..], kv));
            }
        }
        let sessions = reader.below(&keys.session("")).await?;
        survey.has_quorate_datacoord = is_registered(&sessions);
        let is_running = sessions
            .iter()
            .any(|kv| session_address(&kv.value).is_some());
        let other = OtherRelease::among(keys, &sessions).map(|it| it.version().to_owned());
        survey.running = other.or_else(|| is_running.then(|| SUPPORTED.to_owned()));
        let bound = reader
            .below(&format!("{root_path}/kv/gid/timestamp"))
            .await?;
        let nanoseconds = bound.first().and_then(|kv| kv.value[..].try_into().ok());
        survey.now_ms = nanoseconds.map(|bytes| u64::from_be_bytes(bytes) / 1_000_000);
        Ok(survey)
    }

    fn add_key(&mut self, rest: &[u8], kv: &KeyValue) {
        let name = match rest.starts_with(b"snapshots/") {
            true => "snapshots".to_owned(),
            false => table_of(rest),
        };
        let mut parts = name.split('/');
        match (parts.next(), parts.next()) {
            (Some("snapshots"), _) => self.add_history(rest, &kv.value).unwrap_or_default(),
            (Some(table::OWN_ROOT), Some(table)) => self.note_release(release_of_table(table)),
            (top, _) => {
                let later = LATER_TABLES.iter().find(|(table, _)| Some(*table) == top);
                self.note_release(later.map(|(_, release)| *release));
            }
        }
        self.count(&name, 1, (kv.key.len() + kv.value.len()) as u64);
    }

    /// RootCoord keeps each version of a key as `snapshots/KEY_tsTIMESTAMP`.
    fn add_history(&mut self, rest: &[u8], value: &[u8]) -> Option<()> {
        let (key, ts) = str::from_utf8(rest)
            .ok()?
            .strip_prefix("snapshots/")?
            .rsplit_once("_ts")?;
        let (ts, tables) = (
            Ts(ts.parse().ok()?),
            [table::COLLECTIONS, table::EARLY_COLLECTIONS],
        );
        tables.iter().find(|table| key.starts_with(*table))?;
        let info = CollectionInfo::decode(value)
            .ok()
            .filter(|it| it.state > CREATING)?;
        let first = self.dropped_ms.entry(info.id).or_insert(u64::MAX);
        *first = ts.ms().min(*first);
        Some(())
    }

    fn note_release(&mut self, release: Option<&'static str>) {
        self.earliest = self.earliest.max(release);
    }

    fn count(&mut self, table: &str, keys: u64, bytes: u64) {
        let has_room = self.tables.len() < TABLES_MAX || self.tables.contains_key(table);
        let name = if has_room { table } else { "(other tables)" };
        let size = self.tables.entry(name.to_owned()).or_default();
        *size = (size.0 + keys, size.1 + bytes);
    }

    pub fn add_page(&mut self, page: &SegmentPage) {
        for (table, keys, bytes) in page.sizes.iter().filter(|(_, keys, _)| *keys > 0) {
            self.count(table, *keys, *bytes);
        }
        for keys in page.segments.values() {
            self.note_release(release_of_segment(keys).map(|(release, _)| release));
        }
        let flaws = page.flaws.iter();
        self.with_unknown_fields += flaws
            .filter(|(.., flaw)| *flaw == Flaw::UnknownFields)
            .count() as u64;
    }

    pub fn has_metadata(&self) -> bool {
        let mut names = self.tables.keys();
        names.any(|name| name.starts_with("root-coord") || name.starts_with(table::OWN_ROOT))
    }

    /// Tables of DataCoord and the streaming service that no check reads.
    fn unknown_tables(&self) -> Vec<&str> {
        let is_known = |name: &str| table::OWN.contains(&name) || FILE_TABLES.contains(&name);
        let is_later = |name: &str| {
            LATER_TABLES
                .iter()
                .any(|(table, _)| name.starts_with(table))
        };
        let names = self.tables.keys().map(String::as_str);
        names
            .filter(|name| is_later(name) || name.starts_with(table::OWN_ROOT) && !is_known(name))
            .collect()
    }

    /// Whether the keys are those of Milvus 2.3, so that all references to files and all steps of a drop are known.
    pub fn is_understood(&self) -> bool {
        let mut releases = self.running.as_deref().into_iter().chain(self.earliest);
        releases.all(|release| release.trim_start_matches('v').starts_with("2.3."))
            && self.with_unknown_fields == 0
            && self.unknown_tables().is_empty()
    }

    pub fn finish(self, report: &mut MilvusReport, findings: &mut Findings) {
        report.release = match (&self.running, self.earliest) {
            (Some(running), _) => running.clone(),
            (None, Some(earliest)) => format!("{earliest} or later, not running"),
            (None, None) => "unknown, not running".to_owned(),
        };
        report.has_quorate_datacoord = self.has_quorate_datacoord;
        if self.has_quorate_datacoord {
            findings.not_checked("segments, indexes and checkpoints in these keys: Quorate is the DataCoord and holds them");
        }
        if !self.is_understood() {
            findings.not_checked(
                "whatever releases after 2.3 add, such as text and JSON indexes and the WAL, and whether \
                 unreferenced files are needed",
            );
        }
        if self.with_unknown_fields > 0 {
            findings.not_checked(format!(
                "unknown fields in {}",
                counted(self.with_unknown_fields, "segment key")
            ));
        }
        if !self.unknown_tables().is_empty() {
            findings.not_checked(format!("the tables {}", self.unknown_tables().join(", ")));
        }
        let tables = self.tables.into_iter();
        report.tables = tables
            .map(|(table, (keys, bytes))| TableSize { table, keys, bytes })
            .collect();
        report.tables.sort_by_key(|it| Reverse(it.bytes));
    }
}
