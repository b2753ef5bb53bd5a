//! Reads as much of a log as verifies, without requiring that it has all acknowledged entries.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::NAME;
use super::load::{meta_of, missing};
use super::reader::DiskLog;
use crate::engine::Volume;
use crate::engine::overlay::OverlayEngine;
use crate::types::{Entry, LogId};
use crate::witness::{self, Witness};

/// The intact part of a log.
#[derive(Default)]
pub(crate) struct SalvagedLog {
    /// The entries that continue the state, without a gap.
    pub(crate) entries: Vec<Entry>,
    /// The last entry that the log knows to be committed.
    pub(crate) committed: Option<LogId>,
    /// The last acknowledged entry, according to the durability marker.
    pub(crate) acknowledged: Option<LogId>,
}

impl SalvagedLog {
    /// Reads the entries after `applied`, up to the first that is missing or corrupt.
    pub(crate) fn read(volume: &Arc<dyn Volume>, applied: Option<LogId>) -> io::Result<Self> {
        let mut log = Self::default();
        match log.fill(volume, applied) {
            Err(error) if !crate::is_damage(&error) => Err(error),
            _ => Ok(log),
        }
    }

    fn fill(&mut self, volume: &Arc<dyn Volume>, applied: Option<LogId>) -> io::Result<()> {
        let witness = volume
            .open_block(witness::NAME)
            .and_then(Witness::open)
            .ok();
        self.acknowledged = witness
            .as_ref()
            .and_then(|it| Some(it.testimony().last?.log_id));
        let mut engine = volume.open_read(NAME)?;
        if let Some(mut witness) = witness
            && let Some(batch) = missing(&*engine, &mut witness)?
        {
            engine = Arc::new(OverlayEngine::new(engine, batch));
        }
        let meta = meta_of(&*engine)?;
        self.committed = meta.committed;
        let disk = DiskLog {
            engine,
            volume: volume.clone(),
        };
        let (mut last, mut link) = (applied, None);
        // From the applied entry on, because a log that has another one there does not continue the state.
        disk.scan(applied.map_or(0, |id| id.index)..u64::MAX, |stored, _| {
            if let Some(previous) = link.replace(stored.link) {
                stored.check_follows(previous)?;
            }
            let entry = stored.entry()?;
            let id = Some(entry.log_id);
            if id > last && stored.index == last.map_or(0, |last| last.index + 1) {
                last = id;
                self.entries.push(entry);
            } else if id != applied {
                return Ok(ControlFlow::Break(()));
            }
            Ok(ControlFlow::Continue(()))
        })
    }
}
