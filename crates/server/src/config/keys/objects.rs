//! Garbage, the data nodes' object store, and snapshots that are kept elsewhere.

use super::Key;
use crate::config::kind::{MANY, Maybe, Rate, Switch, Text, Time, count};
use crate::config::parse::{H, S};

pub(super) static KEYS: &[Key] = &[
    key!(
        "dataCoord.enableGarbageCollection",
        AtOnce,
        Switch,
        policy.gc.enabled,
        "whether anything is ever deleted"
    ),
    key!(
        "dataCoord.gc.interval",
        AtOnce,
        Time(S),
        policy.gc.interval,
        "period of garbage collection"
    ),
    key!(
        "dataCoord.gc.scanInterval",
        AtOnce,
        Time(H),
        policy.gc.scan_interval,
        "period of the scan of the object store for objects nobody knows"
    ),
    key!(
        "dataCoord.gc.missingTolerance",
        AfterRestart,
        Time(S),
        policy.gc.missing_tolerance,
        "age an object nobody knows must have to be deleted"
    ),
    key!(
        "dataCoord.gc.removeConcurrent",
        AtOnce,
        count(1..=1024),
        policy.gc.concurrency,
        "objects deleted at once"
    ),
    key!(
        "quorate.gc.condemnGrace",
        AtOnce,
        Time(S),
        policy.plan.gc.condemn_grace_ms,
        "time readers have to finish with a segment that has left all views"
    ),
    key!(
        "quorate.gc.deletesPerSecond",
        AtOnce,
        count(1..=MANY),
        policy.gc.deletes_per_second,
        "objects deleted a second"
    ),
    key!(
        "quorate.objectStore.url",
        AfterRestart,
        Text,
        object_store.url,
        "the data nodes' object store: a path, file:///path or s3://bucket/prefix; without it nothing is collected"
    ).unset("QUORATE_OBJECT_STORE"),
    key!(
        "quorate.objectStore.endpoint",
        AfterRestart,
        Text,
        object_store.endpoint,
        "address of an S3 server that is not Amazon's"
    ).unset("QUORATE_S3_ENDPOINT"),
    key!(
        "quorate.objectStore.region",
        AfterRestart,
        Text,
        object_store.region,
        "region of the bucket"
    ).unset("QUORATE_S3_REGION"),
    key!(
        "quorate.objectStore.accessKey",
        AfterRestart,
        Text,
        object_store.access_key,
        "access key id"
    ).unset("QUORATE_S3_ACCESS_KEY"),
    key!(
        "quorate.objectStore.secretKey",
        AfterRestart,
        Text,
        object_store.secret_key,
        "secret access key; better given as a variable than in a file"
    ).unset("QUORATE_S3_SECRET_KEY"),
    key!(
        "quorate.objectStore.allowHttp",
        AfterRestart,
        Switch,
        object_store.allow_http,
        "whether requests to the object store may go unencrypted"
    ),
    key!(
        "quorate.objectStore.timeout",
        AfterRestart,
        Time(S),
        object_store.timeout,
        "deadline of one request to the object store"
    ),
    key!(
        "quorate.snapshot.schedule",
        AfterRestart,
        Maybe(Time(S)),
        snapshot.schedule,
        "time between two snapshots that the leader saves to quorate.snapshot.target; 4h if not set"
    ),
    key!(
        "quorate.snapshot.target",
        AfterRestart,
        Text,
        snapshot.target,
        "where the leader saves snapshots and archives the log: a directory that all replicas share, or s3://bucket/prefix with the settings of quorate.objectStore; without it there are no backups"
    ),
    key!(
        "quorate.snapshot.keep",
        AtOnce,
        count(1..=1_000_000),
        snapshot.keep,
        "how many of these snapshots are kept; older ones of this cluster are deleted, with the log that follows them"
    ),
    key!(
        "quorate.snapshot.transferRate",
        AfterRestart,
        Rate,
        snapshot.transfer_rate,
        "bytes a second at which a replica that fell behind is sent a snapshot, such as 50MB"
    ).unset("unlimited"),
];
