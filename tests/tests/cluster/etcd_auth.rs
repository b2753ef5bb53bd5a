//! etcd's users and roles on a cluster: logins, key ranges, watches and wrong passwords.

/// Calls a method of the Auth service. Fields that are not given have their defaults.
macro_rules! auth {
    ($user:expr, $method:ident($request:ident { $($field:ident: $value:expr),* })) => {{
        #[allow(clippy::needless_update)]
        let request = api::$request { $($field: $value.into(),)* ..Default::default() };
        let mut client = api::auth_client::AuthClient::new($user.channel.clone());
        client.$method($user.by(request)).await.map(tonic::Response::into_inner)
    }};
}

mod certificates;
mod matrix;
mod ports;
mod state;
mod transitions;

use std::process::Output;
use std::time::Instant;

use futures::future::join_all;
use quorate_etcd::pb::authpb::Permission;
use quorate_etcd::pb::authpb::permission::Type;
use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::{Cluster, Options, PATIENCE, until};
use tokio::time::timeout;
use tonic::{Code, Status, Streaming};

use api::request_op::Request as Operation;

use super::etcd_user::{User, is_denied, put_of, range_of, start, told, txn_of};

const ROOT_PASSWORD: &str = "password-of-root";
const APP_PASSWORD: &str = "password-of-app";

const NO_USER: (Code, &str) = (Code::InvalidArgument, "etcdserver: user name is empty");
const INVALID_TOKEN: (Code, &str) = (Code::Unauthenticated, "etcdserver: invalid auth token");
const WRONG_PASSWORD: (Code, &str) = (
    Code::InvalidArgument,
    "etcdserver: authentication failed, invalid user ID or password",
);

/// The lowest bcrypt cost, because a debug build hashes slowly.
fn options(replicas: usize) -> Options {
    Options::new(replicas, 0).set("quorate.etcd.bcryptCost", 4)
}

fn permission(kind: Type, key: &'static str, range_end: &'static str) -> Permission {
    Permission {
        perm_type: kind.into(),
        key: key.into(),
        range_end: range_end.into(),
    }
}

/// Adds `root`, and `app`, which may write below `app/` and read below `shared/`. Then enables authentication.
async fn protect(admin: &User) {
    for (name, password) in [("root", ROOT_PASSWORD), ("app", APP_PASSWORD)] {
        auth!(
            admin,
            user_add(AuthUserAddRequest {
                name: name,
                password: password
            })
        )
        .unwrap();
        auth!(admin, role_add(AuthRoleAddRequest { name: name })).unwrap();
        auth!(
            admin,
            user_grant_role(AuthUserGrantRoleRequest {
                user: name,
                role: name
            })
        )
        .unwrap();
    }
    grant(admin, permission(Type::Readwrite, "app/", "app0")).await;
    grant(admin, permission(Type::Read, "shared/", "shared0")).await;
    auth!(admin, auth_enable(AuthEnableRequest {})).unwrap();
}

async fn grant(admin: &User, permission: Permission) {
    auth!(
        admin,
        role_grant_permission(AuthRoleGrantPermissionRequest {
            name: "app",
            perm: permission
        })
    )
    .unwrap();
}

/// Logs in as soon as the replica serves. It must accept the password at once.
async fn log_in(cluster: &Cluster, replica: usize, name: &str, password: &str) -> User {
    let anonymous = User::new(cluster, replica, "");
    let token = served(async || anonymous.log_in(name, password).await).await;
    User::new(cluster, replica, &token.unwrap())
}

/// Repeats a request while its replica is starting or has no leader.
async fn served<T>(request: impl AsyncFn() -> Result<T, Status>) -> Result<T, Status> {
    // tonic reports a connection that closes during a request as Unknown or Cancelled.
    let is_away = |error: &Status| {
        matches!(
            error.code(),
            Code::Unavailable | Code::Unknown | Code::Cancelled
        )
    };
    until("the replica serves", async || {
        Some(request().await).filter(|result| !result.as_ref().is_err_and(is_away))
    })
    .await
}

/// Runs a command with a token.
async fn cli(cluster: &Cluster, token: &str, args: &[&str]) -> Output {
    let commands = cluster.commands().with("QUORATE_TOKEN", token);
    commands.run(args).await.unwrap()
}

