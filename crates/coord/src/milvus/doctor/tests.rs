//! A healthy Milvus in memory and in a directory, and each kind of damage to it.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use prost::Message;
use quorate_etcd::api::{RangeRequest, RangeResponse, ResponseHeader};
use quorate_etcd::{EtcdRefusal, KeyRange, KeyValue};
use quorate_meta::Ts;
use quorate_objects::ObjectStoreConfig;
use quorate_rpc::proto::milvus::common::{IndexState, SegmentState};
use quorate_rpc::proto::milvus::data::{Binlog, FieldBinlog, SegmentInfo, SegmentLevel};
use quorate_rpc::proto::milvus::index::IndexInfo;
use quorate_rpc::proto::milvus::msg::MsgPosition;
use quorate_rpc::proto::milvus::schema::FieldSchema;

use super::*;
use crate::milvus::messages::DELETED;
use crate::milvus::{CollectionInfo, FieldIndex, PartitionInfo, SegmentIndex};
use crate::outbound::objects::StoredObjects;

const NOW_MS: u64 = 1_700_000_000_000;
const HOUR_MS: u64 = 3_600_000;
const COLLECTION: &str = "root-coord/database/collection-info/1/10";
const CHECKPOINT: &str = "datacoord-meta/channel-cp/dml_0_10v0";
const BINLOG: &str = "insert_log/10/11/20/100/7";
const INDEX_FILE: &str = "index_files/20/1/11/20/HNSW";

type Keys = BTreeMap<Vec<u8>, Vec<u8>>;

struct Milvus {
    keys: Keys,
    /// The keys at the latest revision, if they have changed since the check began.
    later: Option<Keys>,
    /// Requests for an earlier revision that fail.
    compactions: AtomicUsize,
    /// Keys in the ranges of all requests, which etcd would count.
    counted: AtomicUsize,
    files: tempfile::TempDir,
}

#[async_trait]
impl KeySource for Milvus {
    async fn range(&self, request: RangeRequest) -> EtcdResult<RangeResponse> {
        let count_down = |left: usize| left.checked_sub(1);
        if request.revision > 0
            && self
                .compactions
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, count_down)
                .is_ok()
        {
            return Err(EtcdRefusal::Compacted.into());
        }
        let keys = self
            .later
            .as_ref()
            .filter(|_| request.revision == 0)
            .unwrap_or(&self.keys);
        let range = KeyRange::new(&request.key, &request.range_end);
        let mut found = keys
            .range(request.key.to_vec()..)
            .take_while(|(key, _)| range.holds(key));
        self.counted
            .fetch_add(found.clone().count(), Ordering::Relaxed);
        let kvs = found
            .by_ref()
            .take(request.limit as usize)
            .map(|(key, value)| KeyValue {
                key: key.clone().into(),
                value: value.clone().into(),
                ..Default::default()
            });
        Ok(RangeResponse {
            header: Some(ResponseHeader {
                revision: 5,
                ..Default::default()
            }),
            kvs: kvs.collect(),
            more: found.next().is_some(),
            count: 0,
        })
    }
}

fn key(name: &str) -> Vec<u8> {
    format!("by-dev/meta/{name}").into_bytes()
}

fn collection(state: i32) -> CollectionInfo {
    CollectionInfo {
        id: 10,
        virtual_channel_names: vec!["dml_0_10v0".into()],
        state,
        ..Default::default()
    }
}

fn segment(id: i64) -> SegmentInfo {
    SegmentInfo {
        id,
        collection_id: 10,
        partition_id: 11,
        num_of_rows: 5,
        state: SegmentState::Flushed.into(),
        ..Default::default()
    }
}

fn position(ms: u64) -> MsgPosition {
    MsgPosition {
        timestamp: Ts::from_ms(ms).0,
        ..Default::default()
    }
}

