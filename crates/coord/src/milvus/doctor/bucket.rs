//! Compares the files in the metadata with a listing of the object store. It keeps a hash for each file instead of its
//! path; the recheck of a damaged segment finds the path again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use quorate_meta::text::bytes;
use quorate_objects::{IndexPath, LogPath};
use quorate_rpc::proto::milvus::common::IndexState;
use quorate_rpc::proto::milvus::data::FieldBinlog;
use quorate_rpc::proto::quorate::doctor::CollectionStorage;

use super::catalog::Catalog;
use super::findings::{Check, Findings, counted};
use super::segments::{insert_logs, is_live};
use super::survey::Survey;
use crate::milvus::stored::{Flaw, SegmentPage};
use crate::milvus::{SegmentIndex, SegmentKeys};
use crate::object_check::{ExpectedFile, ExpectedSize, FileState, PARALLEL};
use crate::outbound::objects::{ListedObject, Objects, ObjectsError};

/// The directories whose files the known tables reference.
const DIRECTORIES: [&str; 5] = [
    "insert_log",
    "stats_log",
    "delta_log",
    "bm25_stats",
    "index_files",
];
/// Milvus deletes unreferenced files that are older than a day, in a scan that runs at least weekly.
const UNKNOWN_AGE_MS_MAX: u64 = 8 * 24 * 3_600_000;

/// The binlogs of a segment.
pub(super) fn binlog_files(keys: &SegmentKeys) -> Vec<ExpectedFile> {
    let info = &keys.segment;
    let (collection, partition, segment) = (info.collection_id, info.partition_id, info.id);
    let mut files = Vec::new();
    let mut add = |fields: &[FieldBinlog], path: &dyn Fn(i64, i64) -> LogPath| {
        for field in fields {
            files.extend(field.binlogs.iter().map(|log| {
                // Early releases stored paths instead of IDs.
                let path = LogPath::parse(&log.log_path)
                    .unwrap_or_else(|_| path(field.field_id, log.log_id));
                ExpectedFile {
                    path: path.to_string(),
                    size: ExpectedSize::of_milvus(&path, u64::try_from(log.log_size).unwrap_or(0)),
                    index: None,
                }
            }));
        }
    };
    add(insert_logs(keys), &|field, log_id| LogPath::Insert {
        collection,
        partition,
        segment,
        field,
        log_id,
    });
    for logs in [&keys.stats_logs, &info.statslogs] {
        add(logs, &|field, log_id| LogPath::Stats {
            collection,
            partition,
            segment,
            field,
            log_id,
        });
    }
    for logs in [&keys.delete_logs, &info.deltalogs] {
        add(logs, &|_, log_id| LogPath::Delta {
            collection,
            partition,
            segment,
            log_id,
        });
    }
    add(&keys.bm25_logs, &|field, log_id| LogPath::Bm25 {
        collection,
        partition,
        segment,
        field,
        log_id,
    });
    files
}

/// The files of an index build. Only their total size is recorded.
pub(super) fn index_files(build: &SegmentIndex) -> Vec<ExpectedFile> {
    let file = |name: &String| {
        let path = IndexPath::new(
            build.build_id,
            build.index_version,
            build.partition_id,
            build.segment_id,
            name,
        );
        Some(ExpectedFile {
            path: path.ok()?.to_string(),
            size: ExpectedSize::AtLeast(1),
            index: None,
        })
    };
    build.index_file_keys.iter().filter_map(file).collect()
}

pub(super) fn is_finished(build: &SegmentIndex) -> bool {
    build.state == i32::from(IndexState::Finished) && !build.deleted
}

/// The binlogs of a segment, or the files of one of its index builds.
struct FileGroup {
    /// Collection, partition and segment.
    ids: [i64; 3],
    is_index: bool,
    is_live: bool,
    /// Files that were not found whole so far, and the bytes that an index lacks so far.
    files_missing: usize,
    bytes_missing: u64,
}

