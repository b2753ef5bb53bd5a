//! The etcd Cluster service, which lists the members.

use quorate_etcd::api;
use quorate_meta::pb::MemberAttributes;
use quorate_rpc::proto::etcd::cluster_server::Cluster;
use tonic::{Request, Response, Status};

use super::kv::unsupported;
use super::{EtcdServices, GrpcResult};
use crate::membership::attributes::attributes_of;

impl EtcdServices {
    /// All members, including those that are down.
    fn members(&self) -> Result<Vec<api::Member>, Status> {
        let scheme = if self.host.config().peer_insecure {
            "http"
        } else {
            "https"
        };
        let members = self.host.member()?.consensus().status().members;
        let members = members.into_iter().map(|(id, member, is_voter)| {
            let MemberAttributes { name, etcd_url, .. } =
                attributes_of(&self.host, id).unwrap_or_default();
            api::Member {
                id: id.0,
                name: if name.is_empty() {
                    format!("quorate-{id}")
                } else {
                    name
                },
                peer_ur_ls: vec![format!("{scheme}://{}", member.peer_addr)],
                client_ur_ls: Some(etcd_url)
                    .filter(|url| !url.is_empty())
                    .into_iter()
                    .collect(),
                is_learner: !is_voter,
            }
        });
        Ok(members.collect())
    }
}

#[tonic::async_trait]
impl Cluster for EtcdServices {
    async fn member_add(
        &self,
        _: Request<api::MemberAddRequest>,
    ) -> GrpcResult<api::MemberAddResponse> {
        unsupported("use `quorate member add` to add a replica")
    }

    async fn member_remove(
        &self,
        _: Request<api::MemberRemoveRequest>,
    ) -> GrpcResult<api::MemberRemoveResponse> {
        unsupported("use `quorate member remove` to remove a replica")
    }

    async fn member_update(
        &self,
        _: Request<api::MemberUpdateRequest>,
    ) -> GrpcResult<api::MemberUpdateResponse> {
        unsupported("use `quorate member update` to change a member's addresses")
    }

    async fn member_list(
        &self,
        request: Request<api::MemberListRequest>,
    ) -> GrpcResult<api::MemberListResponse> {
        if request.get_ref().linearizable {
            self.host.member()?.catch_up().await?;
        }
        Ok(Response::new(api::MemberListResponse {
            header: Some(self.header()?),
            members: self.members()?,
        }))
    }

    async fn member_promote(
        &self,
        _: Request<api::MemberPromoteRequest>,
    ) -> GrpcResult<api::MemberPromoteResponse> {
        unsupported("use `quorate member promote` to promote a learner")
    }
}
