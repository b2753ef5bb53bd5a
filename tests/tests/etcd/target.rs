//! A backup target in a directory, and what the tests of backups wait for.

use std::path::{Path, PathBuf};
use std::process::Output;

use quorate_tests::cluster::{Cluster, Options, run, until};
use serde_json::Value;
use tempfile::TempDir;

/// A backup target.
pub struct Target(pub TempDir);

impl Target {
    pub fn new() -> Self {
        let target = Self(tempfile::tempdir().unwrap());
        std::fs::create_dir(target.path()).unwrap();
        target
    }

    pub fn path(&self) -> PathBuf {
        self.0.path().join("target")
    }

    pub fn url(&self) -> String {
        self.path().display().to_string()
    }

    pub fn options(&self, replicas: usize) -> Options {
        Options::new(replicas, 0).set("quorate.snapshot.target", self.url())
    }

    /// The files with an extension, in the order of their names.
    pub fn files(&self, extension: &str) -> Vec<PathBuf> {
        let directory = match extension {
            "piece" => self.path().join("log"),
            _ => self.path(),
        };
        let (mut found, mut left) = (Vec::new(), vec![directory]);
        while let Some(path) = left.pop() {
            match std::fs::read_dir(&path) {
                Ok(entries) => left.extend(entries.map(|entry| entry.unwrap().path())),
                Err(_) if path.extension().is_some_and(|it| it == extension) => found.push(path),
                Err(_) => {}
            }
        }
        found.sort();
        found
    }

    /// Makes every request fail until the returned function is called.
    pub fn block(&self) -> impl FnOnce() {
        let (path, aside) = (self.path(), self.0.path().join("aside"));
        std::fs::rename(&path, &aside).unwrap();
        std::fs::write(&path, "not a directory").unwrap();
        move || {
            std::fs::remove_file(&path).unwrap();
            std::fs::rename(&aside, &path).unwrap();
        }
    }

    pub async fn restore(&self, cluster: &Cluster, index: usize, more: &[&str]) -> Output {
        let members = (0..cluster.endpoints().len()).map(|at| (at, cluster.ports(at)));
        let members: Vec<String> = members
            .map(|(at, it)| format!("r{at}={}={}", it.peer, it.client))
            .collect();
        let (url, name, members) = (self.url(), format!("r{index}"), members.join(","));
        let folder = cluster.replica_folder(index).display().to_string();
        let args = [
            "snapshot",
            "restore",
            &url,
            "--data-dir",
            &folder,
            "--name",
            &name,
            "--initial-cluster",
            &members,
            "-o",
            "json",
        ];
        run(&[&args, more].concat(), &[]).await
    }

    pub async fn restored(&self, options: Options, more: &[&str]) -> Cluster {
        let mut cluster = Cluster::prepare(options);
        let replicas = 0..cluster.endpoints().len();
        for index in replicas.clone() {
            let output = self.restore(&cluster, index, more).await;
            assert!(output.status.success(), "{output:?}");
        }
        replicas.for_each(|index| cluster.start_replica(index));
        cluster.serves().await;
        cluster
    }

    /// The error of a restore that must fail, and leave nothing behind.
    pub async fn error(&self, more: &[&str]) -> String {
        let cluster = Cluster::prepare(Options::new(1, 0));
        let output = self.restore(&cluster, 0, more).await;
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let mut left = std::fs::read_dir(cluster.replica_folder(0))
            .into_iter()
            .flatten();
        assert!(left.all(|file| file.unwrap().file_name() == "LOCK"));
        String::from_utf8(output.stderr).unwrap()
    }
}

pub async fn status(cluster: &Cluster) -> Value {
    serde_json::from_slice(&cluster.cli(&["status", "-o", "json"]).await.stdout).unwrap()
}

/// Waits until everything that was written so far can be restored.
pub async fn backed_up(cluster: &Cluster) {
    until("the backup is current", async || {
        let leader = cluster.status(cluster.leader().await).await?;
        (leader.backup?.restorable_index >= leader.applied_index).then_some(())
    })
    .await;
}

pub async fn alarm(cluster: &Cluster, name: &str) -> String {
    until(name, async || {
        let alarms = status(cluster).await["attention"].to_string();
        alarms.contains(name).then_some(alarms)
    })
    .await
}

pub fn name_of(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

#[track_caller]
pub fn says(text: &str, parts: &[&str]) {
    assert!(
        parts.iter().all(|part| text.contains(part)),
        "{parts:?} in {text}"
    );
}

/// Waits until `status` exits with 0.
pub async fn no_alarm(cluster: &Cluster) {
    until("status is clean", async || {
        cluster
            .cli(&["status"])
            .await
            .status
            .success()
            .then_some(())
    })
    .await;
}

/// The error output of a command that must exit with 1.
pub async fn failure(args: &[&str]) -> String {
    let output = run(args, &[]).await;
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// The JSON output of a command that must succeed without a cluster.
pub async fn offline(args: &[&str]) -> Value {
    let output = run(&[args, &["-o", "json"]].concat(), &[]).await;
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Restarts a replica, which then has the cluster's current settings.
pub async fn restart(cluster: &mut Cluster, replica: usize) {
    cluster.kill_replica(replica).await;
    cluster.start_replica(replica);
    cluster.catches_up(replica).await;
}
