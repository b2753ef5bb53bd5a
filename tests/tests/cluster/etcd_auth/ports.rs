//! Which credentials open which method, on every port, while etcd's authentication is enabled.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use prost::Message;
use quorate_rpc::access::Allowed;
use quorate_rpc::calls::Users;
use quorate_rpc::channel::connect_lazy;
use quorate_rpc::proto::etcd as api;
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::data::{GcControlRequest, ReportDataNodeTtMsgsRequest};
use quorate_rpc::proto::quorate::peer::relay_client::RelayClient;
use quorate_rpc::proto::quorate::peer::{ForwardedCall, ForwardedCalls, ForwardedHeader};
use quorate_rpc::{Call, ChannelOptions, ClientTls, Role, TlsFiles, headers};
use quorate_tests::cluster::{Cluster, http_sent, is_answered, own_address, run, secured, until};
use serde_json::json;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{APP_PASSWORD, NO_USER, ROOT_PASSWORD, cli, log_in, options, protect, served, stdout};
use crate::access::token;
use crate::etcd_user::{User, is_denied, range_of, start, told};
use crate::milvus_mode::ROOT_PATH;

/// The methods that need no credentials. Listed here, so that a mistake in the method table fails the test.
const PUBLIC: [&str; 8] = [
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Maintenance/Status",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/List",
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
    "/quorate.peer.v1.Relay/Forward",
];

fn is_rejection(error: &Status) -> bool {
    matches!(error.code(), Code::Unauthenticated | Code::PermissionDenied) || told(error) == NO_USER
}

/// The methods at which an empty request gets past the authorization.
async fn admitted(
    channel: &Channel,
    token: Option<&str>,
    calls: impl Iterator<Item = &Call>,
) -> BTreeSet<&'static str> {
    let mut admitted = BTreeSet::new();
    for call in calls {
        let result = is_answered(channel.clone(), call.path, b"", token).await;
        if !result.is_err_and(|error| is_rejection(&error)) {
            admitted.insert(call.path);
        }
    }
    admitted
}

/// The status code and the whole response.
async fn http(address: SocketAddr, route: &str, token: &str, body: &str) -> (u16, String) {
    let headers = match token {
        "" => String::new(),
        token => format!("authorization: Bearer {token}\r\n"),
    };
    let response = http_sent(address, route, &headers, body).await.unwrap();
    (
        response.split(' ').nth(1).unwrap().parse().unwrap(),
        response,
    )
}

#[tokio::test]
async fn no_port_has_a_way_to_the_keys_without_credentials() {
    // The first is what etcd's command line sets.
    for setting in ["quorate.etcd.clientApi", "quorate.etcd.insecure"] {
        let (cluster, _) = start(options(3).set(setting, true), false).await;
        let leader = cluster.leader().await;
        let admin = User {
            channel: cluster.plain(leader).await,
            token: String::new(),
        };
        protect(&admin).await;
        for replica in [leader, (leader + 1) % 3] {
            let app = log_in(&cluster, replica, "app", APP_PASSWORD).await;
            for channel in [cluster.plain(replica).await, app.channel.clone()] {
                assert_eq!(
                    admitted(&channel, None, Call::all().iter()).await,
                    PUBLIC.into(),
                    "{setting}"
                );
                let of_root =
                    |call: &&Call| call.users == Users::Root && call.open_to != Allowed::Everybody;
                let of_root = Call::all().iter().filter(of_root);
                assert_eq!(
                    admitted(&channel, Some(&app.token), of_root).await,
                    [].into(),
                    "{setting}"
                );
            }
            app.put("app/a", 0).await.unwrap();

            let ports = cluster.ports(replica);
            for call in Call::all()
                .iter()
                .filter(|call| !PUBLIC.contains(&call.path))
            {
                for path in call.gateway {
                    let (code, response) =
                        http(ports.etcd(), &format!("POST /v3/{path}"), "", "{}").await;
                    assert!(
                        code == 403 || response.contains(NO_USER.1),
                        "{path}: {response}"
                    );
                }
            }
            for (_, route) in Call::routes() {
                let route = format!("{} {}", route.verb, route.path.replace(['{', '}'], ""));
                assert_eq!(http(ports.client, &route, "", "").await.0, 401, "{route}");
                for address in [ports.etcd(), ports.health] {
                    let (code, response) = http(address, &route, "", "").await;
                    assert!(
                        matches!(code, 401 | 403 | 404),
                        "{route} at {address}: {response}"
                    );
                }
            }
        }
    }
}