#[track_caller]
fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn a_user_has_its_ranges_on_every_replica_as_soon_as_they_change() {
    let (cluster, _) = start(options(3), false).await;
    let follower = cluster.follower().await;
    protect(&User::new(&cluster, follower, "")).await;
    let root = log_in(&cluster, follower, "root", ROOT_PASSWORD).await;
    let token = log_in(&cluster, follower, "app", APP_PASSWORD).await.token;
    root.grant(7).await.unwrap();
    root.put("shared/leased", 7).await.unwrap();

    for replica in 0..3 {
        let (app, anonymous) = (
            User::new(&cluster, replica, &token),
            User::new(&cluster, replica, ""),
        );
        assert_eq!(
            told(&anonymous.count("app/a", "").await.unwrap_err()),
            NO_USER
        );
        assert_eq!(told(&anonymous.put("app/a", 0).await.unwrap_err()), NO_USER);
        // Small requests take the fast path, and large ones do not.
        for bytes in [1, 100_000] {
            app.put_bytes("app/a", bytes).await.unwrap();
            is_denied(
                app.put_bytes("shared/a", bytes).await,
                "a put of a read-only key",
            );
        }
        assert_eq!(app.count("shared/", "shared0").await.unwrap(), 1);
        is_denied(app.count("app/", "shared0").await, "a range with a gap");
        is_denied(
            app.delete("shared/leased", "").await,
            "a delete of a read-only key",
        );
        let nested = |operation| txn_of(Operation::RequestTxn(txn_of(operation)));
        app.txn(nested(Operation::RequestPut(put_of("app/b", 0))))
            .await
            .unwrap();
        is_denied(
            app.txn(nested(Operation::RequestRange(range_of("other", ""))))
                .await,
            "a nested read",
        );
        assert_eq!(app.keys_of(7).await.unwrap(), 1);
        is_denied(app.put("app/a", 7).await, "a lease with read-only keys");
        is_denied(app.revoke(7).await, "revoking that lease");
        is_denied(app.keep_alive(7).await, "renewing that lease");
        is_denied(
            app.kv()
                .compact(app.by(api::CompactionRequest::default()))
                .await,
            "a compaction",
        );
        let list = async || {
            app.leases()
                .lease_leases(app.by(api::LeaseLeasesRequest {}))
                .await
        };
        list().await.unwrap();
        root.put("hidden", 7).await.unwrap();
        is_denied(list().await, "listing a lease with an unreadable key");
        root.delete("hidden", "").await.unwrap();
        until("the rejected put is logged", async || {
            let log = cluster.replica_log(replica);
            log.lines()
                .any(|it| it.contains("of user app at 127.") && it.contains("KV/Put"))
                .then_some(())
        })
        .await;
        assert!(
            app.lock("app/lock", 9)
                .await
                .unwrap_err()
                .message()
                .contains("lease not found")
        );
        let lock = app.lock("app/lock", 0).await.unwrap();
        assert_eq!(
            app.delete(str::from_utf8(&lock).unwrap(), "")
                .await
                .unwrap(),
            1
        );
        is_denied(app.lock("shared/lock", 0).await, "a lock on read-only keys");

        assert_eq!(
            auth!(app, user_get(AuthUserGetRequest { name: "app" }))
                .unwrap()
                .roles,
            ["app"]
        );
        assert_eq!(
            auth!(app, role_get(AuthRoleGetRequest { role: "app" }))
                .unwrap()
                .perm
                .len(),
            2
        );
        is_denied(
            auth!(app, user_get(AuthUserGetRequest { name: "root" })),
            "reading another user",
        );
        is_denied(
            auth!(app, role_get(AuthRoleGetRequest { role: "root" })),
            "reading another role",
        );

        grant(&root, permission(Type::Readwrite, "new", "")).await;
        assert_eq!(app.count("new", "").await.unwrap(), 0);
        assert_eq!(app.delete("new", "").await.unwrap(), 0);
        auth!(
            root,
            role_revoke_permission(AuthRoleRevokePermissionRequest {
                role: "app",
                key: "new"
            })
        )
        .unwrap();
        is_denied(app.count("new", "").await, "a read after the revocation");
        is_denied(app.put("new", 0).await, "a put after the revocation");
    }

    auth!(root, auth_disable(AuthDisableRequest {})).unwrap();
    for replica in 0..3 {
        User::new(&cluster, replica, "")
            .put("other", 0)
            .await
            .unwrap();
    }
    cluster.is_equal_everywhere().await;
}

