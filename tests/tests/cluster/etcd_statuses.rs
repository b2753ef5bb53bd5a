//! How requests of etcd's API end: errors, deadlines, revoked tokens, and compression.

use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::{Options, http_sent, until};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Code;
use tonic::codec::CompressionEncoding;

use api::election::election_client::ElectionClient;
use api::election::{CampaignRequest, LeaderKey, ProclaimRequest};

use super::etcd_user::{User, create_writer, put_of, revoke_token, start, told};

#[tokio::test]
async fn errors_and_deadlines_keep_their_status_with_roles_off_and_on() {
    for has_roles in [false, true] {
        let (cluster, token) = start(Options::new(1, 0), has_roles).await;
        let user = User::new(&cluster, 0, &token);
        let no_lease = "etcdserver: requested lease not found";
        assert_eq!(user.lock("lock", 9).await.unwrap_err().message(), no_lease);
        let mut elections = ElectionClient::new(user.channel.clone());
        let campaign = CampaignRequest {
            name: "vote".into(),
            lease: 9,
            ..Default::default()
        };
        assert_eq!(
            elections
                .campaign(user.by(campaign))
                .await
                .unwrap_err()
                .message(),
            no_lease
        );
        let leader = Some(LeaderKey {
            name: "vote".into(),
            key: "vote/9".into(),
            rev: 5,
            lease: 9,
        });
        let proclaimed = elections
            .proclaim(user.by(ProclaimRequest {
                leader,
                ..Default::default()
            }))
            .await;
        assert_eq!(proclaimed.unwrap_err().message(), "election: not leader");

        let mut watch = user
            .open_watch("k", "", &[("grpc-timeout", "3S")])
            .await
            .unwrap();
        assert!(watch.message().await.unwrap().unwrap().created);
        assert_eq!(
            watch.message().await.unwrap_err().code(),
            Code::DeadlineExceeded
        );

        user.lock("lock", 0).await.unwrap();
        let address = cluster.ports(0).etcd();
        let headers = format!("authorization: {token}\r\ngrpc-timeout: 1S\r\n");
        for (request, status, text) in [
            ("POST /v3/lock/lock", 504, r#""code":4"#),
            ("POST /v3/nothing", 404, "\r\n\r\nNot Found\n"),
        ] {
            let response = http_sent(address, request, &headers, r#"{"name": "bG9jaw=="}"#)
                .await
                .unwrap();
            assert!(
                response.starts_with(&format!("HTTP/1.1 {status}")),
                "{response}"
            );
            assert!(response.contains(text), "{response}");
        }
    }
}

#[tokio::test]
async fn a_revoked_token_ends_streams_and_gives_up_its_place_for_a_lock() {
    const INVALID: (Code, &str) = (Code::Unauthenticated, "etcdserver: invalid auth token");
    let (cluster, operator) = start(Options::new(3, 0), true).await;
    let holder = User::new(&cluster, 0, &operator);
    let follower = (holder.leader().await + 1) % 3;
    let user = User::new(
        &cluster,
        follower,
        &create_writer(&cluster, &operator, "old").await,
    );
    holder.lock("lock", 0).await.unwrap();
    until("the follower knows the token", async || {
        user.grant(1).await.ok()
    })
    .await;
    let mut watch = user.open_watch("k", "", &[]).await.unwrap();
    watch.message().await.unwrap();
    let (renewals, sent) = mpsc::unbounded_channel();
    renewals.send(api::LeaseKeepAliveRequest { id: 1 }).unwrap();
    let renewed = user
        .leases()
        .lease_keep_alive(user.by(UnboundedReceiverStream::new(sent)))
        .await;
    let mut renewed = renewed.unwrap().into_inner();
    renewed.message().await.unwrap();

    let has_candidates =
        async |count| (holder.count("lock/", "lock0").await.ok()? == count).then_some(());
    let revoke = async {
        until("both wait", async || has_candidates(3).await).await;
        revoke_token(&cluster, &operator, "old").await;
    };
    let (leased, unleased, ()) = tokio::join!(user.lock("lock", 1), user.lock("lock", 0), revoke);
    let errors = [
        leased.err(),
        unleased.err(),
        watch.message().await.err(),
        renewed.message().await.err(),
    ];
    for error in errors {
        assert_eq!(told(&error.unwrap()), INVALID);
    }
    until("their keys are deleted", async || has_candidates(1).await).await;
}

#[tokio::test]
async fn compressed_requests_are_accepted_within_the_size_limits() {
    for has_roles in [false, true] {
        let (cluster, token) = start(Options::new(3, 0), has_roles).await;
        for (replica, encoding) in (0..3).flat_map(|it| {
            [
                (it, CompressionEncoding::Gzip),
                (it, CompressionEncoding::Zstd),
            ]
        }) {
            let user = User::new(&cluster, replica, &token);
            let put = async |key: &str, bytes| {
                let request = api::PutRequest {
                    value: vec![0; bytes].into(),
                    ..put_of(key, 0)
                };
                user.kv()
                    .send_compressed(encoding)
                    .put(user.by(request))
                    .await
            };
            put("small", 1000).await.unwrap();
            put("large", 30 << 20).await.unwrap_err();
            assert_eq!(user.count("\0", "\0").await.unwrap(), 1);
        }
    }
}

#[tokio::test]
async fn an_empty_store_has_a_hash() {
    for has_roles in [false, true] {
        let (cluster, token) = start(Options::new(1, 0), has_roles).await;
        let user = User::new(&cluster, 0, &token);
        until("the hash is not 0", async || {
            let response = user
                .maintenance()
                .hash_kv(user.by(api::HashKvRequest::default()))
                .await;
            (response.unwrap().into_inner().hash != 0).then_some(())
        })
        .await;
    }
}