impl Milvus {
    /// One collection with an index and two segments.
    fn new() -> Self {
        let clock = (
            b"by-dev/kv/gid/timestamp".to_vec(),
            (NOW_MS * 1_000_000).to_be_bytes().to_vec(),
        );
        let mut milvus = Self {
            keys: Keys::from([clock]),
            later: None,
            compactions: AtomicUsize::new(0),
            counted: AtomicUsize::new(0),
            files: tempfile::tempdir().unwrap(),
        };
        milvus.put(COLLECTION, &collection(0));
        milvus.put(
            "root-coord/fields/10/100",
            &FieldSchema {
                field_id: 100,
                ..Default::default()
            },
        );
        milvus.put(
            "root-coord/partitions/10/11",
            &PartitionInfo {
                partition_id: 11,
                ..Default::default()
            },
        );
        milvus.put(CHECKPOINT, &position(NOW_MS - 60_000));
        milvus.put_index(10, false);
        for id in [20, 200] {
            milvus.add_segment(&segment(id));
            milvus.write(&format!("insert_log/10/11/{id}/100/7"), b"rows PAR1");
            milvus.write(&format!("index_files/{id}/1/11/{id}/HNSW"), b"graph");
        }
        milvus
    }

    fn put(&mut self, name: &str, message: &impl Message) {
        self.keys.insert(key(name), message.encode_to_vec());
    }

    fn put_index(&mut self, collection_id: i64, deleted: bool) {
        let index_info = Some(IndexInfo {
            collection_id,
            index_id: collection_id + 2,
            ..Default::default()
        });
        self.put(
            &format!("field-index/{collection_id}/1"),
            &FieldIndex {
                index_info,
                deleted,
                create_time: 0,
            },
        );
    }

    fn add_segment(&mut self, segment: &SegmentInfo) {
        let (id, partition_id) = (segment.id, segment.partition_id);
        let name = format!("{}/{partition_id}/{id}", segment.collection_id);
        self.put(&format!("datacoord-meta/s/{name}"), segment);
        // As after a flush, the recorded size is not that of the file.
        let binlogs = vec![Binlog {
            entries_num: 5,
            log_id: 7,
            log_size: 1000,
            ..Default::default()
        }];
        self.put(
            &format!("datacoord-meta/binlog/{name}/100"),
            &FieldBinlog {
                field_id: 100,
                binlogs,
            },
        );
        let build = SegmentIndex {
            partition_id,
            segment_id: id,
            index_id: 12,
            build_id: id,
            index_version: 1,
            state: IndexState::Finished.into(),
            index_file_keys: vec!["HNSW".into()],
            serialize_size: 5,
            ..Default::default()
        };
        self.put(&format!("segment-index/{name}/{id}"), &build);
    }

    fn begin_drop(&mut self, ago_ms: u64) {
        self.put(COLLECTION, &collection(2));
        self.put(
            &format!(
                "snapshots/{COLLECTION}_ts{}",
                Ts::from_ms(NOW_MS - ago_ms).0
            ),
            &collection(2),
        );
    }

    fn write(&self, path: &str, bytes: &[u8]) {
        let path = self.files.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }

    fn write_old(&self, path: &str) {
        self.write(path, b"old");
        let file = std::fs::File::open(self.files.path().join(path)).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
    }

    fn delete(&self, path: &str) {
        std::fs::remove_file(self.files.path().join(path)).unwrap();
    }

    async fn examine(&self, has_files: bool) -> Result<MilvusReport, DoctorError> {
        let config = ObjectStoreConfig::from_url(self.files.path().display().to_string());
        let objects: Arc<dyn Objects> = Arc::new(StoredObjects::open(&config).unwrap());
        let patient = Patient {
            source: self,
            root_path: "by-dev",
            objects: has_files.then_some(objects),
            is_live: false,
        };
        examine(&patient).await
    }
}

type Change = fn(&mut Milvus);

