//! `quorate migrate etcd` and other commands on clusters with etcd's authentication.

use std::process::Output;

use quorate_etcd::pb::authpb::{Permission, UserAddOptions, permission::Type};
use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::{Cluster, Options, run, start, until};
use tonic::{Code, Request, Status};

use super::client::{cluster, connection, put};
use super::snapshot::{save, save_with};
use api::auth_client::AuthClient;
use api::kv_client::KvClient;

const ROOT: &str = "root:root-password";
const APP: &str = "app:app-password";

/// A request with the token of `NAME:PASSWORD`, or without one if that is empty.
async fn from<T>(cluster: &Cluster, user: &str, message: T) -> Result<Request<T>, Status> {
    let mut request = Request::new(message);
    if let Some((name, password)) = user.split_once(':') {
        let (name, password) = (name.to_owned(), password.to_owned());
        let login = api::AuthenticateRequest { name, password };
        let token = auth(cluster).authenticate(login).await?.into_inner().token;
        let metadata = request.metadata_mut();
        metadata.insert("token", token.parse().unwrap());
    }
    Ok(request)
}

fn auth(cluster: &Cluster) -> AuthClient<tonic::transport::Channel> {
    AuthClient::new(connection(&cluster.etcd_endpoints()[0]))
}

/// Whether a key exists, according to a user.
async fn has(cluster: &Cluster, user: &str, key: &'static str) -> Result<bool, Status> {
    let range = api::RangeRequest {
        key: key.into(),
        ..Default::default()
    };
    let mut client = KvClient::new(connection(&cluster.etcd_endpoints()[0]));
    let response = client.range(from(cluster, user, range).await?).await?;
    Ok(response.get_ref().count == 1)
}

/// Adds `NAME:PASSWORD`, or `NAME` without a password, with a role.
async fn add_user(cluster: &Cluster, by: &str, user: &str, role: &str) {
    let (name, password) = user.split_once(':').unwrap_or((user, ""));
    let no_password = password.is_empty();
    let add = api::AuthUserAddRequest {
        name: name.to_owned(),
        password: password.to_owned(),
        options: Some(UserAddOptions { no_password }),
        ..Default::default()
    };
    let add = from(cluster, by, add).await.unwrap();
    auth(cluster).user_add(add).await.unwrap();
    let (user, role) = (name.to_owned(), role.to_owned());
    let grant = from(cluster, by, api::AuthUserGrantRoleRequest { user, role });
    let grant = grant.await.unwrap();
    auth(cluster).user_grant_role(grant).await.unwrap();
}

async fn enable(cluster: &Cluster) {
    let request = api::AuthEnableRequest {};
    auth(cluster).auth_enable(request).await.unwrap();
}

/// A cluster with two keys and three users. Authentication is not enabled yet.
async fn with_users(options: Options) -> Cluster {
    let cluster = Cluster::start(options.patient().set("quorate.etcd.bcryptCost", 4)).await;
    put(&cluster, "app/key", "1").await;
    put(&cluster, "secret", "2").await;
    let name = || "app".to_owned();
    let role = api::AuthRoleAddRequest { name: name() };
    auth(&cluster).role_add(role).await.unwrap();
    let perm = Some(Permission {
        perm_type: Type::Read.into(),
        key: "app/".into(),
        range_end: "app0".into(),
    });
    let grant = api::AuthRoleGrantPermissionRequest { name: name(), perm };
    auth(&cluster).role_grant_permission(grant).await.unwrap();
    add_user(&cluster, "", ROOT, "root").await;
    add_user(&cluster, "", APP, "app").await;
    add_user(&cluster, "", "certified", "app").await;
    cluster
}

async fn protected() -> Cluster {
    let cluster = with_users(Options::new(1, 0)).await;
    enable(&cluster).await;
    cluster
}

async fn assert_closed(cluster: &Cluster) {
    let error = has(cluster, "", "secret").await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: user name is empty");
}

