//! Resets, refuses and counts the TCP connections of a host.

use std::io::Write;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};

use super::{CLIENTS, Network, cut};

const TABLE: &str = "inet connections";

/// What a host does with attempts to connect to it.
#[derive(Clone, Copy, Debug)]
pub enum Rule {
    /// Refuses those from this host.
    Refuse(u8),
    /// Refuses those from this host to this port. They are not counted.
    ClosePort(u8, u16),
    /// Accepts those from this host.
    Count(u8),
}

impl Network {
    /// Resets a host's connections with another host. Returns how many there were.
    ///
    /// # Errors
    /// `ss` fails.
    pub fn reset_connections(&self, host: u8, other: u8) -> Result<usize> {
        let other = self.address(other).to_string();
        let args = [
            "ss",
            "--kill",
            "-Htn",
            "state",
            "established",
            "dst",
            &other,
        ];
        Ok(self.output(host, &args, "")?.lines().count())
    }

    /// Replaces a host's rules for new connections.
    ///
    /// # Errors
    /// `nft` rejects the rules.
    pub fn set_rules(&self, host: u8, rules: &[Rule]) -> Result<()> {
        let line = |rule: &Rule| {
            let (from, action) = match *rule {
                Rule::Refuse(from) => (from, "counter reject with tcp reset".to_owned()),
                Rule::ClosePort(from, port) => {
                    (from, format!("tcp dport {port} reject with tcp reset"))
                }
                Rule::Count(from) => (from, "counter".to_owned()),
            };
            format!(
                "ip saddr {} tcp flags & (syn | ack) == syn {action}\n",
                self.address(from)
            )
        };
        let lines: String = rules.iter().map(line).collect();
        self.set_table(host, "input", &lines)
    }

    /// Refuses the connections from clients with this group ID to these hosts, and to no others.
    ///
    /// # Errors
    /// `nft` rejects the rules.
    pub fn block_group(&self, group: u32, hosts: &[u8]) -> Result<()> {
        let line = |host: &u8| {
            let address = self.address(*host);
            format!(
                "meta skgid {group} ip daddr {address} meta l4proto tcp reject with tcp reset\n"
            )
        };
        self.set_table(
            CLIENTS,
            "output",
            &hosts.iter().map(line).collect::<String>(),
        )
    }

    /// Attempts to connect that a host's rules have counted.
    ///
    /// # Errors
    /// The host has no rules.
    pub fn attempts(&self, host: u8) -> Result<u64> {
        let listed = self.output(host, &["nft", &format!("list table {TABLE}")], "")?;
        Ok(cut::counted(&listed))
    }

    fn set_table(&self, host: u8, hook: &str, lines: &str) -> Result<()> {
        let text = format!(
            "table {TABLE}\ndelete table {TABLE}\ntable {TABLE} {{\nchain rules {{\n\
             type filter hook {hook} priority -100; policy accept;\n{lines}}}\n}}\n"
        );
        self.output(host, &["nft", "-f", "-"], &text).map(drop)
    }

    fn output(&self, host: u8, args: &[&str], input: &str) -> Result<String> {
        let failed = || format!("cannot run {}", args.join(" "));
        let child = self.tool(host, args).stdin(Stdio::piped()).spawn();
        let mut child = child.with_context(failed)?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input.as_bytes()).with_context(failed)?;
        }
        let output = child.wait_with_output().with_context(failed)?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}: {}", failed(), error.trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