#[tokio::test]
async fn each_kind_of_damage_is_found_and_nothing_else() {
    let cases: [(&str, &str, Change); 17] = [
        ("binlog-files", "is missing", |it| it.delete(BINLOG)),
        ("binlog-files", "truncated to 7", |it| {
            it.write(BINLOG, b"rows PA")
        }),
        ("index-files", "is missing", |it| it.delete(INDEX_FILE)),
        ("index-files", "3 of 5 bytes", |it| {
            it.write(INDEX_FILE, b"gra")
        }),
        ("no-files", "none of 4", |it| {
            it.files = tempfile::tempdir().unwrap()
        }),
        ("unknown-files", "1 file,", |it| {
            it.write_old("insert_log/10/11/99/100/1")
        }),
        ("binlog-rows", "no binlogs", |it| {
            drop(it.keys.remove(&key("datacoord-meta/binlog/10/11/20/100")))
        }),
        ("binlog-rows", "6 rows", |it| {
            it.add_segment(&SegmentInfo {
                num_of_rows: 6,
                ..segment(20)
            })
        }),
        ("compaction-input-live", "segment 20 ", |it| {
            it.add_segment(&SegmentInfo {
                compaction_from: vec![19, 20],
                ..segment(200)
            });
        }),
        ("unreadable-key", "s/10/11/20:", |it| {
            drop(it.keys.insert(key("datacoord-meta/s/10/11/20"), vec![0xff]))
        }),
        ("unreadable-key", COLLECTION, |it| {
            drop(it.keys.insert(key(COLLECTION), vec![0xff]))
        }),
        ("segment-without-collection", "collection 9", |it| {
            it.add_segment(&SegmentInfo {
                collection_id: 9,
                ..segment(20)
            });
            it.write("insert_log/9/11/20/100/7", b"rows PAR1");
        }),
        ("index-without-collection", "collection 9", |it| {
            it.put_index(9, false)
        }),
        ("checkpoint-without-collection", "9v0", |it| {
            it.put("datacoord-meta/channel-cp/dml_0_9v0", &position(1))
        }),
        ("load-without-collection", "/9", |it| {
            it.put("querycoord-collection-loadinfo/9", &())
        }),
        ("checkpoint-behind", "10v0", |it| {
            it.put(CHECKPOINT, &position(NOW_MS - 2 * HOUR_MS))
        }),
        ("stuck-drop", "2 live segments", |it| {
            it.begin_drop(2 * HOUR_MS)
        }),
    ];
    for (check, text, damage) in cases {
        let mut milvus = Milvus::new();
        damage(&mut milvus);
        let findings = milvus.examine(true).await.unwrap().findings;
        let [found] = &findings[..] else {
            panic!("{check}: {findings:#?}");
        };
        assert!(
            found.check == check && found.count == 1 && found.examples[0].contains(text),
            "{found:#?}"
        );
    }
}

#[tokio::test]
async fn ordinary_work_is_no_finding() {
    let cases: [Change; 9] = [
        |_| {},
        |it| it.begin_drop(HOUR_MS / 2),
        |it| it.put(COLLECTION, &collection(1)),
        // A file that is written before its metadata.
        |it| it.write("insert_log/10/11/99/100/1", b"new"),
        |it| {
            it.put_index(10, true);
            it.delete(INDEX_FILE);
        },
        |it| {
            it.add_segment(&SegmentInfo {
                state: SegmentState::Dropped.into(),
                ..segment(20)
            });
            it.add_segment(&SegmentInfo {
                compaction_from: vec![20],
                ..segment(200)
            });
            it.delete(BINLOG);
        },
        // What the drop of an empty collection leaves.
        |it| {
            it.keys.insert(
                key("root-coord/database/collection-info/1/9"),
                DELETED.to_vec(),
            );
            it.put("datacoord-meta/channel-cp/dml_0_9v0", &position(1));
            it.put_index(9, true);
        },
        // The same after RootCoord has deleted the tombstone.
        |it| {
            let id = Ts::from_ms(NOW_MS - 50 * HOUR_MS).0;
            it.put(
                &format!("datacoord-meta/channel-cp/dml_0_{id}v0"),
                &position(NOW_MS - 49 * HOUR_MS),
            );
        },
        // The segment was dropped and its files were deleted during the check.
        |it| {
            let before = it.keys.clone();
            it.add_segment(&SegmentInfo {
                state: SegmentState::Dropped.into(),
                ..segment(20)
            });
            it.later = Some(std::mem::replace(&mut it.keys, before));
            it.delete(BINLOG);
        },
    ];
    for (number, change) in cases.into_iter().enumerate() {
        let mut milvus = Milvus::new();
        change(&mut milvus);
        let report = milvus.examine(true).await.unwrap();
        assert!(
            report.findings.is_empty() && report.not_checked.is_empty(),
            "{number}: {report:#?}"
        );
    }
}

