//! `quorate keys`: sizes, writers, watchers, leases and single keys, and what each role learns of them.

use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::{Cluster, Options, until};
use serde_json::{Value, json};

use crate::etcd_user::{User, start};

/// The output of `quorate keys` with a token, or its error.
async fn keys_as(cluster: &Cluster, token: &str, args: &[&str]) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, token).unwrap();
    let own = ["--token-file", file.path().to_str().unwrap(), "keys"];
    let output = cluster.cli(&[&own[..], args].concat()).await;
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).unwrap()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

async fn json_as(cluster: &Cluster, token: &str, args: &[&str]) -> Value {
    let text = keys_as(cluster, token, &[args, &["-o", "json"]].concat()).await;
    serde_json::from_str(&text.unwrap()).unwrap()
}

/// One field of each item of a list.
pub fn column(list: &Value, field: &str) -> Value {
    list.as_array()
        .unwrap()
        .iter()
        .map(|item| item[field].clone())
        .collect()
}

pub async fn put(user: &User, key: &[u8], value: &[u8]) {
    let request = api::PutRequest {
        key: key.to_vec().into(),
        value: value.to_vec().into(),
        ..Default::default()
    };
    user.kv().put(user.by(request)).await.unwrap();
}

/// Opens a watch of a prefix that ends with a slash. It lasts until the result is dropped.
async fn watch(user: &User, prefix: &str) -> tonic::Streaming<api::WatchResponse> {
    let create = api::WatchCreateRequest {
        key: prefix.to_owned().into(),
        range_end: format!("{}0", prefix.trim_end_matches('/')).into(),
        ..Default::default()
    };
    let request_union = Some(api::watch_request::RequestUnion::CreateRequest(create));
    let requests = futures::stream::iter([api::WatchRequest { request_union }]);
    let mut client = api::watch_client::WatchClient::new(user.channel.clone());
    let mut responses = client.watch(user.by(requests)).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    responses
}

#[tokio::test]
async fn sizes_and_growth_are_exact_and_any_key_stays_text() {
    let (cluster, token) = start(Options::new(1, 0), false).await;
    let user = User::new(&cluster, 0, &token);
    let json = async |args: &[&str]| json_as(&cluster, &token, args).await;
    for key in ["app/big/a", "app/big/b", "app/log/1"] {
        put(&user, key.as_bytes(), &[b'v'; 91]).await;
    }
    assert_eq!(
        column(&json(&[]).await["prefixes"], "bytes"),
        json!([200, 100])
    );
    put(&user, b"app/log/2", b"v").await;
    let usage = json(&["usage", "app/"]).await;
    assert_eq!(
        column(&usage["prefixes"], "prefix"),
        json!(["app/big/", "app/log/"])
    );
    assert_eq!(column(&usage["prefixes"], "bytes_growth"), json!([0, 10]));

    put(&user, b"app/log/2", b"second").await;
    user.delete("app/log/2", "").await.unwrap();
    put(&user, b"app/log/2", b"third").await;
    let shown = json(&["show", "app/log/2"]).await;
    assert_eq!(
        column(&shown["revisions"], "value_bytes"),
        json!([5, 0, 6, 1])
    );
    assert_eq!(
        (&shown["revisions"][1]["is_deletion"], &shown["value"]),
        (&json!(true), &Value::Null)
    );
    let earlier = shown["revisions"][2]["mod_revision"].to_string();
    assert_eq!(
        json(&["show", "app/log/2", "--value", "--revision", &earlier]).await["value"],
        "second"
    );

    put(
        &user,
        b"odd/\x1b[2J\xff\\<b>",
        &b"\x1b]0;x\x07".repeat(100_000),
    )
    .await;
    put(&user, &[&b"odd/"[..], &[b'k'; 100_000]].concat(), b"").await;
    let odd = r"odd/\x1b[2J\xff\\<b>";
    for args in [
        &["list", "odd/"][..],
        &["show", odd, "--value"],
        &["writers"],
        &[],
    ] {
        let text = keys_as(&cluster, &token, args).await.unwrap();
        assert!(
            !text.contains(['\x1b', '\x07']) && text.len() < 300_000,
            "{args:?}"
        );
    }
    assert_eq!(json(&["show", odd, "--value"]).await["is_value_cut"], true);
    let first = json(&["list", "odd/", "--limit", "1"]).await;
    assert_eq!(column(&first["entries"], "name"), json!([odd[4..]]));
    let second = json(&["list", "odd/", "--from", first["next"].as_str().unwrap()]).await;
    assert_eq!(
        (column(&second["entries"], "name"), &second["next"]),
        (json!(["k".repeat(256)]), &json!(""))
    );
    for (args, problem) in [
        (["show", "absent"], "does not exist"),
        (["list", r"a\b"], "invalid escape"),
    ] {
        assert!(
            keys_as(&cluster, &token, &args)
                .await
                .unwrap_err()
                .contains(problem)
        );
    }
}