/// Asserts that a cluster has the keys and access rules of [`protected`].
async fn assert_protected(cluster: &Cluster) {
    assert_closed(cluster).await;
    assert!(has(cluster, ROOT, "secret").await.unwrap());
    assert!(has(cluster, APP, "app/key").await.unwrap());
    let denied = has(cluster, APP, "secret").await.unwrap_err();
    assert_eq!(denied.code(), Code::PermissionDenied);
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, text: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(code) && error.contains(text),
        "{output:?}"
    );
    assert!(!error.contains("root-password"), "{error}");
}

async fn assert_no_tokens(cluster: &Cluster) {
    let tokens = cluster.json(&["tokens", "list", "--user", ROOT]).await;
    assert!(!tokens.to_string().contains("migrate-etcd"), "{tokens}");
}

#[tokio::test]
async fn users_move_with_the_keys_and_come_back() {
    let options = Options::new(1, 0).set("quorate.etcd.tokenLifetime", "2s");
    let (old, new, back) = tokio::join!(with_users(options), cluster(1), cluster(1));
    enable(&old).await;
    let source = old.etcd_endpoints().join(",");
    let copy = ["migrate", "etcd", "--from", &source, "--until-equal"];
    assert_fails(&new.cli(&copy).await, 1, "--etcd-user");
    let as_user = |user| [&copy[..], &["--etcd-user", user]].concat();
    assert_fails(&new.cli(&as_user(APP)).await, 1, "the role root");
    assert_fails(
        &new.cli(&as_user("root:wrong")).await,
        1,
        "cannot log in as root",
    );
    // The copy waits 3 s for writes, so its login expires.
    let moved = new.json(&as_user(ROOT)).await;
    let found = ["keys", "users", "roles", "users_without_password"].map(|it| &moved[it]);
    assert_eq!(found, [2, 3, 1, 1]);
    assert_eq!(moved["auth"], "enabled");
    assert_protected(&new).await;
    assert_no_tokens(&new).await;

    add_user(&back, "", "other:other-password", "root").await;
    let target = back.etcd_endpoints().join(",");
    let copy = [
        "migrate",
        "etcd",
        "--to",
        &target,
        "--until-equal",
        "--user",
        ROOT,
    ];
    assert_fails(&new.cli(&copy).await, 2, "--etcd-user");
    let copy = [&copy[..], &["--etcd-user", ROOT]].concat();
    assert_fails(&new.cli(&copy).await, 1, "--replace");
    let moved = new.json(&[&copy[..], &["--replace"]].concat()).await;
    assert_eq!(moved["auth"], "enabled");
    assert_protected(&back).await;
    assert!(has(&back, "other:other-password", "secret").await.is_err());
}

#[tokio::test]
async fn a_file_is_imported_with_its_users_and_no_password() {
    let (old, new, open) = tokio::join!(protected(), cluster(1), cluster(1));
    let request = from(&old, ROOT, api::SnapshotRequest {}).await.unwrap();
    let file = save_with(&old, 0, request).await;
    let import = ["migrate", "etcd", "--from-file", &file];
    let output = new.cli(&import).await;
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("3 users and 1 role are equal"), "{output:?}");
    assert!(text.contains("authentication is enabled"), "{text}");
    assert_protected(&new).await;
    assert_no_tokens(&new).await;

    let skipped = open.json(&[&import[..], &["--skip-auth"]].concat()).await;
    assert_eq!(skipped["auth"], "skipped");
    assert!(has(&open, "", "secret").await.unwrap());
}

#[tokio::test]
async fn a_copy_never_disables_the_targets_authentication() {
    let (old, plain, new) = tokio::join!(with_users(Options::new(1, 0)), cluster(1), cluster(1));
    add_user(&new, "", ROOT, "root").await;
    enable(&new).await;
    let import = [
        "migrate",
        "etcd",
        "--user",
        ROOT,
        "--replace",
        "--from-file",
    ];
    let file = save(&old, 0).await;
    let rejected = new.cli(&[&import[..], &[&file]].concat()).await;
    assert_fails(&rejected, 1, "would disable it");

    put(&plain, "secret", "1").await;
    let file = save(&plain, 0).await;
    let copied = new.json(&[&import[..], &[&file]].concat()).await;
    assert_eq!(copied["auth"], "unchanged");
    assert_closed(&new).await;
    assert!(has(&new, ROOT, "secret").await.unwrap());
}

