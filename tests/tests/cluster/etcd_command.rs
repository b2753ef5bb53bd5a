//! Replicas that are started with etcd's command line.

use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::{http_at, run, start, until};

use api::cluster_client::ClusterClient;
use api::kv_client::KvClient;

use crate::etcd_members::{Members, NAMES};

#[tokio::test]
async fn one_member_starts_alone_and_passes_etcds_health_checks() {
    let members = Members::new(1);
    let mut process = members.start(0, "--quota-backend-bytes 1000");
    members.put(0, "kept").await;
    for port in [2379, 4001, 2381] {
        for path in [
            "/health",
            "/health?exclude=NOSPACE&serializable=true",
            "/livez",
            "/readyz",
            "/metrics",
        ] {
            let response = http_at((members.hosts[0], port).into(), path)
                .await
                .unwrap();
            assert!(
                response.starts_with("HTTP/1.1 200"),
                "{port}{path}: {response}"
            );
        }
    }
    let large = api::PutRequest {
        key: "large".into(),
        value: vec![0; 2000].into(),
        ..Default::default()
    };
    let mut client = KvClient::new(members.channel(0));
    let rejected = until("the quota applies", async || {
        let delete = api::DeleteRangeRequest {
            key: "large".into(),
            ..Default::default()
        };
        client.delete_range(delete).await.ok()?;
        client.put(large.clone()).await.err()
    })
    .await;
    assert_eq!(
        rejected.message(),
        "etcdserver: mvcc: database space exceeded"
    );

    process.kill().await.unwrap();
    let log = std::fs::read_to_string(process.log_path()).unwrap();
    assert!(
        log.contains("without effect in Quorate: --snapshot-count"),
        "{log}"
    );
    let _process = members.start(0, "");
    assert!(members.has(0, "kept").await);
}

#[tokio::test]
async fn three_members_form_one_cluster_and_never_a_second_one() {
    let members = Members::new(3);
    let mut processes = [0, 1, 2].map(|member| members.start(member, ""));
    for (member, key) in NAMES.into_iter().enumerate() {
        members.put(member, key).await;
    }
    let mut cluster = ClusterClient::new(members.channel(1));
    until("the members are listed by their names", async || {
        let listed = cluster
            .member_list(api::MemberListRequest::default())
            .await
            .ok()?;
        let mut names: Vec<_> = listed
            .into_inner()
            .members
            .into_iter()
            .map(|member| member.name)
            .collect();
        // The list is ordered by ID, which is a hash.
        names.sort();
        (names == NAMES).then_some(())
    })
    .await;

    // The member that bootstrapped loses its disk.
    processes[0].kill().await.unwrap();
    std::fs::remove_dir_all(members.data_dir(0)).unwrap();
    members.put(1, "meanwhile").await;
    processes[0] = members.start(0, "");
    members.reports(0, "already exists").await;
    members.cli(1, &["member", "remove", "1"]).await;
    let address = format!("{}:2380={}", members.hosts[0], members.client(0));
    members.cli(1, &["member", "add", &address]).await;
    assert!(members.has(0, "meanwhile").await);

    // A majority loses its disks while the member with the data is down.
    for process in &mut processes {
        process.kill().await.unwrap();
    }
    for member in [0, 1] {
        std::fs::remove_dir_all(members.data_dir(member)).unwrap();
        processes[member] = members.start(member, "");
    }
    members
        .reports(
            0,
            &format!("waiting for the member at {}:2380", members.hosts[2]),
        )
        .await;
    processes[2] = members.start(2, "");
    members.reports(0, "already exists").await;
}

#[tokio::test]
async fn members_with_different_tokens_form_no_cluster() {
    let members = Members::new(2);
    let _first = members.start(0, "--initial-cluster-token one");
    let _second = members.start(1, "--initial-cluster-token two");
    members.reports(0, "has another initial cluster").await;
}

