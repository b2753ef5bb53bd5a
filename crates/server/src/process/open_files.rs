//! Budgets file descriptors. The Raft log and the databases get a reserved share and client connections get the rest,
//! because a replica stops if its log cannot open a file.

use quorate_rpc::ConnectionSlots;
use quorate_rpc::slots::{GUESTS_MAX, RESERVED_MAX};

use crate::config::Config;

/// Connections to the peer port. Each other replica has four to nine. When all are in use, a replica that sends
/// something gets a reserved one.
pub(crate) const PEERS_MAX: usize = 64;
/// Connections of clients when the setting leaves the number to the limit of open files. An idle one takes
/// some ten KB.
const CLIENTS_MAX: usize = 16_384;
/// Clients get at least these, whatever the limit of open files is.
const CLIENTS_MIN: usize = 16;
/// Databases: log, state, snapshot, and two that are being made, received or checked.
const DATABASES: usize = 5;
/// The fewest open tables that a database can work with, and the most that are useful.
const TABLES: (usize, usize) = (32, 4096);
/// Everything else: write-ahead logs, calls to replicas, to some data nodes and to the object store, and connections that
/// are being closed.
const OTHERS: usize = 160;

/// How the open files of this process are divided up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileBudget {
    /// What the system allows.
    pub(crate) limit: usize,
    /// Tables that each database may have open.
    pub(crate) tables: usize,
    /// Connections of clients.
    pub(crate) clients: usize,
}

impl FileBudget {
    /// Divides up `limit` files. Clients get `asked` connections, or as many as there is room for when that is 0.
    fn share(limit: usize, asked: usize) -> Self {
        let tables = (limit / 16).clamp(TABLES.0, TABLES.1);
        // Data nodes are called by the leader, and a larger cluster has more of them.
        let others = OTHERS
            + limit / 16
            + PEERS_MAX
            + quorate_rpc::health::CONNECTIONS_MAX
            + 3 * (RESERVED_MAX + GUESTS_MAX);
        let room = limit.saturating_sub(tables * DATABASES + others);
        let room = room.max(CLIENTS_MIN);
        let clients = match asked {
            0 => room.min(CLIENTS_MAX),
            asked => room.min(asked),
        };
        Self {
            limit,
            tables,
            clients,
        }
    }

    /// Raises the limit as far as possible, and logs the result.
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

    /// The seats for connections to the clients' port.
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
