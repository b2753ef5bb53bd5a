//! Another cluster, of one member. It listens on all addresses of its host, so it serves at once at any address that the
//! host takes over.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_rpc::ChannelOptions;
use quorate_rpc::channel::connect_lazy;
use quorate_rpc::proto::etcd::kv_client::KvClient;
use quorate_rpc::proto::etcd::lease_client::LeaseClient;
use quorate_rpc::proto::etcd::{LeaseLeasesRequest, RangeRequest};
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;
use quorate_rpc::proto::quorate::admin::{StatusRequest, StatusResponse};
use quorate_rpc::proto::quorate::meta::ListRequest;
use quorate_rpc::proto::quorate::meta::meta_client::MetaClient;
use tonic::transport::Channel;

use crate::cluster::{BASE_PORT, cli, server_args};
use crate::lab::{Programs, planted_bug};
use crate::net::Network;
use crate::process::Process;
use crate::wait::until;

/// The etcd port of every replica that has its own host.
pub(super) const ETCD_PORT: u16 = BASE_PORT + 3;
/// How long a request may take.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A running cluster that no client of the workload has any reason to write to.
pub(super) struct Foreign {
    _process: Process,
    client: Channel,
    etcd: Channel,
    /// The ID of the cluster.
    pub(super) cluster_id: String,
    /// The ID of its member.
    pub(super) node_id: u64,
}

impl Foreign {
    /// Starts it on a host, and waits until it serves both APIs. Its data go to `folder`, its log to `logs`.
    pub(super) async fn start(
        programs: &Programs,
        network: &Network,
        host: u8,
        (folder, logs): (&Path, &Path),
    ) -> Result<Self> {
        let data = folder.join("foreign");
        if data.exists() {
            std::fs::remove_dir_all(&data)
                .with_context(|| format!("cannot empty {}", data.display()))?;
        }
        let own = |port: u16| format!("{}:{port}", network.address(host));
        let any = |port: u16| format!("0.0.0.0:{port}");
        let (client, peer) = (own(BASE_PORT), own(BASE_PORT + 1));
        let settings = [
            ("quorate.peer.insecure", "true".to_owned()),
            ("quorate.listen.etcd", any(ETCD_PORT)),
            ("quorate.advertise.client", client.clone()),
            ("quorate.advertise.peer", peer.clone()),
        ];
        let settings = settings.map(|(key, value)| (key.to_owned(), value));
        let args = server_args(
            &data,
            [0, 1, 2].map(|offset| any(BASE_PORT + offset)),
            &settings,
        );
        let variables = Vec::from_iter(planted_bug());
        let log = logs.join("foreign.log");
        let process = Process::start_on(
            &network.on(host),
            &programs.quorate,
            &args,
            &variables,
            &log,
        )?;

        until("the other cluster's replica responds", async || {
            Ok(status_at(&client).await)
        })
        .await?;
        let init = ["init", "--members", &format!("{peer}={client}")];
        cli(&programs.quorate, std::slice::from_ref(&client), &init).await?;
        let status = until("the other cluster has a leader", async || {
            Ok(status_at(&client).await.filter(|status| status.leading))
        })
        .await?;
        let foreign = Self {
            _process: process,
            client: connect_lazy(&client, &ChannelOptions::default())?,
            etcd: connect_lazy(&own(ETCD_PORT), &ChannelOptions::default())?,
            cluster_id: status.cluster_id,
            node_id: status.node_id,
        };
        foreign.contents().await?;
        Ok(foreign)
    }

    /// What has been written to it, such as "3 etcd keys"; empty if nothing has.
    pub(super) async fn contents(&self) -> Result<Vec<String>> {
        let counts = until("the other cluster serves reads", async || {
            let counts = tokio::time::timeout(TIMEOUT, self.counts()).await;
            Ok(counts.ok().and_then(Result::ok))
        });
        let found = counts.await?.into_iter().filter(|(count, _)| *count > 0);
        Ok(found
            .map(|(count, what)| format!("{count} {what}"))
            .collect())
    }

    async fn counts(&self) -> Result<[(u64, &'static str); 5]> {
        let status = AdminClient::new(self.client.clone())
            .status(StatusRequest {})
            .await?
            .into_inner();
        let keys = MetaClient::new(self.client.clone())
            .list(ListRequest::default())
            .await?
            .into_inner();
        let everything = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            count_only: true,
            ..RangeRequest::default()
        };
        let range = KvClient::new(self.etcd.clone())
            .range(everything)
            .await?
            .into_inner();
        let leases = LeaseClient::new(self.etcd.clone())
            .lease_leases(LeaseLeasesRequest {})
            .await?
            .into_inner();
        Ok([
            (keys.annotations.len() as u64, "keys"),
            (range.count.unsigned_abs(), "etcd keys"),
            (leases.leases.len() as u64, "leases"),
            (status.collections, "collections"),
            (status.data_nodes, "data nodes"),
        ])
    }
}

/// The status of the replica at an address, whatever its cluster.
pub(super) async fn status_at(address: &str) -> Option<StatusResponse> {
    let mut replica = AdminClient::new(connect_lazy(address, &ChannelOptions::default()).ok()?);
    let response = tokio::time::timeout(TIMEOUT, replica.status(StatusRequest {})).await;
    Some(response.ok()?.ok()?.into_inner())
}
