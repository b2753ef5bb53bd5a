//! Settings for data nodes: leases, channels, index builds and retry backoff.

use super::Key;
use crate::config::kind::{MANY, NeededNodes, SHARE, Switch, Time, count};
use crate::config::parse::{H, MS, S};

pub(super) static KEYS: &[Key] = &[
    key!(
        "quorate.node.lease",
        AfterRestart,
        Time(S),
        policy.node_lease,
        "time without a heartbeat after which a data node's lease expires"
    ),
    key!(
        "quorate.node.heartbeat",
        AfterRestart,
        Time(S),
        policy.node_heartbeat,
        "how often data nodes renew their lease"
    ),
    key!(
        "dataCoord.segment.assignmentExpiration",
        AfterRestart,
        Time(MS),
        policy.assignment_expiration,
        "lifetime of a grant"
    ),
    key!(
        "dataCoord.segmentFlushInterval",
        Immediately,
        Time(S),
        policy.flush_interval,
        "minimum interval between flush dispatches for a segment"
    ),
    key!(
        "dataCoord.channel.checkInterval",
        Immediately,
        Time(S),
        policy.channel_check_interval,
        "interval at which channel states are advanced"
    ),
    key!(
        "dataCoord.channel.watchTimeoutInterval",
        Immediately,
        Time(S),
        policy.channel_watch_timeout,
        "how long a channel watch or release may make no progress"
    ),
    key!(
        "dataCoord.channel.notifyChannelOperationTimeout",
        Immediately,
        Time(S),
        policy.channel_notify_timeout,
        "timeout of a channel operation RPC"
    ),
    key!(
        "dataCoord.autoBalance",
        Immediately,
        Switch,
        policy.plan.balance.auto,
        "enables automatic balancing of channels across data nodes"
    ),
    key!(
        "dataCoord.channel.balanceSilentDuration",
        Immediately,
        Time(S),
        policy.plan.balance.silence_ms,
        "how long no channel must have moved, and no data node joined or left, before balancing starts"
    ),
    key!(
        "dataCoord.channel.balanceInterval",
        Immediately,
        Time(S),
        policy.plan.balance.interval_ms,
        "interval between balance checks while no channel is moving"
    ),
    key!(
        "quorate.node.indexBuilds",
        Immediately,
        count(1..=MANY),
        policy.work.builds_per_node,
        "maximum concurrent index builds per data node"
    ),
    key!(
        "quorate.node.indexTimeout",
        Immediately,
        Time(S),
        policy.work.build_timeout,
        "timeout of an index build on one data node, after which the build is reassigned"
    ),
    key!(
        "quorate.node.silence",
        Immediately,
        Time(S),
        policy.work.silence_max,
        "how long a data node may fail to respond to status checks of a compaction or index build before the task is reassigned"
    ),
    key!(
        "quorate.node.flushTimeout",
        Immediately,
        Time(S),
        policy.work.flush_timeout,
        "how long a data node may make no progress on a pending flush before its channel is reassigned"
    ),
    key!(
        "quorate.node.needed",
        Immediately,
        NeededNodes,
        policy.plan.scarcity.needed,
        "required number of available data nodes: a number, or half of the known nodes (with Milvus, one); with fewer, segments are sealed earlier and only manual compactions are planned"
    ),
    key!(
        "quorate.node.missedFor",
        Immediately,
        Time(H),
        policy.plan.scarcity.missed_ms,
        "how long a data node whose lease has expired still counts as known; a node that was drained or shut down gracefully does not count"
    ),
    key!(
        "quorate.node.scarceSealFactor",
        Immediately,
        SHARE,
        policy.plan.seal.scarce_permille,
        "factor applied to the seal thresholds while there are fewer data nodes than quorate.node.needed"
    ),
    key!(
        "dataCoord.taskRetryBackoffInterval",
        Immediately,
        Time(S),
        policy.work.retry_min,
        "initial backoff before a failed data node task is retried; doubles with each attempt"
    ),
    key!(
        "dataCoord.taskRetryBackoffMaxInterval",
        Immediately,
        Time(S),
        policy.work.retry_max,
        "maximum backoff before a failed data node task is retried"
    ),
];
