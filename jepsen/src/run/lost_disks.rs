//! The loss of every replica's disk under load, and a restore from the backup on an S3 server. It has a cluster of its own,
//! because a restore may lose the last seconds, which no other fault may.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::keys::{self, Read, Writers};
use crate::cluster::{Cluster, Disk, Setup, own_address};
use crate::lab::{Programs, planted_bug};
use crate::process::{self, Process};
use crate::rows::{self, Rows};
use crate::store::ObjectStore;
use crate::wait::{PATIENCE, until_within};

/// Its name on the command line and in reports.
pub const NAME: &str = "lost-disks";
/// Writes that were acknowledged this long before the loss must be restored.
pub(super) const PROMISE: Duration = Duration::from_secs(5);
/// Fewest such writes, and fewest killed leaders, with which the fault proves something.
const WRITES_MIN: usize = 100;
const KILLS_MIN: u32 = 3;

struct Stage<'a> {
    programs: &'a Programs,
    cluster: Cluster,
    /// Variables of the commands.
    variables: Vec<(String, String)>,
    target: String,
}

/// Makes the fault, and returns what it has shown. `sample` is a Parquet file whose rows are ingested and verified.
///
/// # Errors
/// Something is lost, or the fault cannot be made.
pub async fn run(
    programs: &Programs,
    sample: &Path,
    seed: u64,
    folder: &Path,
    logs: &Path,
) -> Result<String> {
    let (folder, logs) = (folder.join(NAME), logs.join(NAME));
    std::fs::create_dir_all(&logs)?;
    let store = ObjectStore::start(
        &programs.object_store(),
        &folder.join("objects"),
        Ipv4Addr::LOCALHOST,
        seed,
    )
    .await?;
    let target = format!("{}-backup", store.url());
    let mut setup = Setup::new(Disk::Plain)
        .set("quorate.objectStore.url", store.url())
        .set("quorate.snapshot.target", &target);
    for (key, value) in rows::SETTINGS {
        setup = setup.set(key, value);
    }
    setup.variables = store.variables().to_vec();
    setup.variables.extend(planted_bug());
    setup.logs = Some(logs.clone());
    let cluster = Cluster::start(programs, &folder, setup).await?;
    let mut variables = store.variables().to_vec();
    variables.push((
        "QUORATE_ENDPOINTS".to_owned(),
        cluster.addresses().join(","),
    ));
    let mut stage = Stage {
        programs,
        cluster,
        variables,
        target,
    };

    let listen = format!("{}:21124", own_address()?);
    let node = [
        "datanode",
        "--exit-with-parent",
        "--sync-interval-ms",
        "1000",
        "--object-store",
        store.url(),
        "--listen",
        &listen,
    ];
    let node = Process::start(
        &programs.quorate,
        &node.map(str::to_owned),
        &stage.variables,
        &logs.join("data-node.log"),
    )?;
    let sample = sample.display().to_string();
    stage
        .cli(&["ingest", &sample, "--collection", "sample", "--create"])
        .await?;
    stage
        .cli(&["flush", "--collection", "sample", "--wait"])
        .await?;
    let soak = Rows::start(programs, &stage.cluster.addresses(), &store, seed, &logs)?;
    let writers = Writers::start(&stage.cluster, 0);

    let kills = stage.kill_leaders(&mut StdRng::seed_from_u64(seed)).await?;
    if let Some(wrong) = soak.wrong() {
        bail!("rows: {wrong}");
    }
    let lost_at = Instant::now();
    stage.cluster.kill_all().await?;
    drop((soak, node));
    let acknowledged = writers.stop().await;
    stage.restore().await?;

    let found = keys::read(&stage.cluster, 0, Read::Linearizable).await?;
    let lost = acknowledged.iter().filter(|(_, key)| !found.contains(key));
    let oldest = lost
        .map(|(at, _)| lost_at.saturating_duration_since(*at))
        .max()
        .unwrap_or_default();
    ensure!(
        oldest <= PROMISE,
        "a write is lost that was acknowledged {oldest:.1?} before the disks were"
    );
    ensure!(
        found.len() >= WRITES_MIN,
        "only {} keys were written: this proves nothing",
        found.len()
    );
    stage
        .cli(&["verify", &sample, "--collection", "sample"])
        .await?;
    let checked = stage.cli(&["check", "--objects"]).await?;
    stage.cluster.check_full().await?;
    Ok(format!(
        "{NAME}: after {kills} killed leaders, {} keys restored, the last {oldest:.1?} lost; {} segments have their files",
        found.len(),
        checked["segments"]
    ))
}

impl Stage<'_> {
    async fn cli(&self, args: &[&str]) -> Result<Value> {
        let args = [args, &["-o", "json"]].concat();
        let output =
            process::run(&self.programs.quorate, &args, &self.variables, PATIENCE * 2).await?;
        let [printed, said] =
            [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        ensure!(
            output.status.success(),
            "quorate {}: {said}{printed}",
            args.join(" ")
        );
        Ok(serde_json::from_str(&printed)?)
    }

    /// Kills one leader after the other, until the soak has compacted and garbage was deleted. Returns how many.
    async fn kill_leaders(&mut self, rng: &mut StdRng) -> Result<u32> {
        let mut kills = 0;
        until_within(PATIENCE * 4, "garbage is collected", async || {
            let leader = self.cluster.wait_for_leader().await?.index;
            self.cluster.kill(leader).await?;
            self.cluster.start_member(leader)?;
            self.cluster.wait_until_caught_up(leader).await?;
            kills += 1;
            tokio::time::sleep(Duration::from_millis(rng.random_range(3000..9000))).await;
            let logs = (0..self.cluster.len()).map(|at| self.cluster.member(at).logged_since(0));
            let logs: String = logs.collect();
            let has_deleted = logs
                .lines()
                .any(|line| line.contains("garbage collected") && !line.contains("objects: 0,"));
            Ok((kills >= KILLS_MIN && has_deleted).then_some(kills))
        })
        .await
    }

    /// Deletes the replicas' directories, restores them as the manual says, and starts them.
    async fn restore(&mut self) -> Result<()> {
        let replicas = 0..self.cluster.len();
        let members = replicas
            .clone()
            .map(|at| format!("r{at}={}", self.cluster.member(at).addresses()));
        let members = members.collect::<Vec<_>>().join(",");
        let mut until = None;
        for at in replicas.clone() {
            let data = self.cluster.member(at).data();
            std::fs::remove_dir_all(data).context("cannot delete a replica's directory")?;
            let (data, name) = (data.display().to_string(), format!("r{at}"));
            let mut args = vec![
                "snapshot",
                "restore",
                &self.target,
                "--data-dir",
                &data,
                "--name",
                &name,
                "--initial-cluster",
                &members,
            ];
            // An upload of the killed leader may still arrive.
            args.extend(
                until
                    .as_deref()
                    .into_iter()
                    .flat_map(|index| ["--until", index]),
            );
            until = Some(self.cli(&args).await?["index"].to_string());
        }
        for at in replicas {
            self.cluster.start_member(at)?;
        }
        self.cluster.wait_for_leader().await.map(drop)
    }
}
