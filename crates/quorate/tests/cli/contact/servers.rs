//! The servers that a user may reach by mistake. Replicas, the data node and the sidecar are real processes. Milvus, an
//! earlier release and etcd are stand-ins with their responses; `REAL_ETCD=PATH` runs that binary instead of the last.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Response, Uri};
use futures::future::join5;
use prost::Message;
use quorate_local_cluster::Cluster;
use quorate_local_cluster::cluster::{Options, own_address};
use quorate_rpc::proto::etcd::StatusResponse;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tonic::Status;

use super::PATIENCE;
use crate::commands::{BINARY, quorate};

pub(super) struct Servers {
    /// Without TLS and roles, with a data node.
    pub(super) open: Cluster,
    /// With roles.
    pub(super) guarded: Cluster,
    /// It requires client certificates.
    pub(super) tls: Cluster,
    pub(super) misnamed: Cluster,
    pub(super) expired: Cluster,
    uninitialized: Cluster,
    pub(super) datacoord: String,
    pub(super) sidecar: String,
    pub(super) etcd: String,
    pub(super) milvus: String,
    pub(super) older: String,
    pub(super) older_etcd_port: String,
    pub(super) http: String,
    /// It accepts connections and never responds, like a frozen process.
    pub(super) silent: String,
    folder: TempDir,
    _running: (TcpListener, Vec<Child>),
}

/// An address at which nothing listens.
pub(super) fn free_address() -> String {
    format!("{}:7000", own_address().unwrap())
}

fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.expect(what);
}

/// Waits until etcdctl would be served.
async fn until_etcd_serves(address: &str) {
    until("the etcd port serves", async || {
        let reading = Command::from(quorate(&format!("keys list --from {address}"))).output();
        reading.await.unwrap().status.success()
    })
    .await;
}

async fn until_listening(address: std::net::SocketAddr) {
    let connect = async || tokio::net::TcpStream::connect(address).await.is_ok();
    until("the port is open", connect).await;
}

pub(super) fn options(data_nodes: usize) -> Options {
    Options {
        binary: BINARY.into(),
        peer_tls: false,
        ..Options::new(1, data_nodes)
    }
}

/// Writes `NAME.pem` and `NAME-key.pem`.
fn write_pair(folder: &Path, name: &str, certificate: &rcgen::Certificate, key: &KeyPair) {
    std::fs::write(folder.join(format!("{name}.pem")), certificate.pem()).unwrap();
    std::fs::write(folder.join(format!("{name}-key.pem")), key.serialize_pem()).unwrap();
}

fn params(name: &str, hosts: &[&str]) -> (CertificateParams, KeyPair) {
    let hosts: Vec<_> = hosts.iter().map(|&host| host.to_owned()).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    if name == "expired" {
        params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    }
    (params, KeyPair::generate().unwrap())
}

fn create_ca(folder: &Path, name: &str) -> Issuer<'static, KeyPair> {
    let (mut params, key) = params(name, &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    write_pair(folder, name, &params.self_signed(&key).unwrap(), &key);
    Issuer::new(params, key)
}

fn issue(folder: &Path, ca: &Issuer<'_, KeyPair>, name: &str, hosts: &[&str]) {
    let (params, key) = params(name, hosts);
    write_pair(folder, name, &params.signed_by(&key, ca).unwrap(), &key);
}

/// A replica that is not in a cluster yet, which is enough for a handshake.
async fn spare(options: Options) -> Cluster {
    let mut cluster = Cluster::prepare(options).unwrap();
    cluster.start_replica(0).unwrap();
    until_listening(cluster.ports(0).peer).await;
    cluster
}

/// A replica with a new certificate of this name, for `host` or else for its own address.
async fn with_tls(
    folder: &Path,
    ca: &Issuer<'_, KeyPair>,
    name: &str,
    host: Option<&str>,
) -> Cluster {
    let address = own_address().unwrap();
    issue(
        folder,
        ca,
        name,
        &[host.unwrap_or(&address.to_string()), "peer.quorate"],
    );
    let mut options = options(0).set("quorate.peer.insecure", false);
    options.address = Some(address);
    for port in ["client", "peer"] {
        for (kind, file) in [
            ("ca", "ca"),
            ("cert", name),
            ("key", &format!("{name}-key")),
        ] {
            let file = folder.join(format!("{file}.pem"));
            options = options.set(&format!("quorate.{port}.tls.{kind}"), file.display());
        }
    }
    spare(options).await
}

/// A cluster with roles. Its tokens are written to `folder`.
async fn with_roles(folder: &Path) -> Cluster {
    let mut cluster = Cluster::start(options(0)).await.unwrap();
    let run = |cluster: &Cluster, words: &str| {
        let mut command = Command::from(quorate(words));
        command
            .env("QUORATE_ENDPOINTS", &cluster.endpoints()[0])
            .output()
    };
    for (name, more) in [
        ("expired", "--role operator --expires 1s"),
        ("reader", "--role reader"),
        ("prefix", "--role reader --prefix app/"),
    ] {
        let created = run(&cluster, &format!("tokens create {name} {more}"))
            .await
            .unwrap();
        assert!(created.status.success(), "{created:?}");
        std::fs::write(folder.join(name), created.stdout).unwrap();
    }
    std::fs::write(folder.join("unknown"), "0".repeat(64)).unwrap();
    cluster.kill_replica(0).await.unwrap();
    cluster.set("quorate.access.enabled", true);
    cluster.start_replica(0).unwrap();
    for (name, says) in [("expired", "has expired"), ("unknown", "unknown token")] {
        let words = format!("whoami --token-file {}", folder.join(name).display());
        until(says, async || {
            let output = run(&cluster, &words).await.unwrap();
            String::from_utf8_lossy(&output.stderr).contains(says)
        })
        .await;
    }
    cluster
}

