//! Collects the etcd client activity of all replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_etcd::inspect::lease_text;
use quorate_rpc::proto::quorate::peer::{ActivityRequest, ActivityResponse, LeaseClient};

use crate::replica::Replica;

/// How long another replica may take to report its activity.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

impl Replica {
    /// Returns the activity of each replica, and the IDs of the replicas that did not respond.
    pub(crate) async fn gather_activity(
        &self,
        request: ActivityRequest,
    ) -> (Vec<ActivityResponse>, Vec<u64>) {
        let consensus = self.consensus();
        let fetch = async |id| {
            self.links()
                .connected(id)?
                .activity(request.clone(), PEER_TIMEOUT)
                .await
        };
        let members = consensus.other_members().into_iter();
        let fetching = members.map(async |(id, _)| (id.0, fetch(id).await));
        let (mut responses, mut missing) = (Vec::new(), Vec::new());
        for (id, response) in join_all(fetching).await {
            match response {
                Ok(response) => responses.push(response),
                Err(_) => missing.push(id),
            }
        }
        responses.push(self.etcd().own_activity(&request));
        (responses, missing)
    }

    /// The client that last used each of these leases on any replica, by the lease's ID in hexadecimal.
    pub(crate) async fn lease_clients(&self, lease_ids: Vec<i64>) -> BTreeMap<String, LeaseClient> {
        let request = ActivityRequest {
            lease_ids,
            ..ActivityRequest::default()
        };
        let (responses, _) = self.gather_activity(request).await;
        let known = responses.into_iter().flat_map(|it| it.lease_clients);
        let mut known: Vec<LeaseClient> = known.collect();
        known.sort_by_key(|it| it.age_ms);
        let oldest_first = known.into_iter().rev();
        oldest_first
            .map(|it| (lease_text(it.lease_id), it))
            .collect()
    }
}
