//! Membership changes through etcd's Cluster service, where a member is added first and started afterwards.

use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::{Options, Process, start, until};
use tonic::transport::Channel;
use tonic::{Code, Status};

use api::cluster_client::ClusterClient;
use api::maintenance_client::MaintenanceClient;

use crate::etcd_members::{Members, NAMES};
use crate::etcd_port::connection;
use crate::etcd_user::{self, User, told};
use crate::folders::server_args;

const NOT_FOUND: (Code, &str) = (Code::NotFound, "etcdserver: member not found");
const URL_EXISTS: (Code, &str) = (
    Code::FailedPrecondition,
    "etcdserver: Peer URLs already exists",
);

/// A client of one member's Cluster service.
pub(crate) struct Admin(pub Channel);

impl Admin {
    fn client(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.0.clone())
    }

    pub async fn add(&self, url: &str, is_learner: bool) -> Result<api::Member, Status> {
        let peer_ur_ls = vec![url.to_owned()];
        let added = self
            .client()
            .member_add(api::MemberAddRequest {
                peer_ur_ls,
                is_learner,
            })
            .await?;
        let api::MemberAddResponse {
            member, members, ..
        } = added.into_inner();
        let member = member.unwrap();
        assert!(members.contains(&member), "{member:?} in {members:?}");
        Ok(member)
    }

    pub async fn promote(&self, id: u64) -> Result<(), Status> {
        self.client()
            .member_promote(api::MemberPromoteRequest { id })
            .await
            .map(drop)
    }

    pub async fn update(&self, id: u64, url: &str) -> Result<(), Status> {
        let peer_ur_ls = vec![url.to_owned()];
        self.client()
            .member_update(api::MemberUpdateRequest { id, peer_ur_ls })
            .await
            .map(drop)
    }

    pub async fn remove(&self, id: u64) -> Result<(), Status> {
        self.client()
            .member_remove(api::MemberRemoveRequest { id })
            .await
            .map(drop)
    }

    pub async fn list(&self) -> Vec<api::Member> {
        let request = api::MemberListRequest { linearizable: true };
        let listed = until("the members are listed", async || {
            self.client().member_list(request).await.ok()
        });
        listed.await.into_inner().members
    }

    /// Waits until the member at this port is a voter. Returns its ID and the leader's.
    async fn votes(&self) -> (u64, u64) {
        until("the member is a voter", async || {
            let status = MaintenanceClient::new(self.0.clone())
                .status(api::StatusRequest {})
                .await
                .ok()?
                .into_inner();
            (!status.is_learner && status.leader != 0)
                .then(|| (status.header.unwrap().member_id, status.leader))
        })
        .await
    }
}

fn peer_url(members: &Members, member: usize) -> String {
    format!("http://{}:2380", members.hosts[member])
}

/// Starts a member with the flags that `etcdctl member add` prints; the first one starts alone.
fn start_next(members: &Members, member: usize) -> Process {
    let peers: Vec<_> = (0..=member)
        .map(|at| format!("{}={}", NAMES[at], peer_url(members, at)))
        .collect();
    let state = if member == 0 { "new" } else { "existing" };
    members.start(
        member,
        &format!(
            "--initial-cluster {} --initial-cluster-state {state}",
            peers.join(",")
        ),
    )
}

