//! Raft membership changes: adding learners, promoting them once they have caught up, removing members and transferring
//! leadership. Only one change runs at a time, and a change that would lose the quorum is rejected.

use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::ApiError;
use quorate_meta::feature;
use quorate_raft_store::{Member, MemberId};
use quorate_replica::ConsensusError;
use quorate_replica::consensus::{Consensus, MembershipChange, MembershipView};
use quorate_rpc::channel::check_address;
use quorate_rpc::peer;
use quorate_rpc::proto::quorate::admin::{
    AddMemberRequest, AddMemberResponse, FindMembersRequest, FindMembersResponse,
    PromoteMemberRequest, PromoteMemberResponse, RemoveMemberRequest, RemoveMemberResponse,
    TransferLeaderRequest, TransferLeaderResponse, UpdateMemberRequest, UpdateMemberResponse,
};
use quorate_rpc::proto::quorate::peer::{HelloResponse, JoinRequest};
use tokio::sync::MutexGuard;
use tokio::time::Instant;
use tonic::Status;

use super::Membership;
use crate::replica::Replica;
use crate::replica::host::Host;

/// The timeout of a request to another replica.
const RPC_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a change may take to be committed.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a member to catch up with the current end of the log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a member has to respond before it counts as down.
const UP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the leader waits for its loops to exit before it transfers leadership.
const QUIET_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change waits for another one to finish.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

type GrpcResult<T> = Result<T, Status>;

fn rejected(reason: impl Into<String>) -> Status {
    Status::failed_precondition(reason)
}

/// Waits only briefly, for the leader's own changes, so that an operator notices a concurrent change.
pub(super) async fn lock_changes(members: &Membership) -> GrpcResult<MutexGuard<'_, ()>> {
    tokio::time::timeout(LOCK_TIMEOUT, members.changing.lock())
        .await
        .map_err(|_| in_progress())
}

fn in_progress() -> Status {
    rejected("a membership change is already in progress; wait for it to finish")
}

/// Returns the membership, or fails if a change is in progress.
pub(super) fn settled(consensus: &Consensus) -> GrpcResult<MembershipView> {
    require_settled(consensus.membership_view())
}

fn to_status(error: ConsensusError) -> Status {
    ApiError::from(error).to_grpc()
}

fn require_settled(group: Result<MembershipView, ConsensusError>) -> GrpcResult<MembershipView> {
    let group = group.map_err(to_status)?;
    if group.changing {
        return Err(in_progress());
    }
    Ok(group)
}

