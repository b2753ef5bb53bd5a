//! `quorate sidecar` in front of real replicas. `tests/milvus` runs Milvus through it.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use futures::{StreamExt, stream};
use quorate_rpc::channel::{ChannelOptions, connect_lazy};
use quorate_rpc::proto::etcd as api;
use quorate_rpc::proto::milvus::data::GetSegmentStatesRequest;
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_tests::cluster::{
    Cluster, Options, PATIENCE, Process, Relay, Signal, http_at, own_address, run, secured, start,
    until,
};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};

use api::kv_client::KvClient;
use api::lease_client::LeaseClient;

use crate::etcd_members::Members;
use crate::etcd_port::connection;
use crate::milvus_mode::{Milvus, ROOT_PATH};

const ETCD: u16 = 2379;
const DATACOORD: u16 = 13335;
const HEALTH: u16 = 13339;

struct Sidecar {
    host: Ipv4Addr,
    process: Process,
}

impl Sidecar {
    fn start(host: Ipv4Addr, endpoints: &[String], directory: &Path, more: &str) -> Self {
        let line = format!(
            "sidecar --endpoints {} --etcd-listen {host}:{ETCD} --datacoord-listen {host}:{DATACOORD} \
             --health-listen {host}:{HEALTH} {more}",
            endpoints.join(",")
        );
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        Self {
            host,
            process: start(&args, &directory.join(format!("sidecar-{host}.log"))),
        }
    }

    /// Like Milvus's etcd client, it has no keepalive.
    fn channel(&self, port: u16) -> Channel {
        Endpoint::from_shared(format!("http://{}:{port}", self.host))
            .unwrap()
            .connect_lazy()
    }

    async fn reports(&self, path: &str, text: &str) {
        until(text, async || {
            http_at((self.host, HEALTH).into(), path)
                .await?
                .contains(text)
                .then_some(())
        })
        .await;
    }

    async fn has_replicas(&self, port: &str, count: usize) {
        self.reports(
            "/metrics",
            &format!("replicas_serving{{port=\"{port}\"}} {count}"),
        )
        .await;
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.process.log_path()).unwrap()
    }
}

fn request(key: &'static str) -> api::PutRequest {
    api::PutRequest {
        key: key.into(),
        ..Default::default()
    }
}

async fn put(channel: &Channel, request: api::PutRequest) {
    let mut client = KvClient::new(channel.clone());
    until("a put succeeds", async || {
        timeout(PATIENCE, client.put(request.clone()))
            .await
            .unwrap()
            .ok()
    })
    .await;
}

#[tokio::test]
async fn clients_leave_a_frozen_leader_and_the_datacoords_address_stays() {
    let host = own_address();
    let address = format!("{host}:{DATACOORD}");
    let options = Options::new(3, 0)
        .set("quorate.milvus.rootPath", ROOT_PATH)
        .set("quorate.milvus.dataCoordAddress", &address);
    let mut cluster = Cluster::start(options).await;
    let sidecar = Sidecar::start(host, &cluster.etcd_endpoints(), cluster.folder(), "");
    let (etcd, mut datacoord) = (
        sidecar.channel(ETCD),
        DataCoordClient::new(sidecar.channel(DATACOORD)),
    );
    let mut use_both = async || {
        put(&etcd, request("key")).await;
        until("the DataCoord responds", async || {
            datacoord
                .get_segment_states(GetSegmentStatesRequest::default())
                .await
                .ok()
        })
        .await;
    };
    sidecar.has_replicas("datacoord", 3).await;
    use_both().await;
    let leader = cluster.leader().await;
    let milvus = Milvus::at(&cluster, (leader + 1) % 3);
    let session = async || {
        until("there is a session", async || {
            milvus.keys().await?.remove("session/datacoord")
        })
        .await
    };
    let before = session().await;
    assert_eq!(
        serde_json::from_slice::<Value>(&before.value).unwrap()["Address"],
        address
    );

    cluster.replica(leader).signal(Signal::SIGSTOP).unwrap();
    use_both().await;
    // The replica's watchdog would close the connections too, but later.
    for port in ["etcd", "datacoord"] {
        sidecar
            .reports("/metrics", &format!("resets_total{{port=\"{port}\"}} 1"))
            .await;
    }
    cluster.replica(leader).signal(Signal::SIGCONT).unwrap();
    sidecar.has_replicas("etcd", 3).await;
    assert_eq!(session().await, before);
    assert!(
        sidecar
            .log()
            .contains("it does not respond reset_connections=1"),
        "{}",
        sidecar.log()
    );
}

