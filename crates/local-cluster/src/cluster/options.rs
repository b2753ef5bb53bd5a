//! Options for starting a local cluster.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_rpc::TlsFiles;

/// The cluster to start.
#[derive(Clone, Debug)]
pub struct Options {
    /// The `quorate` binary; that of this build by default.
    pub binary: PathBuf,
    /// Folder for state, objects and logs; none: a temporary one, which goes with the cluster.
    pub folder: Option<PathBuf>,
    /// Number of replicas; none: 3, or as many as the folder has.
    pub replicas: Option<usize>,
    /// Number of data nodes; none: 2, or as many as the folder has.
    pub data_nodes: Option<usize>,
    /// Loopback address of a new cluster; none: one that nobody else uses.
    pub address: Option<Ipv4Addr>,
    /// First port; none: 13333, or that of the folder.
    pub base_port: Option<u16>,
    /// Configuration file of the replicas.
    pub config: Option<PathBuf>,
    /// Address of the object store; none: a folder beside the others.
    pub object_store: Option<String>,
    /// Environment variables for all processes.
    pub variables: Vec<(String, String)>,
    /// Whether the caller's variables `QUORATE_…` reach the processes. Those that name another cluster never do.
    pub inherits: bool,
    /// Whether [`Cluster::start`](super::Cluster::start) makes certificates for the replicas, who then talk to each
    /// other with TLS.
    pub peer_tls: bool,
    /// Certificate and key that clients and commands show to the replicas, and the authority that they trust.
    pub tls: TlsFiles,
    /// More arguments for `quorate server`.
    pub server_args: Vec<String>,
    /// More arguments for `quorate datanode`.
    pub data_node_args: Vec<String>,
    /// Words before the command line of a replica, as `nice -n 19`.
    pub server_prefix: Vec<String>,
    /// Whether [`Cluster::watch`](super::Cluster::watch) starts processes again that ended.
    pub restart: bool,
    /// How long everything may take to come up.
    pub start_timeout: Duration,
    /// How long a call of the cluster's client may take, with all its attempts.
    pub call_timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            binary: crate::binary(),
            folder: None,
            replicas: None,
            data_nodes: None,
            address: None,
            base_port: None,
            config: None,
            object_store: None,
            variables: Vec::new(),
            inherits: true,
            peer_tls: true,
            tls: TlsFiles::default(),
            server_args: Vec::new(),
            data_node_args: Vec::new(),
            server_prefix: Vec::new(),
            restart: false,
            start_timeout: Duration::from_secs(60),
            call_timeout: Duration::from_secs(30),
        }
    }
}

impl Options {
    /// A cluster with these numbers of replicas and data nodes, in a temporary folder, with default settings.
    pub fn new(replicas: usize, data_nodes: usize) -> Self {
        Self {
            replicas: Some(replicas),
            data_nodes: Some(data_nodes),
            ..Self::default()
        }
    }

    /// The cluster of a folder; a new one of three replicas and two data nodes when it has none.
    pub fn in_folder(folder: impl Into<PathBuf>) -> Self {
        Self {
            folder: Some(folder.into()),
            ..Self::default()
        }
    }

    /// With a setting of the replicas.
    #[must_use]
    pub fn set(mut self, key: &str, value: impl std::fmt::Display) -> Self {
        self.server_args
            .extend(["--set".to_owned(), format!("{key}={value}")]);
        self
    }

    /// With an argument of the data nodes.
    #[must_use]
    pub fn data_node_arg(mut self, name: &str, value: impl std::fmt::Display) -> Self {
        self.data_node_args
            .extend([name.to_owned(), value.to_string()]);
        self
    }

    /// Longer election timeouts, so that a slow machine alone causes no election. For tests of other causes.
    #[must_use]
    pub fn patient(self) -> Self {
        self.set("quorate.raft.electionMin", "1800ms")
            .set("quorate.raft.electionMax", "2400ms")
    }

    /// Limits how many files a replica may have open. It cannot raise that limit itself.
    #[must_use]
    pub fn open_files(mut self, open_files: usize) -> Self {
        let limited = format!("ulimit -n {open_files} && exec \"$0\" \"$@\"");
        self.server_prefix = ["sh", "-c", &limited].map(str::to_owned).into();
        self
    }
}
