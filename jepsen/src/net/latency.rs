//! Latency between some hosts. Their packets to other hosts and to the clients are not delayed.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{Network, Wire};
use crate::process;
use crate::wait::PATIENCE;

/// By how much the delay of a packet varies in either direction.
pub const JITTER_PERCENT: u32 = 10;
/// Seconds between two pings. It exceeds the jitter, so that no ping queues behind another.
const PING_INTERVAL: &str = "0.05";

impl Network {
    /// Puts these hosts a round trip apart, until the result is dropped. Connections survive.
    ///
    /// # Errors
    /// The `latency` program cannot be started.
    pub async fn delay(
        &self,
        latency: &Path,
        hosts: &[u8],
        round_trip: Duration,
        log: &Path,
    ) -> Result<Wire> {
        let mut args = vec![
            round_trip.as_millis().to_string(),
            JITTER_PERCENT.to_string(),
        ];
        let hosts = hosts.iter();
        args.extend(hosts.map(|host| format!("{}={}", self.name(*host), self.address(*host))));
        Wire::start(latency, &args, log).await
    }

    /// Measures the round trip between two hosts, `count` times.
    ///
    /// # Errors
    /// No ping returns.
    pub async fn ping(&self, from: u8, to: u8, count: usize) -> Result<Vec<Duration>> {
        let (count, to) = (count.to_string(), self.address(to).to_string());
        let host = self.name(from);
        let args = [
            "netns",
            "exec",
            &host,
            "ping",
            "-n",
            "-i",
            PING_INTERVAL,
            "-c",
            &count,
            &to,
        ];
        let variables = [("LC_ALL".to_owned(), "C".to_owned())];
        let output = process::run(Path::new("ip"), &args, &variables, PATIENCE).await;
        let output = output.context("cannot ping")?;
        let times = round_trips(&String::from_utf8_lossy(&output.stdout));
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(
            !times.is_empty(),
            "no ping returned from {to}: {}",
            error.trim()
        );
        Ok(times)
    }
}

/// The round trips in the output of `ping`.
fn round_trips(printed: &str) -> Vec<Duration> {
    let ms = |word: &str| word.strip_prefix("time=")?.parse::<f64>().ok();
    let times = printed.split_whitespace().filter_map(ms);
    times
        .filter_map(|ms| Duration::try_from_secs_f64(ms / 1000.0).ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_replies_count_as_round_trips() {
        let printed = "64 bytes from 10.100.0.2: icmp_seq=1 ttl=64 time=62.5 ms\n\
                       2 packets transmitted, 1 received, 50% packet loss, time 51ms";
        assert_eq!(round_trips(printed), [Duration::from_micros(62_500)]);
    }
}
