//! Grants: rows of a segment reserved for writers until an expiry time. Held in memory, per channel.
//!
//! Grants are not replicated. A previous leader can only have issued grants below its timestamp bound, so all of them
//! expire by bound + expiration. That time is the new leader's *floor*: an inherited Growing segment gets no grants
//! until its channel's time tick has passed the floor. By then all old grants have expired and their rows have been
//! reported.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_meta::model::{Channel, Segment, SegmentState};
use quorate_meta::plan::allocate::{GrantableSegment, NotGrantable, may_grant};
use quorate_meta::state::State;
use quorate_meta::{CollectionId, PartitionId, SegmentId, Ts};
use tokio::sync::OwnedMutexGuard;

/// What the leader remembers of a channel.
#[derive(Debug, Default)]
pub struct ChannelGrants {
    /// The highest time tick of any owner.
    pub tick: Ts,
    owner: OwnerProgress,
    /// Boxed, because a node of the map has space for eleven entries, and most channels have one.
    segments: BTreeMap<SegmentId, Box<SegmentGrants>>,
}

/// How far a data node has consumed the channel in one assignment.
#[derive(Debug, Default)]
struct OwnerProgress {
    epoch: i64,
    consumed: Ts,
    /// Time ticks name no assignment. Those up to this one may be delayed ticks of an earlier assignment.
    stale_until: Ts,
}

#[derive(Debug, Default)]
struct SegmentGrants {
    /// Opened by this leader: no earlier one can have granted rows of it.
    own: bool,
    /// Being sealed: takes no grants.
    sealing: bool,
    live: Vec<(Ts, i64)>,
    /// Rows of all live grants. There can be thousands of these, and every call needs the sum.
    live_rows: i64,
    last_expire: Ts,
    /// Rows the data node holds and has saved, as it reported; only grows.
    reported_rows: i64,
}

impl ChannelGrants {
    /// Notes a grant.
    pub fn grant(&mut self, segment: SegmentId, rows: i64, expire: Ts) {
        let entry = self.segments.entry(segment).or_default();
        entry.live.push((expire, rows));
        entry.live_rows = entry.live_rows.saturating_add(rows);
        entry.last_expire = entry.last_expire.max(expire);
    }

    /// Notes a segment this leader opened.
    pub fn opened(&mut self, segment: SegmentId) {
        self.segments.entry(segment).or_default().own = true;
    }

    /// How far the channel's current owner has consumed it; zero = unknown. A new owner starts at the checkpoint, so it
    /// would flush a segment without its last rows if it were asked by an earlier owner's tick.
    pub fn consumed(&self, state: &State, channel: &str) -> Ts {
        let current = state
            .channel(channel)
            .filter(|row| row.assignment_epoch == self.owner.epoch);
        current.map_or(Ts::ZERO, |_| self.owner.consumed)
    }

    /// Records the time tick `ts`, which arrived from the owner of `channel` at the time `now` of the clock that
    /// stamps rows. `None`: that time is unknown.
    pub fn note_consumed(&mut self, channel: &Channel, ts: Ts, now: Option<Ts>) {
        if self.owner.epoch != channel.assignment_epoch {
            // The state records only the last owner, so after the first assignment any owner may have had it before.
            let stale_until = match now {
                _ if channel.assignment_epoch <= 1 => Ts::ZERO,
                Some(now) => now,
                None => return,
            };
            self.owner = OwnerProgress {
                epoch: channel.assignment_epoch,
                consumed: Ts::ZERO,
                stale_until,
            };
        }
        if ts > self.owner.stale_until {
            self.owner.consumed = ts;
        }
    }

    /// Takes in a time tick of the data node: grants that have expired are dropped, and reported rows only grow.
    pub fn tick(&mut self, ts: Ts, rows: impl IntoIterator<Item = (SegmentId, i64)>) {
        self.tick = self.tick.max(ts);
        for (segment, rows) in rows {
            let entry = self.segments.entry(segment).or_default();
            entry.reported_rows = entry.reported_rows.max(rows);
        }
        for entry in self.segments.values_mut() {
            entry.live.retain(|(expire, _)| *expire > ts);
            let rows = entry.live.iter().map(|(_, rows)| *rows);
            entry.live_rows = rows.fold(0, i64::saturating_add);
        }
    }

    /// Rows of a segment: the saved or the reported ones, whichever are more.
    pub fn rows(&self, segment: SegmentId, saved: i64) -> i64 {
        let reported = self.segments.get(&segment).map_or(0, |s| s.reported_rows);
        reported.max(saved)
    }

    /// Latest expiry of a grant of a segment that any leader can have issued.
    pub fn last_expire(&self, segment: SegmentId, floor: Ts) -> Ts {
        match self.segments.get(&segment) {
            Some(entry) if entry.own => entry.last_expire,
            Some(entry) => entry.last_expire.max(floor),
            None => floor,
        }
    }

    /// Marks or unmarks a segment as being sealed. Returns whether it was marked before.
    fn set_sealing(&mut self, segment: SegmentId, sealing: bool) -> bool {
        let entry = self.segments.entry(segment).or_default();
        std::mem::replace(&mut entry.sealing, sealing)
    }

    /// Forgets segments that take no rows any more.
    pub fn retain_growing(&mut self, state: &State) {
        self.segments.retain(|id, _| {
            state.segment(*id).is_some_and(|segment| {
                matches!(segment.state, SegmentState::Growing | SegmentState::Sealed)
            })
        });
    }

