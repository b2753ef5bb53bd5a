//! The administration service.

use quorate_backup::SnapshotStream;
use quorate_leadership::Consistency;
use quorate_membership::{ChangeError, Phase, Request as Change};
use quorate_raft_store::{Member, MemberId};
use quorate_rpc::proto::quorate::admin::{self, admin_server::Admin};
use quorate_rpc::{Call, Role};
use tonic::{Request, Response, Status, Streaming};

use super::{GrpcResult, Services, any_request, grpc_response, service};
use crate::access::audit::AuditTrail;
use crate::access::revocation;
use crate::membership::{bootstrap, moves};
use crate::monitor::status::status;
use crate::monitor::{replica_list, running_out, scrape};

/// How long a replica tries to catch up with a leader before it sends a snapshot that is marked as stale.
const SNAPSHOT_CATCH_UP: std::time::Duration = std::time::Duration::from_secs(5);

/// The HTTP routes that the client's role may use.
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

service! {
    impl Admin, any_request, grpc_response {
        coordinator.list_segments(admin::ListSegmentsRequest, consistency) -> admin::ListSegmentsResponse;
        coordinator.list_channels(admin::ListChannelsRequest, consistency) -> admin::ListChannelsResponse;
        coordinator.list_nodes(admin::ListNodesRequest, consistency) -> admin::ListNodesResponse;
        coordinator.drain_node(admin::DrainNodeRequest) -> admin::DrainNodeResponse;
        coordinator.undrain_node(admin::UndrainNodeRequest) -> admin::UndrainNodeResponse;
        admin.count_clock_jump(admin::CountClockJumpRequest) -> admin::CountClockJumpResponse;
        admin.hold_clock_jump(admin::HoldClockJumpRequest) -> admin::HoldClockJumpResponse;
        admin.take_back_clock_jump(admin::TakeBackClockJumpRequest) -> admin::TakeBackClockJumpResponse;
        coordinator.list_compactions(admin::ListCompactionsRequest, consistency) -> admin::ListCompactionsResponse;
        coordinator.plan_compactions(admin::PlanCompactionsRequest) -> admin::PlanCompactionsResponse;
        coordinator.get_reasons(admin::GetReasonsRequest) -> admin::GetReasonsResponse;
        coordinator.plan_gc(admin::PlanGcRequest) -> admin::PlanGcResponse;
        coordinator.check_objects(admin::CheckObjectsRequest) -> admin::CheckObjectsResponse;
        coordinator.run_gc(admin::RunGcRequest) -> admin::RunGcResponse;
        coordinator.pause_gc(admin::PauseGcRequest) -> admin::PauseGcResponse;
        coordinator.resume_gc(admin::ResumeGcRequest) -> admin::ResumeGcResponse;
        coordinator.adopt_store(admin::AdoptStoreRequest) -> admin::AdoptStoreResponse;
        admin.mark_check(admin::MarkCheckRequest) -> admin::MarkCheckResponse;
        admin.get_check(admin::GetCheckRequest) -> admin::GetCheckResponse;
        coordinator.move_milvus(admin::MoveMilvusRequest) -> admin::MoveMilvusResponse;
        admin.list_tokens(admin::ListTokensRequest, consistency) -> admin::ListTokensResponse;
        admin.list_audit(admin::ListAuditRequest, consistency) -> admin::ListAuditResponse;
    }

    async fn status(&self, _: Request<admin::StatusRequest>) -> GrpcResult<admin::StatusResponse> {
        Ok(Response::new(status(&self.host)))
    }

    async fn init(&self, request: Request<admin::InitRequest>) -> GrpcResult<admin::InitResponse> {
        let cluster_id = bootstrap::init(&self.host, request.into_inner().members).await?;
        Ok(Response::new(admin::InitResponse { cluster_id }))
    }

    type RestoreStream = super::restore::Responses;

    async fn restore(&self, request: Request<Streaming<admin::RestoreRequest>>) -> GrpcResult<Self::RestoreStream> {
        super::restore::serve(self.clone(), request).await
    }

    async fn add_member(
        &self,
        request: Request<admin::AddMemberRequest>,
    ) -> GrpcResult<admin::AddMemberResponse> {
        let (members, request) = (self.host.member()?.membership(), request.into_inner());
        let member = Member { peer_addr: request.peer_address, client_addr: request.client_address };
        let id = members.request(Change::Add(member, request.promote)).await?;
        // After a failed check the replica is still a learner, as the response says.
        if request.promote && let Err(ChangeError::Api(error)) = members.request(Change::Promote(id)).await {
            return Err(error.to_grpc());
        }
        let voter = members.roster().get(id)?.phase() == Phase::Voter;
        Ok(Response::new(admin::AddMemberResponse { node_id: id.0, voter }))
    }

    async fn promote_member(
        &self,
        request: Request<admin::PromoteMemberRequest>,
    ) -> GrpcResult<admin::PromoteMemberResponse> {
        let (replica, request) = (self.host.member()?, request.into_inner());
        replica.membership().request(Change::Promote(replica.node_id_of(request.node_id))).await?;
        Ok(Response::new(admin::PromoteMemberResponse {}))
    }

    async fn remove_member(
        &self,
        request: Request<admin::RemoveMemberRequest>,
    ) -> GrpcResult<admin::RemoveMemberResponse> {
        let (replica, request) = (self.host.member()?, request.into_inner());
        replica.membership().request(Change::Remove(replica.node_id_of(request.node_id))).await?;
        Ok(Response::new(admin::RemoveMemberResponse {}))
    }

    async fn update_member(
        &self,
        request: Request<admin::UpdateMemberRequest>,
    ) -> GrpcResult<admin::UpdateMemberResponse> {
        let (replica, request) = (self.host.member()?, request.into_inner());
        let member = Member { peer_addr: request.peer_address, client_addr: request.client_address };
        replica.membership().request(Change::Update(replica.node_id_of(request.node_id), member)).await?;
        Ok(Response::new(admin::UpdateMemberResponse {}))
    }

    async fn find_members(
        &self,
        request: Request<admin::FindMembersRequest>,
    ) -> GrpcResult<admin::FindMembersResponse> {
        let (replica, request) = (self.host.member()?, request.into_inner());
        let members = request.members.iter().map(|it| (MemberId(it.node_id), &*it.peer_address)).collect();
        moves::find(replica, members).await?;
        Ok(Response::new(admin::FindMembersResponse {}))
    }

    async fn transfer_leader(
        &self,
        request: Request<admin::TransferLeaderRequest>,
    ) -> GrpcResult<admin::TransferLeaderResponse> {
        let (replica, request) = (self.host.member()?, request.into_inner());
        let target = (request.node_id != 0).then(|| replica.node_id_of(request.node_id));
        let leader = replica.membership().request(Change::Transfer(target)).await?;
        Ok(Response::new(admin::TransferLeaderResponse { node_id: leader.0 }))
    }

    async fn reload_config(
        &self,
        _: Request<admin::ReloadConfigRequest>,
    ) -> GrpcResult<admin::ReloadConfigResponse> {
        let host = self.host.clone();
        let reading = tokio::task::spawn_blocking(move || host.reload());
        let result = reading.await;
        let failed = |error| Status::internal(format!("failed to reload the settings: {error}"));
        result.map(Response::new).map_err(failed)
    }

    async fn adopt_backup_target(
        &self,
        _: Request<admin::AdoptBackupTargetRequest>,
    ) -> GrpcResult<admin::AdoptBackupTargetResponse> {
        let adopted = self.host.member()?.backup().adopt_target().await;
        grpc_response(adopted)
    }

    type SaveSnapshotStream = SnapshotStream;

    async fn save_snapshot(
        &self,
        request: Request<admin::SaveSnapshotRequest>,
    ) -> GrpcResult<Self::SaveSnapshotStream> {
        // The snapshot is taken before its audit record is written, but is sent only afterwards.
        let replica = self.host.member()?;
        // Without a leader, a stale snapshot is still worth saving.
        let caught_up = tokio::time::timeout(SNAPSHOT_CATCH_UP, replica.catch_up()).await;
        let saved = replica
            .backup()
            .save_snapshot(*request.get_ref(), matches!(caught_up, Ok(Ok(()))));
        let frames = saved.await.map_err(|error| error.to_grpc())?;
        let (host, gate) = (self.host.clone(), self.gate.clone());
        let trail = AuditTrail { host, gate };
        let recorded = trail.record_download(&request, "SaveSnapshot").await?;
        Ok(Response::new(recorded.end_with(frames)))
    }

    async fn begin_etcd_import(
        &self,
        request: Request<admin::BeginEtcdImportRequest>,
    ) -> GrpcResult<admin::BeginEtcdImportResponse> {
        let revision = request.into_inner().revision;
        let begun = self.host.member()?.etcd().begin_import(revision).await;
        begun.map_err(|error| error.to_grpc())?;
        Ok(Response::new(admin::BeginEtcdImportResponse {}))
    }

    async fn import_etcd(
        &self,
        request: Request<admin::ImportEtcdRequest>,
    ) -> GrpcResult<admin::ImportEtcdResponse> {
        let imports = request.into_inner().imports;
        let imported = self.host.member()?.etcd().import(imports).await;
        imported.map_err(|error| error.to_grpc())?;
        Ok(Response::new(admin::ImportEtcdResponse {}))
    }

    async fn create_token(
        &self,
        request: Request<admin::CreateTokenRequest>,
    ) -> GrpcResult<admin::CreateTokenResponse> {
        let who = self.gate.client_name(&request);
        let replica = self.host.member()?;
        let result = replica.admin().create_token(&who, request.into_inner()).await;
        grpc_response(result)
    }

    async fn revoke_token(
        &self,
        request: Request<admin::RevokeTokenRequest>,
    ) -> GrpcResult<admin::RevokeTokenResponse> {
        let replica = self.host.member()?;
        let mut response = grpc_response(replica.admin().revoke_token(request.into_inner()).await)?;
        response.get_mut().confirmation = Some(revocation::confirm(replica).await);
        Ok(response)
    }

    async fn revoke_certificate(
        &self,
        request: Request<admin::RevokeCertificateRequest>,
    ) -> GrpcResult<admin::RevokeCertificateResponse> {
        let (replica, certificate) = (self.host.member()?, request.into_inner().certificate.unwrap_or_default());
        revocation::check_unused(&self.host, &certificate.key_id).await?;
        grpc_response(replica.admin().revoke_certificate(certificate).await)?;
        let confirmation = Some(revocation::confirm(replica).await);
        Ok(Response::new(admin::RevokeCertificateResponse { confirmation }))
    }

    async fn get_certificate_rules(
        &self,
        request: Request<admin::GetCertificateRulesRequest>,
    ) -> GrpcResult<admin::GetCertificateRulesResponse> {
        let revoked = self.host.member()?.admin().revoked_certificates(Consistency::of(&request)).await;
        let roles = self.host.config().access.certificates.to_string();
        let ports = self.host.security().credentials();
        let revoked_serials = ports.iter().flat_map(|port| port.own_limits().revoked_serials).collect();
        grpc_response(revoked.map(|revoked| admin::GetCertificateRulesResponse { roles, revoked, revoked_serials }))
    }

    async fn list_events(
        &self,
        request: Request<admin::ListEventsRequest>,
    ) -> GrpcResult<admin::ListEventsResponse> {
        let is_operator = self.gate.is_operator(&request);
        let (admin, consistency) = (self.host.member()?.admin(), Consistency::of(&request));
        grpc_response(admin.list_events(request.into_inner(), is_operator, consistency).await)
    }

    async fn get_history(
        &self,
        request: Request<admin::GetHistoryRequest>,
    ) -> GrpcResult<admin::GetHistoryResponse> {
        Ok(Response::new(self.monitor.history.query(request.get_ref())))
    }

    async fn list_replicas(
        &self,
        _: Request<admin::ListReplicasRequest>,
    ) -> GrpcResult<admin::ListReplicasResponse> {
        Ok(Response::new(replica_list::list(&self.monitor)))
    }

    async fn list_running_out(
        &self,
        request: Request<admin::ListRunningOutRequest>,
    ) -> GrpcResult<admin::ListRunningOutResponse> {
        let is_operator = self.gate.is_operator(&request);
        let listed = running_out::list(&self.monitor, is_operator, Consistency::of(&request));
        listed.await.map(Response::new)
    }

    async fn diagnose(
        &self,
        _: Request<admin::DiagnoseRequest>,
    ) -> GrpcResult<admin::DiagnoseResponse> {
        let settings = self.host.settings().list().into_iter();
        let settings = settings.map(|setting| admin::Setting {
            key: setting.key.to_owned(),
            value: setting.value,
            from: setting.origin.to_string(),
        });
        let settings = settings.collect();
        let metrics = scrape::all_metrics(self.monitor.clone()).await;
        Ok(Response::new(admin::DiagnoseResponse {
            settings,
            metrics: metrics.map_err(|error| Status::internal(error.to_string()))?,
            log: String::from_utf8_lossy(&quorate_runtime::stderr::recent()).into_owned(),
        }))
    }

    async fn who_am_i(
        &self,
        request: Request<admin::WhoAmIRequest>,
    ) -> GrpcResult<admin::WhoAmIResponse> {
        let identity = self.gate.who_am_i(&request);
        let allowed = allowed(&identity);
        Ok(Response::new(admin::WhoAmIResponse { allowed, ..identity }))
    }
}
