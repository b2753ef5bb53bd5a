//! Receives snapshots from a leader.
//!
//! If a transfer is interrupted, the verified part is kept for a while, so that the same or the next leader can resume
//! it.
//!
//! Invariant: nothing is kept from a transfer in which a frame failed verification.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft_store::{SnapshotData, SnapshotMeta, StagedSnapshot};
use tokio::time::Instant;

/// How long the received part of a snapshot is kept for the next transfer.
const KEEP: Duration = Duration::from_secs(600);

/// The received part of a snapshot whose transfer broke off, if there is one.
#[derive(Clone, Default)]
pub(crate) struct Incoming(Arc<Mutex<Option<Kept>>>);

struct Kept {
    staging: StagedSnapshot,
    since: Instant,
}

impl Incoming {
    /// Number of the first frame of snapshot `id` that is missing. The kept part of any other snapshot is discarded,
    /// because nobody sends its rest.
    pub(crate) fn next_frame(&self, id: &[u8]) -> u32 {
        let mut kept = self.0.lock();
        *kept = kept.take().filter(|kept| {
            let manifest = kept.staging.manifest();
            manifest.is_some_and(|manifest| manifest.id()[..] == *id)
        });
        kept.as_ref().map_or(0, |kept| kept.staging.next_frame())
    }

    /// Resumes the snapshot with this `meta`, or begins with what `stage` returns.
    pub(crate) fn receive(
        &self,
        meta: &SnapshotMeta,
        stage: impl FnOnce() -> StagedSnapshot,
    ) -> Receiving {
        let kept = self.0.lock().take().filter(|kept| {
            let manifest = kept.staging.manifest();
            manifest.is_some_and(|manifest| manifest.applied.meta() == *meta)
        });
        let staging = match kept {
            Some(kept) => {
                let frame = kept.staging.next_frame();
                tracing::info!(frame, "resuming an interrupted snapshot transfer");
                kept.staging
            }
            None => {
                tracing::info!("receiving a snapshot");
                stage()
            }
        };
        Receiving {
            staging: Some(staging),
            place: self.clone(),
        }
    }

    fn keep(&self, staging: StagedSnapshot) {
        let since = Instant::now();
        *self.0.lock() = Some(Kept { staging, since });
        let place = self.clone();
        tokio::spawn(quorate_runtime::tasks::run_once(
            "snapshot-kept",
            async move {
                tokio::time::sleep(KEEP).await;
                let mut kept = place.0.lock();
                *kept = kept.take().filter(|kept| kept.since != since);
            },
        ));
    }
}

/// A transfer in progress. If dropped before its end, it keeps what it has for the next one.
pub(crate) struct Receiving {
    /// `None` after a frame was refused.
    staging: Option<StagedSnapshot>,
    place: Incoming,
}

impl Receiving {
    /// Takes the next frame.
    ///
    /// # Errors
    /// The frame fails verification, or the disk failed. The next transfer starts from the beginning.
    pub(crate) fn push(&mut self, frame: &[u8]) -> std::io::Result<()> {
        let mut staging = self.staging.take().ok_or_else(ended)?;
        staging.push_chunk(frame)?;
        self.staging = Some(staging);
        Ok(())
    }

    /// Completes the snapshot.
    ///
    /// # Errors
    /// It is incomplete, or does not match `meta`. The next transfer starts from the beginning.
    pub(crate) fn finish(mut self, meta: SnapshotMeta) -> std::io::Result<SnapshotData> {
        self.staging.take().ok_or_else(ended)?.finish(meta)
    }
}

fn ended() -> std::io::Error {
    std::io::Error::other("an earlier frame was rejected")
}

impl Drop for Receiving {
    fn drop(&mut self) {
        if let Some(staging) = self.staging.take()
            && staging.manifest().is_some()
        {
            self.place.keep(staging);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Arc;

    use bytes::Bytes;
    use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
    use quorate_raft_store::{MemDisk, StateStore, open_mem};

    use super::*;
    use crate::machine::MetaMachine;

    fn store() -> StateStore<MetaMachine> {
        let machine = Arc::new(MetaMachine::new());
        open_mem(&MemDisk::new(), machine, Duration::ZERO)
            .unwrap()
            .1
    }

    async fn snapshot() -> (SnapshotData, Vec<Bytes>) {
        let mut builder = store().get_snapshot_builder().await;
        let data = builder.build_snapshot().await.unwrap().snapshot;
        let mut reader = data.reader(100);
        let frames = std::iter::from_fn(|| reader.next_chunk().unwrap()).collect();
        (data, frames)
    }

    #[tokio::test]
    async fn a_transfer_that_broke_off_goes_on_where_it_stopped() {
        let (data, frames) = snapshot().await;
        let (target, incoming) = (store(), Incoming::default());
        assert_eq!(incoming.next_frame(&data.id()), 0);
        let mut first = incoming.receive(data.meta(), || target.stage_snapshot());
        first.push(&frames[0]).unwrap();
        drop(first);
        assert_eq!(incoming.next_frame(&data.id()), 1);
        let mut second = incoming.receive(data.meta(), || target.stage_snapshot());
        for frame in &frames[1..] {
            second.push(frame).unwrap();
        }
        assert_eq!(second.finish(data.meta().clone()).unwrap().id(), data.id());
        assert_eq!(incoming.next_frame(&data.id()), 0);
    }

    #[tokio::test]
    async fn what_was_refused_or_is_of_another_snapshot_is_not_gone_on_with() {
        let (data, frames) = snapshot().await;
        let (target, incoming) = (store(), Incoming::default());
        let begin = || {
            let mut begun = incoming.receive(data.meta(), || target.stage_snapshot());
            begun.push(&frames[0]).unwrap();
            begun
        };
        let mut refused = begin();
        assert!(refused.push(&frames[0]).is_err());
        drop(refused);
        assert_eq!(incoming.next_frame(&data.id()), 0);
        drop(begin());
        assert_eq!(incoming.next_frame(b"another"), 0);
        assert_eq!(incoming.next_frame(&data.id()), 0);
    }
}
