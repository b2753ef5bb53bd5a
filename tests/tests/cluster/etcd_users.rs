//! etcd's clients where callers need a role: names and passwords, and roles that are bound to keys.

use std::net::SocketAddr;

use quorate_rpc::Role;
use quorate_rpc::proto::etcd as api;
use quorate_rpc::proto::quorate::admin::RevokeTokenRequest;
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;
use quorate_rpc::proto::quorate::meta::ListRequest;
use quorate_rpc::proto::quorate::meta::meta_client::MetaClient;
use quorate_tests::cluster::{Cluster, Options, http_sent, until};
use serde_json::json;
use tonic::Code;

use api::election::election_client::ElectionClient;
use api::election::{CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest};
use api::lock::lock_client::LockClient;
use api::lock::{LockRequest, UnlockRequest};
use api::maintenance_client::MaintenanceClient;
use api::request_op::Request as Operation;

use super::access::{by, switch_on, token};
use super::etcd_user::{User, is_denied, put_of, range_of, told, txn_of};

#[tokio::test]
async fn a_name_and_a_password_count_at_every_replica_until_the_token_is_revoked() {
    const WRONG: (Code, &str) = (
        Code::InvalidArgument,
        "etcdserver: authentication failed, invalid user ID or password",
    );
    let mut cluster = Cluster::start(Options::new(3, 0).patient()).await;
    let operator = token(&cluster, Role::Operator).await;
    let password = token(&cluster, Role::Writer).await;
    let nobody = User::new(&cluster, 0, "unknown");
    // Client libraries go on without a token then, as with an etcd that has no users.
    let refusal = nobody.log_in("somebody", "1234").await.unwrap_err();
    let off = "etcdserver: authentication is not enabled";
    assert_eq!(told(&refusal), (Code::FailedPrecondition, off));
    nobody.put("k", 0).await.unwrap();
    assert!(!nobody.needs_role().await.unwrap());
    // Who has a token already uses it before it is needed.
    let before = until("the replica knows the token", async || {
        nobody.log_in("writer", &password).await.ok()
    })
    .await;

    switch_on(&mut cluster).await;
    let user = User::new(&cluster, 1, &before);
    user.put("k", 0).await.unwrap();
    assert!(user.needs_role().await.unwrap());
    for replica in 0..3 {
        let user = User::new(&cluster, replica, "");
        let token = user.log_in("writer", &password).await.unwrap();
        for other in 0..3 {
            let user = User::new(&cluster, other, &token);
            user.put("k", 0).await.unwrap();
            assert_eq!(user.count("k", "").await.unwrap(), 1);
        }
        assert_eq!(
            user.put("k", 0).await.unwrap_err().code(),
            Code::Unauthenticated
        );
    }
    let user = User::new(&cluster, 0, "");
    for (name, password) in [("writer", "wrong"), ("reader", password.as_str()), ("", "")] {
        let refusal = user.log_in(name, password).await.unwrap_err();
        assert_eq!(told(&refusal), WRONG, "{name}");
    }

    // etcd's gateway does the same, and takes the token without a word before it.
    let address: SocketAddr = cluster.etcd_endpoints()[0].parse().unwrap();
    let login = json!({"name": "writer", "password": password}).to_string();
    let answer = http_sent(address, "POST /v3/auth/authenticate", "", &login).await;
    assert!(answer.unwrap().contains(&password));
    let header = format!("authorization: {password}\r\n");
    let range = json!({"key": "aw=="}).to_string();
    let answer = http_sent(address, "POST /v3/kv/range", &header, &range).await;
    assert!(answer.unwrap().starts_with("HTTP/1.1 200"));

    let user = User::new(&cluster, 0, &password);
    let mut maintenance = MaintenanceClient::new(user.channel.clone());
    let status = maintenance.status(user.by(api::StatusRequest {})).await;
    let leader = status.unwrap().into_inner().leader as usize - 1;
    cluster.kill_replica(leader).await;
    let left = (leader + 1) % 3;
    let user = User::new(&cluster, left, &password);
    until("there is another leader", async || {
        user.put("k", 0).await.ok()
    })
    .await;

    let mut admin = AdminClient::new(cluster.plain(left).await);
    let revoke = RevokeTokenRequest {
        name: "writer".to_owned(),
        id: 0,
    };
    admin.revoke_token(by(&operator, revoke)).await.unwrap();
    let refusal = until("the token is refused", async || {
        let refusal = user.put("k", 0).await.err()?;
        (refusal.code() == Code::Unauthenticated).then_some(refusal)
    })
    .await;
    assert_eq!(refusal.message(), "etcdserver: invalid auth token");
    let refusal = user.log_in("writer", &password).await.unwrap_err();
    assert_eq!(told(&refusal), WRONG);
}

