//! The coordinator's two modes, and how they differ.

use quorate_meta::plan::PlanPolicy;
use quorate_meta::plan::compact::Packing;
use quorate_objects::ObjectStoreConfig;

/// Whom the coordinator works for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Collections are created in Quorate, and Quorate's data nodes write them.
    Standalone,
    /// Quorate is Milvus's DataCoord and IndexCoord. Milvus owns the collections, and its nodes do the work.
    Milvus(MilvusConfig),
}

/// Settings that apply only while Quorate is Milvus's DataCoord.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MilvusConfig {
    /// Milvus's `etcd.rootPath`. Empty selects [`Mode::Standalone`].
    pub root_path: String,
    /// The address in the DataCoord's session. Empty selects the leader's.
    pub datacoord_address: String,
    /// Seconds that rows live in collections without a TTL of their own (`common.entityExpiration`).
    pub entity_expiration: Option<u64>,
    /// Only segments with a finished vector index are compacted (`dataCoord.compaction.indexBasedCompaction`).
    pub index_based_compaction: bool,
    /// Segments with fewer rows get no index files (`indexCoord.segment.minSegmentNumRowsToEnableIndex`).
    pub min_indexed_rows: i64,
    /// How index nodes reach the bucket.
    pub bucket: BucketAccess,
}

/// What Milvus's index nodes need to know about the bucket, beyond what the replicas use themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketAccess {
    /// `common.storageType`.
    pub storage_type: String,
    /// `minio.cloudProvider`.
    pub cloud_provider: String,
    /// `minio.useVirtualHost`.
    pub use_virtual_host: bool,
    /// `minio.useIAM`. `None`: if the replica has no permanent keys to pass on.
    pub use_iam: Option<bool>,
    /// `minio.iamEndpoint`.
    pub iam_endpoint: String,
}

impl BucketAccess {
    /// Whether Milvus puts the bucket's name into the host name.
    pub fn has_virtual_host(&self) -> bool {
        self.use_virtual_host || matches!(self.cloud_provider.as_str(), "aliyun" | "tencent")
    }
}

impl Default for MilvusConfig {
    fn default() -> Self {
        Self {
            root_path: String::new(),
            datacoord_address: String::new(),
            entity_expiration: None,
            index_based_compaction: true,
            min_indexed_rows: 1024,
            bucket: BucketAccess {
                storage_type: "minio".into(),
                cloud_provider: "aws".into(),
                use_virtual_host: false,
                use_iam: None,
                iam_endpoint: String::new(),
            },
        }
    }
}

impl MilvusConfig {
    /// The mode that these settings select.
    pub fn mode(&self) -> Mode {
        match self.root_path.is_empty() {
            true => Mode::Standalone,
            false => Mode::Milvus(self.clone()),
        }
    }
}

impl Mode {
    /// Milvus's settings, if Quorate is its DataCoord.
    pub fn milvus(&self) -> Option<&MilvusConfig> {
        match self {
            Self::Standalone => None,
            Self::Milvus(config) => Some(config),
        }
    }

    /// Whether Quorate is Milvus's DataCoord.
    pub fn is_milvus(&self) -> bool {
        self.milvus().is_some()
    }

    /// Milvus's `etcd.rootPath`; empty without Milvus.
    pub(crate) fn root_path(&self) -> &str {
        self.milvus().map_or("", |config| &config.root_path)
    }

    /// The TTL in seconds of collections without their own; 0 = none.
    pub(crate) fn default_ttl(&self) -> u64 {
        self.milvus()
            .and_then(|it| it.entity_expiration)
            .unwrap_or(0)
    }

    /// Segments with fewer rows count as indexed without a build.
    pub(crate) fn min_indexed_rows(&self) -> i64 {
        self.milvus().map_or(0, |config| config.min_indexed_rows)
    }

    /// The prefix of the index file paths in responses. Milvus's query nodes need it; Quorate's readers add it themselves.
    pub(crate) fn file_root(&self, store: &ObjectStoreConfig) -> Option<String> {
        self.milvus().map(|_| store.root())
    }

    /// Gives the planners the rules of this mode. Milvus's data nodes neither sort nor cluster.
    pub fn adapt(&self, policy: &mut PlanPolicy) {
        if let Some(config) = self.milvus() {
            policy.compact.packing = Packing::Milvus;
            policy.compact.needs_index = config.index_based_compaction;
            policy.compact.sort = false;
            policy.cluster.enabled = false;
        }
    }
}
