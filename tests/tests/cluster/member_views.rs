//! Both APIs change the same members, and every tool shows the same cluster.

use std::time::Duration;

use quorate_tests::cluster::{Cluster, Options, Process, Relay, Signal, curl, run, start, until};
use serde_json::Value;

use crate::etcd_cluster::Admin;
use crate::etcd_members::Members;
use crate::etcd_port::connection;
use crate::folders::server_args;
use crate::member_apply::{actions, apply};
use crate::{etcd_user, network};

/// A command's exit code, and its output as JSON.
async fn ask(endpoint: &str, command: &str) -> (Option<i32>, Value) {
    let args = Vec::from_iter(command.split(' ').chain(["-o", "json"]));
    let output = run(&args, &[("QUORATE_ENDPOINTS", endpoint.to_owned())]).await;
    (
        output.status.code(),
        serde_json::from_slice(&output.stdout).unwrap_or_default(),
    )
}

/// Waits until all views have members in these phases, and agree on whether an operator must act.
async fn all_show(cluster: &Cluster, phases: &[&str], needs_action: bool) {
    let address = cluster.ports(0).client;
    let endpoint = address.to_string();
    let summary = |members: &Value| {
        let phase = |it: &Value| match it["moving_to"].as_str().unwrap_or_default() {
            "" => it["phase"].as_str().unwrap().to_owned(),
            _ => "moving".to_owned(),
        };
        Some(Vec::from_iter(members.as_array()?.iter().map(phase)))
    };
    until(&format!("all views show {phases:?}"), async || {
        let (code, status) = ask(&endpoint, "status").await;
        let (_, listed) = ask(&endpoint, "member list").await;
        let (_, doctor) = ask(&endpoint, "doctor").await;
        let (_, console) = curl(address, "GET /api/v1/replicas", "").await;
        let in_etcd = Admin(connection(cluster, 0)).list().await;
        let findings = doctor["cluster"]["findings"].as_array()?;
        let verdicts = [
            code != Some(0),
            findings.iter().any(|it| it["check"] == "replicas"),
            console["verdict"]["severity"] != "ok",
        ];
        let views = [
            summary(&status["replicas"])?,
            summary(&listed)?,
            summary(&console["replicas"])?,
        ];
        println!("{views:?} {verdicts:?} {}", status["attention"]);
        let agree = views.iter().all(|it| it == phases) && in_etcd.len() == phases.len();
        (agree && verdicts == [needs_action; 3]).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_change_begins_in_one_api_and_ends_in_the_other() {
    let (cluster, _) = etcd_user::start(Options::new(1, 0), false).await;
    let (etcd, ports) = (Admin(connection(&cluster, 0)), cluster.ports(1));
    let (url, member) = (
        format!("http://{}", ports.peer),
        format!("{}={}", ports.peer, ports.client),
    );
    let elsewhere = format!("http://{}", cluster.ports(2).peer);
    let (mut spare, mut id) = (None::<Process>, 0);
    let steps = [
        ("etcd add", "announced", true),
        ("alarm", "announced", true),
        ("remove", "", false),
        ("etcd add learner", "announced", true),
        ("start", "learner", false),
        ("promote", "voter", false),
        ("etcd update", "moving", true),
        ("update", "voter", false),
        ("etcd update", "moving", true),
        ("apply", "voter", false),
        ("etcd remove", "", false),
        ("start", "", false),
        ("add --learner", "learner", false),
        ("etcd promote", "voter", false),
    ];
    for (number, (step, phase, needs_action)) in steps.into_iter().enumerate() {
        println!("{step}");
        let node = id.to_string();
        match step {
            "etcd add" | "etcd add learner" => {
                id = etcd.add(&url, step != "etcd add").await.unwrap().id
            }
            "etcd update" => etcd.update(id, &elsewhere).await.unwrap(),
            "etcd promote" => etcd.promote(id).await.unwrap(),
            "etcd remove" => etcd.remove(id).await.unwrap(),
            "remove" | "promote" => drop(cluster.json(&["member", step, &node]).await),
            "update" => drop(cluster.json(&["member", step, &node, &member]).await),
            "apply" => assert_eq!(actions(&apply(&cluster, &[0, 1], &[]).await), ["update"]),
            "add --learner" => {
                let added = cluster.json(&["member", "add", &member, "--learner"]).await;
                id = added["node_id"].as_u64().unwrap();
            }
            "alarm" => {
                let is_raised = async || {
                    cluster
                        .http(0, "/readyz")
                        .await
                        .filter(|it| it.contains("member-pending"))
                };
                until("the alarm is raised", is_raised).await;
            }
            _ => {
                if let Some(mut old) = spare.take() {
                    old.kill().await.unwrap();
                }
                let directory = cluster.folder().join(format!("spare-{number}"));
                let mut args = server_args(&directory, &ports);
                args.push(format!(
                    "--set=quorate.objectStore.url={}",
                    cluster.object_store().display()
                ));
                args.extend(
                    ["electionMin=1800ms", "electionMax=2400ms"]
                        .map(|it| format!("--set=quorate.raft.{it}")),
                );
                spare = Some(start(&args, &directory.with_extension("log")));
                until("it listens", async || {
                    tokio::net::TcpStream::connect(ports.peer).await.ok()
                })
                .await;
            }
        }
        let phases = Vec::from_iter(["voter", phase].into_iter().filter(|it| !it.is_empty()));
        all_show(&cluster, &phases, needs_action).await;
        if phase == "voter" {
            assert!(
                etcd.list()
                    .await
                    .iter()
                    .any(|it| it.peer_ur_ls == [url.as_str()])
            );
        }
    }
}

#[tokio::test]
async fn a_replica_is_ready_once_it_votes_even_if_member_add_is_killed() {
    let (cluster, _) = etcd_user::start(Options::new(1, 0), false).await;
    let (ports, directory) = (cluster.ports(1), cluster.folder().join("spare"));
    // The distance leaves time between the addition and the promotion.
    let peer = cluster.ports(2).peer;
    let relay = Relay::start(peer, ports.peer, Duration::from_millis(400)).await;
    let mut args = server_args(&directory, &ports);
    args.push(format!("--set=quorate.advertise.peer={peer}"));
    let _spare = start(&args, &directory.with_extension("log"));
    until("it listens", async || {
        tokio::net::TcpStream::connect(ports.peer).await.ok()
    })
    .await;
    let line = format!(
        "member add {peer}={} --timeout 60 --endpoints {}",
        ports.client,
        cluster.ports(0).client
    );
    let mut command = start(
        &Vec::from_iter(line.split(' ').map(str::to_owned)),
        &cluster.folder().join("add.log"),
    );
    until("it is added", async || {
        cluster.status(0).await.filter(|it| it.replicas.len() == 2)
    })
    .await;
    drop(relay);
    command.kill().await.unwrap();
    all_show(&cluster, &["voter", "promoting"], true).await;

    let _relay = Relay::start(peer, ports.peer, Duration::from_millis(200)).await;
    until("it is ready", async || {
        (curl(ports.health, "GET /readyz", "").await.0 == 200).then_some(())
    })
    .await;
    let (_, own) = curl(ports.client, "GET /api/v1/status", "").await;
    assert_eq!(own["phases"][1]["phase"], "voter", "{own}");
}

#[tokio::test]
async fn one_reachable_replica_is_enough_for_every_command() {
    let members = Members::new(3);
    let nowhere = |member: usize| {
        format!(
            "--advertise-client-urls http://{}:2399",
            members.hosts[member]
        )
    };
    let processes = [0, 1, 2].map(|member| members.start(member, &nowhere(member)));
    for member in 0..3 {
        let endpoint = members.client(member);
        let status = until("the cluster is healthy", async || {
            let (code, status) = ask(&endpoint, "status").await;
            (code == Some(0)).then_some(status)
        })
        .await;
        let relayed = status["replicas"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["via"] == endpoint);
        assert_eq!(relayed.count(), 2, "{status}");
        assert_eq!(ask(&endpoint, "doctor").await.1["cluster"]["serving"], true);
        assert_eq!(members.cli(member, &["check"]).await["complete"], true);
    }
    assert_eq!(members.cli(1, &["config", "reload"]).await[2]["node_id"], 3);
    let file = members
        .directory
        .path()
        .join("debug.json")
        .display()
        .to_string();
    assert_eq!(members.cli(1, &["debug", &file]).await["replicas"], 3);

    processes[0].signal(Signal::SIGSTOP).unwrap();
    let (code, status) = ask(&members.client(0), "status").await;
    assert_eq!((code, &status["state"]), (Some(3), &"unknown".into()));
    assert!(!status.to_string().contains("recover"), "{status}");
}

#[tokio::test]
async fn a_replica_that_is_cut_off_is_alive_and_no_outage() {
    let (members, mut relays) = network::relayed(3, Duration::ZERO).await;
    let first = members.start(0, "");
    let is_alive = async || {
        let metrics = (members.hosts[0], 2381).into();
        for path in ["GET /livez", "GET /health?serializable=true"] {
            assert_eq!(curl(metrics, path, "").await.0, 200, "{path}");
        }
    };
    members.reports(0, "waiting-for-init").await;
    is_alive().await;
    let _processes = [first, members.start(1, ""), members.start(2, "")];
    members.put(0, "formed").await;
    members.cli(0, &["leader", "transfer", "--to", "2"]).await;
    drop(relays.remove(0));
    members.reports(0, "no-leader").await;
    is_alive().await;
    let status = until("the status names the links", async || {
        let (code, status) = ask(&members.client(0), "status").await;
        (code == Some(4) && status.to_string().contains("from 2 to 1, from 3 to 1"))
            .then_some(status)
    })
    .await;
    let may_stop = status["replicas"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["may_stop"] == true);
    assert_eq!(Vec::from_iter(may_stop), [true, false, false]);
    assert!(
        status["serving"] == true && !status.to_string().contains("recover"),
        "{status}"
    );
    assert_eq!(
        ask(&members.client(0), "doctor").await.1["cluster"]["serving"],
        true
    );
}
