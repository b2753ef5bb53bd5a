//! `quorate snapshot restore`: makes one member of a new cluster from a snapshot file, without any server.

use std::path::PathBuf;

use quorate_coord::backup::{self, InitialMember};
use serde::Serialize;

use super::{at_ms, existing};
use crate::answer::{CommandAnswer, format_pairs};
use crate::cmd::progress::Progress;
use crate::error::CliError;

const ROLLED_BACK: &str = "Everything after the snapshot is rolled back:
  - later rows, collections, keys and tokens are lost
  - deleted rows and keys, dropped collections and revoked tokens come back";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The snapshot file: a path, file:///path or s3://bucket/key
    file: String,
    /// Data folder to make for the replica: empty, or not there yet
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Name of this replica in --initial-cluster
    #[arg(long)]
    name: String,
    /// All replicas of the new cluster: for each a name, its address for other replicas, and its address for clients.
    /// Give every replica the same list
    #[arg(
        long,
        required = true,
        value_delimiter = ',',
        value_name = "NAME=PEER=CLIENT,…",
        value_parser = parse_member
    )]
    initial_cluster: Vec<InitialMember>,
    /// Any text, the same for every replica. It keeps two clusters apart that are restored from one file to the same
    /// addresses
    #[arg(long, default_value = "", hide_default_value = true)]
    token: String,
    /// Restore only as a test, while the old cluster goes on: the new one changes nothing in the object store. Give
    /// it for every replica
    #[arg(long)]
    drill: bool,
}

fn parse_member(text: &str) -> Result<InitialMember, String> {
    let parts: Vec<&str> = text.split('=').collect();
    let [name, peer, client] = parts[..] else {
        return Err(
            "write NAME=PEER=CLIENT, for example a=10.0.0.1:13334=10.0.0.1:13333".to_owned(),
        );
    };
    if name.is_empty() {
        return Err("the name is empty".to_owned());
    }
    Ok(InitialMember {
        name: name.to_owned(),
        peer_addr: peer.to_owned(),
        client_addr: client.to_owned(),
    })
}

#[derive(Debug, Serialize)]
struct Restored {
    cluster_id: String,
    node_id: u64,
    data_dir: String,
    members: usize,
    drill: bool,
    /// The log index and the cluster of the snapshot.
    snapshot_index: u64,
    snapshot_cluster_id: String,
    snapshot_created_ms: u64,
}

pub(super) async fn run(args: Args) -> Result<CommandAnswer, CliError> {
    let file = existing(&args.file)?;
    let mut progress = Progress::new("verifying", "bytes");
    let (summary, last) = file.verify(|done, total| progress.at(done, total)).await?;
    drop(progress);
    let (members, drill) = (&args.initial_cluster, args.drill);
    let plan = backup::plan(&summary, members, &args.name, &args.token, drill)
        .map_err(|error| CliError::usage(error.to_string()))?;
    let mut progress = Progress::new("restoring", "bytes");
    backup::restore(&file, &last, &plan, &args.data_dir, |done, total| {
        progress.at(done, total);
    })
    .await
    .map_err(CliError::failed)?;
    drop(progress);
    let manifest = summary.manifest;
    let view = Restored {
        cluster_id: plan.cluster_id,
        node_id: plan.node_id.0,
        data_dir: args.data_dir.display().to_string(),
        members: args.initial_cluster.len(),
        drill,
        snapshot_index: manifest.applied.index().unwrap_or(0),
        snapshot_created_ms: manifest.created_ms,
        snapshot_cluster_id: manifest.cluster_id,
    };
    let facts = format_pairs([
        ("cluster", view.cluster_id.clone()),
        ("node", format!("{} of {}", view.node_id, view.members)),
        ("folder", view.data_dir.clone()),
        ("snapshot taken", at_ms(view.snapshot_created_ms)),
        ("log index", view.snapshot_index.to_string()),
    ]);
    let old = &view.snapshot_cluster_id;
    let objects = match drill {
        true => format!(
            "This is a drill: the object store stays that of cluster {old}. When you are done, delete the folder."
        ),
        false => format!(
            "Nothing is deleted from the object store until this cluster takes it over. When cluster {old} is gone for \
             good: quorate gc adopt --from {old}"
        ),
    };
    let text = format!(
        "{facts}\n\n{ROLLED_BACK}\n\nStart `quorate server` with this folder once the other members have theirs; there \
         is no `quorate init`. Then run `quorate check --objects`.\n{objects}"
    );
    CommandAnswer::new(&view, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_a_name_and_two_addresses() {
        assert!(parse_member("a=h:1=h:2").is_ok());
        for text in ["a=h:1", "=h:1=h:2", "h:1=h:2", "a=b=c=d", ""] {
            assert!(parse_member(text).is_err(), "{text}");
        }
    }
}
