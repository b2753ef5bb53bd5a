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
use quorate_rpc::proto::quorate::peer::JoinRequest;
use tokio::sync::MutexGuard;
use tokio::time::Instant;
use tonic::Status;

use super::Membership;
use crate::replica::Replica;
use crate::replica::host::Host;

/// Deadline of a call to the replica that joins.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a change may take to be committed.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a promotion waits for a learner to catch up with the log's end as it was at the call.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a member that is up may take to answer.
const UP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a successor may take to lead.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the leader's loops may take to end before it hands over.
const QUIET_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

type GrpcResult<T> = Result<T, Status>;

fn refused(reason: impl Into<String>) -> Status {
    Status::failed_precondition(reason)
}

/// Fails while another change is in progress: waiting would only hide that somebody else is at work.
fn alone(members: &Membership) -> GrpcResult<MutexGuard<'_, ()>> {
    members
        .changing
        .try_lock()
        .map_err(|_| refused("a membership change is already in progress; wait for it to finish"))
}

/// The members, unless a change of them is in progress.
fn settled(consensus: &Consensus) -> GrpcResult<MembershipView> {
    unchanging(consensus.membership_view())
}

fn told(error: ConsensusError) -> Status {
    ApiError::from(error).to_grpc()
}

fn unchanging(group: Result<MembershipView, ConsensusError>) -> GrpcResult<MembershipView> {
    let group = group.map_err(told)?;
    if group.changing {
        return Err(refused(
            "a membership change is already in progress; wait for it to finish",
        ));
    }
    Ok(group)
}