/// A gRPC server that responds to each path with an encoded message, or with UNIMPLEMENTED and a text.
fn stand_in(respond: fn(&str) -> Result<Vec<u8>, String>) -> String {
    let handle = async move |uri: Uri| match respond(uri.path()) {
        Ok(message) => {
            let length = u32::try_from(message.len()).unwrap().to_be_bytes();
            let response = Response::builder().header("content-type", "application/grpc");
            let body = Body::from([&[0][..], &length, &message].concat());
            response.header("grpc-status", 0).body(body).unwrap()
        }
        Err(text) => Status::unimplemented(text).into_http(),
    };
    let (listener, address) = listen();
    listener.set_nonblocking(true).unwrap();
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(handle)).into_future());
    address
}

fn unknown_service(path: &str) -> String {
    format!(
        "unknown service {}",
        path.split('/').nth(1).unwrap_or_default()
    )
}

fn not_supported(path: &str) -> String {
    format!("method {path} is not supported by Quorate 0.1.0")
}

fn spawn(program: &str, words: &str) -> Child {
    let mut command = Command::new(program);
    command.args(words.split(' ')).stderr(Stdio::null());
    command.kill_on_drop(true).spawn().unwrap()
}

async fn etcd(folder: &Path, running: &mut Vec<Child>) -> String {
    let Ok(program) = std::env::var("REAL_ETCD") else {
        return stand_in(|path| match path {
            "/etcdserverpb.Maintenance/Status" => {
                let version = "3.5.16".to_owned();
                Ok(StatusResponse {
                    version,
                    ..Default::default()
                }
                .encode_to_vec())
            }
            _ => Err(unknown_service(path)),
        });
    };
    let (client, peer) = (free_address(), free_address());
    let words = format!(
        "--data-dir {} --listen-client-urls http://{client} --advertise-client-urls http://{client} \
         --listen-peer-urls http://{peer}",
        folder.join("etcd").display()
    );
    running.push(spawn(&program, &words));
    until_etcd_serves(&client).await;
    client
}

/// A web server without HTTP/2.
fn http() -> String {
    let (listener, address) = listen();
    let serve = |mut client: std::net::TcpStream| {
        client.write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n")?;
        client.shutdown(std::net::Shutdown::Write)?;
        client.read_to_end(&mut Vec::new())
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            std::thread::spawn(move || serve(client));
        }
    });
    address
}

impl Servers {
    pub(super) async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (path, datacoord) = (folder.path(), free_address());
        let ca = create_ca(path, "ca");
        create_ca(path, "other-ca");
        issue(path, &ca, "client", &[]);
        let (open, guarded, tls, misnamed, expired) = join5(
            Cluster::start(options(1).set("quorate.listen.dataCoord", &datacoord)),
            with_roles(path),
            with_tls(path, &ca, "replica", None),
            with_tls(path, &ca, "misnamed", Some("elsewhere")),
            with_tls(path, &ca, "expired", None),
        )
        .await;
        let (open, sidecar) = (open.unwrap(), free_address());
        let words = format!(
            "sidecar --endpoints {} --etcd-listen {sidecar} --datacoord-listen 127.0.0.1:0 --health-listen 127.0.0.1:0",
            open.ports(0).etcd()
        );
        let mut running = vec![spawn(BINARY, &words)];
        until_etcd_serves(&sidecar).await;
        let (silent_listener, silent) = listen();
        Self {
            open,
            guarded,
            tls,
            misnamed,
            expired,
            uninitialized: spare(options(0)).await,
            datacoord,
            sidecar,
            etcd: etcd(path, &mut running).await,
            milvus: stand_in(|path| match path {
                "/milvus.proto.milvus.MilvusService/GetVersion" => Ok(Vec::new()),
                _ => Err(unknown_service(path)),
            }),
            older: stand_in(|path| match path {
                "/quorate.admin.v1.Admin/Status" => Ok(Vec::new()),
                _ => Err(not_supported(path)),
            }),
            older_etcd_port: stand_in(|path| Err(not_supported(path))),
            http: http(),
            silent,
            folder,
            _running: (silent_listener, running),
        }
    }

    /// An etcd port closes connections while its replica cannot serve.
    pub(super) fn closed_etcd_port(&self) -> String {
        self.uninitialized.ports(0).etcd().to_string()
    }

    fn file(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    pub(super) fn ca(&self) -> String {
        format!("--tls-ca {}", self.file("ca.pem"))
    }

    pub(super) fn other_ca(&self) -> String {
        format!("--tls-ca {}", self.file("other-ca.pem"))
    }

    /// The options for the CA and this client certificate.
    pub(super) fn certificate(&self, name: &str) -> String {
        let name = self.file(name);
        format!(
            "{} --tls-cert {name}.pem --tls-key {name}-key.pem",
            self.ca()
        )
    }

    pub(super) fn token(&self, name: &str) -> String {
        format!("--token-file {}", self.file(name))
    }
}
