//! Parses object names. Only names in the exact format that Quorate and Milvus write are recognized; all other objects
//! are treated as foreign and kept.

use quorate_meta::SegmentId;
use quorate_meta::plan::gc::ObjectRef;
use quorate_objects::{CentroidsPath, IndexPath, LogPath};

use quorate_objects::path::is_half_written;

/// What the name of an object says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ObjectName {
    /// What kind of file it is, its segment, and for log files and centroids its collection.
    Known {
        object: ObjectRef,
        /// 0: it belongs to no single segment.
        segment: SegmentId,
        collection: Option<i64>,
    },
    /// A local store left it half written.
    HalfWritten(ObjectRef),
    /// The name has no known form.
    Unreadable,
}

impl ObjectName {
    /// Reads a path below the root.
    pub(super) fn of(path: &str) -> Self {
        if is_half_written(path) {
            let whole = path.rsplit_once('#').map_or(path, |(whole, _)| whole);
            return match Self::of(whole) {
                ObjectName::Known { object, .. } => ObjectName::HalfWritten(object),
                _ => ObjectName::Unreadable,
            };
        }
        if let Ok(index) = IndexPath::parse(path)
            && index.to_string() == path
        {
            return Self::of_index(&index);
        }
        if let Ok(centroids) = CentroidsPath::parse(path)
            && centroids.to_string() == path
        {
            return Self::of_centroids(&centroids);
        }
        match LogPath::parse(path) {
            Ok(log) if log.to_string() == path => ObjectName::Known {
                object: ObjectRef::Log {
                    segment: SegmentId(log.segment()),
                    log_id: log.log_id(),
                },
                segment: SegmentId(log.segment()),
                collection: Some(log.collection()),
            },
            _ => ObjectName::Unreadable,
        }
    }

    fn of_centroids(path: &CentroidsPath) -> Self {
        let Ok(version) = u32::try_from(path.version) else {
            return ObjectName::Unreadable;
        };
        ObjectName::Known {
            object: ObjectRef::Centroids {
                plan_id: path.plan,
                version,
            },
            segment: SegmentId(0),
            collection: Some(path.collection),
        }
    }

    fn of_index(index: &IndexPath) -> Self {
        let Ok(version) = u32::try_from(index.version()) else {
            return ObjectName::Unreadable;
        };
        ObjectName::Known {
            object: ObjectRef::Index {
                build_id: index.build(),
                version,
            },
            segment: SegmentId(index.segment()),
            collection: None,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use quorate_meta::model::{Segment, SegmentState};
    use quorate_meta::pb;
    use quorate_meta::validation::path::log_path;

    use super::*;

    #[test]
    fn names_of_ours_are_read() {
        let log = |segment, log_id| ObjectName::Known {
            object: ObjectRef::Log {
                segment: SegmentId(segment),
                log_id,
            },
            segment: SegmentId(segment),
            collection: Some(1),
        };
        assert_eq!(ObjectName::of("insert_log/1/2/3/100/7"), log(3, 7));
        assert_eq!(ObjectName::of("stats_log/1/2/3/100/8"), log(3, 8));
        assert_eq!(ObjectName::of("bm25_stats/1/2/3/100/9"), log(3, 9));
        assert_eq!(ObjectName::of("delta_log/1/-1/3/10"), log(3, 10));
        assert_eq!(
            ObjectName::of("index_files/5/2/1/3/hnsw"),
            ObjectName::Known {
                object: ObjectRef::Index {
                    build_id: 5,
                    version: 2
                },
                segment: SegmentId(3),
                collection: None,
            }
        );
        assert_eq!(
            ObjectName::of("analyze_stats/9/2/1/3/101/centroids"),
            ObjectName::Known {
                object: ObjectRef::Centroids {
                    plan_id: 9,
                    version: 2
                },
                segment: SegmentId(0),
                collection: Some(1),
            }
        );
        let half = ObjectName::HalfWritten(ObjectRef::Log {
            segment: SegmentId(3),
            log_id: 7,
        });
        assert_eq!(ObjectName::of("insert_log/1/2/3/100/7#12"), half);
    }

    #[test]
    fn what_is_not_exactly_ours_is_not_read() {
        for path in [
            "",
            "insert_log",
            "insert_log/1/2/3/100",
            "insert_log/1/2/3/100/07",
            "insert_log/1/2/3/100/7/8",
            "insert_log/delta_log/1/2/3/4",
            "delta_log/1/2/3/100/7",
            "bm25_stats/1/2/3",
            "index_files/5/2/1/3",
            "index_files/5/2/1/3/../x",
            "index_files/5/4294967296/1/3/hnsw",
            "analyze_stats/9/2/1/3/101/3/offset_mapping",
            "analyze_stats/9/4294967296/1/3/101/centroids",
            "readme.txt",
            "insert_log/notes#1",
            "insert_log/1/2/3/100/7#1#2",
        ] {
            assert_eq!(ObjectName::of(path), ObjectName::Unreadable, "{path}");
        }
    }

    /// `quorate-meta` builds these paths itself, because it does not know object stores.
    #[test]
    fn paths_that_the_metadata_builds_are_read() {
        let row = pb::SegmentRow {
            id: 3,
            collection_id: 1,
            partition_id: 2,
            state: SegmentState::Flushed as u32,
            ..Default::default()
        };
        let segment = Segment::from_row(&row, |name| name.into()).unwrap();
        for kind in [
            pb::LogKind::Insert,
            pb::LogKind::Stats,
            pb::LogKind::Delta,
            pb::LogKind::Bm25,
        ] {
            let file = pb::BinlogRef {
                kind: kind.into(),
                field_id: 100,
                log_id: 7,
                ..Default::default()
            };
            let path = log_path(&segment, &file);
            let object = ObjectRef::Log {
                segment: SegmentId(3),
                log_id: 7,
            };
            let known = ObjectName::Known {
                object,
                segment: SegmentId(3),
                collection: Some(1),
            };
            assert_eq!(ObjectName::of(&path), known, "{path}");
        }
    }
}
