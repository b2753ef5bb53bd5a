//! The administration service.

use quorate_backup::SnapshotStream;
use quorate_rpc::proto::quorate::admin::{self, admin_server::Admin};
use quorate_rpc::{Call, Role};
use tonic::{Request, Response, Status};

use super::{Answer, Services};
use crate::access::audit::Duty;
use crate::membership::changes;
use crate::monitor::{replica_list, running_out, scrape};

/// How long a replica tries to catch up with a leader before it sends a snapshot that is marked as stale.
const SNAPSHOT_CATCH_UP: std::time::Duration = std::time::Duration::from_secs(5);

/// What a caller may do over HTTP.
fn allowed(caller: &admin::WhoAmIResponse) -> Vec<String> {
    let Ok(role) = caller.role.parse::<Role>() else {
        return Vec::new();
    };
    let is_bound = !caller.key_prefixes.is_empty();
    let is_open = |call: &Call| call.open_to.admits(role) && (call.keeps_bounds || !is_bound);
    Call::routes()
        .filter(|(call, _)| is_open(call))
        .map(|(_, route)| format!("{} {}", route.verb, route.path))
        .collect()
}

#[tonic::async_trait]
impl Admin for Services {
    async fn status(&self, _: Request<admin::StatusRequest>) -> Answer<admin::StatusResponse> {
        Ok(Response::new(self.host.status()))
    }

    async fn init(&self, request: Request<admin::InitRequest>) -> Answer<admin::InitResponse> {
        let cluster_id = self.host.init(request.into_inner().members).await?;
        Ok(Response::new(admin::InitResponse { cluster_id }))
    }

    async fn list_segments(
        &self,
        request: Request<admin::ListSegmentsRequest>,
    ) -> Answer<admin::ListSegmentsResponse> {
        quorate_method!(self, request, list_segments)
    }

    async fn list_channels(
        &self,
        request: Request<admin::ListChannelsRequest>,
    ) -> Answer<admin::ListChannelsResponse> {
        quorate_method!(self, request, list_channels)
    }

    async fn list_nodes(
        &self,
        request: Request<admin::ListNodesRequest>,
    ) -> Answer<admin::ListNodesResponse> {
        quorate_method!(self, request, list_nodes)
    }

    async fn drain_node(
        &self,
        request: Request<admin::DrainNodeRequest>,
    ) -> Answer<admin::DrainNodeResponse> {
        quorate_method!(self, request, drain_node)
    }

    async fn undrain_node(
        &self,
        request: Request<admin::UndrainNodeRequest>,
    ) -> Answer<admin::UndrainNodeResponse> {
        quorate_method!(self, request, undrain_node)
    }

    async fn count_clock_jump(
        &self,
        request: Request<admin::CountClockJumpRequest>,
    ) -> Answer<admin::CountClockJumpResponse> {
        quorate_method!(self, request, count_clock_jump)
    }

    async fn take_back_clock_jump(
        &self,
        request: Request<admin::TakeBackClockJumpRequest>,
    ) -> Answer<admin::TakeBackClockJumpResponse> {
        quorate_method!(self, request, take_back_clock_jump)
    }

    async fn list_compactions(
        &self,
        request: Request<admin::ListCompactionsRequest>,
    ) -> Answer<admin::ListCompactionsResponse> {
        quorate_method!(self, request, list_compactions)
    }

    async fn plan_compactions(
        &self,
        request: Request<admin::PlanCompactionsRequest>,
    ) -> Answer<admin::PlanCompactionsResponse> {
        quorate_method!(self, request, plan_compactions)
    }

    async fn get_reasons(
        &self,
        request: Request<admin::GetReasonsRequest>,
    ) -> Answer<admin::GetReasonsResponse> {
        quorate_method!(self, request, get_reasons)
    }

    async fn add_member(
        &self,
        request: Request<admin::AddMemberRequest>,
    ) -> Answer<admin::AddMemberResponse> {
        let added = changes::add(&self.host, request.into_inner()).await;
        added.map(Response::new)
    }

    async fn promote_member(
        &self,
        request: Request<admin::PromoteMemberRequest>,
    ) -> Answer<admin::PromoteMemberResponse> {
        let promoted = changes::promote(&self.host, request.into_inner()).await;
        promoted.map(Response::new)
    }