#[tokio::test]
async fn one_client_port_is_enough_to_find_all_members() {
    let mut cluster = Cluster::start(Options::new(3, 0)).await;
    let mut sidecar = Sidecar::start(
        own_address(),
        &cluster.endpoints()[..1],
        cluster.folder(),
        "",
    );
    sidecar.has_replicas("etcd", 3).await;
    sidecar.reports("/readyz", "not the etcd port").await;
    cluster.kill_replica(0).await;
    put(&sidecar.channel(ETCD), request("key")).await;
    cluster.kill_replica(1).await;
    sidecar.reports("/readyz", "not ready: no-replica").await;
    cluster.start_replica(1);
    put(&sidecar.channel(ETCD), request("key")).await;
    sidecar.process.signal(Signal::SIGTERM).unwrap();
    assert!(sidecar.process.end().await.unwrap().success());
}

#[tokio::test]
async fn a_cluster_that_takes_over_the_address_gets_no_client() {
    let members = Members::new(1);
    let mut replica = members.start(0, "");
    let start = |more: &str| {
        Sidecar::start(
            own_address(),
            &[members.client(0)],
            members.directory.path(),
            more,
        )
    };
    let running = start("");
    put(&running.channel(ETCD), request("own")).await;
    let status = members.cli(0, &["status", "--serving"]).await;
    replica.kill().await.unwrap();
    std::fs::remove_dir_all(members.data_dir(0)).unwrap();
    let _other = members.start(0, "");
    members.put(0, "other").await;
    let restarted = start(&format!(
        "--cluster-id {}",
        status["cluster_id"].as_str().unwrap()
    ));
    futures::future::join_all([running, restarted].map(async |sidecar| {
        sidecar
            .reports("/readyz", "after a restore, restart the sidecar")
            .await;
        KvClient::new(sidecar.channel(ETCD))
            .put(request("astray"))
            .await
            .unwrap_err();
    }))
    .await;
    assert!(!members.has(0, "astray").await);
}

#[tokio::test]
async fn large_values_pass_unchanged_to_a_distant_replica() {
    let members = Members::new(1);
    let relayed = (members.hosts[0], 2390).into();
    let _replica = members.start(0, &format!("--advertise-client-urls http://{relayed}"));
    members.put(0, "formed").await;
    let _relay = Relay::start(
        relayed,
        (members.hosts[0], ETCD).into(),
        Duration::from_millis(200),
    )
    .await;
    let sidecar = Sidecar::start(
        own_address(),
        &[relayed.to_string()],
        members.directory.path(),
        "",
    );
    let channel = sidecar.channel(ETCD);
    let value: bytes::Bytes = (0..300_000u32).flat_map(u32::to_be_bytes).collect();
    put(
        &channel,
        api::PutRequest {
            value: value.clone(),
            ..request("large")
        },
    )
    .await;
    futures::future::join_all((0..8).map(async |_| {
        let range = api::RangeRequest {
            key: "large".into(),
            ..Default::default()
        };
        let found = KvClient::new(channel.clone()).range(range).await.unwrap();
        assert!(found.get_ref().kvs[0].value == value);
    }))
    .await;
    assert!(!sidecar.log().contains("is not used"), "{}", sidecar.log());
}

#[tokio::test]
async fn a_connection_over_the_limit_is_closed_until_another_one_ends() {
    let cluster = Cluster::start(Options::new(1, 0)).await;
    let sidecar = Sidecar::start(
        own_address(),
        &cluster.etcd_endpoints(),
        cluster.folder(),
        "--max-connections 1",
    );
    sidecar.has_replicas("etcd", 1).await;
    let connect = async || TcpStream::connect((sidecar.host, ETCD)).await.unwrap();
    let (mut first, mut second) = (connect().await, connect().await);
    assert_eq!(second.read(&mut [0]).await.unwrap(), 0);
    sidecar
        .reports("/metrics", "rejected_total{reason=\"limit\"} 1")
        .await;
    first
        .write_all(b"GET /version HTTP/1.0\r\n\r\n")
        .await
        .unwrap();
    let mut response = String::new();
    first.read_to_string(&mut response).await.unwrap();
    assert!(response.contains("etcdserver"), "{response}");
    put(&sidecar.channel(ETCD), request("key")).await;
}

