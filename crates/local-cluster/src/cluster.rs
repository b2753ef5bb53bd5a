//! A local cluster: replicas and data nodes as child processes on loopback.
//!
//! The cluster's directory holds everything, including the port layout, so restarting in the same directory resumes the
//! same cluster. The children exit when this process does, however it ends: each holds the read end of a pipe from this
//! process, and exits when the pipe closes.

mod certificates;
mod claim;
mod launch;
mod layout;
mod options;
mod process;
mod ready;
mod relay;

use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::Result;
pub use nix::sys::signal::Signal;
use quorate_rpc::{ChannelOptions, Client, ClientOptions, ClientTls};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::commands::Commands;
pub use launch::server_args;
use layout::Layout;
pub use layout::{Ports, own_address};
pub use options::Options;
pub(crate) use process::forget_variables;
pub use process::{Process, Spec};
pub use relay::Relay;

/// How long all processes of a kind may take to end after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Wait before a process that ended is started again.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// What [`Cluster::watch`] saw.
#[derive(Debug)]
pub enum Event {
    /// A process ended without being told to.
    Ended {
        /// Name of the process.
        name: String,
        /// How it ended.
        status: ExitStatus,
    },
    /// It was started again.
    Restarted {
        /// Name of the process.
        name: String,
        /// Its new process id.
        pid: u32,
    },
    /// It could not be started again; it will be tried once more.
    Failed {
        /// Name of the process.
        name: String,
        /// Why not.
        error: String,
    },
}

/// A cluster of processes. Dropping it kills them; [`stop`](Self::stop) ends them properly.
#[derive(Debug)]
pub struct Cluster {
    options: Options,
    layout: Layout,
    folder: PathBuf,
    client: Client,
    /// None: not started yet.
    replicas: Vec<Option<Process>>,
    data_nodes: Vec<Option<Process>>,
    /// Deleted when the processes are gone.
    _temporary: Option<TempDir>,
    /// Lock by which others see that the folder is in use.
    _claim: Option<File>,
}

impl Cluster {
    /// Starts the cluster in its folder, forms it when it is new, and waits until every replica serves and every data
    /// node is registered. If an earlier start was killed, it first waits until those processes have ended.
    ///
    /// # Errors
    /// The folder has another cluster than the one wanted, a port is taken, a process ends, or it takes too long.
    pub async fn start(options: Options) -> Result<Self> {
        let claim = match &options.folder {
            Some(folder) => claim::take(folder).await,
            None => None,
        };
        let mut cluster = Self::prepare(options)?;
        cluster._claim = claim;
        if cluster.options.peer_tls {
            cluster.make_certificates(cluster.replicas.len()).await?;
        }
        for index in 0..cluster.replicas.len() {
            cluster.start_replica(index)?;
        }
        cluster.form().await?;
        for index in 0..cluster.data_nodes.len() {
            cluster.start_data_node(index)?;
        }
        cluster.wait_until_ready().await?;
        cluster.wait_for_replicas().await?;
        Ok(cluster)
    }

    /// Prepares the folder and the addresses, and starts nothing yet.
    ///
    /// # Errors
    /// As [`start`](Self::start), as far as they can be known now.
    pub fn prepare(options: Options) -> Result<Self> {
        let (folder, temporary) = match &options.folder {
            Some(folder) => (folder.clone(), None),
            None => {
                let made = tempfile::Builder::new().prefix("quorate-").tempdir()?;
                (made.path().to_owned(), Some(made))
            }
        };
        let layout = Layout::load_or_create(&options, &folder)?;
        let tls = match options.tls.is_empty() {
            true => None,
            false => Some(ClientTls::from_files(&options.tls)?),
        };
        let client = ClientOptions {
            deadline: options.call_timeout,
            channel: ChannelOptions {
                tls,
                ..ChannelOptions::default()
            },
            ..ClientOptions::default()
        };
        Ok(Self {
            client: Client::new(layout.endpoints(), client)?,
            replicas: layout.replicas.iter().map(|_| None).collect(),
            data_nodes: layout.data_nodes.iter().map(|_| None).collect(),
            layout,
            folder,
            options,
            _temporary: temporary,
            _claim: None,
        })
    }

    /// The replicas that were started, in the order of their numbers.
    pub fn replicas(&self) -> impl Iterator<Item = &Process> {
        self.replicas.iter().flatten()
    }

