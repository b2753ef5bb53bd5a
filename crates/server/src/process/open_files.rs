//! Budgets file descriptors. The Raft log and the databases get a reserved share and client connections get the rest,
//! because a replica stops if its log cannot open a file.

use quorate_rpc::ConnectionSlots;
use quorate_rpc::slots::{GUESTS_MAX, RESERVED_MAX};

use crate::config::Config;

/// Maximum connections to the peer port; each other replica opens four to nine. When all slots are in use, a replica
/// that sends data gets a reserved slot.
pub(crate) const PEERS_MAX: usize = 64;
/// Maximum client connections when `quorate.connections` is 0. An idle connection uses tens of kilobytes.
const CLIENTS_MAX: usize = 16_384;
/// Client connections that are allowed however low the open file limit is.
const CLIENTS_MIN: usize = 16;
/// Databases that can be open at once: log, state, snapshot, and two that are being built, received or verified.
const DATABASES: usize = 5;
/// Bounds on open tables per database: the minimum that it needs, and the maximum that is useful.
const TABLES: (usize, usize) = (32, 4096);
/// Descriptors for everything else: WAL files, outgoing connections to replicas, to some data nodes and to the object
/// store, and connections that are closing.
const OTHERS: usize = 160;

/// How the open files of this process are divided up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileBudget {
    /// The process's open file limit.
    pub(crate) limit: usize,
    /// Tables that each database may have open.
    pub(crate) tables: usize,
    /// Maximum client connections.
    pub(crate) clients: usize,
}

impl FileBudget {
    /// Divides up `limit` descriptors. Clients get up to `configured` connections; 0 means up to [`CLIENTS_MAX`].
    fn share(limit: usize, configured: usize) -> Self {
        let tables = (limit / 16).clamp(TABLES.0, TABLES.1);
        // The second `limit / 16` is for the leader's connections to data nodes, which grow with the cluster.
        let others = OTHERS
            + limit / 16
            + PEERS_MAX
            + quorate_rpc::health::CONNECTIONS_MAX
            + 3 * (RESERVED_MAX + GUESTS_MAX);
        let available = limit.saturating_sub(tables * DATABASES + others);
        let available = available.max(CLIENTS_MIN);
        let clients = match configured {
            0 => available.min(CLIENTS_MAX),
            configured => available.min(configured),
        };
        Self {
            limit,
            tables,
            clients,
        }
    }

    /// Raises the open file limit as far as possible, divides it up, and logs the result.
    pub(crate) fn take(config: &Config) -> Self {
        let files = Self::share(quorate_rpc::files::raise_limit(), config.connections);
        let Self { limit, clients, .. } = files;
        tracing::info!(open_files = limit, connections = clients, "limits");
        if clients < config.connections {
            tracing::warn!(
                "quorate.connections is {}, but the open file limit ({limit}) allows only {clients}; raise it with \
                 `ulimit -n` or LimitNOFILE",
                config.connections
            );
        }
        files
    }

    /// The connection slots of the client port.
    pub(crate) fn connection_slots(&self) -> ConnectionSlots {
        let Self { limit, clients, .. } = self;
        ConnectionSlots::new(
            *clients,
            format!(
                "all {clients} connections of this replica are in use; try another replica, or raise \
                 quorate.connections and the open file limit (currently {limit})"
            ),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_and_databases_have_their_files_whatever_clients_ask_for() {
        for limit in [1024, 4096, 20_000, 65_536, 1 << 20] {
            for asked in [0, 10, 100_000_000] {
                let files = FileBudget::share(limit, asked);
                let kept = limit - files.clients;
                assert!(kept >= files.tables * DATABASES + OTHERS, "{files:?}");
                assert!(files.clients >= 100 || asked == 10, "{files:?}");
            }
        }
        assert_eq!(FileBudget::share(65_536, 10).clients, 10);
        assert_eq!(FileBudget::share(65_536, 500).clients, 500);
    }
}