/// The files that the metadata references.
#[derive(Default)]
pub(super) struct Inventory {
    hasher: RandomState,
    /// The hash of a path, its size, and the index of its group.
    files: Vec<(u64, ExpectedSize, usize)>,
    groups: Vec<FileGroup>,
    /// Segments whose files are not all known.
    unchecked: HashSet<i64>,
}

/// Bytes by collection.
#[derive(Default)]
struct Totals {
    storage: BTreeMap<i64, CollectionStorage>,
    /// The number and bytes of old unknown files.
    old: BTreeMap<i64, (u64, u64)>,
    found: u64,
}

impl Inventory {
    pub fn add_page(&mut self, page: &SegmentPage, catalog: &Catalog) {
        let unreadable = page
            .flaws
            .iter()
            .filter(|(.., flaw)| matches!(flaw, Flaw::Unreadable(_)));
        let ids = unreadable.filter_map(|(_, rest, _)| rest.split('/').nth(2)?.parse::<i64>().ok());
        self.unchecked.extend(ids);
        for keys in page.segments.values() {
            let segment = &keys.segment;
            if keys.has_other_layout {
                self.unchecked.insert(segment.id);
                continue;
            }
            let mut add = |files: Vec<ExpectedFile>, build: Option<&SegmentIndex>| {
                let is_used = |it: &SegmentIndex| {
                    is_finished(it) && catalog.indexes.contains_key(&it.index_id)
                };
                let group = self.groups.len();
                let entry =
                    |file: &ExpectedFile| (self.hasher.hash_one(&file.path), file.size, group);
                self.files.extend(files.iter().map(entry));
                self.groups.push(FileGroup {
                    ids: [segment.collection_id, segment.partition_id, segment.id],
                    is_index: build.is_some(),
                    is_live: is_live(segment) && build.is_none_or(is_used),
                    files_missing: files.len(),
                    bytes_missing: build
                        .filter(|_| !files.is_empty())
                        .map_or(0, |it| it.serialize_size),
                });
            };
            add(binlog_files(keys), None);
            keys.builds
                .iter()
                .for_each(|build| add(index_files(build), Some(build)));
        }
    }

    /// Lists the object store. Returns the number of live files, and the bytes by collection.
    pub async fn compare(
        mut self,
        objects: &Arc<dyn Objects>,
        catalog: &Catalog,
        survey: &Survey,
        findings: &mut Findings,
    ) -> Result<(u64, Vec<CollectionStorage>), ObjectsError> {
        self.files.sort_unstable_by_key(|(hash, ..)| *hash);
        let live = self.groups.iter().filter(|group| group.is_live);
        let live_files = live.map(|group| group.files_missing as u64).sum();
        let totals = self.list(objects, catalog, survey).await?;
        if live_files > 0 && totals.found == 0 {
            findings.add(
                Check::NoFiles,
                &format!("none of {live_files} files was found"),
            );
            return Ok((live_files, Vec::new()));
        }
        let is_damaged = |group: &&FileGroup| {
            group.is_live && (group.files_missing > 0 || group.bytes_missing > 0)
        };
        let mut damaged: Vec<_> = self
            .groups
            .iter()
            .filter(is_damaged)
            .map(|it| (it.ids, it.is_index))
            .collect();
        damaged.dedup();
        for ([collection, partition, segment], is_index) in damaged {
            let check = if is_index {
                Check::IndexFiles
            } else {
                Check::BinlogFiles
            };
            findings.suspect(
                check,
                &format!("{collection}/{partition}/{segment}"),
                String::new(),
            );
        }
        for (collection, (files, size)) in totals.old {
            let text = format!(
                "{}: {}, {}",
                catalog.described(collection),
                counted(files, "file"),
                bytes(size)
            );
            findings.add(Check::UnknownFiles, &text);
        }
        if !self.unchecked.is_empty() {
            let segments = counted(self.unchecked.len() as u64, "segment");
            findings.not_checked(format!("the files of {segments} with a manifest, an unknown index layout or unreadable keys"));
        }
        let named = totals
            .storage
            .into_iter()
            .map(|(id, sums)| CollectionStorage {
                id,
                name: catalog.name(id).to_owned(),
                ..sums
            });
        let mut storage: Vec<CollectionStorage> = named.collect();
        storage.sort_by_key(|it| {
            Reverse(it.live_bytes + it.dropped_bytes + it.unknown_bytes + it.not_checked_bytes)
        });
        Ok((live_files, storage))
    }

