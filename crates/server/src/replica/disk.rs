//! Decides when a disk is nearly full or slow. Both alarms have hysteresis, so that a borderline disk does not cause
//! repeated leadership transfers.

use std::time::Duration;

use quorate_raft_store::SyncTimes;

use crate::config::DiskConfig;

/// How many consecutive syncs must be slow. A single slow sync only means that the disk is busy.
const SLOW_IN_A_ROW: usize = 3;
/// A single sync that takes this many tenths of the limit marks the disk as slow at once.
const STALL_TENTHS: u32 = 25;

/// The state of a replica's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskState {
    /// Syncs take too long.
    pub slow: bool,
    /// The disk is nearly full.
    pub low: bool,
    pub free_bytes: u64,
}

impl DiskState {
    /// Whether a replica with this disk may lead.
    pub fn is_fit(&self) -> bool {
        !self.slow && !self.low
    }
}

/// The state that is derived from a disk's free space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// The disk is nearly full.
    pub low: bool,
    /// The reserve file should exist. Deleting it frees space in an emergency.
    pub reserve: bool,
    /// The reserve is used up as well, so only essential writes are allowed.
    pub out: bool,
}

impl DiskSpace {
    /// The next state, given `free` bytes of disk space. `free` does not include the reserve.
    #[must_use]
    pub fn next(self, free: u64, config: &DiskConfig) -> Self {
        let low = free < config.read_only_below || (self.low && free < config.alarm_clears_at);
        let short = free < config.reserve / 2;
        Self {
            low,
            reserve: if self.reserve {
                !short
            } else {
                // Recreating the reserve must not raise the alarm again.
                free >= config.alarm_clears_at + config.reserve
            },
            out: short && !self.reserve,
        }
    }
}

/// Whether a disk is slow. `was` is the previous result, and `limit` is how long one sync may take.
pub fn is_slow(was: bool, syncs: &SyncTimes, limit: Duration) -> bool {
    let is_long = |took: &Duration| *took >= limit;
    let under_way = syncs.under_way.filter(is_long);
    if under_way.is_some_and(|took| took >= limit * STALL_TENTHS / 10) {
        return true;
    }
    if was {
        return under_way.is_some() || syncs.ended.iter().any(is_long);
    }
    let latest = under_way.iter().chain(&syncs.ended);
    latest.take_while(|took| is_long(took)).count() >= SLOW_IN_A_ROW
}

#[cfg(test)]
mod tests {
    use super::*;

    fn syncs(under_way: u64, ended: &[u64]) -> SyncTimes {
        SyncTimes {
            under_way: Some(under_way)
                .filter(|ms| *ms > 0)
                .map(Duration::from_millis),
            ended: ended.iter().copied().map(Duration::from_millis).collect(),
        }
    }

    #[test]
    fn a_disk_is_slow_when_its_syncs_keep_being() {
        let table: &[(&str, bool, u64, &[u64], bool)] = &[
            ("idle", false, 0, &[], false),
            ("quick", false, 0, &[5, 7, 4], false),
            ("one long one", false, 0, &[900, 5, 7], false),
            ("two long ones", false, 0, &[900, 1100, 7], false),
            ("three in a row", false, 0, &[1000, 1000, 1000], true),
            ("interrupted", false, 0, &[1000, 4, 1000, 1000], false),
            ("the third is under way", false, 900, &[1000, 1000], true),
            ("a long one under way", false, 1900, &[4], false),
            ("a stall", false, 2000, &[4, 5, 4], true),
            ("slow, and quick once", true, 0, &[4, 1000, 1000], true),
            ("slow, probed", true, 900, &[4, 4, 4], true),
            ("quick again", true, 3, &[4, 4, 4, 4, 4, 4, 4, 4], false),
        ];
        for (name, was, under_way, ended, expected) in table {
            let times = syncs(*under_way, ended);
            let found = is_slow(*was, &times, Duration::from_millis(800));
            assert_eq!(found, *expected, "{name}");
        }
    }

    #[test]
    fn the_alarm_comes_early_and_ends_late_and_the_reserve_goes_last() {
        let config = DiskConfig {
            reserve: 32,
            read_only_below: 128,
            alarm_clears_at: 160,
            ..DiskConfig::default()
        };
        let mut room = DiskSpace::default();
        // A disk fills up and is emptied again. The columns are free space, low, reserve and out.
        let table = [
            (500, false, true, false),
            (128, false, true, false),
            (127, true, true, false),
            (130, true, true, false),
            (16, true, true, false),
            (15, true, false, false),
            // Deleting the reserve has freed its space.
            (47, true, false, false),
            (16, true, false, false),
            (15, true, false, true),
            (0, true, false, true),
            (20, true, false, false),
            (159, true, false, false),
            (160, false, false, false),
            (191, false, false, false),
            (192, false, true, false),
        ];
        for (free, low, reserve, out) in table {
            room = room.next(free, &config);
            assert_eq!(room, DiskSpace { low, reserve, out }, "{free} left");
        }
    }
}
