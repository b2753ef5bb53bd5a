//! Collects the replicas' reports for every command that looks at all of them. A member that this machine cannot reach
//! is asked through one that it can.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use quorate_membership::verdict::{ReplicaVerdict, Report, Verdict, judge};
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;
use quorate_rpc::proto::quorate::admin::{StatusRequest, StatusResponse};
use quorate_rpc::{Client, ClientError, LeaderChannel, causes_of, headers};
use tonic::{Code, Request, Response, Status};

use super::{admin, within};
use crate::error::CliError;

pub(super) type Admin = AdminClient<LeaderChannel>;

/// How long one replica may take to respond.
pub(super) const REPLICA_TIMEOUT: Duration = Duration::from_secs(3);

/// Judges the cluster at the client's endpoints. Fails if it rejects the client's credentials.
pub(super) async fn verdict(client: &Client) -> Result<Verdict, CliError> {
    let (reports, rejections) = survey(client, client.endpoints()).await;
    let mut rejections = rejections.into_iter().map(|(_, status)| status);
    match rejections.find(|it| it.code() != Code::Unimplemented) {
        Some(status) if reports.iter().all(|it| it.status.is_err()) => {
            Err(ClientError::Refused(status).into())
        }
        _ => Ok(judge(&reports)),
    }
}

/// Asks these addresses, and then the other members. Also returns the addresses that have rejected the request.
pub(super) async fn survey(
    client: &Client,
    given: Vec<String>,
) -> (Vec<Report>, Vec<(String, Status)>) {
    let (mut reports, mut rejections) = (Vec::<Report>::new(), Vec::new());
    let mut next = BTreeSet::from_iter(given.iter().cloned());
    while !next.is_empty() {
        let responses = join_all(next.iter().map(|it| request_status(client, it, None))).await;
        for (address, response) in next.iter().zip(responses) {
            let rejection = response.as_ref().err().filter(|it| is_rejection(it));
            rejections.extend(rejection.map(|it| (address.clone(), it.clone())));
            let mut report = Report::new(address, response.map_err(|it| it.message().to_owned()));
            report.is_given = given.contains(address);
            reports.push(report);
        }
        next = judge(&reports)
            .started()
            .map(|it| it.report.address.clone())
            .collect();
        next.retain(|address| reports.iter().all(|it| it.address != *address));
    }
    let direct = judge(&reports);
    let (reached, missing): (Vec<_>, Vec<_>) =
        direct.members().partition(|it| it.status().is_some());
    let pairs = missing
        .iter()
        .flat_map(|to| reached.iter().map(move |via| (*to, *via)));
    let requests = Vec::from_iter(pairs.map(|(to, via)| relay(client, to, via)));
    for report in join_all(requests).await.into_iter().flatten() {
        // From this machine, an advertised address may lead to an unrelated server.
        let is_kept =
            |it: &Report| it.is_given || it.of_cluster(&direct.cluster.cluster_id).is_some();
        reports.retain(|it| it.address != report.address || (it.status.is_ok() && is_kept(it)));
        reports.push(report);
    }
    (reports, rejections)
}

async fn relay(client: &Client, to: &ReplicaVerdict, via: &ReplicaVerdict) -> Option<Report> {
    let status = request_status(client, &via.report.address, Some(to.id())).await;
    // An earlier release responds for itself.
    let status = status.ok().filter(|it| it.node_id == to.id())?;
    let mut report = Report::new(&to.member.client_address, Ok(status));
    report.via = Some(via.report.address.clone());
    Some(report)
}

/// Sends a request to one replica, on the route that its status took.
pub(super) async fn ask<T, R, F: Future<Output = Result<Response<R>, Status>>>(
    client: &Client,
    replica: &ReplicaVerdict,
    message: T,
    limit: Duration,
    send: impl FnOnce(Admin, Request<T>) -> F,
) -> Result<R, String> {
    let report = &replica.report;
    if let (true, Err(reason)) = (replica.is_misdirected, &report.status) {
        return Err(reason.clone());
    }
    let address = report.via.as_ref().unwrap_or(&report.address);
    let member = report.via.is_some().then(|| replica.id());
    let response = call(client, (address, member), message, limit, send).await;
    response.map_err(|status| status.message().to_owned())
}

/// Whether a server has responded, but rejects the credentials or lacks the method.
pub(super) fn is_rejection(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unauthenticated | Code::PermissionDenied | Code::Unimplemented
    )
}

/// The status of the replica at this address, or of another `member` through it.
pub(super) async fn request_status(
    client: &Client,
    address: &str,
    member: Option<u64>,
) -> Result<StatusResponse, Status> {
    let send = async |mut admin: Admin, request| admin.status(request).await;
    let target = (address, member);
    call(client, target, StatusRequest {}, REPLICA_TIMEOUT, send).await
}

async fn call<T, R, F: Future<Output = Result<Response<R>, Status>>>(
    client: &Client,
    (address, member): (&str, Option<u64>),
    message: T,
    limit: Duration,
    send: impl FnOnce(Admin, Request<T>) -> F,
) -> Result<R, Status> {
    let mut request = within(message, limit);
    if let Some(id) = member {
        request.metadata_mut().insert(headers::MEMBER, id.into());
    }
    let sending = async {
        let channel = client.channel_to(address).await;
        let channel = channel.map_err(|error| match error {
            ClientError::Refused(status) => status,
            // For a connection, the root cause is what the system says.
            error => Status::unavailable(causes_of(&error).last().unwrap_or(&error).to_string()),
        })?;
        Ok(send(admin(channel), request).await?.into_inner())
    };
    let late = |_| Status::unavailable(format!("no response within {limit:?}"));
    tokio::time::timeout(limit, sending).await.map_err(late)?
}
