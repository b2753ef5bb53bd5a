//! What continuous backup and its encryption cost, how fast its log is replayed, and how `check --objects` grows.

pub mod verification;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::LocalBoxFuture;
use quorate_local_cluster::cluster::{Cluster, Options as ClusterOptions};
use quorate_local_cluster::{S3Process, usage};
use quorate_rpc::proto::milvus::data::GetSegmentInfoRequest;
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::quorate::admin::ListSegmentsRequest;
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;
use quorate_rpc::{Client, Retry};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::etcd::{Call, Target};
use super::median;
use super::scale::Filler;

const CLIENTS: [usize; 3] = [1, 64, 256];
/// Length of a round: several pieces of the archive.
const ROUND: Duration = Duration::from_secs(6);
const PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);
/// No binlog of these segments is larger.
const FILE_BYTES: u64 = 5_000_000;
/// Checks at each size; the median counts.
const CHECKS: usize = 3;

/// Puts with and without backup, by one number of clients.
#[derive(Debug, Serialize)]
pub struct Archived {
    /// Clients, each with one request in flight.
    pub clients: usize,
    /// Puts a second without a backup target.
    pub plain_per_s: f64,
    /// With a target on S3.
    pub archived_per_s: f64,
    /// The median of the rounds' ratios.
    pub ratio: f64,
    /// With an encrypted backup, relative to an unencrypted one: the median of the rounds' ratios.
    pub encrypted_ratio: f64,
    /// How many times as long the writes took as a restore of them.
    pub replay_speed: f64,
}

/// `check --objects` at one size.
#[derive(Debug, Serialize)]
pub struct Checked {
    /// Segments in the cluster.
    pub segments: usize,
    /// Their files.
    pub files: u64,
    /// How long the command takes.
    pub seconds: f64,
    /// By how much a replica's memory grows meanwhile.
    pub memory_mb: f64,
}

/// The whole measurement.
#[derive(Debug, Serialize)]
pub struct Report {
    /// One for each number of clients.
    pub archived: Vec<Archived>,
    /// At a tenth of the keys, and at all of them.
    pub verified: Vec<verification::Verified>,
    /// At one size, and at ten times that.
    pub checked: Vec<Checked>,
}

/// Measures clusters that are started for it. Boxed, or every crate that calls it would compile all of it again.
///
/// # Errors
/// A cluster does not start, or rejects something.
pub fn run(rounds: u8, keys: u32, segments: usize) -> LocalBoxFuture<'static, Result<Report>> {
    Box::pin(async move {
        let mut archived = Vec::new();
        for clients in CLIENTS {
            quorate_runtime::stderr::tell!("puts from {clients} clients …");
            archived.push(archive(clients, rounds).await?);
        }
        Ok(Report {
            archived,
            verified: verification::measure([keys / 10, keys]).await?,
            checked: check([segments, segments * 10]).await?,
        })
    })
}

fn three() -> ClusterOptions {
    ClusterOptions {
        peer_tls: false,
        ..ClusterOptions::new(3, 0)
    }
}

async fn archive(clients: usize, rounds: u8) -> Result<Archived> {
    let folder = tempfile::tempdir()?;
    let server = S3Process::start(&S3Process::binary(), &folder.path().join("s3"), 1).await?;
    let url = server.config("backup").url;
    let key = folder.path().join("key").display().to_string();
    let plain = Cluster::start(three()).await?;
    plain
        .commands()
        .carry_out(&["snapshot", "keygen", &key])
        .await?;
    let backed_up_to = |url: &str| {
        let variables = server.variables().into_iter();
        ClusterOptions {
            variables: variables
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            ..three().set("quorate.snapshot.target", url)
        }
    };
    let encrypted = backed_up_to(&server.config("encrypted").url);
    let clusters = [
        plain,
        Cluster::start(backed_up_to(&url)).await?,
        Cluster::start(encrypted.set("quorate.snapshot.encryptionKeyFile", key)).await?,
    ];
    let targets = clusters.each_ref().map(Target::of);
    let (mut rates, mut writing) = ([(); 3].map(|()| Vec::new()), Duration::ZERO);
    for target in &targets {
        target.prepare(PATIENCE).await?;
    }
    for round in 0..usize::from(rounds) {
        for side in [0, 1, 2].map(|step| (round + step) % 3) {
            wait_until_backed_up(&clusters[1]).await?;
            wait_until_backed_up(&clusters[2]).await?;
            let started = Instant::now();
            rates[side].push(
                targets[side]
                    .measure(Call::Put, clients, ROUND)
                    .await?
                    .calls_per_s,
            );
            writing += started.elapsed() * u32::from(side == 1);
        }
    }
    wait_until_backed_up(&clusters[1]).await?;
    let variables = server.variables().into_iter();
    let commands = variables.fold(clusters[1].commands(), |all, (name, value)| {
        all.with(name, value)
    });
    for cluster in clusters {
        cluster.stop().await;
    }
    let data = folder.path().join("restored").display().to_string();
    let started = Instant::now();
    commands
        .carry_out(&[
            "snapshot",
            "restore",
            &url,
            "--data-dir",
            &data,
            "--name",
            "a",
            "--initial-cluster",
            "a=127.0.0.1:1=127.0.0.1:2",
        ])
        .await?;
    let [plain, archived, encrypted] = rates;
    let ratio = |of: &[f64], to: &[f64]| median(of.iter().zip(to).map(|(of, to)| of / to));
    Ok(Archived {
        clients,
        replay_speed: writing.div_duration_f64(started.elapsed()),
        ratio: ratio(&archived, &plain),
        encrypted_ratio: ratio(&encrypted, &archived),
        plain_per_s: median(plain.into_iter()),
        archived_per_s: median(archived.into_iter()),
    })
}