    async fn remove_member(
        &self,
        request: Request<admin::RemoveMemberRequest>,
    ) -> Answer<admin::RemoveMemberResponse> {
        let removed = changes::remove(&self.host, request.into_inner()).await;
        removed.map(Response::new)
    }

    async fn update_member(
        &self,
        request: Request<admin::UpdateMemberRequest>,
    ) -> Answer<admin::UpdateMemberResponse> {
        let updated = changes::update(&self.host, request.into_inner()).await;
        updated.map(Response::new)
    }

    async fn find_members(
        &self,
        request: Request<admin::FindMembersRequest>,
    ) -> Answer<admin::FindMembersResponse> {
        let found = changes::find(&self.host, request.into_inner()).await;
        found.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<admin::TransferLeaderRequest>,
    ) -> Answer<admin::TransferLeaderResponse> {
        let handed = changes::transfer(&self.host, request.into_inner()).await;
        handed.map(Response::new)
    }

    async fn reload_config(
        &self,
        _: Request<admin::ReloadConfigRequest>,
    ) -> Answer<admin::ReloadConfigResponse> {
        let host = self.host.clone();
        let reading = tokio::task::spawn_blocking(move || host.reload());
        let answer = reading.await;
        let ended = |error| Status::internal(format!("failed to reload the settings: {error}"));
        answer.map(Response::new).map_err(ended)
    }

    async fn plan_gc(
        &self,
        request: Request<admin::PlanGcRequest>,
    ) -> Answer<admin::PlanGcResponse> {
        quorate_method!(self, request, plan_gc)
    }

    async fn check_objects(
        &self,
        request: Request<admin::CheckObjectsRequest>,
    ) -> Answer<admin::CheckObjectsResponse> {
        quorate_method!(self, request, check_objects)
    }

    async fn run_gc(&self, request: Request<admin::RunGcRequest>) -> Answer<admin::RunGcResponse> {
        quorate_method!(self, request, run_gc)
    }

    async fn pause_gc(
        &self,
        request: Request<admin::PauseGcRequest>,
    ) -> Answer<admin::PauseGcResponse> {
        quorate_method!(self, request, pause_gc)
    }

    async fn resume_gc(
        &self,
        request: Request<admin::ResumeGcRequest>,
    ) -> Answer<admin::ResumeGcResponse> {
        quorate_method!(self, request, resume_gc)
    }

    async fn adopt_store(
        &self,
        request: Request<admin::AdoptStoreRequest>,
    ) -> Answer<admin::AdoptStoreResponse> {
        quorate_method!(self, request, adopt_store)
    }

    async fn mark_check(
        &self,
        _: Request<admin::MarkCheckRequest>,
    ) -> Answer<admin::MarkCheckResponse> {
        let answer = self.host.coordinator()?.mark_check().await;
        answer.map(Response::new).map_err(|error| error.to_grpc())
    }

    async fn get_check(
        &self,
        request: Request<admin::GetCheckRequest>,
    ) -> Answer<admin::GetCheckResponse> {
        quorate_method!(self, request, get_check)
    }

    async fn adopt_backup_target(
        &self,
        _: Request<admin::AdoptBackupTargetRequest>,
    ) -> Answer<admin::AdoptBackupTargetResponse> {
        let adopted = self.host.coordinator()?.backup().adopt_target().await;
        adopted.map(Response::new).map_err(|error| error.to_grpc())
    }

    type SaveSnapshotStream = SnapshotStream;

    async fn save_snapshot(
        &self,
        request: Request<admin::SaveSnapshotRequest>,
    ) -> Answer<Self::SaveSnapshotStream> {
        let who = self
            .host
            .caller_name(request.extensions(), request.metadata().as_ref());
        // It shows the state before its entry in the trail. Nothing of it is sent before that is recorded.
        let coordinator = self.host.coordinator()?;
        // Without a leader an old state is still worth saving.
        let caught_up = tokio::time::timeout(SNAPSHOT_CATCH_UP, self.host.catch_up()).await;
        let saved = coordinator
            .backup()
            .save_snapshot(request.into_inner(), matches!(caught_up, Ok(Ok(()))));
        let frames = saved.await.map_err(|error| error.to_grpc())?;
        let recorded = self.host.record(Duty::Own, &who, "SaveSnapshot").await?;
        Ok(Response::new(recorded.end_with(frames)))
    }