#[tokio::test]
async fn a_login_outlives_failovers_but_not_its_password_and_neither_is_recorded() {
    const NEW_PASSWORD: &str = "next-password-of-app";
    const MISTYPED: &str = "mistyped-password";
    let mut options = options(3);
    options.variables.push((
        "QUORATE_LOG".into(),
        "info,quorate=debug,openraft=off".into(),
    ));
    let (mut cluster, _) = start(options, false).await;
    let leader = cluster.leader().await;
    protect(&User::new(&cluster, leader, "")).await;
    let root = log_in(&cluster, leader, "root", ROOT_PASSWORD).await.token;
    let first = log_in(&cluster, leader, "app", APP_PASSWORD).await.token;
    let put = async |cluster: &Cluster, replica, token: &str| {
        served(async || User::new(cluster, replica, token).put("app/a", 0).await).await
    };

    cluster.kill_replica(leader).await;
    put(&cluster, (leader + 1) % 3, &first).await.unwrap();
    for replica in [(leader + 1) % 3, (leader + 2) % 3] {
        cluster.kill_replica(replica).await;
    }
    (0..3).for_each(|replica| cluster.start_replica(replica));
    for replica in 0..3 {
        put(&cluster, replica, &first).await.unwrap();
        assert_eq!(
            told(&put(&cluster, replica, "").await.unwrap_err()),
            NO_USER
        );
    }

    let admin = User::new(&cluster, 0, &root);
    let is_logged_out = async |token: &str, password| {
        for replica in 0..3 {
            let user = User::new(&cluster, replica, token);
            assert_eq!(
                told(&user.count("app/a", "").await.unwrap_err()),
                INVALID_TOKEN
            );
            assert_eq!(
                told(&user.put("app/a", 0).await.unwrap_err()),
                INVALID_TOKEN
            );
            assert_eq!(
                told(&user.log_in("app", password).await.unwrap_err()),
                WRONG_PASSWORD
            );
        }
    };
    auth!(
        admin,
        user_change_password(AuthUserChangePasswordRequest {
            name: "app",
            password: NEW_PASSWORD
        })
    )
    .unwrap();
    is_logged_out(&first, APP_PASSWORD).await;
    let second = log_in(&cluster, 1, "app", NEW_PASSWORD).await.token;
    put(&cluster, 2, &second).await.unwrap();
    auth!(admin, user_delete(AuthUserDeleteRequest { name: "app" })).unwrap();
    is_logged_out(&second, NEW_PASSWORD).await;
    // A new user with the same name and password is another user.
    auth!(
        admin,
        user_add(AuthUserAddRequest {
            name: "app",
            password: NEW_PASSWORD
        })
    )
    .unwrap();
    is_logged_out(&second, MISTYPED).await;

    let audit = stdout(cli(&cluster, &root, &["audit", "-o", "json"]).await);
    for text in [
        "UserAdd app",
        "UserChangePassword app",
        "AuthEnable",
        "user root at 127.",
    ] {
        assert!(audit.contains(text), "{text} in {audit}");
    }
    let mut records = vec![
        audit,
        stdout(cli(&cluster, &root, &["events", "-o", "json"]).await),
    ];
    for replica in 0..3 {
        records.push(cluster.replica_log(replica));
        records.push(cluster.http(replica, "/metrics").await.unwrap());
    }
    // `$2a$` begins a bcrypt hash.
    for secret in [
        ROOT_PASSWORD,
        APP_PASSWORD,
        NEW_PASSWORD,
        MISTYPED,
        &root,
        &first,
        &second,
        "$2a$",
    ] {
        let mut lines = records.iter().flat_map(|record| record.lines());
        assert_eq!(lines.find(|line| line.contains(secret)), None);
    }
}

type Watch = Streaming<api::WatchResponse>;

async fn next(watch: &mut Watch) -> Result<api::WatchResponse, Status> {
    let message = timeout(PATIENCE, watch.message())
        .await
        .expect("the watch responds");
    message.map(|response| response.expect("the stream stays open"))
}

