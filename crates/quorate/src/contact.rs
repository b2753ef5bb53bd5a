//! Diagnoses first contact: says what responded at the endpoints that the user gave, and what to pass instead.
//!
//! [`supervise`] runs every command. It probes only if the command fails or is slow to get a first response, so a
//! correct command line costs no extra request. [`probe`] does the I/O, [`found`] classifies the responses, and
//! [`advice`] decides and words the result.

mod advice;
mod found;
mod probe;

use std::future::ready;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use quorate_rpc::{Client, ClientOptions};
use tokio::sync::SetOnce;
use tokio::time::sleep;

use crate::answer::CommandOutput;
use crate::error::{CliError, Exit};
use advice::Survey;
use found::{Found, Reply};

/// How long a command runs before the first probe.
const FIRST_DELAY: Duration = Duration::from_millis(500);
/// The pause between probes while no endpoint serves.
const INTERVAL: Duration = Duration::from_secs(2);

type Outcome = Result<CommandOutput, CliError>;

/// What a command needs at its endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// A replica's client port.
    Cluster,
    /// The same, with credentials for the role `node`. A data node would otherwise retry a rejection forever.
    DataNode,
    /// A replica's port that accepts sidecars.
    Sidecar,
    /// Any server of the etcd API, reached with the `--etcd-*` options.
    Etcd,
}

/// The endpoints that the user gave, and how the command connects to them.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) need: Need,
    /// The option that names the endpoints.
    pub(crate) option: &'static str,
    /// The command's client.
    pub(crate) client: Client,
    /// The options of that client.
    pub(crate) options: ClientOptions,
}

/// Runs a command, which sets `target` when it creates its first client. A mistake in the endpoints or the TLS options
/// stops the command, or replaces its error.
pub(crate) async fn supervise(
    target: &SetOnce<Target>,
    work: impl Future<Output = Outcome>,
) -> Outcome {
    let mut work = pin!(work);
    let delayed = async {
        let target = target.wait().await;
        sleep(FIRST_DELAY).await;
        target
    };
    let target = tokio::select! {
        outcome = &mut work => return match target.get() {
            Some(target) => target.explain(outcome, target.survey()).await,
            None => outcome,
        },
        target = delayed => target,
    };
    let mut first = pin!(target.survey());
    let mut survey = tokio::select! {
        outcome = &mut work => return target.explain(outcome, first).await,
        survey = &mut first => survey,
    };
    while !survey.has_expected() {
        // An endpoint that is only slow may still serve the command.
        if let Some(mistake) = survey.mistake(target).filter(|_| !survey.has_silent()) {
            return Err(mistake);
        }
        let next = async {
            sleep(INTERVAL).await;
            target.survey().await
        };
        survey = tokio::select! {
            outcome = &mut work => return target.explain(outcome, ready(survey)).await,
            survey = next => survey,
        };
    }
    target.explain(work.await, ready(survey)).await
}

impl Target {
    /// Probes the endpoints now, and fails if they are a mistake. An outage is left to the command's own retries.
    pub(crate) async fn check(&self) -> Result<(), CliError> {
        self.survey().await.mistake(self).map_or(Ok(()), Err)
    }

    /// What is at this endpoint, if that is a mistake.
    pub(crate) async fn mistake_at(&self, address: &str) -> Option<String> {
        let found = probe::run(self, address).await;
        found
            .is_mistake()
            .then(|| advice::describe(&found, address))
    }

    /// What is at this endpoint, if it is not a replica's client port.
    pub(crate) async fn other_server_at(&self, address: &str) -> Option<String> {
        let found = probe::run(self, address).await;
        matches!(found, Found::Other(_)).then(|| advice::describe(&found, address))
    }

    /// Probes all endpoints at once, until one is what the command needs.
    async fn survey(&self) -> Survey {
        if let Some(leader) = self.client.stats().leader {
            return Survey(vec![(leader, Found::Expected)]);
        }
        let endpoints = self.client.endpoints();
        let mut probes: FuturesUnordered<_> = endpoints.iter().map(|it| self.probe(it)).collect();
        let mut survey = Survey(Vec::new());
        while !survey.has_expected()
            && let Some(found) = probes.next().await
        {
            survey.0.push(found);
        }
        let position = |address: &String| endpoints.iter().position(|it| it == address);
        survey.0.sort_by_key(|(address, _)| position(address));
        survey
    }

    async fn probe(&self, address: &str) -> (String, Found) {
        (address.to_owned(), probe::run(self, address).await)
    }

    /// Replaces a failure that a mistake has caused, and adds to an outage what was found.
    async fn explain(&self, outcome: Outcome, survey: impl Future<Output = Survey>) -> Outcome {
        let error = match outcome {
            Ok(output) if output.exit == Some(Exit::Unavailable) => {
                return survey.await.mistake(self).map_or(Ok(output), Err);
            }
            Err(error) if error.exit() != Exit::Usage => error,
            outcome => return outcome,
        };
        let reply = error.rejection().map(found::classify);
        Err(match reply {
            // etcd rejects a login in the same way as a replica.
            Some(Reply::Rejected(_)) if self.client.login().is_some() => {
                survey.await.explain(self, error)
            }
            Some(Reply::Served | Reply::Rejected(_)) if error.exit() == Exit::Failed => error,
            // One wrong endpoint has failed the command, even if the others are right.
            Some(Reply::Port(..) | Reply::LacksMethod | Reply::OtherService | Reply::NotGrpc) => {
                let endpoints = self.client.endpoints();
                let all = Survey(join_all(endpoints.iter().map(|it| self.probe(it))).await);
                all.any_mistake(self).unwrap_or(error)
            }
            _ => survey.await.explain(self, error),
        })
    }
}