    async fn begin_etcd_import(
        &self,
        request: Request<admin::BeginEtcdImportRequest>,
    ) -> Answer<admin::BeginEtcdImportResponse> {
        let revision = request.into_inner().revision;
        let begun = self.host.coordinator()?.etcd().begin_import(revision).await;
        begun.map_err(|error| error.to_grpc())?;
        Ok(Response::new(admin::BeginEtcdImportResponse {}))
    }

    async fn import_etcd(
        &self,
        request: Request<admin::ImportEtcdRequest>,
    ) -> Answer<admin::ImportEtcdResponse> {
        let imports = request.into_inner().imports;
        let imported = self.host.coordinator()?.etcd().import(imports).await;
        imported.map_err(|error| error.to_grpc())?;
        Ok(Response::new(admin::ImportEtcdResponse {}))
    }

    async fn move_milvus(
        &self,
        request: Request<admin::MoveMilvusRequest>,
    ) -> Answer<admin::MoveMilvusResponse> {
        quorate_method!(self, request, move_milvus)
    }

    async fn create_token(
        &self,
        request: Request<admin::CreateTokenRequest>,
    ) -> Answer<admin::CreateTokenResponse> {
        let who = self
            .host
            .caller_name(request.extensions(), request.metadata().as_ref());
        let coordinator = self.host.coordinator()?;
        let answer = coordinator.create_token(&who, request.into_inner()).await;
        answer.map(Response::new).map_err(|error| error.to_grpc())
    }

    async fn revoke_token(
        &self,
        request: Request<admin::RevokeTokenRequest>,
    ) -> Answer<admin::RevokeTokenResponse> {
        quorate_method!(self, request, revoke_token)
    }

    async fn list_tokens(
        &self,
        _: Request<admin::ListTokensRequest>,
    ) -> Answer<admin::ListTokensResponse> {
        let answer = self.host.coordinator()?.list_tokens().await;
        answer.map(Response::new).map_err(|error| error.to_grpc())
    }

    async fn list_audit(
        &self,
        request: Request<admin::ListAuditRequest>,
    ) -> Answer<admin::ListAuditResponse> {
        quorate_method!(self, request, list_audit)
    }

    async fn list_events(
        &self,
        request: Request<admin::ListEventsRequest>,
    ) -> Answer<admin::ListEventsResponse> {
        let is_operator = self.is_for_operator(&request);
        let coordinator = self.host.coordinator()?;
        let answer = coordinator.list_events(request.into_inner(), is_operator);
        let answer = answer
            .await
            .map_err(crate::ports::consistency::stale_read_error);
        answer.map(Response::new).map_err(|error| error.to_grpc())
    }

    async fn get_history(
        &self,
        request: Request<admin::GetHistoryRequest>,
    ) -> Answer<admin::GetHistoryResponse> {
        Ok(Response::new(self.host.history().tell(request.get_ref())))
    }

    async fn list_replicas(
        &self,
        _: Request<admin::ListReplicasRequest>,
    ) -> Answer<admin::ListReplicasResponse> {
        Ok(Response::new(replica_list::list(&self.host)))
    }

    async fn list_running_out(
        &self,
        request: Request<admin::ListRunningOutRequest>,
    ) -> Answer<admin::ListRunningOutResponse> {
        let listed = running_out::list(&self.host, self.is_for_operator(&request));
        listed.await.map(Response::new)
    }

    async fn diagnose(
        &self,
        _: Request<admin::DiagnoseRequest>,
    ) -> Answer<admin::DiagnoseResponse> {
        let settings = self.host.settings().list().into_iter();
        let settings = settings.map(|setting| admin::Setting {
            key: setting.key.to_owned(),
            value: setting.value,
            from: setting.origin.to_string(),
        });
        let settings = settings.collect();
        let metrics = scrape::all_metrics(self.host.clone()).await;
        Ok(Response::new(admin::DiagnoseResponse {
            settings,
            metrics: metrics.map_err(|error| Status::internal(error.to_string()))?,
            log: String::from_utf8_lossy(&quorate_runtime::stderr::recent()).into_owned(),
        }))
    }

    async fn who_am_i(
        &self,
        request: Request<admin::WhoAmIRequest>,
    ) -> Answer<admin::WhoAmIResponse> {
        let headers = request.metadata().as_ref();
        let told = self.host.who_am_i(request.extensions(), headers);
        let allowed = allowed(&told);
        Ok(Response::new(admin::WhoAmIResponse { allowed, ..told }))
    }
}