    async fn list(
        &mut self,
        objects: &Arc<dyn Objects>,
        catalog: &Catalog,
        survey: &Survey,
    ) -> Result<Totals, ObjectsError> {
        let collections = catalog.root.collections.iter();
        let owners = collections
            .flat_map(|(id, it)| it.partitions.iter().map(|partition| (partition.partition_id, *id)));
        let owners: BTreeMap<i64, i64> = owners.collect();
        let is_understood = survey.is_understood();
        let mut totals = Totals::default();
        let mut judging = FuturesUnordered::new();
        let listings: Vec<_> = DIRECTORIES
            .iter()
            .map(|directory| objects.list(directory))
            .collect();
        let mut listing = futures::stream::iter(listings).flatten();
        while let Some(object) = listing.try_next().await? {
            let hash = self.hasher.hash_one(&object.path);
            let first = self.files.partition_point(|(other, ..)| *other < hash);
            // Several segments can reference one file.
            let references = self.files[first..]
                .iter()
                .take_while(|(other, ..)| *other == hash);
            let live = references
                .clone()
                .filter(|(.., group)| self.groups[*group].is_live);
            for &(_, size, group) in live.clone() {
                let (objects, path) = (objects.clone(), object.path.clone());
                judging
                    .push(async move { (group, size.judge(&*objects, &path, object.bytes).await) });
            }
            match live.chain(references).next() {
                Some((.., group)) => totals.add_known(&self.groups[*group], object.bytes),
                None => {
                    let (collection, segment) = owner_of(&object.path, &owners);
                    let is_checked =
                        is_understood && segment.is_some_and(|id| !self.unchecked.contains(&id));
                    totals.add_other(collection, &object, is_checked, survey.now_ms);
                }
            }
            while judging.len() >= PARALLEL
                && let Some((group, state)) = judging.next().await
            {
                self.groups[group].add(state?);
            }
        }
        while let Some((group, state)) = judging.next().await {
            self.groups[group].add(state?);
        }
        Ok(totals)
    }
}

/// The collection (0 if unknown) and segment in a path. `owners` has the collection of each partition.
fn owner_of(path: &str, owners: &BTreeMap<i64, i64>) -> (i64, Option<i64>) {
    match (LogPath::parse(path), IndexPath::parse(path)) {
        (Ok(log), _) => (log.collection(), Some(log.segment())),
        (_, Ok(index)) => (
            owners.get(&index.partition()).copied().unwrap_or(0),
            Some(index.segment()),
        ),
        _ => (0, None),
    }
}

impl FileGroup {
    fn add(&mut self, state: FileState) {
        if let FileState::Whole(bytes) = state {
            self.files_missing = self.files_missing.saturating_sub(1);
            self.bytes_missing = self.bytes_missing.saturating_sub(bytes);
        }
    }
}

impl Totals {
    fn add_known(&mut self, group: &FileGroup, bytes: u64) {
        self.found += 1;
        let sums = self.storage.entry(group.ids[0]).or_default();
        match group.is_live {
            true => sums.live_bytes += bytes,
            false => sums.dropped_bytes += bytes,
        }
    }

    fn add_other(
        &mut self,
        collection: i64,
        object: &ListedObject,
        is_checked: bool,
        now_ms: Option<u64>,
    ) {
        let sums = self.storage.entry(collection).or_default();
        if !is_checked {
            sums.not_checked_bytes += object.bytes;
            return;
        }
        sums.unknown_bytes += object.bytes;
        if now_ms
            .is_some_and(|now_ms| now_ms.saturating_sub(object.modified_ms) > UNKNOWN_AGE_MS_MAX)
        {
            let (files, bytes) = self.old.entry(collection).or_default();
            (*files, *bytes) = (*files + 1, *bytes + object.bytes);
        }
    }
}
