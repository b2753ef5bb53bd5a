//! Asks the leader for its report on a Milvus deployment. As the DataCoord, only it can compare RootCoord's keys with
//! its replicated state.

use std::time::Duration;

use quorate_rpc::Retry;
use quorate_rpc::proto::quorate::doctor::doctor_client::DoctorClient;
use quorate_rpc::proto::quorate::doctor::{ExamineMilvusRequest, MilvusReport};
use tonic::Code;

use crate::context::Context;
use crate::error::CliError;

/// How long the leader's check may take.
const TIMEOUT: Duration = Duration::from_secs(300);

/// A report that is at least as recent as `own`. If the leader has none, `own`, which lists what it lacks.
pub(super) async fn report(context: &Context, own: MilvusReport) -> Result<MilvusReport, CliError> {
    match tokio::time::timeout(TIMEOUT, poll(context, &own)).await {
        Ok(report) => Ok(report?.unwrap_or(own)),
        Err(_) => Err(CliError::failed(anyhow::anyhow!(
            "the leader did not finish its check of Milvus within {TIMEOUT:?}"
        ))),
    }
}

async fn poll(context: &Context, own: &MilvusReport) -> Result<Option<MilvusReport>, CliError> {
    let (client, mut refresh) = (context.client()?, true);
    loop {
        // The leader holds the request for a few seconds while its check runs.
        let asked = client.call(Retry::Idempotent, |leader| async move {
            let request = ExamineMilvusRequest { refresh };
            DoctorClient::new(leader).examine_milvus(request).await
        });
        let result = match asked.await {
            Err(error) if error.refusal() == Some(Code::Unimplemented) => return Ok(None),
            result => result?,
        };
        refresh = !result.is_running;
        if result.is_running {
            continue;
        }
        if !result.error.is_empty() {
            let problem = anyhow::anyhow!("the leader cannot check Milvus: {}", result.error);
            return Err(CliError::failed(problem));
        }
        let mut reports = result.reports.into_iter();
        let report = reports.find(|it| it.root_path == own.root_path);
        if report.as_ref().is_none_or(|it| it.revision >= own.revision) {
            return Ok(report);
        }
    }
}
