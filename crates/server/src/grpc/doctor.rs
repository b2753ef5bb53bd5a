//! The Doctor service.

use quorate_leadership::Consistency;
use quorate_rpc::proto::quorate::doctor::{self, doctor_server::Doctor};
use tonic::{Request, Response};

use super::{GrpcResult, Services};
use crate::monitor::doctor::{examine, examine_risks};

#[quorate_macros::grpc_service]
impl Doctor for Services {
    async fn examine(
        &self,
        request: Request<doctor::ExamineRequest>,
    ) -> GrpcResult<doctor::ExamineResponse> {
        let is_operator = self.gate.is_operator(&request);
        let examined = examine(&self.monitor, is_operator, Consistency::of(&request));
        examined.await.map(Response::new)
    }

    async fn examine_risks(
        &self,
        request: Request<doctor::ExamineRequest>,
    ) -> GrpcResult<doctor::ExamineResponse> {
        let examined = examine_risks(&self.monitor, Consistency::of(&request));
        examined.await.map(Response::new)
    }

    async fn examine_milvus(
        &self,
        request: Request<doctor::ExamineMilvusRequest>,
    ) -> GrpcResult<doctor::ExamineMilvusResponse> {
        let replica = self.host.member()?;
        let confirmed = replica.node().barrier(Consistency::Linearizable).await;
        confirmed.map_err(|error| error.to_grpc())?;
        let examination = &self.monitor.milvus_examination;
        let result = examination.result(replica.coordinator().clone(), request.get_ref().refresh);
        Ok(Response::new(result.await))
    }
}