/// Waits a moment until the members fulfil a condition. Only members that answer from now on count as up: one that has
/// just died would still count otherwise, and the cluster would lose its quorum when another member is removed.
async fn hold(
    consensus: &Consensus,
    condition: impl Fn(&MembershipView) -> Result<(), String>,
) -> GrpcResult<()> {
    let began = Instant::now();
    let deadline = began + UP_TIMEOUT;
    loop {
        match condition(&unchanging(consensus.membership_view_since(began))?) {
            Ok(()) => return Ok(()),
            Err(reason) if Instant::now() >= deadline => return Err(refused(reason)),
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

async fn change(consensus: &Consensus, change: MembershipChange) -> GrpcResult<()> {
    let changed = consensus.change_members(change, CHANGE_TIMEOUT).await;
    changed.map_err(not_changed)
}

fn not_changed(error: ConsensusError) -> Status {
    match error {
        ConsensusError::Refused(reason) => refused(reason),
        other => told(other),
    }
}

/// One replica alone gets along with an address that others can't connect to; several don't.
pub(crate) fn check_reachable(address: &str) -> Result<(), Status> {
    if quorate_rpc::channel::is_wildcard(address) {
        return Err(Status::invalid_argument(format!(
            "other replicas cannot connect to {address}; specify an address at which they can reach this member, \
             and also set it in the member's quorate.advertise.peer"
        )));
    }
    Ok(())
}

/// The leader's coordinator and the members, locked for a change that puts a member at these addresses.
fn for_member_at<'a>(
    members: &'a Membership,
    [peer, client]: [&str; 2],
) -> GrpcResult<(&'a Replica, MutexGuard<'a, ()>, MembershipView)> {
    for address in [peer, client] {
        check_address(address).map_err(|error| Status::invalid_argument(error.to_string()))?;
    }
    check_reachable(peer)?;
    let replica = members.host.member()?;
    replica.node().epoch().map_err(|error| error.to_grpc())?;
    let alone = alone(members)?;
    let group = settled(replica.consensus())?;
    Ok((replica, alone, group))
}

/// Adds a replica that waits with an empty folder to the cluster. Repeating it is fine: an existing member is only
/// promoted, if the request says so.
pub(crate) async fn add(
    members: &Membership,
    request: AddMemberRequest,
) -> GrpcResult<AddMemberResponse> {
    let addresses = [&*request.peer_address, &*request.client_address];
    let (replica, _alone, group) = for_member_at(members, addresses)?;
    let consensus = replica.consensus();
    for member in group.members.values() {
        check_reachable(&member.peer_addr)?;
    }
    let known = group
        .members
        .iter()
        .find(|(_, member)| member.peer_addr == request.peer_address);
    let node = match known {
        Some((node, member)) if member.client_addr == request.client_address => {
            is_still_there(&members.host, *node, &member.peer_addr).await?;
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
            let node = enlist(&members.host, replica, &group, &request).await?;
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
            // It is a member; the caller asks again for its vote.
            Err(status) if status.code() == tonic::Code::FailedPrecondition => false,
            Err(status) => return Err(status),
        };
    }
    Ok(AddMemberResponse {
        node_id: node.0,
        voter,
    })
}

/// Gives a waiting replica its identity. Returns its id in the cluster.
async fn enlist(
    host: &Host,
    replica: &Replica,
    group: &MembershipView,
    request: &AddMemberRequest,
) -> GrpcResult<MemberId> {
    let address = &request.peer_address;
    let at_replica = |status: Status| at_replica(address, &status);
    let hello = peer::hello(address, host.options(), CALL_TIMEOUT)
        .await
        .map_err(at_replica)?;
    if !hello.cluster_id.is_empty() {
        return Err(refused(format!(
            "the replica at {address} is already node {} of cluster {}; a new member must start with an empty data \
             directory",
            hello.node_id, hello.cluster_id
        )));
    }
    if hello.client_address != request.client_address {
        return Err(refused(format!(
            "the replica at {address} advertises client address {}, not {}; check quorate.advertise.client",
            hello.client_address, request.client_address
        )));
    }
    let level = replica.node().state().feature_level();
    if hello.feature_level < level {
        return Err(refused(format!(
            "the replica at {address} supports feature levels up to {}, but the cluster is at {level}; upgrade that \
             replica",
            hello.feature_level
        )));
    }
    // Ids of the log are given out once, so no two members ever have the same. A replica that got
    // its id from an attempt that ended early keeps it; `join` refuses when that was another cluster.
    let node = match hello.node_id {
        0 => {
            let first = replica
                .node()
                .epoch()
                .map_err(|error| error.to_grpc())?
                .alloc_ids(1)
                .await
                .map_err(|error| error.to_grpc())?;
            let first = u64::try_from(first);
            MemberId(first.map_err(|_| Status::internal("the allocated node ID is negative"))?)
        }
        node if group.members.contains_key(&MemberId(node)) => {
            return Err(refused(format!(
                "the replica at {address} is node {node}, which is a member at another address"
            )));
        }
        node => MemberId(node),
    };
    let cluster = host
        .identity()
        .ok_or_else(|| Status::internal("the leader has no cluster identity"))?
        .cluster_id;
    let request = JoinRequest {
        cluster_id: cluster,
        node_id: node.0,
        feature_level: 0,
    };
    peer::join(address, request, host.options(), CALL_TIMEOUT)
        .await
        .map_err(at_replica)?;
    Ok(node)
}

/// Raises the feature level to the highest one that all members support, if `supported` knows this of each of the
/// others.
pub(crate) async fn raise_feature_level(
    members: &Membership,
    supported: impl Fn(MemberId) -> Option<u32>,
) -> GrpcResult<()> {
    let replica = members.host.member()?;
    let _alone = members.feature_level.lock().await;
    let group = replica.consensus().membership_view().map_err(told)?;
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

/// Gives a learner its vote once it has caught up.
pub(crate) async fn promote(
    members: &Membership,
    request: PromoteMemberRequest,
) -> GrpcResult<PromoteMemberResponse> {
    let replica = members.host.member()?;
    replica.node().epoch().map_err(|error| error.to_grpc())?;
    let _alone = alone(members)?;
    grant_vote(replica.consensus(), MemberId(request.node_id)).await?;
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
            refused(format!(
                "node {node} has not caught up yet: {progress}; try again later"
            ))
        })?;
    let mut voters = group.voters;
    voters.insert(node);
    hold(consensus, |group| group.must_have_quorum(&voters)).await?;
    change(consensus, MembershipChange::Promote(node)).await?;
    tracing::info!(node = node.0, "member promoted to voter");
    Ok(())
}

/// Removes a member. A leader that is to be removed hands over first; the request must then be repeated at its
/// successor.
pub(crate) async fn remove(
    members: &Membership,
    request: RemoveMemberRequest,
) -> GrpcResult<RemoveMemberResponse> {
    let node = MemberId(request.node_id);
    let replica = members.host.member()?;
    let consensus = replica.consensus();
    replica.node().epoch().map_err(|error| error.to_grpc())?;
    let _alone = alone(members)?;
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
        return Err(refused(format!(
            "node {node} is the only voter; add and promote another one first"
        )));
    }
    hold(consensus, |group| group.must_have_quorum(&voters)).await?;
    // A removed voter cannot come back, and a voter that lacks entries confirms no write.
    consensus
        .wait_replicated_to(&voters, CATCH_UP_TIMEOUT)
        .await
        .map_err(|lag| refused(format!("removing node {node} would block writes: {lag}")))?;
    if node == consensus.node_id() {
        let successor = choose(&group, consensus, None).await?;
        hand_over(replica, successor, "it is being removed").await?;
        return Err(told(ConsensusError::NotLeader {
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

/// Changes the addresses of one member in the list of members.
pub(crate) async fn update(
    members: &Membership,
    request: UpdateMemberRequest,
) -> GrpcResult<UpdateMemberResponse> {
    let node = MemberId(request.node_id);
    let moved = Member {
        peer_addr: request.peer_address,
        client_addr: request.client_address,
    };
    let addresses = [&*moved.peer_addr, &*moved.client_addr];
    let (replica, _alone, group) = for_member_at(members, addresses)?;
    let consensus = replica.consensus();
    match group.members.get(&node) {
        None => return Err(no_member(node)),
        Some(member) if *member == moved => return Ok(UpdateMemberResponse {}),
        Some(_) => {}
    }
    let client_address = is_there(&members.host, node, &moved.peer_addr).await?;
    if client_address != moved.client_addr {
        return Err(refused(format!(
            "node {node} advertises client address {client_address}, not {}; check quorate.advertise.client",
            moved.client_addr
        )));
    }
    let peer = moved.peer_addr.clone();
    let told = consensus.move_member(node, moved, CHANGE_TIMEOUT).await;
    told.map_err(not_changed)?;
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
    let _alone = alone(members)?;
    let listed = settled(consensus)?.members.remove(&node);
    let member = Member {
        client_addr: address.clone(),
        ..listed.ok_or_else(|| no_member(node))?
    };
    let moved = consensus.move_member(node, member, CHANGE_TIMEOUT).await;
    moved.map_err(not_changed)?;
    tracing::info!(node = node.0, address, "member's client address updated");
    Ok(())
}

/// Makes this replica call others where they were found, until the list of members changes.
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
            is_there(host, node, &member.peer_address).await?;
            found.push((node, member.peer_address));
        }
    }
    for (node, address) in &found {
        host.member()?.links().override_address(*node, address);
    }
    tracing::info!(?found, "found members at new addresses");
    Ok(FindMembersResponse {})
}

/// Makes sure that a member of this cluster answers at a peer address. Returns its address for clients.
async fn is_there(host: &Host, node: MemberId, address: &str) -> GrpcResult<String> {
    let hello = peer::hello(address, host.options(), CALL_TIMEOUT)
        .await
        .map_err(|status| at_replica(address, &status))?;
    let cluster = host.identity().map_or(String::new(), |own| own.cluster_id);
    if (hello.node_id, &hello.cluster_id) != (node.0, &cluster) {
        return Err(refused(match hello.cluster_id.as_str() {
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

/// Makes sure that the replica at the address of a member is that member. A replica that has lost its folder is a new
/// one: it lacks what the member has acknowledged.
async fn is_still_there(host: &Host, node: MemberId, address: &str) -> GrpcResult<()> {
    let hello = peer::hello(address, host.options(), CALL_TIMEOUT).await;
    let hello = hello.map_err(|status| {
        let problem = at_replica(address, &status);
        refused(format!(
            "node {node} is already a member but is not responding: {}",
            problem.message()
        ))
    })?;
    match hello.node_id {
        id if id == node.0 => Ok(()),
        0 => Err(refused(format!(
            "the replica at {address} has an empty data directory, but the address belongs to node {node}, whose \
             data is lost: run `quorate member remove {node}`, then add this replica"
        ))),
        other => Err(refused(format!(
            "the replica at {address} is node {other}, but the address belongs to node {node}: run `quorate member \
             remove {node}` first"
        ))),
    }
}

/// Why another replica could not be asked.
fn at_replica(address: &str, status: &Status) -> Status {
    let meaning = quorate_rpc::tls::explain_status(status)
        .map_or_else(String::new, |meaning| format!(" ({meaning})"));
    refused(format!(
        "the replica at {address}: {}{meaning}",
        status.message()
    ))
}

/// Hands leadership to a chosen voter, or to the one whose log is longest.
pub(crate) async fn transfer(
    members: &Membership,
    request: TransferLeaderRequest,
) -> GrpcResult<TransferLeaderResponse> {
    let replica = members.host.member()?;
    let consensus = replica.consensus();
    replica.node().epoch().map_err(|error| error.to_grpc())?;
    let asked = Some(request.node_id).filter(|id| *id != 0).map(MemberId);
    if asked == Some(consensus.node_id()) {
        // It leads already. The answer to an earlier request may have been lost.
        return Ok(TransferLeaderResponse {
            node_id: request.node_id,
        });
    }
    let _alone = alone(members)?;
    let group = settled(consensus)?;
    let target = choose(&group, consensus, asked).await?;
    hand_over(replica, target, "an operator requested it").await?;
    Ok(TransferLeaderResponse { node_id: target.0 })
}

/// Hands leadership to a voter because this replica should not have it. Fails at once while another change of the
/// members is in progress.
pub(crate) async fn hand_over_to(
    members: &Membership,
    successor: MemberId,
    why: &str,
) -> GrpcResult<()> {
    let replica = members.host.member()?;
    let _alone = alone(members)?;
    hand_over(replica, successor, why).await
}

/// The voter that was asked for, or the one whose log is longest.
async fn choose(
    group: &MembershipView,
    consensus: &Consensus,
    asked: Option<MemberId>,
) -> GrpcResult<MemberId> {
    let target = asked
        .or_else(|| consensus.successor())
        .ok_or_else(|| refused("there is no other voter to transfer leadership to"))?;
    if !group.members.contains_key(&target) {
        return Err(no_member(target));
    }
    if !group.voters.contains(&target) {
        return Err(refused(format!(
            "node {target} is a learner and cannot lead; promote it first"
        )));
    }
    let answers = |group: &MembershipView| match group.up.contains(&target) {
        true => Ok(()),
        false => Err(format!("node {target} is not responding")),
    };
    hold(consensus, answers).await?;
    Ok(target)
}

/// Continues if its caller gives up: a leader that has stopped serving and never hands over serves nobody, and nobody
/// else is elected.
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
    let behind = |progress| refused(format!("node {target} is behind: {progress}"));
    consensus
        .wait_caught_up(target, CATCH_UP_TIMEOUT)
        .await
        .map_err(behind)?;
    let term = consensus.stop_serving().map_err(told)?;
    // A voter that lacks entries would refuse to lead, and there would be no leader for a while. So the loops end
    // first, and all that was proposed reaches that voter.
    let quiet = async {
        while replica.node().is_leading() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    // If they take longer, a second try may be needed, no more.
    let _ = tokio::time::timeout(QUIET_TIMEOUT, quiet).await;
    if let Err(progress) = consensus.wait_caught_up(target, CATCH_UP_TIMEOUT).await {
        consensus.serve_again();
        return Err(behind(progress));
    }
    let handed = consensus
        .transfer_leadership(term, target, HANDOVER_TIMEOUT)
        .await;
    handed.map_err(told)?;
    tracing::info!(target = target.0, "leadership transferred");
    Ok(())
}

fn no_member(node: MemberId) -> Status {
    Status::not_found(format!(
        "node {node} is not a member; `quorate member list` shows the members"
    ))
}
