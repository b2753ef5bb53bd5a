//! Polls the replicas for who leads, and records each new leader in the history.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_rpc::proto::quorate::admin::StatusRequest;
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;
use quorate_rpc::{Client, ClientOptions};
use tokio::task::JoinSet;

use crate::cluster::Leader;
use crate::history::{Call, History, Outcome};
use crate::wait::until_within;

/// Time between two questions to a replica.
const PERIOD: Duration = Duration::from_millis(50);
/// How long a replica may take to answer.
const TIMEOUT: Duration = Duration::from_millis(500);

/// When each replica last reported that it leads, and in which term.
type Claims = Arc<Mutex<Vec<Option<(Instant, u64)>>>>;

/// Polls until it is dropped.
pub struct Watch {
    claims: Claims,
    _tasks: JoinSet<()>,
}

impl Watch {
    /// Starts to poll the replicas at these addresses.
    ///
    /// # Errors
    /// One is no address.
    pub fn start(addresses: &[String], history: &Arc<History>) -> Result<Self> {
        let claims: Claims = Arc::new(Mutex::new(vec![None; addresses.len()]));
        let mut tasks = JoinSet::new();
        for (index, address) in addresses.iter().enumerate() {
            let options = ClientOptions {
                attempt_timeout: TIMEOUT,
                ..ClientOptions::default()
            };
            let client = Client::new([address.clone()], options)?;
            tasks.spawn(look(
                client,
                address.clone(),
                index,
                claims.clone(),
                history.clone(),
            ));
        }
        Ok(Self {
            claims,
            _tasks: tasks,
        })
    }

    /// The current leader: of the replicas that lately reported to lead, the one with the highest term.
    pub fn leader(&self) -> Option<Leader> {
        let claims = self.claims.lock().unwrap_or_else(PoisonError::into_inner);
        let lately = claims.iter().enumerate().filter_map(|(index, claim)| {
            let (at, term) = (*claim)?;
            (at.elapsed() < TIMEOUT).then_some(Leader { term, index })
        });
        lately.max()
    }

    /// Waits until a replica leads.
    ///
    /// # Errors
    /// No replica does within the limit.
    pub async fn wait_for_leader(&self, limit: Duration) -> Result<Leader> {
        until_within(limit, "a leader", async || Ok(self.leader())).await
    }
}

async fn look(
    client: Client,
    address: String,
    index: usize,
    claims: Claims,
    history: Arc<History>,
) {
    let mut last_term = 0;
    let mut cluster_id = None;
    loop {
        let status = async {
            let replica = client.channel_to(&address).await.ok()?;
            let answer = AdminClient::new(replica).status(StatusRequest {}).await;
            answer.ok().map(tonic::Response::into_inner)
        };
        let answer = tokio::time::timeout(TIMEOUT, status).await.ok().flatten();
        // Another cluster may take over the address. The first response comes before any fault.
        let answer = answer.filter(|status| {
            *cluster_id.get_or_insert_with(|| status.cluster_id.clone()) == status.cluster_id
        });
        let claim = answer.filter(|status| status.leading);
        if let Some(status) = &claim
            && status.term != last_term
        {
            last_term = status.term;
            let node = format!("replica {}", index + 1);
            let call = Call::Lead { node: node.clone() };
            let open = history.invoke(&format!("{node} in term {}", status.term), &call);
            history.complete(open, call, Outcome::Ok, Some(status.term), None);
        }
        let claim = claim.map(|status| (Instant::now(), status.term));
        claims.lock().unwrap_or_else(PoisonError::into_inner)[index] = claim;
        tokio::time::sleep(PERIOD).await;
    }
}
