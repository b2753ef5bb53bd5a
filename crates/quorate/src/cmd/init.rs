//! `quorate init`: bootstraps a new cluster.

use quorate_rpc::proto::quorate::admin::InitRequest;
use serde::Serialize;

use super::member::{parse_list, replica};
use super::{admin, refused, within};
use crate::answer::CommandOutput;
use crate::context::Context;
use crate::error::CliError;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Host of each replica, or its peer address and client address as PEER=CLIENT
    #[arg(long, required = true, value_name = "HOST,…")]
    members: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Formed {
    cluster_id: String,
    members: usize,
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    let members = Vec::from_iter(parse_list(&args.members)?.iter().map(|it| replica(0, it)));
    let count = members.len();
    // Any member can be asked; the first one is.
    let first = members[0].client_address.clone();
    let at_first = context.with_endpoints_from("--members", vec![first.clone()]);
    let client = at_first.client()?;
    let request = InitRequest { members };
    let replica = client.channel_to(&first).await?;
    let reply = admin(replica)
        .init(within(request, context.timeout()))
        .await
        .map_err(|status| refused(status).context(format!("{first} did not form a cluster")))?
        .into_inner();
    let text = format!("formed cluster {} of {count} replicas", reply.cluster_id);
    CommandOutput::new(
        &Formed {
            cluster_id: reply.cluster_id,
            members: count,
        },
        text,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeCluster;

    #[tokio::test]
    async fn the_first_member_is_asked_to_form_the_cluster() {
        let cluster = FakeCluster::start(1).await;
        let member = format!("127.0.0.1:9={}", cluster.address(0));
        let args = Args {
            members: vec![member],
        };
        let answer = run(&cluster.context(), args).await.unwrap();
        assert_eq!(answer.json["cluster_id"], "fake");
    }
}
