//! The loss of two of three disks under load, and `quorate recover` on the third. One cluster goes through it once for
//! each kind of survivor, and grows back to three replicas each time.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::keys::{self, Read, Writers};
use super::lost_disks::PROMISE;
use crate::cluster::{Cluster, Disk, Setup};
use crate::lab::{Programs, planted_bug};
use crate::process;
use crate::store::ObjectStore;
use crate::wait::{PATIENCE, until};

/// Its name on the command line and in reports.
pub const NAME: &str = "lost-quorum";
/// Fewest new keys with which a round proves something.
const WRITES_MIN: usize = 20;

/// The replica whose disk is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Survivor {
    /// It has every acknowledged write.
    Leader,
    /// It has at least what it has applied.
    Follower,
    /// It was down for a while, so the archive is newer.
    Outdated,
}

struct Stage<'a> {
    programs: &'a Programs,
    cluster: Cluster,
    store: ObjectStore,
    target: String,
    rng: StdRng,
    /// The keys after the previous round.
    keys: BTreeSet<String>,
}

/// Makes the fault, and returns what it has shown.
///
/// # Errors
/// Something is lost, or the fault cannot be made.
pub async fn run(programs: &Programs, seed: u64, folder: &Path, logs: &Path) -> Result<String> {
    let (folder, logs) = (folder.join(NAME), logs.join(NAME));
    std::fs::create_dir_all(&logs)?;
    let (server, objects) = (programs.object_store(), folder.join("objects"));
    let store = ObjectStore::start(&server, &objects, Ipv4Addr::LOCALHOST, seed).await?;
    let target = format!("{}-backup", store.url());
    let mut setup = Setup::new(Disk::Plain).set("quorate.snapshot.target", &target);
    setup.variables = store.variables().to_vec();
    setup.variables.extend(planted_bug());
    setup.logs = Some(logs);
    let mut stage = Stage {
        programs,
        cluster: Cluster::start(programs, &folder, setup).await?,
        store,
        target,
        rng: StdRng::seed_from_u64(seed),
        keys: BTreeSet::new(),
    };
    let mut kinds = [Survivor::Leader, Survivor::Follower, Survivor::Outdated];
    kinds.shuffle(&mut stage.rng);
    let mut shown = Vec::new();
    for (round, kind) in kinds.into_iter().enumerate() {
        let outcome = stage.round(round, kind).await;
        shown.push(outcome.with_context(|| format!("{kind:?} survived"))?);
    }
    Ok(format!("{NAME}: {}", shown.join("; ")))
}

impl Stage<'_> {
    /// Runs a command that uses the backup target.
    async fn offline(&self, args: &[&str]) -> Result<Value> {
        let (args, variables) = ([args, &["-o", "json"]].concat(), self.store.variables());
        let output = process::run(&self.programs.quorate, &args, variables, PATIENCE * 2).await?;
        ensure!(
            output.status.success(),
            "quorate {}: {}",
            args.join(" "),
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    async fn round(&mut self, round: usize, kind: Survivor) -> Result<String> {
        until("the backup can be restored", async || {
            Ok(self.cluster.cli(&["status"]).await.ok())
        })
        .await?;
        let writers = Writers::start(&self.cluster, round);
        tokio::time::sleep(Duration::from_millis(self.rng.random_range(2000..4000))).await;
        let leader = self.cluster.wait_for_leader().await?.index;
        let survivor = match kind {
            Survivor::Leader => leader,
            _ => (leader + self.rng.random_range(1..3)) % 3,
        };
        let mut required = keys::read(&self.cluster, survivor, Read::Serializable).await?;
        if kind == Survivor::Outdated {
            self.cluster.kill(survivor).await?;
            tokio::time::sleep(PROMISE + Duration::from_secs(2)).await;
        }
        let is_leader = self.cluster.wait_for_leader().await?.index == survivor;
        let lost_at = Instant::now();
        self.cluster.kill_all().await?;
        let acknowledged = writers.stop().await;
        let kept = acknowledged
            .iter()
            .filter(|(at, _)| is_leader || *at + PROMISE < lost_at);
        required.extend(kept.map(|(_, key)| key.clone()));
        required.extend(self.keys.iter().cloned());
        ensure!(
            required.len() >= self.keys.len() + WRITES_MIN,
            "too few keys were written: this proves nothing"
        );

        let archived = self.offline(&["snapshot", "verify", &self.target]).await?;
        let recovered = self.recover(survivor).await?;
        ensure!(
            recovered["index"].as_u64() >= archived["index"].as_u64().or(Some(u64::MAX)),
            "the archive restores {archived}, but the recovery took {recovered}"
        );
        self.keys = keys::read(&self.cluster, survivor, Read::Linearizable).await?;
        let lost: Vec<&String> = required.difference(&self.keys).take(5).collect();
        ensure!(lost.is_empty(), "keys are lost, such as {lost:?}");
        self.cluster.check_full().await?;
        let unrecovered = acknowledged.iter().filter(|it| !self.keys.contains(&it.1));
        Ok(format!(
            "{kind:?}: took the {}, {} of {} writes lost",
            recovered["source"].as_str().unwrap_or_default(),
            unrecovered.count(),
            acknowledged.len()
        ))
    }

    /// Deletes the other replicas' directories, and follows "Lost quorum" in `docs/restore.md`.
    async fn recover(&mut self, survivor: usize) -> Result<Value> {
        let others = [1, 2].map(|step| (survivor + step) % 3);
        for at in others {
            std::fs::remove_dir_all(self.cluster.member(at).data())
                .context("cannot delete a replica's directory")?;
        }
        let data = self.cluster.member(survivor).data().display().to_string();
        let target = format!("quorate.snapshot.target={}", self.target);
        let recover = ["recover", "--data-dir", &data, "--set", &target];
        let recovered = self.offline(&recover).await?;
        self.cluster.start_member(survivor)?;
        self.cluster.wait_for_leader().await?;
        for at in others {
            self.cluster.start_member(at)?;
            until("the new replica responds", async || {
                self.cluster.must_run(at)?;
                Ok(self.cluster.status(at).await)
            })
            .await?;
            let addresses = self.cluster.member(at).addresses();
            self.cluster.cli(&["member", "add", &addresses]).await?;
        }
        Ok(recovered)
    }
}