async fn wait_until_backed_up(cluster: &Cluster) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    while cluster
        .wait_for_leader()
        .await?
        .1
        .backup
        .is_none_or(|it| it.lag_ms > 0 || it.restorable_index == 0)
    {
        ensure!(
            Instant::now() < deadline,
            "the backup did not catch up in time"
        );
        sleep(POLL).await;
    }
    Ok(())
}

async fn check(sizes: [usize; 2]) -> Result<Vec<Checked>> {
    let cluster = Cluster::start(three()).await?;
    let mut filler = Filler::new(vec![cluster.client().clone()], 0).await?;
    let (commands, pids) = (cluster.commands(), cluster.replica_pids());
    let mut checked = Vec::new();
    for segments in sizes {
        quorate_runtime::stderr::tell!("checking the files of {segments} segments …");
        filler.fill(segments).await?;
        let files = make_files(cluster.client(), Path::new(&cluster.store_url())).await?;
        usage::rest(&pids).await?;
        let before = usage::anonymous_memory(&pids)?;
        let (mut most, mut times) = (before, Vec::new());
        for _ in 0..CHECKS {
            let started = Instant::now();
            let mut command = std::pin::pin!(commands.carry_out(&["check", "--objects"]));
            loop {
                tokio::select! {
                    ended = &mut command => break ended?,
                    () = sleep(POLL * 5) => most = most.max(usage::anonymous_memory(&pids)?),
                }
            }
            times.push(started.elapsed().as_secs_f64());
        }
        checked.push(Checked {
            segments,
            files,
            seconds: median(times.into_iter()),
            memory_mb: (most - before) as f64 / 1e6,
        });
    }
    cluster.stop().await;
    Ok(checked)
}

/// Makes a sparse file for every binlog that the cluster names, and returns how many there are.
async fn make_files(client: &Client, store: &Path) -> Result<u64> {
    let (mut after_id, mut files) = (0, 0);
    loop {
        let page = client.call(Retry::Idempotent, |leader| async move {
            let request = ListSegmentsRequest {
                after_id,
                limit: 200,
                ..Default::default()
            };
            AdminClient::new(leader).list_segments(request).await
        });
        let ids: Vec<i64> = page
            .await?
            .segments
            .iter()
            .filter_map(|it| Some(it.info.as_ref()?.id))
            .collect();
        let Some(last) = ids.last() else {
            return Ok(files);
        };
        after_id = *last;
        let infos = client.call(Retry::Idempotent, |leader| {
            let request = GetSegmentInfoRequest {
                segment_i_ds: ids.clone(),
                ..Default::default()
            };
            async move { DataCoordClient::new(leader).get_segment_info(request).await }
        });
        let fields = infos
            .await?
            .infos
            .into_iter()
            .flat_map(|it| it.binlogs.into_iter().chain(it.statslogs));
        for binlog in fields.flat_map(|field| field.binlogs) {
            let path = store.join(binlog.log_path);
            std::fs::create_dir_all(path.parent().context("the path has no parent directory")?)?;
            std::fs::File::create(path)?.set_len(FILE_BYTES)?;
            files += 1;
        }
    }
}