#[tokio::test]
async fn a_killed_copy_stays_protected_and_is_abandoned_or_resumed_with_its_token() {
    let (old, new) = tokio::join!(protected(), cluster(1));
    let (source, target) = (old.etcd_endpoints().join(","), new.endpoints().join(","));
    let copy = ["migrate", "etcd", "--from", &source, "--etcd-user", ROOT];
    let log = new.folder().join("migration.log");
    let args = [&copy[..], &["--endpoints", &target]].concat();
    let copying = start(
        &args.into_iter().map(str::to_owned).collect::<Vec<_>>(),
        &log,
    );
    let logged = until("the keys are copied", async || {
        let open = has(&new, "", "secret").await;
        assert!(
            !open.is_ok_and(|exists| exists),
            "a key can be read without a user"
        );
        let logged = std::fs::read_to_string(&log).ok();
        logged.filter(|text| text.contains("mirroring changes"))
    })
    .await;
    add_user(&old, ROOT, "late:late-password", "app").await;
    until("a new user is mirrored", async || {
        has(&new, "late:late-password", "app/key").await.ok()
    })
    .await;
    drop(copying);
    assert_closed(&new).await;

    let (_, rest) = logged.split_once("--token-file ").unwrap();
    let (file, _) = rest.split_once('`').unwrap();
    let abandon = ["migrate", "etcd", "--abandon"];
    assert_fails(&new.cli(&abandon).await, 1, "--user");
    let token = ["--token-file", file];
    new.json(&[&abandon[..], &token].concat()).await;
    assert_closed(&new).await;
    assert!(!has(&new, ROOT, "secret").await.unwrap());

    // Deleting the keys took a revision.
    let write = api::PutRequest {
        key: "later".into(),
        ..Default::default()
    };
    let mut client = KvClient::new(connection(&source));
    client
        .put(from(&old, ROOT, write).await.unwrap())
        .await
        .unwrap();
    new.json(&[&copy[..], &token, &["--until-equal"]].concat())
        .await;
    std::fs::remove_file(file).unwrap();
    assert_protected(&new).await;
    assert_no_tokens(&new).await;
}

#[tokio::test]
async fn commands_log_in_as_a_user() {
    let cluster = protected().await;
    let backup = cluster.folder().join("backup").display().to_string();
    for command in [
        &["status"][..],
        &["keys"],
        &["doctor"],
        &["snapshot", "save", &backup],
    ] {
        assert_fails(&cluster.cli(command).await, 1, "--user");
        let wrong = [command, &["--user", "root:wrong"]].concat();
        assert_fails(&cluster.cli(&wrong).await, 1, "cannot log in as root");
        cluster.json(&[command, &["--user", ROOT]].concat()).await;
    }
    assert_fails(
        &cluster.cli(&["status", "--user", APP]).await,
        1,
        "role root",
    );
    assert_fails(
        &cluster.cli(&["status", "--user", "app"]).await,
        2,
        "QUORATE_PASSWORD",
    );

    let file = cluster.folder().join("password").display().to_string();
    std::fs::write(&file, "app-password\n").unwrap();
    let caller = cluster
        .json(&["whoami", "--user", "app", "--password-file", &file])
        .await;
    assert_eq!(caller["etcd_roles"], serde_json::json!(["app"]));

    let variables = [
        ("QUORATE_ENDPOINTS", cluster.endpoints().join(",")),
        ("QUORATE_USER", "app".to_owned()),
        ("QUORATE_PASSWORD", "app-password".to_owned()),
    ];
    let listed = run(&["keys", "list", "app/"], &variables).await;
    assert!(
        String::from_utf8_lossy(&listed.stdout).contains("app/key"),
        "{listed:?}"
    );
    for value in [ROOT.to_owned(), format!("{ROOT}\r")] {
        let help = run(&["status", "--help"], &[("QUORATE_USER", value)]).await;
        let help = String::from_utf8_lossy(&help.stdout);
        assert!(
            help.contains("--user") && !help.contains("root-password"),
            "{help}"
        );
    }
}
