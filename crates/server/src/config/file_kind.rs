//! Recognizes a configuration file that was written for another program.

use std::path::Path;

use super::etcd::is_file_key;
use super::yaml::Entry;

/// The sections of `milvus.yaml`, except `dataCoord`, which Quorate shares.
const MILVUS_SECTIONS: &str = "autoIndex common credential dataNode etcd function gpu grpc indexCoord indexNode \
    internaltls kafka knowhere localStorage log metastore minio mixCoord mq msgChannel natsmq proxy pulsar queryCoord \
    queryNode quotaAndLimits rocksmq rootCoord streaming streamingNode tikv tls trace woodpecker";

/// Which program a configuration file was written for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FileKind {
    /// A replica. This includes an empty file, or none.
    #[default]
    Replica,
    /// Milvus. A replica can use its `dataCoord` section.
    Milvus,
    /// etcd.
    Etcd,
    /// Another program, such as Helm or Kubernetes.
    Other,
}

impl FileKind {
    pub(super) fn of(entries: &[Entry], is_ours: impl Fn(&str) -> bool) -> Self {
        let count =
            |holds: &dyn Fn(&str) -> bool| entries.iter().filter(|it| holds(&it.name)).count();
        let in_sections = |sections: &str| {
            count(&|name| {
                sections
                    .split(' ')
                    .any(|it| name.split('.').next() == Some(it))
            })
        };
        let (milvus, data_coord) = (in_sections(MILVUS_SECTIONS), in_sections("dataCoord"));
        if entries.is_empty() || in_sections("quorate") > 0 {
            Self::Replica
        } else if count(&is_file_key) * 2 > entries.len() {
            Self::Etcd
        } else if in_sections("extraConfigFiles") > 0 {
            // The values of Milvus's Helm chart have similar sections, but embed the configuration as text.
            Self::Other
        } else if milvus > 0 && (milvus + data_coord) * 2 > entries.len() {
            Self::Milvus
        } else if data_coord > 0 || count(&is_ours) > 0 {
            Self::Replica
        } else {
            Self::Other
        }
    }

    /// Why a replica takes no setting from a file of this kind, and what to do; `None` if it does.
    pub fn mismatch(self, path: &Path) -> Option<String> {
        let path = path.display();
        match self {
            Self::Replica | Self::Milvus => None,
            Self::Etcd => Some(format!(
                "{path} is a configuration file of etcd; start it with `quorate etcd --config-file {path}`, and add \
                 --print-settings to only check it"
            )),
            Self::Other => Some(format!(
                "{path} is neither a replica's configuration file nor a milvus.yaml: it has no section `quorate` or \
                 `dataCoord`"
            )),
        }
    }
}