#[tokio::test]
async fn clients_of_all_replicas_are_named_and_a_bound_role_learns_only_of_its_prefix() {
    let (mut cluster, operator) = start(Options::new(3, 0), true).await;
    let request = quorate_rpc::proto::quorate::admin::CreateTokenRequest {
        name: "tenant".to_owned(),
        role: "writer".to_owned(),
        expires_seconds: 3600,
        key_prefixes: vec!["own/".to_owned()],
    };
    let mut admin =
        quorate_rpc::proto::quorate::admin::admin_client::AdminClient::new(cluster.plain(0).await);
    let tenant = admin
        .create_token(crate::access::by(&operator, request))
        .await
        .unwrap()
        .into_inner()
        .secret;
    let leader = User::new(&cluster, 0, &operator).leader().await;
    let own = User::new(&cluster, (leader + 1) % 3, &tenant);
    let other = User::new(&cluster, (leader + 2) % 3, &operator);
    // The last is too large for the fast path.
    for bytes in [1, 1, 1, 1, 1, 1, 1, 1, 1, 100_000] {
        own.put_bytes("own/a", bytes).await.unwrap();
    }
    other.put_bytes("secret/a", 1).await.unwrap();
    other.grant(0x5ec).await.unwrap();
    other.lock("secret/lock", 0x5ec).await.unwrap();
    for lease in [9, 8] {
        own.grant(lease).await.unwrap();
        own.put(&format!("own/lock/{lease}"), lease).await.unwrap();
    }
    let _slow = watch(&other, "secret/").await;
    let watching = watch(&own, "own/").await;

    let all = json_as(&cluster, &operator, &["writers"]).await;
    assert!(
        all["clients"][0]["client"]
            .as_str()
            .unwrap()
            .starts_with("token tenant at 127."),
        "{all}"
    );
    assert_eq!(
        (&all["clients"][0]["writes"], &all["watches"]),
        (&json!(12), &json!(2))
    );
    assert_eq!(
        (&all["writers"][0]["prefix"], &all["writers"][0]["writes"]),
        (&json!("own/"), &json!(10))
    );
    let lock = &json_as(&cluster, &operator, &["locks"]).await["locks"][0];
    assert_eq!(
        (&lock["name"], &lock["holder"]["id"]),
        (&json!("own/lock"), &json!("9"))
    );
    assert_eq!(column(&lock["waiters"], "id"), json!(["8"]));
    assert!(
        lock["holder"]["client"]
            .as_str()
            .unwrap()
            .starts_with("token tenant"),
        "{lock}"
    );

    for command in ["usage", "writers", "watchers", "leases", "locks", "list"] {
        let text = json_as(&cluster, &tenant, &[command]).await.to_string();
        assert!(text.contains("own/"), "{command}: {text}");
        assert!(
            ["secret", "5ec", "token"]
                .iter()
                .all(|it| !text.contains(it)),
            "{command}: {text}"
        );
        let error = keys_as(&cluster, &tenant, &[command, "secret/"])
            .await
            .unwrap_err();
        assert!(error.contains("only keys with the prefix own/"), "{error}");
    }
    let usage = json_as(&cluster, &tenant, &[]).await;
    assert_eq!(
        (&usage["total"]["keys"], &usage["store"]),
        (&json!(3), &Value::Null)
    );
    assert_eq!(
        json_as(&cluster, &tenant, &["watchers"]).await["watches"],
        1
    );
    for key in ["secret/a", "own"] {
        assert!(
            keys_as(&cluster, &tenant, &["show", key, "--value"])
                .await
                .unwrap_err()
                .contains("only keys")
        );
    }

    drop(watching);
    let slow = until(
        "the watcher that does not read lags, and the closed one is gone",
        async || {
            other.put_bytes("secret/a", 1 << 20).await.unwrap();
            let activity = json_as(&cluster, &operator, &["watchers"]).await;
            let first = activity["watchers"][0].clone();
            (activity["watches"] == 1 && first["lag_revisions"].as_u64() > Some(1)).then_some(first)
        },
    )
    .await;
    assert_eq!(
        (&slow["key"], &slow["kind"]),
        (&json!("secret/"), &json!("prefix"))
    );

    cluster.kill_replica(leader).await;
    let partial = json_as(&cluster, &operator, &["writers"]).await;
    assert_eq!(partial["missing_replicas"], json!([leader + 1]));
    assert_eq!(
        json_as(&cluster, &operator, &["locks"]).await["locks_total"],
        2
    );
}

