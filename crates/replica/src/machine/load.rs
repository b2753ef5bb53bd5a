//! Loads the in-memory state from disk, using all CPUs. This is the longest part of startup.
//!
//! Rows that are not kept in memory are not read: the store verifies each block when it reads it, and all blocks
//! periodically.
//!
//! Invariant: rows are added to the state in key order, however many threads read them.

use std::io;
use std::ops::ControlFlow;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use quorate_meta::state::{Loader, RowReader, StateChange, key};
use quorate_meta::{State, feature};
use quorate_raft_store::ReadView;

/// Minimum of ids in a piece; a state with fewer is read on the calling thread.
const PIECE_IDS: i64 = 1 << 16;
/// Maximum of pieces of a table.
const PIECES_MAX: i64 = 256;
/// Rows passed on at a time: few enough to be still in a processor's cache.
const BATCH: usize = 512;
/// How many batches a thread may be ahead of the state: usually more than the next piece has.
const AHEAD: usize = 64;

/// Builds the state from the rows of `view`.
///
/// # Errors
/// The disk failed, a row is damaged, or the cluster is at a feature level of a newer release.
pub(super) fn load(view: &dyn ReadView) -> io::Result<State> {
    let mut state = State::new();
    if let Some(row) = view.get(&key::singleton())? {
        state
            .load_row(&key::singleton(), &row)
            .map_err(unreadable)?;
    }
    feature::check(state.feature_level()).map_err(unreadable)?;
    let pieces = (state.id_bound() / PIECE_IDS).clamp(1, PIECES_MAX);
    load_pieces(view, &key::hot_ranges(state.id_bound(), pieces))
}

fn unreadable(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Loads the rows in these ranges of keys.
fn load_pieces(view: &dyn ReadView, pieces: &[(Vec<u8>, Vec<u8>)]) -> io::Result<State> {
    let mut state = Loader::default();
    // No table is divided.
    if pieces.len() <= 3 {
        for (from, to) in pieces {
            read(view, from, to, &mut |rows| {
                state.load(rows);
                ControlFlow::Continue(())
            })?;
        }
        return Ok(state.finish());
    }
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        // Thread n reads the pieces n, n + threads, and so on.
        let mut readers = Vec::new();
        for first in 0..threads {
            let (sender, receiver) = sync_channel(AHEAD);
            let own = pieces.iter().skip(first).step_by(threads);
            thread::Builder::new()
                .name("state-load".into())
                .spawn_scoped(scope, move || send(view, own, &sender))?;
            readers.push(receiver);
        }
        for number in 0..pieces.len() {
            let reader = &readers[number % threads];
            while let Some(rows) = reader.recv().map_err(io::Error::other)?? {
                state.load(rows);
            }
        }
        Ok(state.finish())
    })
}

/// Sends the rows of each piece, and `None` after them. Ends early if a row cannot be read, or if the receiver is gone
/// because another thread has failed.
fn send<'a>(
    view: &dyn ReadView,
    pieces: impl Iterator<Item = &'a (Vec<u8>, Vec<u8>)>,
    rows: &SyncSender<io::Result<Option<Vec<StateChange>>>>,
) {
    for (from, to) in pieces {
        let read = read(
            view,
            from,
            to,
            &mut |batch| match rows.send(Ok(Some(batch))) {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            },
        );
        let failed = read.is_err();
        if rows.send(read.map(|()| None)).is_err() || failed {
            return;
        }
    }
}