async fn watch(user: &User, key: &str, range_end: &str) -> Watch {
    let mut watch = user.open_watch(key, range_end, &[]).await.unwrap();
    let created = next(&mut watch).await.unwrap();
    assert!(created.created && !created.canceled, "{created:?}");
    watch
}

/// Asserts that the next response ends the watch, and has no event.
async fn is_canceled(watch: &mut Watch) {
    let response = next(watch).await.unwrap();
    assert!(
        response.canceled && response.events.is_empty(),
        "{response:?}"
    );
    assert!(
        response.cancel_reason.contains("permission denied"),
        "{response:?}"
    );
}

#[tokio::test]
async fn a_watch_ends_with_its_permission_and_shows_no_later_write() {
    let (cluster, _) = start(options(3), false).await;
    let watches = async |token: &str, key, range_end| {
        join_all(
            (0..3).map(async |at| watch(&User::new(&cluster, at, token), key, range_end).await),
        )
        .await
    };
    let mut anonymous = watches("", "shared/", "shared0").await;
    protect(&User::new(&cluster, 0, "")).await;
    let root = log_in(&cluster, 0, "root", ROOT_PASSWORD).await;
    let token = log_in(&cluster, 0, "app", APP_PASSWORD).await.token;
    let (mut own, mut shared) = (
        watches(&token, "app/", "app0").await,
        watches(&token, "shared/", "shared0").await,
    );
    root.put("shared/before", 0).await.unwrap();
    for replica in 0..3 {
        // After this code, a client that has a password logs in and resumes.
        assert_eq!(
            next(&mut anonymous[replica]).await.unwrap_err().code(),
            Code::Unavailable
        );
        assert_eq!(next(&mut shared[replica]).await.unwrap().events.len(), 1);
    }

    let (key, end) = ("shared/", "shared0");
    auth!(
        root,
        role_revoke_permission(AuthRoleRevokePermissionRequest {
            role: "app",
            key: key,
            range_end: end
        })
    )
    .unwrap();
    root.put("shared/after", 0).await.unwrap();
    root.put("app/before", 0).await.unwrap();
    for replica in 0..3 {
        is_canceled(&mut shared[replica]).await;
        assert_eq!(next(&mut own[replica]).await.unwrap().events.len(), 1);
        assert!(
            User::new(&cluster, replica, &token)
                .watch(key, end)
                .await
                .canceled
        );
    }

    auth!(root, user_delete(AuthUserDeleteRequest { name: "app" })).unwrap();
    root.put("app/after", 0).await.unwrap();
    for watch in &mut own {
        assert_eq!(told(&next(watch).await.unwrap_err()), INVALID_TOKEN);
    }
}

#[tokio::test]
async fn guessing_is_limited_and_locks_out_no_other_user() {
    const BURST: usize = 10;
    let (cluster, _) = start(options(1), false).await;
    let anonymous = User::new(&cluster, 0, "");
    let long = auth!(
        anonymous,
        user_add(AuthUserAddRequest {
            name: "long",
            password: "p".repeat(73)
        })
    );
    assert!(long.unwrap_err().message().contains("at most 72 bytes"));
    protect(&anonymous).await;
    let app = log_in(&cluster, 0, "app", APP_PASSWORD).await;
    for login in join_all((0..3 * BURST).map(|_| anonymous.log_in("app", APP_PASSWORD))).await {
        login.unwrap();
    }

    let began = Instant::now();
    let guesses = join_all(
        (0..20 * BURST).map(async |n| anonymous.log_in("app", &format!("guess-{n}")).await),
    )
    .await;
    let allowed = BURST + usize::try_from(began.elapsed().as_secs()).unwrap();
    let errors = guesses.into_iter().map(Result::unwrap_err);
    let (checked, limited): (Vec<_>, Vec<_>) =
        errors.partition(|error| told(error) == WRONG_PASSWORD);
    assert!(
        (BURST..=allowed).contains(&checked.len()),
        "{} of {allowed}",
        checked.len()
    );
    for error in limited {
        assert_eq!(
            told(&error),
            (Code::ResourceExhausted, "etcdserver: too many requests")
        );
    }

    anonymous.log_in("root", ROOT_PASSWORD).await.unwrap();
    app.put("app/a", 0).await.unwrap();
    until("the right password is accepted again", async || {
        anonymous.log_in("app", APP_PASSWORD).await.ok()
    })
    .await;
}