#[tokio::test]
async fn what_a_later_release_wrote_is_neither_damaged_nor_unknown() {
    let mut milvus = Milvus::new();
    let deletes = SegmentInfo {
        partition_id: -1,
        level: SegmentLevel::L0.into(),
        ..segment(30)
    };
    milvus.put("datacoord-meta/s/10/-1/30", &deletes);
    milvus.add_segment(&SegmentInfo {
        compaction_from: vec![20],
        is_invisible: true,
        ..segment(200)
    });
    let mut with_manifest = segment(40).encode_to_vec();
    prost::encoding::string::encode(32, &"manifest".to_owned(), &mut with_manifest);
    milvus
        .keys
        .insert(key("datacoord-meta/s/10/11/40"), with_manifest);
    milvus.put("datacoord-meta/snapshot/1", &());
    milvus.write_old("insert_log/10/11/40/data/1.parquet");
    milvus.write_old("insert_log/10/11/41/100/1");
    let report = milvus.examine(true).await.unwrap();
    assert_eq!(report.findings, []);
    assert_eq!(report.release, "2.6 or later, not running");
    let sum = |bytes: fn(&_) -> u64| report.storage.iter().map(bytes).sum::<u64>();
    assert_eq!(
        [
            sum(|it| it.live_bytes),
            sum(|it| it.unknown_bytes),
            sum(|it| it.not_checked_bytes)
        ],
        [28, 0, 6]
    );
    for text in [
        "datacoord-meta/snapshot",
        "files of 1 segment ",
        "unknown fields in 1",
    ] {
        assert!(
            report.not_checked.iter().any(|it| it.contains(text)),
            "{text}: {report:#?}"
        );
    }
}

#[tokio::test]
async fn every_key_counts_once_over_many_pages_and_a_compaction_of_the_store() {
    let mut milvus = Milvus::new();
    (1000..6000).for_each(|id| {
        milvus.add_segment(&SegmentInfo {
            num_of_rows: 6,
            ..segment(id)
        })
    });
    milvus.keys.insert(
        [&key("datacoord-meta/s/10/11/2997")[..], &[0xff]].concat(),
        Vec::new(),
    );
    milvus.compactions = AtomicUsize::new(ATTEMPTS - 1);
    let report = milvus.examine(false).await.unwrap();
    assert_eq!((report.live_segments, report.leftover_keys), (5002, 0));
    assert_eq!(
        report.tables.iter().map(|it| it.keys).sum::<u64>(),
        milvus.keys.len() as u64 - 1
    );
    let counts = report
        .findings
        .iter()
        .map(|it| (&*it.check, it.count, it.examples.len()));
    assert_eq!(
        counts.collect::<Vec<_>>(),
        [
            ("binlog-rows", 5000, EXAMPLES_MAX),
            ("unreadable-key", 1, 1)
        ]
    );
    milvus.compactions = AtomicUsize::new(ATTEMPTS);
    assert!(matches!(
        milvus.examine(false).await,
        Err(DoctorError::Keys(_))
    ));
}

#[tokio::test]
async fn the_search_for_root_paths_does_not_make_etcd_count_a_deployment_for_each_key() {
    const SEGMENTS: usize = 10_000;
    for (root, counts_max) in [("by-dev", 1), ("prod", 4)] {
        let mut milvus = Milvus::new();
        let flat = (0..1500).map(|number| format!("a-{number}"));
        let flat = flat.chain((0..1500).map(|number| format!("c-{number}")));
        let segments = (0..SEGMENTS).map(|id| format!("{root}/meta/datacoord-meta/s/1/2/{id}"));
        let keys = flat
            .chain(segments)
            .chain([format!("{root}/meta/root-coord/x")]);
        milvus.keys = keys.map(|key| (key.into(), Vec::new())).collect();
        let roots = find_roots(&milvus).await.unwrap();
        assert_eq!(
            (roots.paths, roots.is_partial),
            (vec![root.to_owned()], false)
        );
        let counted = milvus.counted.into_inner();
        assert!(counted < counts_max * SEGMENTS, "{root}: {counted}");
    }
}

#[tokio::test]
async fn root_paths_are_found_among_other_keys() {
    let mut milvus = Milvus::new();
    for name in [
        "/a/b/meta/root-coord/x",
        "/registry/pods/default/x",
        "flat",
        "z/meta/datacoord-meta/x",
    ] {
        milvus.keys.insert(name.into(), Vec::new());
    }
    let roots = find_roots(&milvus).await.unwrap();
    assert_eq!(
        (&roots.paths[..], roots.is_partial),
        (&["by-dev", "z", "/a/b"].map(String::from)[..], false)
    );
    milvus
        .keys
        .extend((0..1000).map(|number| (format!("a{number}/x").into(), Vec::new())));
    let roots = find_roots(&milvus).await.unwrap();
    assert_eq!(
        (&roots.paths[..], roots.is_partial),
        (&["by-dev".to_owned()][..], true)
    );
}
