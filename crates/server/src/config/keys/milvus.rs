//! Settings that apply when Quorate is Milvus's DataCoord. Most have Milvus's names, so that a `milvus.yaml` can be
//! used.

use super::Key;
use crate::config::kind::{HostPort, Lifetime, MANY, Maybe, Switch, Text, count};

pub(super) static KEYS: &[Key] = &[
    key!(
        "quorate.milvus.rootPath",
        Immediately,
        Text,
        milvus.root_path,
        "etcd.rootPath of the Milvus deployment that stores its metadata in this cluster; if set, Quorate acts as its DataCoord, otherwise Milvus runs its own"
    ),
    key!(
        "quorate.milvus.dataCoordAddress",
        Immediately,
        HostPort,
        milvus.datacoord_address,
        "address at which every Milvus process reaches the DataCoord: that of its sidecar, such as 127.0.0.1:13335, or of a load balancer"
    )
    .unset("the leader's"),
    key!(
        "common.entityExpiration",
        Immediately,
        Lifetime,
        milvus.entity_expiration,
        "with Milvus: default TTL for collections that do not set one"
    ),
    key!(
        "dataCoord.compaction.indexBasedCompaction",
        Immediately,
        Switch,
        milvus.index_based_compaction,
        "with Milvus: compact only segments whose vector index is built"
    ),
    key!(
        "indexCoord.segment.minSegmentNumRowsToEnableIndex",
        Immediately,
        count(0..=MANY),
        milvus.min_indexed_rows,
        "with Milvus: minimum rows for a segment to be indexed"
    ),
    key!(
        "common.storageType",
        Immediately,
        Text,
        milvus.bucket.storage_type,
        "with Milvus on S3: storage client of the index nodes, minio or remote"
    ),
    key!(
        "minio.cloudProvider",
        Immediately,
        Text,
        milvus.bucket.cloud_provider,
        "the S3 provider, for index nodes: aws, gcp, aliyun or tencent; the last two imply minio.useVirtualHost"
    ),
    key!(
        "minio.useVirtualHost",
        Immediately,
        Switch,
        milvus.bucket.use_virtual_host,
        "use virtual-hosted-style S3 addresses; for the requests of replicas, a change needs a restart"
    ),
    key!(
        "minio.useIAM",
        Immediately,
        Maybe(Switch),
        milvus.bucket.use_iam,
        "with Milvus: index nodes use their IAM role or workload identity, and do not receive the replica's access keys"
    )
    .unset("true without static access keys"),
    key!(
        "minio.iamEndpoint",
        Immediately,
        Text,
        milvus.bucket.iam_endpoint,
        "with Milvus on S3: endpoint from which index nodes get their IAM credentials"
    ),
];
