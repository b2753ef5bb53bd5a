//! Hosts on this machine: network namespaces on a bridge, and the links that are cut between them.
//!
//! The bridge is in the harness's [own namespace](isolate), so runs do not affect each other or the machine. Each network
//! of a run has its own subnet, whose number it claims with an abstract socket.

mod address;
mod connections;
mod cut;
mod latency;
mod namespace;
mod resolver;
mod wire;

use std::ffi::OsStr;
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

pub use connections::Rule;
pub use cut::{CLIENTS, Cut, away, both, ring};
pub use latency::JITTER_PERCENT;
pub use namespace::isolate;
pub use resolver::{Resolver, host_name};
pub use wire::Wire;

/// Second octets of the subnets, 10.N.0.0/24.
const NETS: std::ops::Range<u8> = 100..200;
/// Letters of the alphabet, of which names of subnets are made.
const LETTERS: u8 = 26;

/// Some hosts, which are removed when this is dropped. Their processes must have ended before.
#[derive(Debug)]
pub struct Network {
    kit: PathBuf,
    net: u8,
    hosts: u8,
    _claim: UnixListener,
}

impl Network {
    /// Makes hosts 1, 2, … and connects them with each other and with this process.
    ///
    /// # Errors
    /// Every subnet is in use, or a tool fails.
    pub fn up(kit: &Path, hosts: u8) -> Result<Self> {
        let (net, claim) = free_net()?;
        let network = Self {
            kit: kit.to_owned(),
            net,
            hosts,
            _claim: claim,
        };
        network.script(&["up", &hosts.to_string()])?;
        Ok(network)
    }

    /// A host's address.
    pub fn address(&self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, self.net, 0, host)
    }

    /// The prefix that makes a command run on a host.
    pub fn on(&self, host: u8) -> Vec<String> {
        match host {
            CLIENTS => Vec::new(),
            _ => ["ip", "netns", "exec", &self.name(host)]
                .map(str::to_owned)
                .to_vec(),
        }
    }

    /// Makes exactly these cuts and ends all others.
    ///
    /// # Errors
    /// `nft` refuses the rules.
    pub fn cut(&self, cuts: &[Cut]) -> Result<()> {
        let mut running = Vec::new();
        // All hosts at once, so that the fault begins at one moment.
        for host in 1..=self.hosts {
            let rules = cut::rules(cuts, host, |other| self.address(other));
            let mut nft = self.tool(host, &["nft", "-f", "-"]);
            let mut child = nft
                .stdin(Stdio::piped())
                .spawn()
                .context("cannot run nft")?;
            if let Some(mut stdin) = child.stdin.take() {
                stdin
                    .write_all(rules.as_bytes())
                    .context("nft does not listen")?;
            }
            running.push(child);
        }
        for child in running {
            let output = child.wait_with_output().context("cannot wait for nft")?;
            if !output.status.success() {
                bail!("nft: {}", String::from_utf8_lossy(&output.stderr).trim());
            }
        }
        Ok(())
    }

    /// Packets dropped since the last [`cut`](Self::cut).
    ///
    /// # Errors
    /// `nft` cannot be run.
    pub fn dropped(&self) -> Result<u64> {
        let mut dropped = 0;
        for host in 1..=self.hosts {
            let output = self
                .tool(host, &["nft", "list", "ruleset"])
                .output()
                .context("cannot run nft")?;
            dropped += cut::counted(&String::from_utf8_lossy(&output.stdout));
        }
        Ok(dropped)
    }

    fn name(&self, host: u8) -> String {
        format!("{}{host}", prefix(self.net))
    }

    fn tool(&self, host: u8, args: &[&str]) -> Command {
        let mut words = self.on(host);
        words.extend(args.iter().map(|arg| (*arg).to_owned()));
        let mut command = Command::new(&words[0]);
        command
            .args(&words[1..])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // Ctrl-C must reach only the harness, or it would interrupt the cleaning up.
            .process_group(0);
        command
    }

    fn script(&self, args: &[&str]) -> Result<()> {
        let script = self.kit.join("net.sh");
        let output = Command::new(&script)
            .args(args)
            .env("P", prefix(self.net))
            .env("NETID", self.net.to_string())
            .stdin(Stdio::null())
            .process_group(0)
            .output()
            .with_context(|| format!("cannot run {}", script.display()))?;
        if !output.status.success() {
            bail!(
                "{} {args:?}: {}",
                script.display(),
                String::from_utf8_lossy(&output.stderr).trim()
            );
        }
        Ok(())
    }

    /// Kills the processes on hosts of this subnet and removes the hosts.
    fn clear(&self) -> Result<()> {
        let output = Command::new("ip")
            .args(["netns", "list"])
            .output()
            .context("cannot run ip; is iproute2 installed?")?;
        let listed = String::from_utf8_lossy(&output.stdout).into_owned();
        let names = listed
            .lines()
            .filter_map(|line| line.split_whitespace().next());
        for name in names.filter(|name| is_host(name, &prefix(self.net))) {
            let output = Command::new("ip")
                .args(["netns", "pids", name])
                .output()
                .context("cannot run ip")?;
            for pid in String::from_utf8_lossy(&output.stdout).split_whitespace() {
                if let Ok(pid) = pid.parse() {
                    // It may have ended by itself in the meantime.
                    let _ = nix::sys::signal::kill(
                        nix::unistd::Pid::from_raw(pid),
                        nix::sys::signal::Signal::SIGKILL,
                    );
                }
            }
        }
        self.script(&["down"])
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Err(error) = self.clear() {
            eprintln!("warning: the hosts of this run are still there: {error:#}");
        }
    }
}

/// The beginning of the names of a subnet's hosts. It ends in a letter, so that none is the beginning of another.
fn prefix(net: u8) -> String {
    let letter = |number: u8| char::from(b'a' + number % LETTERS);
    format!("qj{}{}", letter(net / LETTERS), letter(net))
}

fn is_host(name: &str, prefix: &str) -> bool {
    name.strip_prefix(prefix)
        .is_some_and(|host| !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Claims a subnet, unless another network has it.
fn claim(net: u8) -> Result<Option<UnixListener>> {
    let name = SocketAddr::from_abstract_name(format!("quorate-jepsen-{net}").as_bytes())
        .context("abstract sockets are missing here")?;
    Ok(UnixListener::bind_addr(&name).ok())
}

/// Finds a subnet that nobody uses and claims it.
fn free_net() -> Result<(u8, UnixListener)> {
    for net in NETS {
        if let Some(claim) = claim(net)? {
            return Ok((net, claim));
        }
    }
    bail!(
        "every net from 10.{}.0.0 to 10.{}.0.0 is in use",
        NETS.start,
        NETS.end - 1
    )
}

/// Checks that the tools are installed.
///
/// # Errors
/// A tool is missing.
pub fn check_tools() -> Result<()> {
    for (tool, package) in [
        ("ip", "iproute2"),
        ("nft", "nftables"),
        ("ping", "iputils-ping"),
    ] {
        let there = Command::new(tool)
            .arg("-V")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        if there.is_err() {
            bail!(
                "{} is missing; install {package}",
                OsStr::new(tool).display()
            );
        }
    }
    Ok(())
}
