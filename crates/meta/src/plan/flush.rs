//! Selects the sealed segments that can be flushed at a channel's time tick (`docs/rules.md` §4.2).

use std::fmt;
use std::sync::Arc;

use super::{Measure, PlanReason};
use crate::model::channel::state_name;
use crate::model::{Channel, DataNode, Level, Segment, SegmentState};
use crate::pb::ChannelState;
use crate::state::State;
use crate::text::format_duration;
use crate::time::Ts;

/// Why a segment is not flushed at this tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotFlushable {
    /// It is not Sealed, or holds deletes only.
    NotSealed,
    /// A writer may still hold a grant on it.
    GrantsLive {
        /// When the last grant ends.
        last_expire: Ts,
        /// The channel's time tick, which has not reached that; zero = none has come to this leader.
        tick: Ts,
    },
    /// It has no rows; a checkpoint will drop it.
    Empty,
    /// No collection has announced its channel.
    Unannounced,
    /// No data node has its channel, which is in this state.
    Unwatched(ChannelState),
}

impl fmt::Display for NotFlushable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NotSealed => f.write_str("it is not sealed"),
            Self::GrantsLive { tick, .. } if tick.is_zero() => f.write_str(
                "writers may still add rows, and this leader has received no current time tick from its channel's owner",
            ),
            Self::GrantsLive { last_expire, tick } => write!(
                f,
                "writers may still add rows: the channel's time tick must advance {} more for their grants to expire",
                format_duration(last_expire.ms_since(tick).max(1))
            ),
            Self::Empty => f.write_str(
                "it has no rows; it is dropped when the channel's checkpoint passes its last grant",
            ),
            Self::Unannounced => f.write_str("its channel is not registered"),
            Self::Unwatched(state) => write!(
                f,
                "no data node can flush it: its channel is in state {}",
                state_name(state)
            ),
        }
    }
}

impl PlanReason for NotFlushable {
    fn rules(&self) -> &'static [&'static str] {
        match self {
            Self::NotSealed | Self::GrantsLive { .. } => &["4.2"],
            Self::Empty => &["4.2", "4.8"],
            Self::Unannounced => &["5.1"],
            Self::Unwatched(_) => &["4.2", "5.2"],
        }
    }

    fn measures(&self) -> Vec<Measure> {
        match *self {
            Self::GrantsLive { last_expire, tick } => {
                vec![Measure::new("time_tick_ts", tick.0, last_expire.0)]
            }
            _ => Vec::new(),
        }
    }
}

/// Whether a segment may be flushed at channel time `tick`. `rows` counts saved and reported ones.
///
/// `LastExpireTime ≤ tick` is the safety condition: all writers' reservations are over, and their
/// data lies before the tick.
///
/// # Errors
/// The reason why it is not flushed at this tick.
pub fn flushable(segment: &Segment, rows: i64, tick: Ts) -> Result<(), NotFlushable> {
    if segment.state != SegmentState::Sealed || segment.level == Level::L0 {
        Err(NotFlushable::NotSealed)
    } else if segment.last_expire > tick {
        Err(NotFlushable::GrantsLive {
            last_expire: segment.last_expire,
            tick,
        })
    } else if rows == 0 {
        Err(NotFlushable::Empty)
    } else {
        Ok(())
    }
}

/// The data node that is asked to flush what is on a channel: its owner, while it watches the channel.
///
/// # Errors
/// The reason why no data node can be asked.
pub fn flush_target<'a>(
    state: &'a State,
    channel: &str,
) -> Result<&'a Arc<DataNode>, NotFlushable> {
    let channel = state.channel(channel).ok_or(NotFlushable::Unannounced)?;
    let watcher = channel.watcher().filter(|_| !channel.is_dropped());
    let node = watcher.and_then(|node| state.node(node));
    node.ok_or(NotFlushable::Unwatched(channel.state()))
}

/// A requested flush that is not durable on a channel yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Behind {
    /// The channel's checkpoint; zero = there is none.
    pub checkpoint: Ts,
    /// The timestamp that it has to reach.
    pub flush: Ts,
}

impl fmt::Display for Behind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.checkpoint.is_zero() {
            true => f.write_str("a flush was requested, but the channel has no checkpoint"),
            false => write!(
                f,
                "the channel's checkpoint is {} behind the requested flush",
                format_duration(self.flush.ms_since(self.checkpoint).max(1))
            ),
        }
    }
}

impl PlanReason for Behind {
    fn rules(&self) -> &'static [&'static str] {
        &["4.8", "4.9"]
    }

    fn measures(&self) -> Vec<Measure> {
        vec![Measure::new(
            "checkpoint_ts",
            self.checkpoint.0,
            self.flush.0,
        )]
    }
}

/// Whether everything up to the last requested flush is durable on a channel.
///
/// # Errors
/// How far it is, if not all is durable.
pub fn is_durable(state: &State, channel: &Channel) -> Result<(), Behind> {
    let checkpoint = state.checkpoint_ts(channel);
    match channel.flush.filter(|flush| *flush > checkpoint) {
        Some(flush) => Err(Behind { checkpoint, flush }),
        None => Ok(()),
    }
}
