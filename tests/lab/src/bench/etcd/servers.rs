//! Either cluster, for measurements that run them one after the other.

use std::path::Path;

use anyhow::Result;
use quorate_local_cluster::Cluster;
use quorate_rpc::MAX_DECODE_BYTES;
use quorate_rpc::proto::etcd::SnapshotRequest;
use quorate_rpc::proto::etcd::maintenance_client::MaintenanceClient;
use quorate_rpc::proto::quorate::admin::SaveSnapshotRequest;
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;

use super::cluster::Etcd;
use super::load::Target;
use super::member::open;
use super::start_quorate;

/// One of the two clusters.
pub(super) enum Servers {
    Quorate(Box<Cluster>),
    Etcd(Etcd),
}

impl Servers {
    pub(super) async fn quorate(binary: Option<&Path>, folder: &Path) -> Result<Self> {
        let cluster = start_quorate(binary, folder).await?;
        Ok(Self::Quorate(Box::new(cluster)))
    }

    pub(super) fn target(&self) -> Target {
        match self {
            Self::Quorate(cluster) => Target::of(cluster),
            Self::Etcd(etcd) => etcd.target(),
        }
    }

    /// Kills a member and starts it again.
    pub(super) async fn restart(&mut self, index: usize) -> Result<()> {
        match self {
            Self::Quorate(cluster) => {
                cluster.kill_replica(index).await?;
                cluster.start_replica(index)
            }
            Self::Etcd(etcd) => {
                etcd.kill_member(index).await?;
                etcd.start_member(index)
            }
        }
    }

    /// Receives a snapshot from a member without keeping it, and returns its size in bytes.
    pub(super) async fn snapshot(&self, index: usize) -> Result<usize> {
        let mut bytes = 0;
        match self {
            Self::Quorate(cluster) => {
                let endpoint = cluster.ports(index).client.to_string();
                let replica = cluster.client().channel_to(&endpoint).await?;
                let mut replica =
                    AdminClient::new(replica).max_decoding_message_size(MAX_DECODE_BYTES);
                let request = SaveSnapshotRequest::default();
                let mut frames = replica.save_snapshot(request).await?.into_inner();
                while let Some(frame) = frames.message().await? {
                    bytes += frame.frame.len();
                }
            }
            Self::Etcd(etcd) => {
                let member = open(&etcd.endpoints()[index]).await?;
                let mut member = MaintenanceClient::new(member);
                let blobs = member.snapshot(SnapshotRequest {}).await?;
                let mut blobs = blobs.into_inner();
                while let Some(blob) = blobs.message().await? {
                    bytes += blob.blob.len();
                }
            }
        }
        Ok(bytes)
    }

    pub(super) async fn stop(self) {
        match self {
            Self::Quorate(cluster) => cluster.stop().await,
            Self::Etcd(etcd) => etcd.stop().await,
        }
    }
}