#[tokio::test]
async fn the_gateway_the_console_and_commands_show_a_user_only_its_keys() {
    const HIDDEN: &str = "hidden-key";
    let (cluster, _) = start(options(1), false).await;
    let (anonymous, ports) = (User::new(&cluster, 0, ""), cluster.ports(0));
    for key in ["app/a", HIDDEN] {
        anonymous.put(key, 0).await.unwrap();
    }
    protect(&anonymous).await;
    let root = log_in(&cluster, 0, "root", ROOT_PASSWORD).await.token;
    let login = json!({"name": "app", "password": APP_PASSWORD}).to_string();
    let (_, login) =
        quorate_tests::cluster::curl(ports.etcd(), "POST /v3/auth/authenticate", &login).await;
    let app = login["token"].as_str().unwrap();

    // The keys `app/a` and `other`.
    for (key, expected) in [("YXBwL2E=", 200), ("b3RoZXI=", 403)] {
        let range = json!({ "key": key }).to_string();
        assert_eq!(
            http(ports.etcd(), "POST /v3/kv/range", app, &range).await.0,
            expected
        );
    }
    for (token, is_root) in [(app, false), (&root, true)] {
        let (code, listed) = http(ports.client, "GET /api/v1/keys", token, "").await;
        assert!(
            code == 200 && listed.contains("app/") && listed.contains(HIDDEN) == is_root,
            "{listed}"
        );
        let (code, _) = http(
            ports.client,
            &format!("GET /api/v1/key?key={HIDDEN}"),
            token,
            "",
        )
        .await;
        assert_eq!(code, if is_root { 200 } else { 403 });
        let listed = stdout(cli(&cluster, token, &["keys", "list"]).await);
        assert!(
            listed.contains("app/") && listed.contains(HIDDEN) == is_root,
            "{listed}"
        );
        let snapshot = is_answered(
            anonymous.channel.clone(),
            "/etcdserverpb.Maintenance/Snapshot",
            b"",
            Some(token),
        );
        assert_eq!(snapshot.await.is_ok(), is_root);
        let file = cluster.folder().join("backup").display().to_string();
        let saved = cli(&cluster, token, &["snapshot", "save", &file]).await;
        assert_eq!(saved.status.success(), is_root, "{saved:?}");
    }
    let listed = cluster.cli(&["keys", "list"]).await;
    assert!(
        String::from_utf8_lossy(&listed.stderr).contains("authentication is enabled"),
        "{listed:?}"
    );

    // Only a replica is believed when it forwards a request for a named client, alone or in a stream.
    let claim = [
        (headers::FORWARDED, "1"),
        (headers::CALLER, "127.0.0.1:1 root"),
    ];
    let channel = cluster.plain(0).await;
    for channel in [channel.clone(), anonymous.channel.clone()] {
        let mut request = tonic::Request::new(range_of(HIDDEN, ""));
        for (name, value) in claim {
            request.metadata_mut().insert(name, value.parse().unwrap());
        }
        api::kv_client::KvClient::new(channel)
            .range(request)
            .await
            .unwrap_err();
    }
    let range = range_of(HIDDEN, "").encode_to_vec();
    let header = |(name, value): (&str, &'static str)| ForwardedHeader {
        name: name.to_owned(),
        value: value.into(),
    };
    let calls = vec![ForwardedCall {
        id: 1,
        path: "/etcdserverpb.KV/Range".to_owned(),
        headers: claim
            .into_iter()
            .chain([("content-type", "application/grpc")])
            .map(header)
            .collect(),
        body: [
            &[0, 0, 0, 0, u8::try_from(range.len()).unwrap()],
            &range[..],
        ]
        .concat()
        .into(),
    }];
    let relayed = async {
        let calls = tokio_stream::iter([ForwardedCalls { calls }]);
        RelayClient::new(channel)
            .forward(calls)
            .await?
            .into_inner()
            .message()
            .await
    };
    if let Ok(answers) = relayed.await {
        assert!(answers.unwrap().answers[0].body.is_empty());
    }
}

#[tokio::test]
async fn access_tokens_keep_their_roles_and_prefixes_beside_users() {
    for has_roles in [false, true] {
        let (cluster, operator) = start(options(1), has_roles).await;
        let create = async |name, more: &[&str]| {
            let args = [&["tokens", "create", "--name", name], more].concat();
            let secret = stdout(cli(&cluster, &operator, &args).await);
            User::new(&cluster, 0, secret.trim())
        };
        let reader = create("reader", &["--role", "reader"]).await;
        let admin = User::new(&cluster, 0, &operator);
        protect(&admin).await;
        let writer = create("own", &["--role", "writer", "--prefix", "own/"]).await;

        writer.put("own/a", 0).await.unwrap();
        is_denied(writer.put("app/a", 0).await, "a put outside the prefix");
        assert_eq!(
            writer.log_in("own", &writer.token).await.unwrap(),
            writer.token
        );
        assert_eq!(reader.count("\0", "\0").await.unwrap(), 1);
        assert_eq!(
            reader.put("own/a", 0).await.unwrap_err().code(),
            Code::PermissionDenied
        );
        assert_eq!(
            auth!(admin, user_list(AuthUserListRequest {}))
                .unwrap()
                .users,
            ["app", "root"]
        );
        for user in [&reader, &writer] {
            assert_eq!(
                auth!(user, auth_disable(AuthDisableRequest {}))
                    .unwrap_err()
                    .code(),
                Code::PermissionDenied
            );
        }
        // It has the password hashes.
        let snapshot = reader
            .maintenance()
            .snapshot(reader.by(api::SnapshotRequest {}))
            .await;
        assert_eq!(snapshot.unwrap_err().code(), Code::PermissionDenied);
        let app = log_in(&cluster, 0, "app", APP_PASSWORD).await;
        app.put("app/a", 0).await.unwrap();
        is_denied(app.count("own/a", "").await, "a read of the token's keys");
        let root = log_in(&cluster, 0, "root", ROOT_PASSWORD).await;
        assert!(stdout(cli(&cluster, &root.token, &["tokens", "list"]).await).contains("own"));

        // Roles, unlike users, are also required for Status.
        let anonymous = User::new(&cluster, 0, "");
        let status = anonymous.maintenance().status(api::StatusRequest {}).await;
        assert_eq!(status.is_err(), has_roles);
    }
}

