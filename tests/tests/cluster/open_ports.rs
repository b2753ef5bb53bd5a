//! Milvus uses ports without TLS and roles, while operators use the client port with both.

use quorate_rpc::proto::etcd as api;
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::data::{
    GcControlRequest, MarkSegmentsDroppedRequest, ReportDataNodeTtMsgsRequest,
};
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;
use quorate_rpc::proto::quorate::admin::{ListNodesRequest, TransferLeaderRequest};
use quorate_tests::cluster::{Cluster, Options, own_address, run, secured, until};
use serde_json::Value;
use tonic::Code;
use tonic::transport::Endpoint;

use super::access::by;
use super::etcd_port::connection;
use super::milvus_mode::{Milvus, ROOT_PATH};
use api::auth_client::AuthClient;
use api::lock::LockRequest;
use api::lock::lock_client::LockClient;
use api::maintenance_client::MaintenanceClient;

async fn open_ports_admit_only_milvus(has_roles: bool) {
    let directory = tempfile::tempdir().unwrap();
    let address = own_address();
    let (out, host) = (directory.path().display().to_string(), address.to_string());
    let made = run(
        &[
            "certs", "--out", &out, "--hosts", &host, "--client", "client",
        ],
        &[],
    )
    .await;
    assert!(made.status.success(), "{made:?}");
    let options = secured(Options::new(3, 0).patient(), address, directory.path())
        .set("quorate.access.enabled", has_roles)
        .set("quorate.access.certificates", "client=operator")
        .set("quorate.milvus.rootPath", ROOT_PATH)
        .set("quorate.etcd.insecure", true);
    let datacoord = |replica: usize| format!("{host}:{}", 14_000 + replica);
    let mut cluster = Cluster::prepare(options);
    for replica in 0..3 {
        cluster.set("quorate.listen.dataCoord", datacoord(replica));
        cluster.start_replica(replica);
    }
    cluster.form().await;
    let made = cluster
        .cli(&["tokens", "create", "--role", "operator", "--name", "ops"])
        .await;
    let token = String::from_utf8(made.stdout).unwrap().trim().to_owned();

    let is_registered = async |cluster: &Cluster| {
        let leader = cluster.leader().await;
        let keys = Milvus::at(cluster, leader).keys().await?;
        let session: Value = serde_json::from_slice(&keys.get("session/datacoord")?.value).unwrap();
        (session["Address"] == datacoord(leader)).then_some(leader)
    };
    let leader = until("Milvus finds the DataCoord port", async || {
        is_registered(&cluster).await
    })
    .await;

    for replica in 0..3 {
        let channel = Endpoint::from_shared(format!("http://{}", datacoord(replica)))
            .unwrap()
            .connect_lazy();
        let mut milvus = DataCoordClient::new(channel.clone());
        until("a data node's request is served", async || {
            let ticks = milvus
                .report_data_node_tt_msgs(ReportDataNodeTtMsgsRequest::default())
                .await;
            ticks
                .inspect_err(|status| assert_eq!(status.code(), Code::Unavailable, "{status}"))
                .ok()
        })
        .await;
        let etcd = connection(&cluster, replica);
        until("the etcd port is open", async || {
            Milvus::at(&cluster, replica).keys().await
        })
        .await;
        Milvus::at(&cluster, replica).put("key", "value", 0).await;
        let lock = LockRequest {
            name: format!("lock{replica}").into(),
            lease: 0,
        };
        LockClient::new(etcd.clone()).lock(lock).await.unwrap();
        let login = api::AuthenticateRequest {
            name: "etcdadmin".into(),
            password: "etcdadmin".into(),
        };
        let login = AuthClient::new(etcd.clone())
            .authenticate(login)
            .await
            .unwrap_err();
        assert_eq!(login.message(), "etcdserver: authentication is not enabled");

        // Not even an operator's token helps on these ports.
        let mut admin = AdminClient::new(channel);
        let moved = api::MoveLeaderRequest { target_id: 1 };
        let no_space = api::AlarmRequest {
            action: api::alarm_request::AlarmAction::Activate.into(),
            member_id: 1,
            alarm: api::AlarmType::Nospace.into(),
        };
        for rejected in [
            MaintenanceClient::new(etcd.clone())
                .alarm(by(&token, no_space))
                .await
                .err(),
            milvus
                .gc_control(by(&token, GcControlRequest::default()))
                .await
                .err(),
            milvus
                .mark_segments_dropped(MarkSegmentsDroppedRequest::default())
                .await
                .err(),
            admin
                .transfer_leader(by(&token, TransferLeaderRequest::default()))
                .await
                .err(),
            admin.list_nodes(ListNodesRequest::default()).await.err(),
            MaintenanceClient::new(etcd.clone())
                .move_leader(by(&token, moved))
                .await
                .err(),
            DataCoordClient::new(etcd)
                .report_data_node_tt_msgs(ReportDataNodeTtMsgsRequest::default())
                .await
                .err(),
        ] {
            let rejected = rejected.unwrap();
            assert_eq!(rejected.code(), Code::PermissionDenied, "{rejected}");
        }
    }

    cluster.kill_replica(leader).await;
    let next = until("Milvus finds the next leader", async || {
        is_registered(&cluster).await
    })
    .await;
    assert_ne!(next, leader);
}

#[tokio::test]
async fn open_ports_admit_only_milvus_with_roles() {
    open_ports_admit_only_milvus(true).await;
}

#[tokio::test]
async fn open_ports_admit_only_milvus_with_certificates_alone() {
    open_ports_admit_only_milvus(false).await;
}