/// Waits up to `UP_TIMEOUT` for the membership to satisfy `condition`. Only members that respond from now on count as
/// up. Otherwise one that has just crashed would count, and removing another could cost the cluster its quorum.
async fn wait_until(
    consensus: &Consensus,
    condition: impl Fn(&MembershipView) -> Result<(), String>,
) -> GrpcResult<()> {
    let began = Instant::now();
    let deadline = began + UP_TIMEOUT;
    loop {
        match condition(&require_settled(consensus.membership_view_since(began))?) {
            Ok(()) => return Ok(()),
            Err(reason) if Instant::now() >= deadline => return Err(rejected(reason)),
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

pub(super) async fn change(consensus: &Consensus, change: MembershipChange) -> GrpcResult<()> {
    let changed = consensus.change_members(change, CHANGE_TIMEOUT).await;
    changed.map_err(change_error)
}

fn change_error(error: ConsensusError) -> Status {
    match error {
        ConsensusError::Refused(reason) => rejected(reason),
        other => to_status(other),
    }
}

/// Rejects a wildcard address: other replicas cannot connect to it, so it works only in a single-member cluster.
pub(crate) fn check_reachable(address: &str) -> Result<(), Status> {
    if quorate_rpc::channel::is_wildcard(address) {
        return Err(Status::invalid_argument(format!(
            "other replicas cannot connect to {address}; specify an address at which they can reach this member, \
             and also set it in the member's quorate.advertise.peer"
        )));
    }
    Ok(())
}

/// Validates a member's addresses, checks that this replica is the leader, and takes the membership lock.
async fn begin_change<'a>(
    members: &'a Membership,
    [peer, client]: [&str; 2],
) -> GrpcResult<(&'a Replica, MutexGuard<'a, ()>, MembershipView)> {
    for address in [peer, client] {
        check_address(address).map_err(|error| Status::invalid_argument(error.to_string()))?;
    }
    check_reachable(peer)?;
    let replica = members.host.member()?;
    replica.node().epoch().map_err(|error| error.to_grpc())?;
    let guard = lock_changes(members).await?;
    let group = settled(replica.consensus())?;
    Ok((replica, guard, group))
}

/// Adds a replica with an empty data directory to the cluster. The request is idempotent: an existing member is only
/// promoted, if the request asks for that.
pub(crate) async fn add(
    members: &Membership,
    request: AddMemberRequest,
) -> GrpcResult<AddMemberResponse> {
    let addresses = [&*request.peer_address, &*request.client_address];
    let (replica, _guard, group) = begin_change(members, addresses).await?;
    let consensus = replica.consensus();
    for member in group.members.values() {
        check_reachable(&member.peer_addr)?;
    }
    let known = group
        .members
        .iter()
        .find(|(_, member)| member.peer_addr == request.peer_address);
    let node = match known {
        Some((node, member)) if member.client_addr.is_empty() && !group.voters.contains(node) => {
            return Err(Status::already_exists(format!(
                "node {node} at {} was added through the etcd API, and joins as soon as it starts",
                member.peer_addr
            )));
        }
        Some((node, member)) if member.client_addr == request.client_address => {
            verify_same_node(&members.host, *node, &member.peer_addr).await?;
            *node
        }
        Some((node, member)) => {
            return Err(Status::already_exists(format!(
                "node {node} at {} is already a member, with client address {}",
                member.peer_addr, member.client_addr
            )));
        }
        None => {
            // Held so that the feature level does not rise past what the new member supports.
            let _level = members.feature_level.lock().await;
            let node = assign_identity(&members.host, replica, &group, &request).await?;
            let member = Member {
                peer_addr: request.peer_address.clone(),
                client_addr: request.client_address.clone(),
            };
            change(consensus, MembershipChange::AddLearner(node, member)).await?;
            tracing::info!(node = node.0, peer = request.peer_address, "member added");
            node
        }
    };
    let mut voter = group.voters.contains(&node);
    if request.promote && !voter {
        voter = match grant_vote(consensus, node).await {
            Ok(()) => true,
            // The replica stays a learner, and the client retries the promotion.
            Err(status) if status.code() == tonic::Code::FailedPrecondition => false,
            Err(status) => return Err(status),
        };
    }
    Ok(AddMemberResponse {
        node_id: node.0,
        voter,
    })
}

/// Gives a joining replica its cluster ID and node ID. Returns the node ID.
async fn assign_identity(
    host: &Host,
    replica: &Replica,
    group: &MembershipView,
    request: &AddMemberRequest,
) -> GrpcResult<MemberId> {
    let address = &request.peer_address;
    let peer_error = |status: Status| peer_error(address, &status);
    let hello = peer::hello(address, host.options(), RPC_TIMEOUT)
        .await
        .map_err(peer_error)?;
    if !hello.cluster_id.is_empty() {
        return Err(rejected(format!(
            "the replica at {address} is already node {} of cluster {}; a new member must start with an empty data \
             directory",
            hello.node_id, hello.cluster_id
        )));
    }
    if hello.client_address != request.client_address {
        return Err(rejected(format!(
            "the replica at {address} advertises client address {}, not {}; check quorate.advertise.client",
            hello.client_address, request.client_address
        )));
    }
    check_feature_level(replica, address, &hello)?;
    // IDs are allocated through the log and never reused. A replica that got its ID from an interrupted attempt keeps
    // it; `join` fails if that attempt was for another cluster.
    let node = match hello.node_id {
        0 => allocate_id(replica).await?,
        node if group.members.contains_key(&MemberId(node)) => {
            return Err(rejected(format!(
                "the replica at {address} is node {node}, which is a member at another address"
            )));
        }
        node => MemberId(node),
    };
    join(replica, host, address, node).await?;
    Ok(node)
}

/// Rejects a joining replica that cannot apply this cluster's log.
pub(super) fn check_feature_level(
    replica: &Replica,
    address: &str,
    hello: &HelloResponse,
) -> GrpcResult<()> {
    let level = replica.node().state().feature_level();
    if hello.feature_level < level {
        return Err(rejected(format!(
            "the replica at {address} supports feature levels up to {}, but the cluster is at {level}; upgrade that \
             replica",
            hello.feature_level
        )));
    }
    Ok(())
}

/// Allocates a node ID that no member has had.
pub(super) async fn allocate_id(replica: &Replica) -> GrpcResult<MemberId> {
    let epoch = replica.node().epoch().map_err(|error| error.to_grpc())?;
    let id = epoch.alloc_ids(1).await.map_err(|error| error.to_grpc())?;
    u64::try_from(id)
        .map(MemberId)
        .map_err(|_| Status::internal("the allocated node ID is negative"))
}

/// Makes the replica at `address` node `node` of this cluster. Fails if it has another identity.
pub(super) async fn join(
    replica: &Replica,
    host: &Host,
    address: &str,
    node: MemberId,
) -> GrpcResult<()> {
    let request = JoinRequest {
        cluster_id: replica.identity().cluster_id.clone(),
        node_id: node.0,
        feature_level: replica.node().state().feature_level(),
    };
    peer::join(address, request, host.options(), RPC_TIMEOUT)
        .await
        .map_err(|status| peer_error(address, &status))
}

/// Raises the feature level to the highest that all members support. Does nothing if `supported` returns `None` for any
/// other member.
pub(crate) async fn raise_feature_level(
    members: &Membership,
    supported: impl Fn(MemberId) -> Option<u32>,
) -> GrpcResult<()> {
    let replica = members.host.member()?;
    let _level = members.feature_level.lock().await;
    let group = replica.consensus().membership_view().map_err(to_status)?;
    let own = replica.consensus().node_id();
    let mut others = group.members.keys().filter(|id| **id != own);
    let level = others.try_fold(feature::SUPPORTED, |level, id| {
        Some(level.min(supported(*id)?))
    });
    match level {
        Some(level) if !group.changing => {
            let raised = replica.admin().raise_feature_level(level).await;
            raised.map_err(|error| error.to_grpc())
        }
        _ => Ok(()),
    }
}

/// Promotes a learner to voter once it has caught up.
pub(crate) async fn promote(
    members: &Membership,
    request: PromoteMemberRequest,
) -> GrpcResult<PromoteMemberResponse> {
    let replica = members.host.member()?;
    replica.node().epoch().map_err(|error| error.to_grpc())?;
    let _guard = lock_changes(members).await?;
    grant_vote(replica.consensus(), replica.node_id_of(request.node_id)).await?;
    Ok(PromoteMemberResponse {})
}

async fn grant_vote(consensus: &Consensus, node: MemberId) -> GrpcResult<()> {
    let group = settled(consensus)?;
    if !group.members.contains_key(&node) {
        return Err(no_member(node));
    }
    if group.voters.contains(&node) {
        return Ok(());
    }
    consensus
        .wait_caught_up(node, CATCH_UP_TIMEOUT)
        .await
        .map_err(|progress| {
            rejected(format!(
                "node {node} has not caught up yet: {progress}; try again later"
            ))
        })?;
    let mut voters = group.voters;
    voters.insert(node);
    wait_until(consensus, |group| group.must_have_quorum(&voters)).await?;
    change(consensus, MembershipChange::Promote(node)).await?;
    tracing::info!(node = node.0, "member promoted to voter");
    Ok(())
}

/// Removes a member. To remove itself, the leader transfers leadership, and the client must retry at the new leader.
pub(crate) async fn remove(
    members: &Membership,
    request: RemoveMemberRequest,
) -> GrpcResult<RemoveMemberResponse> {
    let replica = members.host.member()?;
    let node = replica.node_id_of(request.node_id);
    let consensus = replica.consensus();
    replica.node().epoch().map_err(|error| error.to_grpc())?;
    let _guard = lock_changes(members).await?;
    let group = settled(consensus)?;
    if !group.members.contains_key(&node) {
        return Err(no_member(node));
    }
    if !group.voters.contains(&node) {
        change(consensus, MembershipChange::RemoveLearner(node)).await?;
        tracing::info!(node = node.0, "member removed");
        return Ok(RemoveMemberResponse {});
    }
    let mut voters = group.voters.clone();
    voters.remove(&node);
    if voters.is_empty() {
        return Err(rejected(format!(
            "node {node} is the only voter; add and promote another one first"
        )));
    }
    wait_until(consensus, |group| group.must_have_quorum(&voters)).await?;
    // Removal is permanent, and a remaining voter that is behind cannot acknowledge new writes.
    consensus
        .wait_replicated_to(&voters, CATCH_UP_TIMEOUT)
        .await
        .map_err(|lag| rejected(format!("removing node {node} would block writes: {lag}")))?;
    if node == consensus.node_id() {
        let successor = choose_successor(&group, consensus, None).await?;
        hand_over(replica, successor, "it is being removed").await?;
        return Err(to_status(ConsensusError::NotLeader {
            hint: group
                .members
                .get(&successor)
                .map(|member| member.client_addr.clone()),
        }));
    }
    change(consensus, MembershipChange::RemoveVoter(node)).await?;
    tracing::info!(node = node.0, "member removed");
    Ok(RemoveMemberResponse {})
}

/// Changes a member's addresses in the member list.
pub(crate) async fn update(
    members: &Membership,
    request: UpdateMemberRequest,
) -> GrpcResult<UpdateMemberResponse> {
    let node = members.host.member()?.node_id_of(request.node_id);
    let moved = Member {
        peer_addr: request.peer_address,
        client_addr: request.client_address,
    };
    let addresses = [&*moved.peer_addr, &*moved.client_addr];
    let (replica, _guard, group) = begin_change(members, addresses).await?;
    let consensus = replica.consensus();
    match group.members.get(&node) {
        None => return Err(no_member(node)),
        Some(member) if *member == moved => return Ok(UpdateMemberResponse {}),
        Some(_) => {}
    }
    let client_address = verify_member(&members.host, node, &moved.peer_addr).await?;
    if client_address != moved.client_addr {
        return Err(rejected(format!(
            "node {node} advertises client address {client_address}, not {}; check quorate.advertise.client",
            moved.client_addr
        )));
    }
    let peer = moved.peer_addr.clone();
    let result = consensus.move_member(node, moved, CHANGE_TIMEOUT).await;
    result.map_err(change_error)?;
    tracing::info!(node = node.0, peer, "member addresses updated");
    Ok(UpdateMemberResponse {})
}

/// Records the client address that a member advertises.
pub(crate) async fn set_client_address(
    members: &Membership,
    node: MemberId,
    address: String,
) -> GrpcResult<()> {
    check_address(&address).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let replica = members.host.member()?;
    let consensus = replica.consensus();
    let _guard = lock_changes(members).await?;
    let listed = settled(consensus)?.members.remove(&node);
    let member = Member {
        client_addr: address.clone(),
        ..listed.ok_or_else(|| no_member(node))?
    };
    let moved = consensus.move_member(node, member, CHANGE_TIMEOUT).await;
    moved.map_err(change_error)?;
    tracing::info!(node = node.0, address, "member's client address updated");
    Ok(())
}

/// Overrides the peer addresses at which this replica reaches other members, until the member list changes.
pub(crate) async fn find(
    host: &Host,
    request: FindMembersRequest,
) -> GrpcResult<FindMembersResponse> {
    let own = host.member()?.consensus().node_id();
    let mut found = Vec::new();
    for member in request.members {
        let node = MemberId(member.node_id);
        if node != own {
            check_address(&member.peer_address)
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            verify_member(host, node, &member.peer_address).await?;
            found.push((node, member.peer_address));
        }
    }
    for (node, address) in &found {
        host.member()?.links().override_address(*node, address);
    }
    tracing::info!(?found, "found members at new addresses");
    Ok(FindMembersResponse {})
}

/// Checks that the replica at a peer address is member `node` of this cluster. Returns its client address.
pub(super) async fn verify_member(
    host: &Host,
    node: MemberId,
    address: &str,
) -> GrpcResult<String> {
    let hello = peer::hello(address, host.options(), RPC_TIMEOUT)
        .await
        .map_err(|status| peer_error(address, &status))?;
    let cluster = host.identity().map_or(String::new(), |own| own.cluster_id);
    if (hello.node_id, &hello.cluster_id) != (node.0, &cluster) {
        return Err(rejected(match hello.cluster_id.as_str() {
            "" => format!("the replica at {address} is not a member of a cluster yet"),
            other => format!(
                "the replica at {address} is node {} of cluster {other}, not node {node} of cluster \
                 {cluster}",
                hello.node_id
            ),
        }));
    }
    Ok(hello.client_address)
}

/// Checks that the replica at a member's address is still that member. A replica that has lost its data directory is
/// not, because it lacks the entries that the member acknowledged.
async fn verify_same_node(host: &Host, node: MemberId, address: &str) -> GrpcResult<()> {
    let hello = peer::hello(address, host.options(), RPC_TIMEOUT).await;
    let hello = hello.map_err(|status| {
        let problem = peer_error(address, &status);
        rejected(format!(
            "node {node} is already a member but is not responding: {}",
            problem.message()
        ))
    })?;
    match hello.node_id {
        id if id == node.0 => Ok(()),
        0 => Err(rejected(format!(
            "the replica at {address} has an empty data directory, but the address belongs to node {node}, whose \
             data is lost: run `quorate member remove {node}`, then add this replica"
        ))),
        other => Err(rejected(format!(
            "the replica at {address} is node {other}, but the address belongs to node {node}: run `quorate member \
             remove {node}` first"
        ))),
    }
}

/// Describes a failed request to the replica at `address`, with a hint for TLS errors.
pub(super) fn peer_error(address: &str, status: &Status) -> Status {
    let meaning = quorate_rpc::tls::explain_status(status)
        .map_or_else(String::new, |meaning| format!(" ({meaning})"));
    rejected(format!(
        "the replica at {address}: {}{meaning}",
        status.message()
    ))
}

/// Transfers leadership to the requested voter, or by default to the voter with the longest log.
pub(crate) async fn transfer(
    members: &Membership,
    request: TransferLeaderRequest,
) -> GrpcResult<TransferLeaderResponse> {
    let replica = members.host.member()?;
    let consensus = replica.consensus();
    replica.node().epoch().map_err(|error| error.to_grpc())?;
    let requested = Some(request.node_id)
        .filter(|id| *id != 0)
        .map(|id| replica.node_id_of(id));
    if requested == Some(consensus.node_id()) {
        // The target is already the leader. The response to an earlier request may have been lost.
        return Ok(TransferLeaderResponse {
            node_id: consensus.node_id().0,
        });
    }
    let _guard = lock_changes(members).await?;
    let group = settled(consensus)?;
    let target = choose_successor(&group, consensus, requested).await?;
    hand_over(replica, target, "an operator requested it").await?;
    Ok(TransferLeaderResponse { node_id: target.0 })
}

/// Transfers leadership because this replica is unfit to lead. Fails immediately during a membership change.
pub(crate) async fn hand_over_to(
    members: &Membership,
    successor: MemberId,
    why: &str,
) -> GrpcResult<()> {
    let replica = members.host.member()?;
    let _guard = members.changing.try_lock().map_err(|_| in_progress())?;
    hand_over(replica, successor, why).await
}

/// Picks the requested voter, or by default the one with the longest log, and checks that it is up.
async fn choose_successor(
    group: &MembershipView,
    consensus: &Consensus,
    requested: Option<MemberId>,
) -> GrpcResult<MemberId> {
    let target = requested
        .or_else(|| consensus.successor())
        .ok_or_else(|| rejected("there is no other voter to transfer leadership to"))?;
    if !group.members.contains_key(&target) {
        return Err(no_member(target));
    }
    if !group.voters.contains(&target) {
        return Err(rejected(format!(
            "node {target} is a learner and cannot lead; promote it first"
        )));
    }
    let is_up = |group: &MembershipView| match group.up.contains(&target) {
        true => Ok(()),
        false => Err(format!("node {target} is not responding")),
    };
    wait_until(consensus, is_up).await?;
    Ok(target)
}

/// Transfers leadership in a separate task, which survives cancellation of the request. A leader that stopped serving
/// without completing the transfer would block the cluster, because no election would start.
async fn hand_over(replica: &Arc<Replica>, target: MemberId, why: &str) -> GrpcResult<()> {
    replica.consensus().explain_handover(why);
    let replica = replica.clone();
    let handing = async move { step_down(&replica, target).await };
    match tokio::spawn(quorate_runtime::tasks::run_once("hand-over", handing)).await {
        Ok(Some(handed)) => handed,
        _ => Err(Status::internal(
            "the leadership transfer was interrupted; see the replica's log",
        )),
    }
}

async fn step_down(replica: &Replica, target: MemberId) -> GrpcResult<()> {
    let consensus = replica.consensus();
    let behind = |progress| rejected(format!("node {target} is behind: {progress}"));
    consensus
        .wait_caught_up(target, CATCH_UP_TIMEOUT)
        .await
        .map_err(behind)?;
    consensus.stop_serving().map_err(to_status)?;
    // A transfer to a voter that is behind would fail and leave the cluster leaderless for a while. So wait for the
    // leader's loops to exit, and then for the target to receive everything that they proposed.
    let quiet = async {
        while replica.node().is_leading() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    // If the loops take longer, the worst outcome is a second attempt.
    let _ = tokio::time::timeout(QUIET_TIMEOUT, quiet).await;
    if let Err(progress) = consensus.wait_caught_up(target, CATCH_UP_TIMEOUT).await {
        consensus.serve_again();
        return Err(behind(progress));
    }
    let handed = consensus.transfer_leadership(target).await;
    handed.map_err(to_status)?;
    tracing::info!(target = target.0, "leadership transferred");
    Ok(())
}

fn no_member(node: MemberId) -> Status {
    Status::not_found(format!(
        "node {node} is not a member; `quorate member list` shows the members"
    ))
}