    /// The segment as a candidate for grants.
    ///
    /// # Errors
    /// Not an error: why none of its rows may be granted.
    pub fn candidate(
        &self,
        segment: &Segment,
        floor: Ts,
    ) -> Result<GrantableSegment, NotGrantable> {
        let entry = self.segments.get(&segment.id);
        let own = entry.is_some_and(|entry| entry.own);
        let sealing = entry.is_some_and(|entry| entry.sealing);
        may_grant(own, sealing, self.tick, floor)?;
        let live = entry.map_or(0, |entry| entry.live_rows);
        Ok(GrantableSegment {
            segment: segment.id,
            max_rows: segment.max_rows,
            used_rows: self.rows(segment.id, segment.rows).saturating_add(live),
        })
    }

    /// Open segments of a group that may take rows.
    pub fn candidates(
        &self,
        state: &State,
        channel: &str,
        collection: CollectionId,
        partition: PartitionId,
        floor: Ts,
    ) -> Vec<GrantableSegment> {
        state
            .unflushed_on(channel)
            .filter(|segment| {
                segment.collection == collection
                    && segment.partition == partition
                    && state.effective_state(segment) == SegmentState::Growing
            })
            .filter_map(|segment| self.candidate(segment, floor).ok())
            .collect()
    }
}

/// Segments of a channel that are being sealed, and so take no grants. If this is dropped without [`done`](Self::done),
/// they take grants again.
pub struct SealGuard {
    grants: OwnedMutexGuard<ChannelGrants>,
    segments: Vec<SegmentId>,
}

impl SealGuard {
    /// Begins to seal these segments. No rows of the channel are granted until this is dropped.
    pub fn begin(mut grants: OwnedMutexGuard<ChannelGrants>, mut segments: Vec<SegmentId>) -> Self {
        // An earlier seal of unknown outcome may still be applied, so its mark must outlive this guard.
        segments.retain(|segment| !grants.set_sealing(*segment, true));
        Self { grants, segments }
    }

    /// The segments are sealed, or may yet be: a seal of unknown outcome does not cover later grants.
    pub fn done(mut self) {
        self.segments.clear();
    }
}

impl Drop for SealGuard {
    fn drop(&mut self) {
        for segment in &self.segments {
            self.grants.set_sealing(*segment, false);
        }
    }
}

/// Grants of all channels. Only one call at a time allocates rows of a channel.
#[derive(Default)]
pub struct Grants {
    channels: Mutex<HashMap<String, Arc<tokio::sync::Mutex<ChannelGrants>>>>,
}

impl Grants {
    /// The grants of a channel.
    pub fn channel(&self, name: &str) -> Arc<tokio::sync::Mutex<ChannelGrants>> {
        let mut channels = self.channels.lock();
        match channels.get(name) {
            Some(grants) => grants.clone(),
            None => channels.entry(name.to_owned()).or_default().clone(),
        }
    }

    /// The latest time tick of each channel that has sent one, in no order. Channels that are locked at this moment are
    /// left out.
    pub fn ticks(&self) -> Vec<(String, Ts)> {
        let channels = self.channels.lock();
        let ticks = channels.iter().filter_map(|(name, grants)| {
            let tick = grants.try_lock().ok()?.tick;
            (!tick.is_zero()).then(|| (name.clone(), tick))
        });
        ticks.collect()
    }

    /// Forgets channels that are gone.
    pub fn retain_known(&self, state: &State) {
        self.channels.lock().retain(|name, grants| {
            // Its holder may be about to open the first segment of a channel that was never announced.
            // What is granted then must not be forgotten.
            Arc::strong_count(grants) > 1
                || state.channel(name).is_some()
                || state.unflushed_on(name).next().is_some()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Rule 3.9
    #[tokio::test]
    async fn a_seal_that_broke_off_leaves_no_mark() {
        const SEGMENT: SegmentId = SegmentId(7);
        let grants = Grants::default();
        let channel = grants.channel("c");
        let is_sealing = async || {
            let grants = channel.lock().await;
            grants
                .segments
                .get(&SEGMENT)
                .is_some_and(|entry| entry.sealing)
        };
        let begin = async || SealGuard::begin(channel.clone().lock_owned().await, vec![SEGMENT]);
        drop(begin().await);
        assert!(!is_sealing().await);
        begin().await.done();
        assert!(is_sealing().await);
        drop(begin().await);
        assert!(is_sealing().await, "the earlier seal may still be applied");
    }

    // Rules 2.5, 2.6
    #[test]
    fn a_grant_counts_until_the_time_tick_reaches_its_expiry() {
        let segment = Segment::new(
            SegmentId(7),
            CollectionId(1),
            PartitionId(2),
            Arc::from("c"),
            Ts(1),
        );
        let mut grants = ChannelGrants::default();
        grants.opened(segment.id);
        grants.grant(segment.id, 30, Ts(9));
        grants.grant(segment.id, 5, Ts(10));
        let used = |grants: &ChannelGrants| {
            let candidate = grants.candidate(&segment, Ts::ZERO);
            candidate.map(|candidate| candidate.used_rows)
        };
        assert_eq!(used(&grants), Ok(35));
        grants.tick(Ts(8), [(segment.id, 20)]);
        assert_eq!(used(&grants), Ok(55));
        grants.tick(Ts(9), [(segment.id, 7)]);
        assert_eq!(used(&grants), Ok(25), "reported rows only grow");
    }
}
