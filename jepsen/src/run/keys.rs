//! The etcd workload of the faults that end a cluster: every write creates a new key.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_rpc::ChannelOptions;
use quorate_rpc::channel::connect;
use quorate_rpc::proto::etcd::kv_client::KvClient;
use quorate_rpc::proto::etcd::{PutRequest, RangeRequest};
use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::wait::until;

const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
const WRITE_PAUSE: Duration = Duration::from_millis(10);
const PREFIX: &str = "backup/";
const PREFIX_END: &str = "backup0";

/// The keys that were acknowledged, and when.
type Acknowledged = Vec<(Instant, String)>;

/// One writer per replica.
pub struct Writers {
    tasks: JoinSet<()>,
    acknowledged: Arc<Mutex<Acknowledged>>,
}

impl Writers {
    /// Writers of different rounds create different keys.
    pub fn start(cluster: &Cluster, round: usize) -> Self {
        let (mut tasks, acknowledged) = (JoinSet::new(), Arc::default());
        for address in cluster.etcd_addresses() {
            tasks.spawn(write(address, round, Arc::clone(&acknowledged)));
        }
        Self {
            tasks,
            acknowledged,
        }
    }

    /// Waits until this many more writes are acknowledged.
    pub async fn wait_for(&self, writes: usize) -> Result<()> {
        let count = || {
            self.acknowledged
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .len()
        };
        let goal = count() + writes;
        until("writes are acknowledged", async || {
            Ok((count() >= goal).then_some(()))
        })
        .await
    }

    pub async fn stop(mut self) -> Acknowledged {
        self.tasks.shutdown().await;
        let acknowledged = self.acknowledged.lock();
        std::mem::take(&mut acknowledged.unwrap_or_else(PoisonError::into_inner))
    }
}

async fn write(address: String, round: usize, acknowledged: Arc<Mutex<Acknowledged>>) {
    let mut client = None;
    for number in 0_u64.. {
        let key = format!("{PREFIX}{round}/{address}/{number}");
        let put = async {
            let mut own = match client.take() {
                Some(own) => own,
                None => KvClient::new(connect(&address, &ChannelOptions::default()).await?),
            };
            own.put(PutRequest {
                key: key.clone().into(),
                ..Default::default()
            })
            .await?;
            anyhow::Ok(own)
        };
        if let Ok(Ok(own)) = tokio::time::timeout(WRITE_TIMEOUT, put).await {
            client = Some(own);
            acknowledged
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push((Instant::now(), key));
        }
        tokio::time::sleep(WRITE_PAUSE).await;
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Read {
    Linearizable,
    /// From the replica's own state.
    Serializable,
}

/// Reads all keys at one replica.
pub async fn read(cluster: &Cluster, replica: usize, read: Read) -> Result<BTreeSet<String>> {
    let attempt = async || {
        let address = cluster.member(replica).etcd_address();
        let channel = connect(address, &ChannelOptions::default()).await?;
        let mut client = KvClient::new(channel).max_decoding_message_size(usize::MAX);
        let all = RangeRequest {
            key: PREFIX.into(),
            range_end: PREFIX_END.into(),
            serializable: read == Read::Serializable,
            ..Default::default()
        };
        anyhow::Ok(client.range(all).await?.into_inner().kvs)
    };
    let found = until("the keys are read", async || Ok(attempt().await.ok())).await?;
    let keys = found.iter().map(|kv| String::from_utf8_lossy(&kv.key));
    Ok(keys.map(String::from).collect())
}
