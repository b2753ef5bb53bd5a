//! The coordinator's two modes, and what differs between them.

use quorate_meta::plan::PlanPolicy;
use quorate_objects::ObjectStoreConfig;

use super::store_root;

/// Segments with fewer rows get no index files, as in Milvus: its index nodes cannot build every index over few rows.
const INDEXED_ROWS_MIN: i64 = 1024;

/// Whom the coordinator works for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Collections are created in Quorate, and Quorate's data nodes write them.
    Standalone,
    /// Quorate is Milvus's DataCoord and IndexCoord. Milvus owns the collections, and its nodes do the work.
    Milvus(MilvusConfig),
}

/// Settings that apply only while Quorate is Milvus's DataCoord.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MilvusConfig {
    /// Milvus's `etcd.rootPath`. Empty selects [`Mode::Standalone`].
    pub root_path: String,
    /// Seconds that rows live in collections without a TTL of their own (`common.entityExpiration`).
    pub entity_expiration: Option<u64>,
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

    /// Seconds that rows live in collections without a TTL of their own; `None`: for ever.
    pub(crate) fn default_ttl(&self) -> Option<u64> {
        self.milvus()?.entity_expiration
    }

    /// Segments with fewer rows count as indexed without a build.
    pub(crate) fn min_indexed_rows(&self) -> i64 {
        self.milvus().map_or(0, |_| INDEXED_ROWS_MIN)
    }

    /// The prefix of the index file paths in responses. Milvus's query nodes need it; Quorate's readers add it themselves.
    pub(crate) fn file_root(&self, store: &ObjectStoreConfig) -> Option<String> {
        self.milvus().map(|_| store_root(store))
    }

    /// Restricts the planners to what the nodes of this mode can do.
    pub fn adapt(&self, policy: &mut PlanPolicy) {
        if self.is_milvus() {
            policy.compact.sort = false;
            policy.cluster.enabled = false;
        }
    }
}