#[tokio::test]
async fn the_rows_of_usage_add_up_and_the_largest_keys_are_listed() {
    let (cluster, token) = start(Options::new(1, 0), false).await;
    let user = User::new(&cluster, 0, &token);
    let usage = async |prefix: &str| json_as(&cluster, &token, &[prefix]).await;
    let keys = (0..60).map(|n| (format!("service:{n}:user:1"), 1000));
    let others = [("app/large", 20_000), ("app/a/b", 1), ("flat", 5000)];
    for (key, bytes) in keys.chain(others.map(|(key, bytes)| (key.to_owned(), bytes))) {
        put(&user, key.as_bytes(), &vec![b'v'; bytes]).await;
    }
    for prefix in ["", "app/", "service:", "se"] {
        let usage = usage(prefix).await;
        let [prefixes, direct] = ["prefixes", "direct"].map(|it| usage[it].as_array().unwrap());
        for field in ["keys", "bytes"] {
            let rows = prefixes.iter().chain(direct).chain([&usage["rest"]]);
            let sum: u64 = rows.filter_map(|row| row[field].as_u64()).sum();
            assert_eq!(usage["total"][field], sum, "{prefix}: {usage}");
        }
    }
    let all = usage("").await;
    assert_eq!(
        column(&all["prefixes"], "prefix"),
        json!(["service:", "app/"])
    );
    assert_eq!(column(&all["direct"], "bytes"), json!([5004]));
    assert_eq!(
        (&all["largest_keys"][0], &all["largest_keys"][1]["key"]),
        (
            &json!({"key": "app/large", "is_key_cut": false, "bytes": 20_009}),
            &json!("flat")
        )
    );
    assert_eq!(usage("service:").await["rest"]["keys"], 10);
    let text = keys_as(&cluster, &token, &["app/"]).await.unwrap();
    let first = text.lines().find(|line| line.contains('%')).unwrap();
    assert!(
        first.contains("(keys directly below app/)") && first.contains("100.0 %"),
        "{text}"
    );
}

#[tokio::test]
async fn a_write_that_finds_no_leader_is_not_counted() {
    let (mut cluster, token) = start(Options::new(3, 0), false).await;
    let leader = cluster.leader().await;
    let user = User::new(&cluster, leader, &token);
    user.put_bytes("done/a", 1).await.unwrap();
    for follower in [1, 2] {
        cluster.kill_replica((leader + follower) % 3).await;
    }
    // The second is too large for the fast path.
    let attempts = [1, 100_000].map(async |bytes| {
        let mut request = user.by(api::PutRequest {
            key: "retried/a".into(),
            value: vec![0; bytes].into(),
            ..Default::default()
        });
        request.set_timeout(std::time::Duration::from_secs(2));
        user.kv().put(request).await.unwrap_err();
    });
    futures::future::join_all(attempts).await;
    let activity = json_as(&cluster, &token, &["writers"]).await;
    let prefixes = column(&activity["writers"], "prefix").to_string();
    assert!(
        prefixes.contains("done/") && !prefixes.contains("retried/"),
        "{activity}"
    );
}