#[tokio::test]
async fn a_directory_with_a_damaged_etcd_database_is_left_unchanged() {
    let members = Members::new(1);
    let snap = members.data_dir(0).join("member/snap");
    std::fs::create_dir_all(&snap).unwrap();
    std::fs::write(snap.join("db"), "data").unwrap();
    let command = members.command(0, "");
    let output = run(&command.iter().map(String::as_str).collect::<Vec<_>>(), &[]).await;
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        error.contains("contains etcd's data, which Quorate has not changed"),
        "{error}"
    );
    assert_eq!(std::fs::read(snap.join("db")).unwrap(), b"data");
    assert_eq!(std::fs::read_dir(members.data_dir(0)).unwrap().count(), 1);
}

#[tokio::test]
async fn the_printed_settings_start_the_same_replica() {
    let members = Members::new(1);
    let link = members.directory.path().join("etcd");
    std::os::unix::fs::symlink(quorate_local_cluster::binary(), &link).unwrap();
    let mut etcd = std::process::Command::new(link);
    let printed = etcd
        .env_clear()
        .args(&members.command(0, "--print-settings")[1..])
        .output()
        .unwrap();
    assert!(printed.status.success(), "{printed:?}");
    assert!(!members.data_dir(0).exists());
    let file = members.directory.path().join("quorate.yaml");
    std::fs::write(&file, printed.stdout).unwrap();
    let args = ["server".to_owned(), format!("--config={}", file.display())];
    let _process = start(&args, &file.with_extension("log"));
    members.put(0, "key").await;
    members.cli(0, &["status"]).await;
}

#[tokio::test]
async fn force_new_cluster_acts_once() {
    let members = Members::new(3);
    let mut processes: Vec<_> = (0..3).map(|member| members.start(member, "")).collect();
    members.put(0, "before").await;
    assert!(members.has(0, "before").await);
    for process in &mut processes {
        process.kill().await.unwrap();
    }
    let mut ids = Vec::new();
    for key in ["first", "second"] {
        let mut survivor = members.start(0, "--force-new-cluster");
        members.put(0, key).await;
        assert!(members.has(0, "before").await && members.has(0, "first").await);
        let status = members.cli(0, &["status"]).await;
        assert_eq!(status["replicas"].as_array().unwrap().len(), 1);
        ids.push(status["cluster_id"].as_str().unwrap().to_owned());
        survivor.kill().await.unwrap();
    }
    assert_eq!(ids[0], ids[1]);
}

#[tokio::test]
async fn compaction_by_revision_keeps_that_many_revisions() {
    let members = Members::new(1);
    let flags = "--auto-compaction-mode revision --auto-compaction-retention 10";
    let _process = members.start(0, flags);
    for _ in 0..50 {
        members.put(0, "k").await;
    }
    let client = KvClient::new(members.channel(0));
    let read = async |revision| {
        let range = api::RangeRequest {
            key: "k".into(),
            revision,
            ..Default::default()
        };
        client.clone().range(range).await
    };
    let latest = read(0).await.unwrap().into_inner().header.unwrap().revision;
    let error = until("history is compacted", async || {
        read(latest - 11).await.err()
    })
    .await;
    assert!(error.message().contains("compacted"), "{error}");
    read(latest - 10).await.unwrap();
}

#[tokio::test]
async fn members_are_restored_with_their_own_flags() {
    let members = Members::new(3);
    let target = members.directory.path().join("backup");
    let setting = format!("--set quorate.snapshot.target={}", target.display());
    let start_all = || (0..3).map(|it| members.start(it, &setting)).collect();
    let mut processes: Vec<_> = start_all();
    members.put(0, "kept").await;
    until("the backup is current", async || {
        let backup = &members.cli(0, &["status", "--serving"]).await["backup"];
        (backup["lag_ms"] == 0 && backup["problem"] == "").then_some(())
    })
    .await;
    for process in &mut processes {
        process.kill().await.unwrap();
    }
    for member in 0..3 {
        std::fs::remove_dir_all(members.data_dir(member)).unwrap();
        let flags = members.command(member, &setting);
        let flags = flags[1..].iter().map(String::as_str);
        let restore = ["snapshot", "restore", "--etcd-flags"].into_iter();
        let output = run(&restore.chain(flags).collect::<Vec<_>>(), &[]).await;
        assert!(output.status.success(), "{output:?}");
    }
    let _processes: Vec<_> = start_all();
    for member in 0..3 {
        assert!(members.has(member, "kept").await);
    }
    members.cli(0, &["check", "--full"]).await;
}
