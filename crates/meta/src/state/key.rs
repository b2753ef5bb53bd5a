//! Keys of the state tables. The first byte identifies the table. Ids are big-endian with the sign bit flipped, so that
//! rows sort by id.

use crate::id::{DataNodeId, SegmentId};
use crate::pb;

/// Tables, by their first key byte. Numbers are never reused.
pub mod table {
    use std::ops::RangeInclusive;

    /// The one [`crate::pb::Singleton`].
    pub const SINGLETON: u8 = 1;
    /// Collections by id.
    pub const COLLECTION: u8 = 2;
    /// Segments by id: hot rows.
    pub const SEGMENT: u8 = 3;
    // 4 held positions, which are part of the segments.
    /// Log files by segment: cold. See [`super::super::files`].
    pub const BINLOG: u8 = 5;
    /// Channels by name.
    pub const CHANNEL: u8 = 6;
    /// Stored rows by (channel, stream).
    pub const COVERAGE: u8 = 7;
    /// Data nodes by id.
    pub const NODE: u8 = 8;
    /// Annotations by key.
    pub const ANNOTATION: u8 = 9;
    /// Request tokens.
    pub const TOKEN: u8 = 10;
    /// Compaction tasks by plan id.
    pub const COMPACTION: u8 = 11;
    /// Indexes by id.
    pub const INDEX: u8 = 12;
    /// Index builds by id.
    pub const BUILD: u8 = 13;
    /// Parents by child segment.
    pub const LINEAGE: u8 = 14;
    /// Delete logs that passed to other segments, by log id.
    pub const CARRIED: u8 = 15;
    /// Pauses of garbage collection by (collection, ticket).
    pub const GC_PAUSE: u8 = 16;
    /// Access tokens by id.
    pub const ACCESS_TOKEN: u8 = 17;
    /// The audit trail by number. Memory holds only the numbers.
    pub const ACTION: u8 = 18;
    /// Searches for centroids by the plan id of their clustering.
    pub const ANALYSIS: u8 = 19;
    /// The one [`crate::pb::TimeRow`].
    pub const TIME: u8 = 20;
    /// Events by number.
    pub const EVENT: u8 = 30;
    /// The one [`crate::pb::ReplicasRow`].
    pub const REPLICAS: u8 = 31;
    /// The one [`crate::pb::MembersRow`].
    pub const MEMBERS: u8 = 32;
    /// The one [`crate::pb::BackupRow`].
    pub const BACKUP: u8 = 33;
    /// The one [`crate::pb::History`].
    pub const HISTORY: u8 = 34;
    /// The one [`crate::pb::RevokedCertificates`].
    pub const REVOKED: u8 = 35;
    /// Tables of the store behind etcd's API, which names them itself: cold.
    pub const ETCD: RangeInclusive<u8> = 200..=209;
}

/// The name of a table, by the first byte of its keys; `None` for [`table::ETCD`].
pub fn table_name(table: u8) -> Option<&'static str> {
    Some(match table {
        table::SINGLETON => "windows",
        table::COLLECTION => "collections",
        table::SEGMENT => "segments",
        table::BINLOG => "log files",
        table::CHANNEL => "channels",
        table::COVERAGE => "stored rows",
        table::NODE => "data nodes",
        table::ANNOTATION => "annotations",
        table::TOKEN => "request tokens",
        table::COMPACTION => "compactions",
        table::INDEX => "indexes",
        table::BUILD => "index builds",
        table::LINEAGE => "lineage",
        table::CARRIED => "carried delete logs",
        table::GC_PAUSE => "pauses of garbage collection",
        table::ACCESS_TOKEN => "access tokens",
        table::ACTION => "audit trail",
        table::ANALYSIS => "analyses",
        table::TIME => "agreed time",
        table::EVENT => "events",
        table::REPLICAS => "replicas",
        table::MEMBERS => "members",
        table::BACKUP => "backup",
        table::HISTORY => "leader epochs",
        table::REVOKED => "revoked certificates",
        _ => return None,
    })
}

fn ordered(id: i64) -> [u8; 8] {
    ((id as u64) ^ (1 << 63)).to_be_bytes()
}

fn unordered(bytes: &[u8]) -> Option<i64> {
    Some((u64::from_be_bytes(bytes.try_into().ok()?) ^ (1 << 63)) as i64)
}

fn with_id(table: u8, id: i64) -> Vec<u8> {
    let mut key = vec![table];
    key.extend(ordered(id));
    key
}

fn with_bytes(table: u8, bytes: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + bytes.len());
    key.push(table);
    key.extend(bytes);
    key
}

/// Key of the singleton row.
pub fn singleton() -> Vec<u8> {
    vec![table::SINGLETON]
}