/// Takes a lock and is elected by names below `own/`, and by no others.
async fn lock_and_elect(user: &User) {
    let mut locks = LockClient::new(user.channel.clone());
    let lock = |name: &'static str, lease| {
        let name = name.into();
        user.by(LockRequest { name, lease })
    };
    let unlock = |key| user.by(UnlockRequest { key });
    let held = locks.lock(lock("own/lock", 0)).await.unwrap();
    let held = held.into_inner().key;
    locks.unlock(unlock(held)).await.unwrap();
    is_denied(locks.lock(lock("other/lock", 0)).await, "a lock");
    let leased = locks.lock(lock("own/lock", 7)).await;
    is_denied(leased, "a lock by a lease with other keys");
    let other = locks.unlock(unlock("other/a".into())).await;
    is_denied(other, "the end of a lock");

    let mut elections = ElectionClient::new(user.channel.clone());
    let campaign = |name: &'static str| {
        user.by(CampaignRequest {
            name: name.into(),
            lease: 0,
            value: "one".into(),
        })
    };
    let look = |name: &'static str| user.by(LeaderRequest { name: name.into() });
    let elected = elections.campaign(campaign("own/vote")).await.unwrap();
    let leader = elected.into_inner().leader;
    let proclaim = ProclaimRequest {
        leader: leader.clone(),
        value: "two".into(),
    };
    elections.proclaim(user.by(proclaim)).await.unwrap();
    let found = elections.leader(look("own/vote")).await.unwrap();
    assert_eq!(found.into_inner().kv.unwrap().value, "two");
    let observed = elections.observe(look("own/vote")).await.unwrap();
    let observed = observed.into_inner().message().await.unwrap().unwrap();
    assert_eq!(observed.kv.unwrap().value, "two");
    let resign = ResignRequest {
        leader: leader.clone(),
    };
    elections.resign(user.by(resign)).await.unwrap();

    is_denied(elections.campaign(campaign("other")).await, "a candidacy");
    is_denied(elections.leader(look("other")).await, "a look at others");
    is_denied(elections.observe(look("other")).await, "a longer look");
    let other = leader.map(|leader| api::election::LeaderKey {
        key: "other/a".into(),
        ..leader
    });
    let proclaim = ProclaimRequest {
        leader: other.clone(),
        value: "three".into(),
    };
    let proclaimed = elections.proclaim(user.by(proclaim)).await;
    is_denied(proclaimed, "another's value");
    let resigned = elections.resign(user.by(ResignRequest { leader: other }));
    is_denied(resigned.await, "another's end");
}

#[tokio::test]
async fn who_is_bound_to_keys_reads_and_changes_no_others_by_any_replica() {
    let mut cluster = Cluster::start(Options::new(3, 0).patient()).await;
    let whole = token(&cluster, Role::Writer).await;
    let create = ["tokens", "create", "--role", "writer", "--name", "own"];
    let bounds = ["--prefix", "own/", "--prefix", "compact_rev_key"];
    let own = until("every replica knows bounds", async || {
        let made = cluster.cli(&[&create[..], &bounds[..]].concat()).await;
        let secret = String::from_utf8(made.stdout).unwrap();
        made.status.success().then(|| secret.trim().to_owned())
    })
    .await;
    switch_on(&mut cluster).await;
    let other = User::new(&cluster, 0, &whole);
    other.put("other/a", 0).await.unwrap();
    other.grant(7).await.unwrap();
    other.put("other/leased", 7).await.unwrap();

    for replica in 0..3 {
        let user = User::new(&cluster, replica, &own);
        user.put("own/a", 0).await.unwrap();
        user.put("compact_rev_key", 0).await.unwrap();
        assert_eq!(user.count("own/", "own0").await.unwrap(), 1);
        user.txn(txn_of(Operation::RequestPut(put_of("own/b", 0))))
            .await
            .unwrap();
        assert_eq!(user.delete("own/b", "").await.unwrap(), 1);
        assert!(!user.watch("own/", "own0").await.canceled);
        user.grant(8).await.unwrap();
        user.put("own/leased", 8).await.unwrap();
        assert_eq!(user.keys_of(8).await.unwrap(), 1);
        assert_eq!(user.keep_alive(8).await.unwrap(), 600);
        user.revoke(8).await.unwrap();
        let compact = api::CompactionRequest::default();
        let compact = user.kv().compact(user.by(compact)).await;
        assert_ne!(
            compact.err().map(|it| it.code()),
            Some(Code::PermissionDenied)
        );

        is_denied(user.put("other/a", 0).await, "a put");
        is_denied(user.count("other/a", "").await, "a read");
        is_denied(user.count("own/", "p").await, "a longer range");
        is_denied(user.count("\0", "\0").await, "a read of everything");
        is_denied(user.delete("other/a", "").await, "a deletion");
        is_denied(user.delete("own/", "\0").await, "a longer deletion");
        let read = txn_of(Operation::RequestRange(range_of("other/a", "")));
        let nested = txn_of(Operation::RequestTxn(read.clone()));
        is_denied(user.txn(read).await, "a read in a transaction");
        is_denied(user.txn(nested).await, "a nested transaction");
        let compare = api::TxnRequest {
            compare: vec![api::Compare {
                key: "other/a".into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        is_denied(user.txn(compare).await, "a compare");
        let watch = user.watch("other/", "other0").await;
        assert!(watch.canceled && watch.cancel_reason.contains("permission denied"));
        is_denied(user.put("own/a", 7).await, "a lease with other keys");
        is_denied(user.keys_of(7).await, "a look at the lease");
        is_denied(user.keep_alive(7).await, "its renewal");
        is_denied(user.revoke(7).await, "its end");
        lock_and_elect(&user).await;

        // What does not keep to keys is closed, in etcd's API and beside it.
        let leases = user.by(api::LeaseLeasesRequest {});
        let leases = user.leases().lease_leases(leases).await;
        let mut maintenance = MaintenanceClient::new(user.channel.clone());
        let hash = maintenance.hash(user.by(api::HashRequest {})).await;
        let snapshot = maintenance.snapshot(user.by(api::SnapshotRequest {})).await;
        let mut meta = MetaClient::new(cluster.plain(replica).await);
        let annotations = meta.list(by(&own, ListRequest::default())).await;
        let others = [leases.err(), hash.err(), snapshot.err(), annotations.err()];
        for refusal in others {
            assert_eq!(refusal.unwrap().code(), Code::PermissionDenied);
        }
    }
    assert_eq!(other.count("other/", "other0").await.unwrap(), 2);
}
