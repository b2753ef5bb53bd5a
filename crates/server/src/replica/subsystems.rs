//! Builds a replica's node and its subsystems. The server and the simulation both start them here.

use std::sync::Arc;

use quorate_admin::Admin;
use quorate_admin::alarm::Alarms;
use quorate_backup::Backup;
use quorate_coord::Runtimes;
use quorate_coord::{BackupRetention, Clients, Coordinator};
use quorate_etcd_server::EtcdServer;
use quorate_leadership::Node;
use quorate_membership::{Membership, Peers};
use quorate_replica::Consensus;
use quorate_replica::clock::Clocks;

use crate::config::Config;

/// Everything that runs on top of one Raft node, without any networking.
pub struct Subsystems {
    /// Leadership, proposals and reads.
    pub node: Arc<Node>,
    /// The etcd API.
    pub etcd: Arc<EtcdServer>,
    /// Snapshots and the log archive.
    pub backup: Arc<Backup>,
    /// Tokens, the audit trail, events and checks.
    pub admin: Arc<Admin>,
    /// Member changes.
    pub membership: Arc<Membership>,
    /// The DataCoord.
    pub coordinator: Arc<Coordinator>,
}

impl Subsystems {
    /// Starts the subsystems. The proposer and the loops of etcd and membership run in the current runtime, and the
    /// other loops in `runtimes`.
    pub fn start(
        config: &Config,
        consensus: Consensus,
        clocks: Arc<dyn Clocks>,
        clients: Clients,
        peers: Arc<dyn Peers>,
        alarms: Arc<Alarms>,
        runtimes: Runtimes,
    ) -> Self {
        let background = &runtimes.background;
        let node = Node::new(config.leadership(), consensus, clocks);
        let etcd = EtcdServer::new(config.etcd.clone(), node.clone());
        let backup = Backup::new(config.backup(), node.clone(), background.clone());
        let admin = Admin::new(config.admin(), node.clone(), background.clone());
        let membership = Membership::new(config.membership(), node.clone(), peers);
        let retaining = backup.clone();
        let retention = Box::new(move || BackupRetention {
            is_behind: retaining.is_behind(),
            files_since_ms: retaining.files_since_ms(),
        });
        let coordinator = Coordinator::new(
            config.coordinator(),
            node.clone(),
            etcd.clone(),
            retention,
            clients,
            alarms,
            runtimes,
        );
        node.start(vec![
            etcd.clone(),
            backup.clone(),
            admin.clone(),
            membership.clone(),
            coordinator.clone(),
        ]);
        Self {
            node,
            etcd,
            backup,
            admin,
            membership,
            coordinator,
        }
    }

    /// Passes reloaded settings to every subsystem.
    pub fn apply_settings(&self, config: &Config) {
        self.node.apply_settings(config.leadership());
        self.etcd.apply_settings(config.etcd.clone());
        self.backup.apply_settings(config.backup());
        self.admin.apply_settings(config.admin());
        self.coordinator.apply_settings(config.coordinator());
    }
}