#[tokio::test]
async fn tls_and_roles_apply_to_the_client_behind_the_sidecar() {
    let (directory, address, host) = (tempfile::tempdir().unwrap(), own_address(), own_address());
    let file = |name: &str| Some(directory.path().join(name));
    let line = format!(
        "certs --out {} --hosts {address} --names {host} --client client --client reader",
        directory.path().display()
    );
    let made = run(&line.split(' ').collect::<Vec<_>>(), &[]).await;
    assert!(made.status.success(), "{made:?}");
    let options = secured(Options::new(1, 0), address, directory.path())
        .set("quorate.access.enabled", true)
        .set(
            "quorate.access.certificates",
            "client=operator, reader=reader",
        );
    let cluster = Cluster::start(options).await;
    let sidecar = Sidecar::start(host, &cluster.etcd_endpoints(), cluster.folder(), "");
    let channel = |name: &str| {
        let files = quorate_rpc::TlsFiles {
            cert: file(&format!("{name}.pem")),
            key: file(&format!("{name}-key.pem")),
            ca: file("ca.pem"),
        };
        let options = ChannelOptions {
            tls: quorate_rpc::ClientTls::from_files(&files).unwrap().into(),
            ..Default::default()
        };
        connect_lazy(&format!("{host}:{ETCD}"), &options).unwrap()
    };
    put(&channel("client"), request("key")).await;
    let denied = KvClient::new(channel("reader"))
        .put(request("key"))
        .await
        .unwrap_err();
    assert_eq!(denied.code(), tonic::Code::PermissionDenied, "{denied}");
    KvClient::new(sidecar.channel(ETCD))
        .put(request("key"))
        .await
        .unwrap_err();
}

#[tokio::test]
async fn the_doctor_warns_of_a_session_that_is_renewed_without_a_sidecar() {
    let cluster = Cluster::start(Options::new(3, 0).patient()).await;
    let sidecar = Sidecar::start(
        own_address(),
        &cluster.etcd_endpoints(),
        cluster.folder(),
        "",
    );
    sidecar.has_replicas("etcd", 3).await;
    let follower = cluster.follower().await;
    let milvus = Milvus::at(&cluster, follower);
    let id = milvus.grant().await;
    milvus
        .put("root-coord/credential/users/root", "{}", 0)
        .await;
    let direct = connection(&cluster, follower);
    // If the session names another host, the renewals may come from a load balancer.
    for (host, channel, warns) in [
        ("127.0.0.1", &direct, true),
        ("127.0.0.1", &sidecar.channel(ETCD), false),
        ("127.0.0.2", &direct, false),
    ] {
        let session = json!({"ServerID": 1, "Address": format!("{host}:19529")});
        milvus.put("session/proxy-1", session.to_string(), id).await;
        let renewal = stream::iter([api::LeaseKeepAliveRequest { id }]);
        let renewed = LeaseClient::new(channel.clone())
            .lease_keep_alive(renewal)
            .await;
        renewed.unwrap().into_inner().next().await.unwrap().unwrap();
        let report: Value =
            serde_json::from_slice(&cluster.cli(&["doctor", "-o", "json"]).await.stdout).unwrap();
        assert_eq!(
            report.to_string().contains("milvus-without-sidecar"),
            warns,
            "{report:#}"
        );
    }
}

#[tokio::test]
async fn mistakes_are_reported_with_the_option_to_change() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    for (more, code, text) in [
        (["--endpoints", "a:b"], 2, "--endpoints"),
        (["--endpoints", ","], 2, "no address given"),
        (["--endpoints", &taken], 2, "--etcd-listen"),
        (["--cluster-id", "production"], 2, "32 hexadecimal digits"),
        (["--silence-timeout", "1"], 2, "the minimum"),
        (["--max-connections", "1"], 1, "--etcd-listen"),
    ] {
        let output = run(
            &[&["sidecar", "--etcd-listen", &taken], &more[..]].concat(),
            &[],
        )
        .await;
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(text),
            "{output:?}"
        );
    }
}

#[tokio::test]
async fn members_with_two_client_urls_are_discovered() {
    let members = Members::new(3);
    let mut processes = [0, 1, 2].map(|member| {
        let host = members.hosts[member];
        members.start(
            member,
            &format!("--advertise-client-urls http://{host}:2379,http://{host}:4001"),
        )
    });
    let sidecar = Sidecar::start(
        own_address(),
        &[members.client(0)],
        members.directory.path(),
        "",
    );
    sidecar.has_replicas("etcd", 3).await;
    processes[0].kill().await.unwrap();
    put(&sidecar.channel(ETCD), request("key")).await;
}