/// Gives `each` the rows in `from..to`, as memory holds them, until it breaks.
fn read(
    view: &dyn ReadView,
    from: &[u8],
    to: &[u8],
    each: &mut dyn FnMut(Vec<StateChange>) -> ControlFlow<()>,
) -> io::Result<()> {
    let mut reader = RowReader::default();
    let mut rows = Vec::with_capacity(BATCH);
    let mut failed = None;
    view.scan_uncached(from, to, &mut |key, value| match reader.read(key, value) {
        Ok(row) => {
            rows.extend(row);
            if rows.len() < BATCH {
                return ControlFlow::Continue(());
            }
            each(std::mem::replace(&mut rows, Vec::with_capacity(BATCH)))
        }
        Err(error) => {
            failed = Some(error);
            ControlFlow::Break(())
        }
    })?;
    if let Some(error) = failed {
        return Err(unreadable(error));
    }
    // If the receiver is gone, the next send fails, too.
    let _ = each(rows);
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::BTreeMap;

    use prost::Message;
    use quorate_meta::command::{Command, unfenced};
    use quorate_meta::decide::LogPos;
    use quorate_meta::state::RowWrite;
    use quorate_meta::{SegmentId, Ts, pb};
    use quorate_raft_store::EachRow;

    use super::*;

    const SEGMENTS: i64 = 400;
    /// Distance between the ids of two segments; all of them take more ids than one piece has.
    const STEP: i64 = 1009;

    #[derive(Default)]
    struct Rows(BTreeMap<Vec<u8>, Vec<u8>>);

    impl ReadView for Rows {
        fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
            Ok(self.0.get(key).cloned())
        }

        fn scan(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
            let rows = self.0.range(from.to_vec()..);
            for (key, value) in rows.take_while(|(key, _)| to.is_empty() || key.as_slice() < to) {
                if each(key, value).is_break() {
                    break;
                }
            }
            Ok(())
        }

        fn scan_uncached(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
            self.scan(from, to, each)
        }
    }

    /// Flushed segments with log files on two channels, and an index some of them have.
    fn filled() -> (State, Rows) {
        let mut state = State::new();
        let mut rows = Rows::default();
        let mut index = 0;
        let mut run = |command: Command| {
            index += 1;
            let pos = LogPos {
                term: 1,
                index,
                ordinal: 0,
                wall_ms: 0,
            };
            let (_, delta) = state.decide(pos, &unfenced(Ts::from_ms(index), command));
            state.merge(&delta);
            for row in delta.changes.iter().flat_map(StateChange::to_rows) {
                match row {
                    RowWrite::Put { key, value } => rows.0.insert(key, value),
                    other => panic!("nothing is removed here, but {other:?}"),
                };
            }
        };
        run(Command::ReserveIds(pb::ReserveIds {
            count: (SEGMENTS * STEP) as u64,
        }));
        run(Command::CreateCollection(pb::CreateCollection {
            id: 1000,
            name: "c".into(),
            default_partition_id: 1001,
            channels: vec!["a".into(), "b".into()],
            row_size_bytes: 8,
            ..Default::default()
        }));
        run(Command::CreateIndex(pb::CreateIndex {
            index_id: 1002,
            collection_id: 1000,
            field_id: 100,
            name: "i".into(),
            ..Default::default()
        }));
        for id in (2000..).step_by(STEP as usize).take(SEGMENTS as usize - 2) {
            run(Command::OpenSegment(pb::OpenSegment {
                id,
                collection_id: 1000,
                partition_id: 1001,
                channel: if id % 2 == 0 { "a" } else { "b" }.into(),
                max_rows: 10,
                ..Default::default()
            }));
            run(Command::SaveBinlogs(pb::SaveBinlogs {
                segment_id: id,
                refs: vec![pb::BinlogRef {
                    kind: pb::LogKind::Insert.into(),
                    log_id: id + 1,
                    rows: 10,
                    ..Default::default()
                }],
                added_rows: 10,
                flushed: true,
                ..Default::default()
            }));
            run(Command::FinishFlush(pb::FinishFlush { segment_id: id }));
            if id % 3 == 0 {
                run(Command::OpenIndexBuilds(pb::OpenIndexBuilds {
                    builds: vec![pb::IndexBuild {
                        build_id: id + 2,
                        segment_id: id,
                        index_id: 1002,
                    }],
                }));
            }
        }
        (state, rows)
    }

    #[test]
    fn many_threads_load_what_one_does() {
        let (state, rows) = filled();
        assert_eq!(state.counts().segments as i64, SEGMENTS - 2);
        assert!(state.id_bound() > 2 * PIECE_IDS, "one piece proves nothing");
        assert_eq!(load(&rows).unwrap(), state);
        let sequential = load_pieces(&rows, &key::hot_ranges(0, 1)).unwrap();
        assert_eq!(sequential, state);
    }

    #[test]
    fn a_state_of_a_newer_release_is_refused() {
        let (_, mut rows) = filled();
        let row = pb::Singleton {
            feature_level: feature::SUPPORTED + 1,
            ..Default::default()
        };
        rows.0.insert(key::singleton(), row.encode_to_vec());
        let error = load(&rows).unwrap_err();
        assert!(
            error.to_string().contains("upgrade this replica"),
            "{error}"
        );
    }

    #[test]
    fn an_unreadable_row_anywhere_is_an_error() {
        for id in [2000, 2000 + STEP * (SEGMENTS - 3)] {
            let (_, mut rows) = filled();
            let row = rows.0.get_mut(&key::segment(SegmentId(id))).unwrap();
            row.truncate(row.len() - 1);
            let error = load(&rows).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
        }
    }
}