#[tokio::test]
async fn milvus_components_use_the_datacoord_without_a_user() {
    let (cluster, _) = start(options(3).set("quorate.milvus.rootPath", ROOT_PATH), false).await;
    let writer = token(&cluster, Role::Writer).await;
    protect(&User::new(&cluster, 0, "")).await;
    let session = format!("{ROOT_PATH}/meta/session/datacoord");
    for replica in 0..3 {
        let user = User::new(&cluster, replica, &writer);
        until("the DataCoord is registered", async || {
            (user.count(&session, "").await.ok()? == 1).then_some(())
        })
        .await;
        let channel = cluster.plain(replica).await;
        let milvus = DataCoordClient::new(channel.clone());
        let report = async || {
            milvus
                .clone()
                .report_data_node_tt_msgs(ReportDataNodeTtMsgsRequest::default())
                .await
        };
        served(report).await.unwrap();
        let gc = milvus.clone().gc_control(GcControlRequest::default()).await;
        assert_eq!(gc.unwrap_err().code(), Code::Unauthenticated);
        let others = Call::all()
            .iter()
            .filter(|call| !call.path.starts_with("/milvus.proto.data.DataCoord/"));
        assert_eq!(admitted(&channel, None, others).await, PUBLIC.into());
    }
}

#[tokio::test]
async fn the_common_name_of_a_certificate_is_a_user_on_every_replica() {
    let (directory, address) = (tempfile::tempdir().unwrap(), own_address());
    let (out, host) = (directory.path().display().to_string(), address.to_string());
    let mut certs = vec!["certs", "--out", &out, "--hosts", &host];
    for name in ["client", "root", "app", "stranger"] {
        certs.extend(["--client", name]);
    }
    stdout(run(&certs, &[]).await);
    let options = secured(options(3).patient(), address, directory.path());
    let mut cluster =
        Cluster::start(options.set("quorate.access.certificates", "client=operator")).await;
    let endpoints = cluster.etcd_endpoints();
    let holder = |name: &str, replica: usize| {
        let files = [
            format!("{name}.pem"),
            format!("{name}-key.pem"),
            "ca.pem".to_owned(),
        ];
        let [cert, key, ca] = files.map(|file| Some(directory.path().join(file)));
        let options = ChannelOptions {
            tls: Some(ClientTls::from_files(&TlsFiles { cert, key, ca }).unwrap()),
            keep_alive_timeout: quorate_tests::cluster::PATIENCE,
            ..ChannelOptions::default()
        };
        User {
            channel: connect_lazy(&endpoints[replica], &options).unwrap(),
            token: String::new(),
        }
    };
    served(async || holder("stranger", 0).put("other", 0).await)
        .await
        .unwrap();
    protect(&holder("root", 0)).await;

    for replica in 0..3 {
        let [client, root, app, stranger] =
            ["client", "root", "app", "stranger"].map(|name| holder(name, replica));
        for bytes in [1, 100_000] {
            served(async || app.put_bytes("app/a", bytes).await)
                .await
                .unwrap();
            is_denied(app.put_bytes("other", bytes).await, "a put of another key");
        }
        assert!(!app.watch("app/", "app0").await.canceled && app.watch("other", "").await.canceled);
        is_denied(
            stranger.count("app/a", "").await,
            "a name that is no user's",
        );
        for admin in [&root, &client] {
            assert_eq!(
                auth!(admin, user_list(AuthUserListRequest {}))
                    .unwrap()
                    .users
                    .len(),
                2
            );
        }
        // A login takes precedence over the certificate.
        let token = root.log_in("app", APP_PASSWORD).await.unwrap();
        is_denied(
            User { token, ..root }.put("other", 0).await,
            "a put with root's certificate",
        );
    }

    cluster.set("quorate.access.certificateUsers", false);
    cluster.kill_replica(0).await;
    cluster.start_replica(0);
    let error = served(async || holder("root", 0).count("other", "").await)
        .await
        .unwrap_err();
    assert_eq!(told(&error), NO_USER);
}