    /// The data nodes that were started, in the order of their numbers.
    pub fn data_nodes(&self) -> impl Iterator<Item = &Process> {
        self.data_nodes.iter().flatten()
    }

    /// Replicas and data nodes that were started, with the address at which they are called.
    pub fn members(&self) -> impl Iterator<Item = (SocketAddr, &Process)> {
        let replicas = (0..).map(|index| self.ports(index).client);
        let data_nodes = (0..).map(|index| self.data_node_address(index));
        let replicas = replicas.zip(&self.replicas);
        replicas
            .chain(data_nodes.zip(&self.data_nodes))
            .filter_map(|(address, process)| Some((address, process.as_ref()?)))
    }

    /// The process of a replica.
    ///
    /// # Panics
    /// When it was never started.
    pub fn replica(&mut self, index: usize) -> &mut Process {
        self.replicas[index].as_mut().expect("it was started")
    }

    /// Process ids of the replicas that run.
    pub fn replica_pids(&self) -> Vec<u32> {
        self.replicas().filter_map(Process::pid).collect()
    }

    /// The folder of the cluster.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The data folder of a replica.
    pub fn replica_folder(&self, index: usize) -> PathBuf {
        self.folder.join(replica_name(index))
    }

    /// What a replica has logged.
    pub fn replica_log(&self, index: usize) -> String {
        read(&self.log_of(&replica_name(index)))
    }

    /// What a data node has logged.
    pub fn data_node_log(&self, index: usize) -> String {
        read(&self.log_of(&data_node_name(index)))
    }

    /// The loopback address of the cluster.
    pub fn address(&self) -> IpAddr {
        self.layout.address()
    }

    /// Addresses of a replica, or of one that may be added.
    pub fn ports(&self, index: usize) -> Ports {
        self.layout.replica(index)
    }

    /// Address of a data node, or of one that may be added.
    pub fn data_node_address(&self, index: usize) -> SocketAddr {
        self.layout.data_node(index)
    }

    /// Where a data node answers probes and Prometheus.
    pub fn data_node_health_address(&self, index: usize) -> SocketAddr {
        layout::data_node_health(self.data_node_address(index))
    }

    /// Client addresses of the replicas.
    pub fn endpoints(&self) -> Vec<String> {
        self.layout.endpoints()
    }

    /// Where clients of etcd's API reach the replicas.
    pub fn etcd_endpoints(&self) -> Vec<String> {
        self.layout.etcd_endpoints()
    }

    /// Where the data nodes put their log files: a folder or a URL.
    pub fn store_url(&self) -> String {
        match &self.options.object_store {
            Some(url) => url.clone(),
            None => display(&self.folder.join("objects")),
        }
    }

    /// A client of the cluster; its clones share what they learn.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The commands of the cluster's binary, run against it.
    pub fn commands(&self) -> Commands {
        let variables = self.options.variables.iter();
        variables
            .filter(|(name, _)| name.starts_with("QUORATE_S3_"))
            .fold(Commands::new(&self.options.binary), |all, (name, value)| {
                all.with(name, value)
            })
            .with("QUORATE_ENDPOINTS", self.endpoints().join(","))
            .with_tls(&self.options.tls)
    }

    /// Changes a setting for replicas that are started from now on.
    pub fn set(&mut self, key: &str, value: impl std::fmt::Display) {
        self.options = std::mem::take(&mut self.options).set(key, value);
    }

    /// Changes an environment variable of the processes that are started from now on.
    pub fn set_variable(&mut self, name: &str, value: impl std::fmt::Display) {
        let variable = (name.to_owned(), value.to_string());
        self.options.variables.push(variable);
    }

