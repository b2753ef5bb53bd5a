//! The connections over which this replica forwards requests to the leader.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_meta::feature;
use quorate_raft_store::MemberId;
use quorate_rpc::Dialer;
use quorate_rpc::forward::{ForwardLink, ForwardLinks, Leader};
use tonic::Status;

use crate::replica::host::Host;

pub(super) struct LeaderLinks {
    host: Arc<Host>,
    /// The latest leader that did not support [`feature::PEER_FORWARDING`], and the link to its client port.
    earlier_leader: Mutex<Option<(Leader, Arc<ForwardLink>)>>,
}

impl LeaderLinks {
    pub(super) fn new(host: Arc<Host>) -> Self {
        let earlier_leader = Mutex::default();
        Self {
            host,
            earlier_leader,
        }
    }
}

impl ForwardLinks for LeaderLinks {
    fn link(&self, leader: &Leader) -> Result<Arc<ForwardLink>, Status> {
        let (links, id) = (self.host.member()?.links(), MemberId(leader.id));
        let (link, peer) = (links.connected(id)?, links.peer(id));
        let hello = peer.and_then(|peer| peer.hello());
        if hello.is_none_or(|hello| hello.feature_level >= feature::PEER_FORWARDING) {
            return Ok(link.forward().clone());
        }
        // During a rolling upgrade, forward to the old leader's client port. The peer connection shows that it is up.
        let mut last = self.earlier_leader.lock();
        if let Some((_, link)) = last.as_ref().filter(|(to, _)| to == leader) {
            return Ok(link.clone());
        }
        let dialer = Dialer::new(&leader.client_addr, &self.host.security().clients);
        let dialer = dialer.map_err(|error| Status::unavailable(error.to_string()))?;
        let link = Arc::new(ForwardLink::to_client_port(&dialer));
        *last = Some((leader.clone(), link.clone()));
        Ok(link)
    }
}
