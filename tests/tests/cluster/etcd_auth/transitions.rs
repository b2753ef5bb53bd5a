//! Requests and clients that meet a change of credentials.

use futures::future::join_all;
use futures::{StreamExt, stream};
use prost::Message;
use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::{Signal, until};
use tonic::{Code, Status};

use super::{
    APP_PASSWORD, NO_USER, ROOT_PASSWORD, WRONG_PASSWORD, cli, log_in, next, options, protect,
    served, stdout, watch,
};
use crate::etcd_user::{User, range_of, start, told};

#[tokio::test]
async fn a_request_that_ends_after_auth_enable_has_no_effect() {
    let (cluster, _) = start(options(1), false).await;
    let address = cluster.ports(0).client;
    let tcp = tokio::net::TcpStream::connect(address).await.unwrap();
    let (mut client, connection) = h2::client::handshake(tcp).await.unwrap();
    tokio::spawn(connection);
    let mut add_role = |name: &str, ends| {
        let request = http::Request::post(format!("http://{address}/etcdserverpb.Auth/RoleAdd"));
        let request = request.header("content-type", "application/grpc").body(());
        let (response, mut body) = client.send_request(request.unwrap(), false).unwrap();
        let message =
            api::AuthRoleAddRequest { name: name.into() }.encode_length_delimited_to_vec();
        body.send_data([vec![0; 4], message].concat().into(), ends)
            .unwrap();
        (response, body)
    };
    let (late, mut body) = add_role("late", false);
    // Its response shows that the earlier request has arrived.
    add_role("early", true).0.await.unwrap();
    protect(&User::new(&cluster, 0, "")).await;
    body.send_data(Default::default(), true).unwrap();
    let status = Status::from_header_map(late.await.unwrap().headers());
    assert_eq!(told(&status.expect("the request fails")), NO_USER);
    let root = log_in(&cluster, 0, "root", ROOT_PASSWORD).await;
    assert_eq!(
        auth!(root, role_list(AuthRoleListRequest {}))
            .unwrap()
            .roles,
        ["app", "early", "root"]
    );
}

#[tokio::test]
async fn a_client_with_the_right_password_is_never_locked_out() {
    let (cluster, _) = start(options(1), false).await;
    let anonymous = User::new(&cluster, 0, "");
    protect(&anonymous).await;
    for login in join_all((0..100).map(|_| anonymous.log_in("app", "next"))).await {
        assert_eq!(told(&login.unwrap_err()), WRONG_PASSWORD);
    }
    let root = log_in(&cluster, 0, "root", ROOT_PASSWORD).await;
    let app = log_in(&cluster, 0, "app", APP_PASSWORD).await;
    let mut events = watch(&app, "app/", "app0").await;
    auth!(root, auth_enable(AuthEnableRequest {})).unwrap();
    app.put("app/a", 0).await.unwrap();
    assert_eq!(next(&mut events).await.unwrap().events.len(), 1);

    auth!(
        root,
        user_change_password(AuthUserChangePasswordRequest {
            name: "app",
            password: "next"
        })
    )
    .unwrap();
    assert_eq!(
        next(&mut events).await.unwrap_err().code(),
        Code::Unavailable
    );
    let app = log_in(&cluster, 0, "app", "next").await;
    let renewals =
        app.by(stream::iter([api::LeaseKeepAliveRequest { id: 1 }]).chain(stream::pending()));
    let mut renewals = app
        .leases()
        .lease_keep_alive(renewals)
        .await
        .unwrap()
        .into_inner();
    renewals.message().await.unwrap();
    auth!(root, auth_disable(AuthDisableRequest {})).unwrap();
    auth!(anonymous, auth_enable(AuthEnableRequest {})).unwrap();
    assert_eq!(
        renewals.message().await.unwrap_err().code(),
        Code::Unavailable
    );
}

#[tokio::test]
async fn an_etcd_snapshot_is_audited_with_its_user() {
    let (cluster, _) = start(options(1), false).await;
    protect(&User::new(&cluster, 0, "")).await;
    let root = log_in(&cluster, 0, "root", ROOT_PASSWORD).await;
    root.maintenance()
        .snapshot(root.by(api::SnapshotRequest {}))
        .await
        .unwrap();
    until("the download is recorded", async || {
        let trail = stdout(cli(&cluster, &root.token, &["audit"]).await);
        trail
            .lines()
            .any(|it| it.contains("user root at") && it.contains("Snapshot"))
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_member_that_has_missed_auth_enable_is_not_open_while_it_catches_up() {
    let (mut cluster, _) = start(options(3), false).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let channel = cluster.plain(follower).await;
    cluster.replica(follower).signal(Signal::SIGTERM).unwrap();
    cluster.replica(follower).end().await.unwrap();
    protect(&User::new(&cluster, leader, "")).await;
    cluster.start_replica(follower);
    let read = api::RangeRequest {
        serializable: true,
        ..range_of("key", "")
    };
    let result = served(async || {
        api::kv_client::KvClient::new(channel.clone())
            .range(read.clone())
            .await
    })
    .await;
    assert_eq!(told(&result.unwrap_err()), NO_USER);
}