/// Key of the row that maps timestamps to agreed time.
pub fn time() -> Vec<u8> {
    vec![table::TIME]
}

/// Key of a collection.
pub fn collection(id: i64) -> Vec<u8> {
    with_id(table::COLLECTION, id)
}

/// Key of a segment's hot row.
pub fn segment(id: SegmentId) -> Vec<u8> {
    with_id(table::SEGMENT, id.0)
}

/// Prefix of a segment's log files.
pub fn files_prefix(id: SegmentId) -> Vec<u8> {
    with_id(table::BINLOG, id.0)
}

/// In the place of the kind in keys of single files. No kind is zero.
const TOGETHER: u8 = 0;

/// Key of the log files that came with a revision of the segment's list.
pub fn files(id: SegmentId, files_rev: u64) -> Vec<u8> {
    let mut key = files_prefix(id);
    key.push(TOGETHER);
    key.extend(files_rev.to_be_bytes());
    key
}

/// Whether a key of the table of log files is one of [`files`].
pub(super) fn is_files(key: &[u8]) -> bool {
    key.get(1 + size_of::<i64>()) == Some(&TOGETHER)
}

/// Key of one delete log.
pub fn delta_log(id: SegmentId, file: &pb::BinlogRef) -> Vec<u8> {
    let mut key = files_prefix(id);
    key.push(pb::LogKind::Delta as u8);
    key.extend(ordered(file.field_id));
    key.extend(ordered(file.log_id));
    key
}

/// Key of a channel.
pub fn channel(name: &str) -> Vec<u8> {
    with_bytes(table::CHANNEL, name.as_bytes())
}

/// Key of the stored ordinals of a stream on a channel.
pub fn coverage(channel: &str, stream: &[u8]) -> Vec<u8> {
    // The length comes first, so that two pairs (channel, stream) never have the same key.
    let mut key = vec![table::COVERAGE];
    key.extend((channel.len() as u32).to_be_bytes());
    key.extend(channel.as_bytes());
    key.extend(stream);
    key
}

/// Channel and stream of a coverage key without its table byte.
pub fn parse_coverage(rest: &[u8]) -> Option<(&str, &[u8])> {
    let (len, rest) = rest.split_at_checked(4)?;
    let len = u32::from_be_bytes(len.try_into().ok()?) as usize;
    let (channel, stream) = rest.split_at_checked(len)?;
    Some((std::str::from_utf8(channel).ok()?, stream))
}

/// The id after the table byte.
pub fn parse_id(rest: &[u8]) -> Option<i64> {
    unordered(rest)
}

/// Key of a data node.
pub fn node(id: DataNodeId) -> Vec<u8> {
    with_id(table::NODE, id.0)
}

/// Key of an annotation.
pub fn annotation(name: &str) -> Vec<u8> {
    with_bytes(table::ANNOTATION, name.as_bytes())
}

/// Key of a request token.
pub fn token(token: &[u8]) -> Vec<u8> {
    with_bytes(table::TOKEN, token)
}

/// Key of a compaction task.
pub fn compaction(plan_id: i64) -> Vec<u8> {
    with_id(table::COMPACTION, plan_id)
}

/// Key of the search for the centroids of a clustering.
pub fn analysis(plan_id: i64) -> Vec<u8> {
    with_id(table::ANALYSIS, plan_id)
}

/// Key of an index.
pub fn index(id: i64) -> Vec<u8> {
    with_id(table::INDEX, id)
}

/// Key of an index build.
pub fn build(id: i64) -> Vec<u8> {
    with_id(table::BUILD, id)
}

/// Key of a segment's parents.
pub fn lineage(child: SegmentId) -> Vec<u8> {
    with_id(table::LINEAGE, child.0)
}

/// Key of a delete log that passed to other segments.
pub fn carried(log_id: i64) -> Vec<u8> {
    with_id(table::CARRIED, log_id)
}

/// Key of a pause of garbage collection; collection 0 = all.
pub fn gc_pause(collection: i64, ticket: &str) -> Vec<u8> {
    let mut key = with_id(table::GC_PAUSE, collection);
    key.extend(ticket.as_bytes());
    key
}

/// Key of an access token.
pub fn access_token(id: i64) -> Vec<u8> {
    with_id(table::ACCESS_TOKEN, id)
}

/// Key of an entry of the audit trail.
pub fn action(number: u64) -> Vec<u8> {
    with_bytes(table::ACTION, &[&number.to_be_bytes()[..], &[0]].concat())
}

/// Key of how an action ended. It sorts right after the entry's key.
pub fn action_end(number: u64) -> Vec<u8> {
    with_bytes(table::ACTION, &[&number.to_be_bytes()[..], &[1]].concat())
}

