//! The Doctor service.

use quorate_rpc::proto::quorate::doctor::{self, doctor_server::Doctor};
use tonic::{Request, Response};

use super::{Answer, Services};

#[tonic::async_trait]
impl Doctor for Services {
    async fn examine(
        &self,
        request: Request<doctor::ExamineRequest>,
    ) -> Answer<doctor::ExamineResponse> {
        let examined = crate::monitor::doctor::examine(&self.host, self.is_for_operator(&request));
        examined.await.map(Response::new)
    }

    async fn examine_milvus(
        &self,
        request: Request<doctor::ExamineMilvusRequest>,
    ) -> Answer<doctor::ExamineMilvusResponse> {
        let coordinator = self.host.coordinator()?;
        coordinator
            .barrier()
            .await
            .map_err(|error| error.to_grpc())?;
        let result = self
            .host
            .milvus_examination()
            .result(coordinator, request.get_ref().refresh);
        Ok(Response::new(result.await))
    }
}
