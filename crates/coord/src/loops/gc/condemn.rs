//! Condemns segments that are no longer needed.

use quorate_meta::command::Command;
use quorate_meta::plan::gc::may_condemn;
use quorate_meta::{SegmentId, pb};
use tokio::time::Instant;

use super::{Gc, GcTotals};
use crate::error::Result;

/// Segments checked under one lock of the state.
const PAGE: usize = 1000;
/// Pause after a page, as a multiple of the time that the page took. Calls must come first: a day's dropped segments
/// can be millions, and every compaction wakes the loop.
const REST: u32 = 9;
/// Segments condemned by one command.
const SLICE: usize = 1000;

/// Condemns dropped segments whose tolerance is over. From that entry on, no reader's view has them. Segments that only
/// a tombstone covers are condemned later, when their own rows say that they are dropped.
pub(super) async fn run(gc: &Gc<'_>, done: &mut GcTotals) -> Result<()> {
    let now = gc.confirm().await?;
    let mut kept = gc.kept();
    let mut after = SegmentId(i64::MIN);
    loop {
        let started = Instant::now();
        let mut due = Vec::new();
        let mut looked_at = 0;
        {
            let state = gc.coordinator.state();
            for segment in state.dropped_segments_after(after).take(PAGE) {
                looked_at += 1;
                after = segment.id;
                let policy = kept.policy(&state, segment.collection);
                if may_condemn(&state, segment, now, &policy).is_ok() {
                    due.push(segment.id.0);
                }
            }
        }
        let took = started.elapsed();
        for slice in due.chunks(SLICE) {
            gc.scope
                .propose_fenced(Command::CondemnSegments(pb::CondemnSegments {
                    segment_ids: slice.to_vec(),
                }))
                .await?;
            done.condemned += slice.len() as u64;
        }
        if looked_at < PAGE {
            return Ok(());
        }
        tokio::time::sleep(took * REST).await;
    }
}
