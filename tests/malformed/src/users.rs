//! Keeps the requests of etcd's Auth service to a few users and roles of the driver's own.

use prost::Message;
use prost_reflect::{DynamicMessage, Value};
use quorate_rpc::proto::etcd::auth_client::AuthClient;
use quorate_rpc::proto::etcd::{
    AuthRoleDeleteRequest, AuthRoleListRequest, AuthUserDeleteRequest, AuthUserListRequest,
};
use quorate_rpc::{Call, proto};
use rand::RngExt;
use rand::rngs::StdRng;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::names::PREFIX;

/// The number of names, so small that requests often meet an existing user or role.
const NAMES: u32 = 3;

/// Whether a method changes users or roles.
pub(crate) fn is_change(path: &str) -> bool {
    path.starts_with("/etcdserverpb.Auth/") && !Call::to(path).only_reads
}

/// Replaces the names of users and roles in a request for such a change.
pub(crate) fn tame(path: &str, message: &[u8], rng: &mut StdRng) -> Vec<u8> {
    // Only a message that the driver made itself gets here.
    let request =
        proto::method(path).and_then(|method| DynamicMessage::decode(method.input(), message).ok());
    let Some(mut request) = request else {
        return Vec::new();
    };
    for field in ["name", "user", "role"] {
        if request.has_field_by_name(field) {
            let name = format!("{PREFIX}{}", rng.random_range(0..NAMES));
            request.set_field_by_name(field, Value::String(name));
        }
    }
    request.encode_to_vec()
}

/// Deletes the driver's users and roles.
pub(crate) async fn clean(replica: Channel) -> Result<(), Status> {
    let mut auth = AuthClient::new(replica);
    let users = match auth.user_list(AuthUserListRequest {}).await {
        // The driver could not have added any at this port, or to this release.
        Err(status) if matches!(status.code(), Code::PermissionDenied | Code::Unimplemented) => {
            return Ok(());
        }
        listed => listed?.into_inner().users,
    };
    let roles = auth
        .role_list(AuthRoleListRequest {})
        .await?
        .into_inner()
        .roles;
    let is_own = |name: &String| name.starts_with(PREFIX);
    for name in users.into_iter().filter(is_own) {
        auth.user_delete(AuthUserDeleteRequest { name }).await?;
    }
    for role in roles.into_iter().filter(is_own) {
        auth.role_delete(AuthRoleDeleteRequest { role }).await?;
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_rpc::proto::etcd::AuthUserGrantRoleRequest;
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn no_user_or_role_of_somebody_else_is_named() {
        let (user, role) = ("app".to_owned(), "root".to_owned());
        let request = AuthUserGrantRoleRequest { user, role }.encode_to_vec();
        let path = "/etcdserverpb.Auth/UserGrantRole";
        let tamed = crate::etcd::tame(path, request, &mut StdRng::seed_from_u64(1));
        let tamed = AuthUserGrantRoleRequest::decode(&*tamed).unwrap();
        assert!(tamed.user.starts_with(PREFIX) && tamed.role.starts_with(PREFIX));
    }
}
