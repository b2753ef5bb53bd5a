//! A bad link: the packets of one host pass a switch that delays, doubles, reorders or queues them. The kernel may have
//! no `netem`, and a switch for all hosts would cost too much time.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::{Network, prefix};
use crate::process::Process;
use crate::wait::until_within;

/// How long the switch may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// A program that carries the packets of some hosts while their links are bad.
#[derive(Debug)]
pub struct Wire {
    process: Process,
}

impl Network {
    /// Puts the switch between a host and the others; connections survive. `how` is a rule of the switch for both
    /// directions, such as `delay=30 jitter=15`.
    ///
    /// # Errors
    /// The switch cannot be started.
    pub async fn spoil(&self, vswitch: &Path, host: u8, how: &str, folder: &Path) -> Result<Wire> {
        let rules = folder.join("wire.rules");
        fs::write(&rules, format!("* * {how}\n")).context("cannot write the switch's rules")?;
        let args = [
            "wire".to_owned(),
            prefix(self.net),
            self.net.to_string(),
            host.to_string(),
            rules.display().to_string(),
        ];
        Wire::start(vswitch, &args, &folder.join("wire.log")).await
    }
}

impl Wire {
    /// Starts the program, and waits until it carries packets.
    pub(super) async fn start(program: &Path, args: &[String], log: &Path) -> Result<Self> {
        fs::write(log, "").with_context(|| format!("cannot write {}", log.display()))?;
        let mut process = Process::start(program, args, &[], log)?;
        until_within(START_TIMEOUT, "the switch is there", async || {
            let said = fs::read_to_string(log).unwrap_or_default();
            if let Some(status) = process.ended() {
                bail!("{} exited ({status}): {}", program.display(), said.trim());
            }
            Ok(said.contains("ready").then_some(()))
        })
        .await?;
        Ok(Self { process })
    }

    /// Restores the links. Returns the switch's counters of packets.
    ///
    /// # Errors
    /// The switch failed.
    pub async fn mend(mut self) -> Result<Vec<(String, u64)>> {
        let status = self.process.terminate().await?;
        let said = fs::read_to_string(self.process.log()).unwrap_or_default();
        if !status.success() {
            bail!("the switch exited ({status}): {}", said.trim());
        }
        Ok(counts(said.lines().last().unwrap_or_default()))
    }
}

/// Parses words such as `name=count`.
fn counts(line: &str) -> Vec<(String, u64)> {
    let words = line
        .split_whitespace()
        .filter_map(|word| word.split_once('='));
    words
        .filter_map(|(name, count)| Some((name.to_owned(), count.parse().ok()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::counts;

    #[test]
    fn the_counts_of_the_switch_are_read() {
        let read = counts("forwarded=322 dropped=0 delayed=191");
        let read: Vec<(&str, u64)> = read.iter().map(|(name, n)| (name.as_str(), *n)).collect();
        assert_eq!(read, [("forwarded", 322), ("dropped", 0), ("delayed", 191)]);
        assert!(counts("ready").is_empty());
    }
}
