//! Settings for garbage collection, the object store and backups.

use super::Key;
use crate::config::kind::{MANY, Maybe, Path, Rate, Switch, Text, Time, count};
use crate::config::parse::{H, S};

pub(super) static KEYS: &[Key] = &[
    key!(
        "dataCoord.enableGarbageCollection",
        Immediately,
        Switch,
        policy.gc.enabled,
        "enables garbage collection; if false, nothing is deleted"
    ),
    key!(
        "dataCoord.gc.interval",
        Immediately,
        Time(S),
        policy.gc.interval,
        "interval between garbage collection runs"
    ),
    key!(
        "dataCoord.gc.scanInterval",
        Immediately,
        Time(H),
        policy.gc.scan_interval,
        "interval between scans of the object store for orphaned objects"
    ),
    key!(
        "dataCoord.gc.missingTolerance",
        AfterRestart,
        Time(S),
        policy.gc.missing_tolerance,
        "minimum age of an orphaned object before it is deleted"
    ),
    key!(
        "dataCoord.gc.removeConcurrent",
        Immediately,
        count(1..=1024),
        policy.gc.concurrency,
        "maximum concurrent object deletions"
    ),
    key!(
        "quorate.gc.condemnGrace",
        Immediately,
        Time(S),
        policy.plan.gc.condemn_grace_ms,
        "grace period for readers of a segment after it has left every view"
    ),
    key!(
        "quorate.gc.deletesPerSecond",
        Immediately,
        count(1..=MANY),
        policy.gc.deletes_per_second,
        "maximum object deletions per second"
    ),
    key!(
        "quorate.objectStore.url",
        AfterRestart,
        Text,
        object_store.url,
        "object store of the data nodes: a path, file:///path, s3://bucket/prefix, az://… or gs://…; if unset, garbage is not collected"
    ).unset("QUORATE_OBJECT_STORE"),
    key!(
        "quorate.objectStore.endpoint",
        AfterRestart,
        Text,
        object_store.endpoint,
        "endpoint of the object store, unless it is the default of AWS, Azure or Google"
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
        "access key ID, or the storage account on Azure"
    ).unset("QUORATE_S3_ACCESS_KEY"),
    key!(
        "quorate.objectStore.secretKey",
        AfterRestart,
        Text,
        object_store.secret_key,
        "secret access key; prefer the environment variable to the file"
    ).unset("QUORATE_S3_SECRET_KEY"),
    key!(
        "quorate.objectStore.allowHttp",
        AfterRestart,
        Switch,
        object_store.allow_http,
        "allows unencrypted HTTP requests to the object store"
    ),
    key!(
        "quorate.objectStore.timeout",
        AfterRestart,
        Time(S),
        object_store.timeout,
        "timeout of a request to the object store"
    ),
    key!(
        "quorate.snapshot.schedule",
        AfterRestart,
        Maybe(Time(S)),
        snapshot.schedule,
        "interval between snapshots that the leader saves to quorate.snapshot.target; 4h if not set"
    ),
    key!(
        "quorate.snapshot.target",
        AfterRestart,
        Text,
        snapshot.target,
        "where the leader saves snapshots and archives the Raft log: a directory shared by all replicas, or a bucket, as in quorate.objectStore.url; if unset, no backups are made"
    ),
    key!(
        "quorate.snapshot.keep",
        Immediately,
        count(1..=1_000_000),
        snapshot.keep,
        "minimum number of snapshots to keep; the backup reaches back quorate.snapshot.schedule × (keep − 1), and this cluster's older files are deleted"
    ),
    key!(
        "quorate.snapshot.encryptionKeyFile",
        AfterRestart,
        Maybe(Path),
        snapshot.encryption_key_file,
        "file of age keys: the first encrypts the backup, and all decrypt it; changes of its contents apply without a restart"
    ),
    key!(
        "quorate.snapshot.verify",
        Immediately,
        Switch,
        snapshot.verify,
        "regularly tests the backup by restoring it into a temporary directory, on a follower if there is one"
    ),
    key!(
        "quorate.snapshot.verifyInterval",
        Immediately,
        Time(H),
        snapshot.verify_interval,
        "interval between test restores"
    ),
    key!(
        "quorate.snapshot.transferRate",
        AfterRestart,
        Rate,
        snapshot.transfer_rate,
        "maximum bytes per second for sending a snapshot to a lagging replica, such as 50MB"
    ).unset("unlimited"),
];
