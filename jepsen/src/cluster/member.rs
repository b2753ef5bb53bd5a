//! One replica: its disk, its process, its addresses.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use anyhow::{Context, Result};

use super::{BASE_PORT, Setup};
use crate::fault::clock::Clock;
use crate::fault::{Standstill, Syscalls};
use crate::lab::Programs;
use crate::mount::{LossyDisk, SmallDisk, store_of};
use crate::net::host_name;
use crate::process::Process;

/// The disk that holds a replica's folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disk {
    /// An ordinary folder of the run.
    Plain,
    /// A file system that forgets what was not synced, and whose syncs fail on demand.
    Lossy,
    /// An ext4 file system of this many MiB.
    Small(u32),
    /// Both: the lossy file system stores its bytes on the small one.
    LossySmall(u32),
}

/// The disk of a replica, which is unmounted when this is dropped.
#[derive(Debug)]
enum Mounted {
    Plain,
    Lossy(LossyDisk),
    Small(SmallDisk),
    LossySmall(LossyDisk, SmallDisk),
}

/// One replica. Fields are dropped in order, so the process ends before its disk is unmounted.
#[derive(Debug)]
pub struct Member {
    process: Option<Process>,
    ended: Option<ExitStatus>,
    disk: Mounted,
    syscalls: Syscalls,
    clock: Option<Clock>,
    /// Command prefix that runs a program on the replica's host; empty if it has none.
    host: Vec<String>,
    binary: PathBuf,
    settings: Vec<(String, String)>,
    variables: Vec<(String, String)>,
    data: PathBuf,
    log: PathBuf,
    /// The first of its consecutive ports.
    port: u16,
    /// The peer address that it advertises.
    peer_name: String,
    client: String,
    peer: String,
    health: String,
    etcd: String,
}

impl Member {
    pub(super) async fn new(
        programs: &Programs,
        folder: &Path,
        loopback: Ipv4Addr,
        index: usize,
        setup: &Setup,
    ) -> Result<Self> {
        let name = format!("replica-{}", index + 1);
        let mount = folder.join(&name);
        fs::create_dir_all(&mount).with_context(|| format!("cannot make {}", mount.display()))?;
        let disk = match setup.disk {
            Disk::Plain => Mounted::Plain,
            Disk::Lossy => Mounted::Lossy(LossyDisk::mount(&programs.lossfs(), &mount).await?),
            Disk::Small(mib) => Mounted::Small(SmallDisk::mount(&programs.kit, &mount, mib)?),
            Disk::LossySmall(mib) => {
                let small = SmallDisk::mount(&programs.kit, &store_of(&mount), mib)?;
                let lossy = LossyDisk::mount(&programs.lossfs(), &mount).await?;
                Mounted::LossySmall(lossy, small)
            }
        };
        let syscalls = Syscalls::new(&programs.fsfault(), &mount)?;
        let number = u8::try_from(index).context("a few replicas")?;
        let data = mount.join("data");
        let clock = match &setup.clocks {
            Some(library) => {
                let still = mount.with_extension("standstill");
                let still = Standstill::new(&programs.standstill(), still)?;
                Some(Clock::new(library, mount.with_extension("clock"), still)?)
            }
            None => None,
        };
        let (host, mut variables, address, port) = match &setup.hosts {
            Some(hosts) => {
                let number = number + 1;
                let variables = clock.as_ref().map(Clock::variables).unwrap_or_default();
                let (host, address) = (hosts.on(number), hosts.address(number));
                (host, variables, address, BASE_PORT)
            }
            None => {
                let port = BASE_PORT + 10 * u16::from(number);
                (Vec::new(), syscalls.variables(), loopback, port)
            }
        };
        variables.extend(setup.variables.iter().cloned());
        let at = |offset: u16| format!("{address}:{}", port + offset);
        let mut settings = setup.settings.clone();
        let mut peer_name = at(1);
        if setup.hosts.is_some() {
            peer_name = format!("{}:{}", host_name(number + 1), port + 1);
            settings.push(("quorate.advertise.peer".to_owned(), peer_name.clone()));
        }
        Ok(Self {
            process: None,
            ended: None,
            disk,
            variables,
            syscalls,
            clock,
            health: at(2),
            host,
            binary: programs.quorate.clone(),
            settings,
            port,
            peer_name,
            data,
            log: setup
                .logs
                .as_deref()
                .unwrap_or(folder)
                .join(format!("{name}.log")),
            client: at(0),
            peer: at(1),
            etcd: at(3),
        })
    }

    /// Where clients reach it.
    pub fn client_address(&self) -> &str {
        &self.client
    }