/// Number of an entry of the audit trail by its key, and whether the row says how the action ended.
pub fn parse_action(key: &[u8]) -> Option<(u64, bool)> {
    let (number, end) = key.get(1..)?.split_at_checked(size_of::<u64>())?;
    Some((u64::from_be_bytes(number.try_into().ok()?), end == [1]))
}

/// Key of an event.
pub fn event(number: u64) -> Vec<u8> {
    with_bytes(table::EVENT, &number.to_be_bytes())
}

/// The number of an event, after the table byte.
pub fn parse_event(rest: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(rest.try_into().ok()?))
}

/// Key of the row that says what events have told of the replicas.
pub fn replicas() -> Vec<u8> {
    vec![table::REPLICAS]
}

/// Key of the row with the members' attributes.
pub fn members() -> Vec<u8> {
    vec![table::MEMBERS]
}

/// Key of the row with the cluster's origin and backup.
pub fn backup() -> Vec<u8> {
    vec![table::BACKUP]
}

/// Key of the last leader epochs.
pub fn history() -> Vec<u8> {
    vec![table::HISTORY]
}

/// Ranges of keys, in order, that cover all rows in memory; an empty end means no end. Left out are the log files and
/// the keys behind etcd's API. Each table that grows with the segments, whose ids are below `id_bound`, is split into
/// `pieces`.
pub fn hot_ranges(id_bound: i64, pieces: i64) -> Vec<(Vec<u8>, Vec<u8>)> {
    let step = (id_bound / pieces.max(1)).max(1);
    let cuts = |table| (1..pieces).map(move |piece| with_id(table, piece.saturating_mul(step)));
    let part = |from: Vec<u8>, cuts: Vec<Vec<u8>>, to: Vec<u8>| {
        let starts: Vec<_> = std::iter::once(from).chain(cuts.iter().cloned()).collect();
        starts.into_iter().zip(cuts.into_iter().chain([to]))
    };
    let before = part(
        Vec::new(),
        cuts(table::SEGMENT).collect(),
        vec![table::BINLOG],
    );
    let behind = part(
        vec![table::BINLOG + 1],
        cuts(table::BUILD).collect(),
        vec![*table::ETCD.start()],
    );
    // Rows of an unknown table, which a newer release wrote, must be found, too.
    let unknown = (vec![*table::ETCD.end() + 1], Vec::new());
    before.chain(behind).chain([unknown]).collect()
}

/// The first key after all keys with this prefix.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.last_mut() {
        if *last < u8::MAX {
            *last += 1;
            return end;
        }
        end.pop();
    }
    end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_keep_their_order_in_keys() {
        let ids = [i64::MIN, -1, 0, 1, 7, i64::MAX];
        let keys: Vec<_> = ids.iter().map(|&id| collection(id)).collect();
        assert!(keys.is_sorted());
        for (id, key) in ids.iter().zip(&keys) {
            assert_eq!(parse_id(&key[1..]), Some(*id));
        }
    }

    #[test]
    fn hot_ranges_leave_out_log_files_and_etcds_rows_alone() {
        let id = SegmentId(300_000);
        for pieces in [1, 4] {
            let ranges = hot_ranges(1_000_000, pieces);
            assert_eq!(ranges.len() as i64, 2 * pieces + 1);
            assert!(ranges.is_sorted());
            let holds = |key: &[u8]| {
                let within = |(from, to): &&(Vec<u8>, Vec<u8>)| {
                    from.as_slice() <= key && (to.is_empty() || key < to.as_slice())
                };
                ranges.iter().filter(within).count()
            };
            assert_eq!(holds(&files(id, 1)), 0);
            for table in table::ETCD {
                assert_eq!(holds(&[table, 255]), 0);
            }
            for key in [
                vec![],
                singleton(),
                segment(id),
                channel("c"),
                build(7),
                vec![199, 255],
                vec![210],
                vec![255],
            ] {
                assert_eq!(holds(&key), 1, "{key:?}");
            }
        }
    }

    #[test]
    fn coverage_keys_are_told_apart() {
        assert_ne!(coverage("a", b"bc"), coverage("ab", b"c"));
        let key = coverage("chan", b"\x00\xff");
        assert_eq!(parse_coverage(&key[1..]), Some(("chan", &b"\x00\xff"[..])));
        assert_eq!(parse_coverage(&[0, 0, 0, 9, 1]), None);
    }

    #[test]
    fn prefix_end_is_behind_the_prefix_only() {
        assert_eq!(prefix_end(&[1, 2]), vec![1, 3]);
        assert_eq!(prefix_end(&[1, 0xff]), vec![2]);
        assert_eq!(prefix_end(&[0xff]), Vec::<u8>::new());
    }
}