    /// Starts a replica, or restarts one that was killed or has ended. Does not wait until it serves.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start_replica(&mut self, index: usize) -> Result<()> {
        // Drop the old process first: it may still listen.
        self.replicas[index] = None;
        let spec = self.replica_spec(index, &self.replica_folder(index));
        self.replicas[index] = Some(Process::start(spec)?);
        Ok(())
    }

    /// Starts a data node, restarts one, or adds one. Does not wait until it is registered.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start_data_node(&mut self, index: usize) -> Result<()> {
        if self.data_nodes.len() <= index {
            self.data_nodes.resize_with(index + 1, || None);
        }
        self.data_nodes[index] = None;
        self.data_nodes[index] = Some(Process::start(self.data_node_spec(index))?);
        Ok(())
    }

    /// Starts one more replica on an empty folder, which waits to be added to the cluster. If it is `humble`, it takes
    /// no CPU time from the others. It is not among the [`replicas`](Self::replicas), and a later start of the cluster
    /// leaves it out.
    ///
    /// # Errors
    /// The program cannot be started.
    pub async fn start_spare(&self, folder: &Path, humble: bool) -> Result<Process> {
        let index = self.replicas.len();
        self.make_certificates(index + 1).await?;
        let mut spec = self.replica_spec(index, folder);
        if humble {
            let nice = ["nice", "-n", "19"].map(str::to_owned);
            spec.program.splice(0..0, nice);
        }
        Process::start(spec)
    }

    /// Kills a replica as a power loss would end it, and waits until it is gone.
    ///
    /// # Errors
    /// It cannot be signalled.
    pub async fn kill_replica(&mut self, index: usize) -> Result<()> {
        kill(&mut self.replicas[index]).await
    }

    /// Kills a data node as a power loss would end it, and waits until it is gone.
    ///
    /// # Errors
    /// It cannot be signalled.
    pub async fn kill_data_node(&mut self, index: usize) -> Result<()> {
        kill(&mut self.data_nodes[index]).await
    }

    /// Ends a data node, which writes out first what it holds, and waits for that.
    ///
    /// # Errors
    /// It does not end.
    pub async fn end_data_node(&mut self, index: usize) -> Result<()> {
        if let Some(process) = self.data_nodes.get_mut(index).and_then(Option::as_mut) {
            // An error means that it has ended already.
            let _ = process.signal(Signal::SIGTERM);
            process.end().await?;
        }
        Ok(())
    }

    /// Kills all processes at once, and waits until they are gone.
    pub fn kill_all(&mut self) {
        for process in self.processes() {
            // An ended process needs no signal, and the others get another one when they are dropped.
            let _ = process.strike();
        }
        self.replicas.fill_with(|| None);
        self.data_nodes.fill_with(|| None);
    }

    fn processes(&mut self) -> impl Iterator<Item = &mut Process> {
        self.replicas
            .iter_mut()
            .chain(&mut self.data_nodes)
            .flatten()
    }

    /// Reports which processes have ended and, with `restart`, starts them again a second later. Call it regularly.
    pub fn watch(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        let restart = self.options.restart;
        for process in self.processes() {
            let name = process.name().to_owned();
            if let Some(status) = process.take_end() {
                let name = name.clone();
                events.push(Event::Ended { name, status });
            }
            if !restart || !process.ended_before(RESTART_DELAY) {
                continue;
            }
            events.push(match process.start_again() {
                Ok(pid) => Event::Restarted { name, pid },
                Err(error) => Event::Failed {
                    name,
                    error: format!("{error:#}"),
                },
            });
        }
        events
    }

    /// Ends all processes: data nodes first, so that they can still save what they hold.
    pub async fn stop(mut self) {
        for processes in [&mut self.data_nodes, &mut self.replicas] {
            for process in processes.iter().flatten() {
                // An error means that it has ended already.
                let _ = process.signal(Signal::SIGTERM);
            }
            let deadline = Instant::now() + STOP_TIMEOUT;
            for process in processes.iter_mut().flatten() {
                let left = deadline.saturating_duration_since(Instant::now());
                if process.end_within(left).await.is_err()
                    && let Err(error) = process.kill().await
                {
                    tracing::warn!(name = process.name(), %error, "cannot kill the process");
                }
            }
        }
    }

    fn log_of(&self, name: &str) -> PathBuf {
        self.folder.join("logs").join(format!("{name}.log"))
    }
}

async fn kill(process: &mut Option<Process>) -> Result<()> {
    if let Some(process) = process {
        process.kill().await?;
    }
    Ok(())
}

fn replica_name(index: usize) -> String {
    format!("replica-{}", index + 1)
}

fn data_node_name(index: usize) -> String {
    format!("data-node-{}", index + 1)
}

fn read(log: &Path) -> String {
    std::fs::read_to_string(log).unwrap_or_default()
}

fn display(path: &Path) -> String {
    path.display().to_string()
}
