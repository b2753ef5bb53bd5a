//! One directory of certificates for each holder, and their revocation.

use std::net::SocketAddr;

use quorate_rpc::channel::connect_lazy;
use quorate_rpc::{ChannelOptions, ClientTls, TlsFiles};
use quorate_tests::cluster::{Cluster, Options, PATIENCE, is_answered, own_address, run, until};
use serde_json::json;
use tempfile::TempDir;
use tonic::transport::Channel;

use super::{next, served, stdout, watch};
use crate::etcd_user::User;

/// The certificates of `replica`, `retired` (another replica's), `stranger`, and a client for each role.
pub(super) struct Holders(TempDir);

impl Holders {
    /// Starts a cluster with mTLS on all ports. Its commands are the operator's.
    pub(super) async fn start(options: Options) -> (Self, Cluster) {
        let (holders, address) = (Self(tempfile::tempdir().unwrap()), own_address());
        let (out, host) = (holders.path(""), address.to_string());
        let mut certs = vec![
            "certs",
            &out,
            "--per-holder",
            "--hosts=replica,retired",
            "--names",
            &host,
        ];
        for name in ["operator", "writer", "reader", "node", "stranger"] {
            certs.extend(["--client", name]);
        }
        stdout(run(&certs, &[]).await);
        let mut options = options
            .patient()
            .set("quorate.peer.insecure", false)
            .set("quorate.tls.certsDir", holders.path("replica"))
            .set(
                "quorate.access.certificates",
                "operator=operator, writer=writer, reader=reader, node=node",
            )
            .data_node_arg("--tls-dir", holders.path("node"));
        options.data_node_args.push("--listen-tls".to_owned());
        (options.address, options.tls) = (Some(address), holders.files("operator"));
        (holders, Cluster::start(options).await)
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn files(&self, name: &str) -> TlsFiles {
        TlsFiles::default().or_in(Some(&self.0.path().join(name)))
    }

    pub(super) fn options(&self, name: &str) -> ChannelOptions {
        ChannelOptions {
            tls: Some(ClientTls::from_files(&self.files(name)).unwrap()),
            keep_alive_timeout: PATIENCE,
            connect_timeout: PATIENCE,
            ..ChannelOptions::default()
        }
    }

    pub(super) fn channel(&self, name: &str, address: SocketAddr) -> Channel {
        connect_lazy(&address.to_string(), &self.options(name)).unwrap()
    }

    pub(super) fn user(&self, name: &str, address: SocketAddr) -> User {
        User {
            channel: self.channel(name, address),
            token: String::new(),
        }
    }
}

#[tokio::test]
async fn a_revoked_certificate_loses_its_connections_to_replicas_and_data_nodes() {
    let (holders, mut cluster) =
        Holders::start(Options::new(3, 1).set("quorate.access.enabled", true)).await;
    let down = cluster.follower().await;
    let (up, down_id) = ((down + 1) % 3, cluster.status(down).await.unwrap().node_id);
    let writer = holders.user("writer", cluster.ports(up).client);
    let mut events = watch(&writer, "key", "").await;
    let [revoked, other] = ["writer", "operator"].map(|name| {
        let mut options = holders.options(name);
        options.tls = options.tls.map(|tls| tls.to_node("node"));
        connect_lazy(&cluster.data_node_address(0).to_string(), &options).unwrap()
    });
    let reaches_node = async |channel: &Channel| {
        let result = is_answered(
            channel.clone(),
            "/quorate.node.v1.Rows/Delete",
            b"\xff",
            None,
        )
        .await;
        result.is_err_and(|error| error.message().contains("decode"))
    };
    assert!(reaches_node(&revoked).await);

    for (name, reason) in [
        ("replica", "uses this certificate"),
        ("operator", "another operator"),
        ("ca.pem", "rotate"),
    ] {
        let output = cluster.cli(&["certs", "revoke", &holders.path(name)]).await;
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
    }
    cluster.kill_replica(down).await;
    let result = cluster
        .json(&["certs", "revoke", "writer", "--out", &holders.path("")])
        .await;
    assert!(
        result["unconfirmed_replicas"]
            .as_array()
            .unwrap()
            .contains(&json!(down_id)),
        "{result}"
    );
    next(&mut events).await.unwrap_err();
    writer.put("key", 0).await.unwrap_err();
    until("the data node rejects it", async || {
        (!reaches_node(&revoked).await).then_some(())
    })
    .await;
    // The second attempt resumes the TLS session.
    assert!(!reaches_node(&revoked).await && reaches_node(&other).await);

    cluster.start_replica(down);
    let read = async |name| {
        holders
            .user(name, cluster.ports(down).client)
            .count("key", "")
            .await
    };
    served(async || read("reader").await).await.unwrap();
    read("writer").await.unwrap_err();
    let listed = cluster.json(&["certs", "list", &holders.path("")]).await;
    let revoked = listed
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["revoked"] != false);
    assert_eq!(Vec::from_iter(revoked.map(|it| &it["role"])), ["writer"]);

    let (peer, retired) = (
        cluster.ports(up).peer.to_string(),
        holders.options("retired"),
    );
    let hello =
        async || quorate_rpc::peer::hello_with(Default::default(), &peer, &retired, PATIENCE).await;
    hello().await.unwrap();
    cluster
        .json(&["certs", "revoke", &holders.path("retired")])
        .await;
    until("the peer port rejects it", async || hello().await.err()).await;
    cluster.is_equal_everywhere().await;
}