#[tokio::test]
async fn one_member_grows_to_three_moves_one_and_removes_its_leader() {
    let members = Members::new(3);
    let [first, second, third] = [0, 1, 2].map(|member| Admin(members.channel(member)));
    let mut processes = vec![start_next(&members, 0)];
    members.put(0, "alone").await;
    let (founder, _) = first.votes().await;
    let last = first.remove(founder).await.unwrap_err();
    assert!(
        last.message().contains("not enough started members"),
        "{last}"
    );

    let voter = first.add(&peer_url(&members, 1), false).await.unwrap();
    let unstarted = api::Member {
        id: voter.id,
        peer_ur_ls: vec![peer_url(&members, 1)],
        ..Default::default()
    };
    assert_eq!(voter, unstarted);
    // Unlike in etcd, the member does not count toward the quorum until it runs.
    members.put(0, "announced").await;
    processes.push(start_next(&members, 1));
    assert_eq!(second.votes().await.0, voter.id);
    assert!(members.has(1, "alone").await);

    // The second member forwards these to the leader.
    let learner = second.add(&peer_url(&members, 2), true).await.unwrap();
    assert!(learner.is_learner);
    let moved = format!("http://{}:2390", members.hosts[2]);
    let rejected = |text| (Code::FailedPrecondition, text);
    for (error, expected) in [
        (
            second.add(&peer_url(&members, 0), false).await.err(),
            URL_EXISTS,
        ),
        (
            second.add(&peer_url(&members, 2), false).await.err(),
            URL_EXISTS,
        ),
        (
            second
                .update(learner.id, &peer_url(&members, 1))
                .await
                .err(),
            URL_EXISTS,
        ),
        (
            second.add("no URL", false).await.err(),
            (
                Code::InvalidArgument,
                "etcdserver: given member URLs are invalid",
            ),
        ),
        (
            second.add(&moved, true).await.err(),
            rejected("etcdserver: too many learner members in cluster"),
        ),
        (
            second.promote(voter.id).await.err(),
            rejected("etcdserver: can only promote a learner member"),
        ),
        (
            second.promote(learner.id).await.err(),
            rejected("etcdserver: can only promote a learner member which is in sync with leader"),
        ),
        (second.promote(u64::MAX).await.err(), NOT_FOUND),
        (second.update(u64::MAX, &moved).await.err(), NOT_FOUND),
        (second.remove(u64::MAX).await.err(), NOT_FOUND),
    ] {
        assert_eq!(error.as_ref().map(told), Some(expected));
    }
    processes.push(start_next(&members, 2));
    let listed = async |id| {
        first
            .list()
            .await
            .into_iter()
            .find(|member| member.id == id)
    };
    let started = until("the learner has its name", async || {
        listed(learner.id).await.filter(|it| it.name == NAMES[2])
    })
    .await;
    assert!(members.has(2, "announced").await);
    assert!(started.is_learner && listed(learner.id).await.unwrap().is_learner);
    assert_eq!(
        started.client_ur_ls,
        [format!("http://{}", members.client(2))]
    );
    until("the learner is promoted", async || {
        second.promote(learner.id).await.ok()
    })
    .await;
    assert_eq!(third.votes().await.0, learner.id);

    second.update(learner.id, &moved).await.unwrap();
    assert_eq!(
        listed(learner.id).await.unwrap().peer_ur_ls,
        [moved.as_str()]
    );
    processes[2].kill().await.unwrap();
    let flags = format!(
        "--listen-peer-urls {moved} --initial-advertise-peer-urls {moved} --initial-cluster-state existing"
    );
    processes[2] = members.start(2, &flags);
    members.put(1, "moved").await;
    assert!(members.has(2, "moved").await);

    // The remaining two need each other, so the moved member must be reachable.
    let (_, leader) = second.votes().await;
    let removed = if leader == voter.id { 1 } else { 0 };
    let (id, left) = ([founder, voter.id][removed], 1 - removed);
    third.remove(id).await.unwrap();
    processes[removed].kill().await.unwrap();
    members.put(left, "removed").await;
    assert!(members.has(2, "removed").await);
    let mut names: Vec<_> = third
        .list()
        .await
        .into_iter()
        .map(|member| member.name)
        .collect();
    names.sort();
    assert_eq!(names, [NAMES[left], NAMES[2]]);
    assert_eq!(told(&third.remove(id).await.unwrap_err()), NOT_FOUND);
}

#[tokio::test]
async fn the_next_leader_completes_an_addition_and_keeps_the_quorum() {
    let (mut cluster, _) = etcd_user::start(Options::new(3, 0), false).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let (admin, user) = (
        Admin(connection(&cluster, follower)),
        User::new(&cluster, follower, ""),
    );
    let ports = cluster.ports(3);
    let url = format!("http://{}", ports.peer);
    // A member that never starts can be removed, which frees its URL.
    let abandoned = admin.add(&url, false).await.unwrap();
    admin.remove(abandoned.id).await.unwrap();
    let added = admin.add(&url, false).await.unwrap();
    assert_ne!(added.id, abandoned.id);

    // Two of four would be no quorum if the new member had a vote.
    cluster.kill_replica(leader).await;
    until("the others elect a leader", async || {
        user.put("k", 0).await.ok()
    })
    .await;
    assert!(admin.list().await.contains(&added));
    let mut args = server_args(&cluster.folder().join("spare"), &ports);
    args.push(format!("--set=quorate.listen.etcd={}", ports.etcd()));
    let _spare = start(&args, &cluster.folder().join("spare.log"));
    let spare = Admin(
        Channel::from_shared(format!("http://{}", ports.etcd()))
            .unwrap()
            .connect_lazy(),
    );
    assert_eq!(spare.votes().await.0, added.id);

    // Of the three voters that remain, the follower and the new member are a quorum.
    let down = u64::try_from(leader).unwrap() + 1;
    until("the lost member is removed", async || {
        admin.remove(down).await.ok()
    })
    .await;
    cluster.kill_replica((leader + 2) % 3).await;
    until("the new member is part of the quorum", async || {
        user.put("k", 0).await.ok()
    })
    .await;
    let error = admin.remove(added.id).await.unwrap_err();
    assert_eq!(
        told(&error),
        (Code::Unavailable, "etcdserver: unhealthy cluster")
    );
}