    /// Where it serves etcd's API.
    pub fn etcd_address(&self) -> &str {
        &self.etcd
    }

    /// Where it answers HTTP about its health.
    pub fn health_address(&self) -> &str {
        &self.health
    }

    /// Its clocks, if they can be moved.
    pub fn clock(&self) -> Option<&Clock> {
        self.clock.as_ref()
    }

    /// `PEER=CLIENT`, as the commands about members take it.
    pub fn addresses(&self) -> String {
        format!("{}={}", self.peer_name, self.client)
    }

    /// Its data folder.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// The faults injected into its system calls.
    pub fn syscalls(&self) -> &Syscalls {
        &self.syscalls
    }

    /// Its disk that can lose power.
    ///
    /// # Errors
    /// Its disk is of another kind.
    pub fn lossy(&self) -> Result<&LossyDisk> {
        match &self.disk {
            Mounted::Lossy(disk) | Mounted::LossySmall(disk, _) => Ok(disk),
            _ => anyhow::bail!("this replica's disk cannot lose power"),
        }
    }

    /// Its small disk.
    ///
    /// # Errors
    /// Its disk is of another kind.
    pub fn small(&self) -> Result<&SmallDisk> {
        match &self.disk {
            Mounted::Small(disk) | Mounted::LossySmall(_, disk) => Ok(disk),
            _ => anyhow::bail!("this replica's disk cannot be filled"),
        }
    }

    /// Runs another version of `quorate` from its next start on.
    pub fn run_version(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Listens on this IP address from its next start on, and advertises it to clients.
    pub fn listen_on(&mut self, address: Ipv4Addr) {
        [self.client, self.peer, self.health, self.etcd] =
            [0, 1, 2, 3].map(|offset| format!("{address}:{}", self.port + offset));
    }

    pub(super) fn start(&mut self) -> Result<()> {
        let listen = [&self.client, &self.peer, &self.health].map(String::clone);
        let mut variables = self.variables.clone();
        // Earlier releases ignore a variable that they do not know.
        variables.push(("QUORATE_LISTEN_ETCD".to_owned(), self.etcd.clone()));
        self.ended = None;
        self.process = Some(Process::start_on(
            &self.host,
            &self.binary,
            &server_args(&self.data, listen, &self.settings),
            &variables,
            &self.log,
        )?);
        Ok(())
    }

    /// Sends SIGKILL and does not wait.
    pub(super) fn strike(&mut self) {
        if let Some(process) = &mut self.process {
            process.strike();
        }
    }

    pub(super) async fn kill(&mut self) -> Result<Option<ExitStatus>> {
        match self.process.take() {
            Some(mut process) => process.kill().await.map(Some),
            None => Ok(None),
        }
    }

    /// Sends SIGTERM and waits for its end. Returns the exit status if it was running.
    ///
    /// # Errors
    /// The process does not end.
    pub async fn terminate(&mut self) -> Result<Option<ExitStatus>> {
        match self.process.take() {
            Some(mut process) => process.terminate().await.map(Some),
            None => Ok(None),
        }
    }

    /// Its process, while it runs.
    pub fn process(&self) -> Option<&Process> {
        self.process.as_ref()
    }

    /// Its exit status, if it has ended by itself.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        if let Some(process) = &mut self.process
            && let Some(status) = process.ended()
        {
            self.ended = Some(status);
        }
        self.ended
    }

    /// Its log from byte `offset` on.
    pub fn logged_since(&self, offset: usize) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(offset..).unwrap_or_default()).into_owned()
    }

    /// Length of its log, in bytes.
    pub fn logged(&self) -> usize {
        fs::metadata(&self.log).map_or(0, |file| file.len() as usize)
    }

    /// The last line of its log.
    pub fn last_words(&self) -> String {
        let text = self.logged_since(0);
        text.trim_end().lines().last().unwrap_or("").to_owned()
    }
}

/// Arguments of `quorate` for a replica. `listen` has its addresses for clients, peers and health checks.
pub fn server_args(data: &Path, listen: [String; 3], settings: &[(String, String)]) -> Vec<String> {
    let [client, peer, health] = listen;
    let mut args = vec!["server".to_owned(), "--exit-with-parent".to_owned()];
    for (flag, value) in [
        ("--data-dir", data.display().to_string()),
        ("--client-listen", client),
        ("--peer-listen", peer),
        ("--health-listen", health),
    ] {
        args.extend([flag.to_owned(), value]);
    }
    for (key, value) in settings {
        args.extend(["--set".to_owned(), format!("{key}={value}")]);
    }
    args
}
