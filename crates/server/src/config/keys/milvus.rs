//! Settings that apply while Quorate is Milvus's DataCoord. Most have Milvus's names, so that a `milvus.yaml` can be used.

use super::Key;
use crate::config::kind::{Lifetime, MANY, Maybe, Switch, Text, count};

pub(super) static KEYS: &[Key] = &[
    key!(
        "quorate.milvus.rootPath",
        AtOnce,
        Text,
        milvus.root_path,
        "etcd.rootPath of the Milvus whose metadata is in this cluster, and whose DataCoord this cluster then is; without it Milvus uses its own"
    ),
    key!(
        "common.entityExpiration",
        AtOnce,
        Lifetime,
        milvus.entity_expiration,
        "with Milvus: TTL of the collections that have none of their own"
    ),
    key!(
        "dataCoord.compaction.indexBasedCompaction",
        AtOnce,
        Switch,
        milvus.index_based_compaction,
        "with Milvus: compact only segments whose vector index is built"
    ),
    key!(
        "indexCoord.segment.minSegmentNumRowsToEnableIndex",
        AtOnce,
        count(0..=MANY),
        milvus.min_indexed_rows,
        "with Milvus: segments with fewer rows get no index files"
    ),
    key!(
        "common.storageType",
        AtOnce,
        Text,
        milvus.bucket.storage_type,
        "with Milvus on a bucket: the client that index nodes use, minio or remote"
    ),
    key!(
        "minio.cloudProvider",
        AtOnce,
        Text,
        milvus.bucket.cloud_provider,
        "with Milvus on a bucket: the provider that index nodes are given, such as aws, gcp or aliyun"
    ),
    key!(
        "minio.useVirtualHost",
        AtOnce,
        Switch,
        milvus.bucket.use_virtual_host,
        "with Milvus on a bucket: index nodes put the bucket into the host name"
    ),
    key!(
        "minio.useIAM",
        AtOnce,
        Maybe(Switch),
        milvus.bucket.use_iam,
        "with Milvus on a bucket: index nodes use their IAM role, and do not receive the replica's keys"
    )
    .unset("true without permanent keys"),
    key!(
        "minio.iamEndpoint",
        AtOnce,
        Text,
        milvus.bucket.iam_endpoint,
        "with Milvus on a bucket: where index nodes get the credentials of their IAM role"
    ),
];
