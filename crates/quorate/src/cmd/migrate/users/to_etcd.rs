//! Makes an etcd cluster's users and roles equal to this cluster's, through its Auth service.

use base64::prelude::{BASE64_STANDARD, Engine};
use quorate_etcd::api;
use quorate_etcd::auth::{ROOT, has_password};
use quorate_etcd::log::Auth;
use quorate_etcd::pb::authpb::{Role, User};
use quorate_rpc::proto::etcd::auth_client::AuthClient;
use tonic::Status;

use crate::cmd::etcd_store::EtcdStore;

/// The ends of etcd's errors for a change that an earlier attempt has made.
const REPEATED: [&str; 4] = [
    "name already exists",
    "name not found",
    "is not granted to the user",
    "is not granted to the role",
];

/// Sends one change.
macro_rules! change {
    ($store:expr, $method:ident, $request:expr) => {{
        let request = &$request;
        let call =
            |member| async move { AuthClient::new(member).$method(request.to_owned()).await };
        match $store.call(call).await {
            Err(status) if !REPEATED.iter().any(|end| status.message().ends_with(end)) => {
                return Err(status);
            }
            _ => {}
        }
    }};
}

fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

/// Changes `own` into `wanted`. Both are normalized.
pub(super) async fn write(store: &EtcdStore, own: &Auth, wanted: &Auth) -> Result<(), Status> {
    if own.enabled && !wanted.enabled {
        change!(store, auth_disable, api::AuthDisableRequest {});
    }
    for role in &wanted.roles {
        let old = own.roles.iter().find(|it| it.name == role.name);
        write_role(store, old, role).await?;
    }
    let mut users: Vec<&User> = wanted.users.iter().collect();
    // The command's own user goes last, because a new password ends its login.
    users.sort_by_key(|user| store.user().is_some_and(|name| user.name == name));
    for user in &own.users {
        if !wanted.users.iter().any(|it| it.name == user.name) {
            let name = text(&user.name);
            change!(store, user_delete, api::AuthUserDeleteRequest { name });
        }
    }
    for role in &own.roles {
        if role.name != ROOT && !wanted.roles.iter().any(|it| it.name == role.name) {
            let role = text(&role.name);
            change!(store, role_delete, api::AuthRoleDeleteRequest { role });
        }
    }
    for user in users {
        let old = own.users.iter().find(|it| it.name == user.name);
        write_user(store, old, user).await?;
    }
    if wanted.enabled && !own.enabled {
        change!(store, auth_enable, api::AuthEnableRequest {});
    }
    Ok(())
}

async fn write_role(store: &EtcdStore, old: Option<&Role>, role: &Role) -> Result<(), Status> {
    let name = || text(&role.name);
    if old.is_none() {
        change!(store, role_add, api::AuthRoleAddRequest { name: name() });
    }
    let (held, wanted) = (
        old.map_or(&[][..], |old| &old.key_permission),
        &role.key_permission,
    );
    for permission in held.iter().filter(|it| !wanted.contains(it)) {
        let request = api::AuthRoleRevokePermissionRequest {
            role: name(),
            key: permission.key.clone(),
            range_end: permission.range_end.clone(),
        };
        change!(store, role_revoke_permission, request);
    }
    for permission in wanted.iter().filter(|it| !held.contains(it)) {
        let request = api::AuthRoleGrantPermissionRequest {
            name: name(),
            perm: Some(permission.clone()),
        };
        change!(store, role_grant_permission, request);
    }
    Ok(())
}

async fn write_user(store: &EtcdStore, mut old: Option<&User>, user: &User) -> Result<(), Status> {
    let name = || text(&user.name);
    // Whether a user has a password cannot be changed.
    if old.take_if(|old| old.options != user.options).is_some() {
        change!(
            store,
            user_delete,
            api::AuthUserDeleteRequest { name: name() }
        );
    }
    if old.is_none() {
        // UserAdd ignores a hash. Until it is set, the user has a random password.
        let unknown = has_password(user).then(|| format!("{:032x}", rand::random::<u128>()));
        let request = api::AuthUserAddRequest {
            name: name(),
            password: unknown.unwrap_or_default(),
            options: user.options,
            ..Default::default()
        };
        change!(store, user_add, request);
    }
    let held = old.map_or(&[][..], |old| &old.roles);
    for role in user.roles.iter().filter(|it| !held.contains(it)).cloned() {
        let user = name();
        change!(
            store,
            user_grant_role,
            api::AuthUserGrantRoleRequest { user, role }
        );
    }
    for role in held.iter().filter(|it| !user.roles.contains(it)).cloned() {
        let name = name();
        change!(
            store,
            user_revoke_role,
            api::AuthUserRevokeRoleRequest { name, role }
        );
    }
    if has_password(user) && old.is_none_or(|old| old.password != user.password) {
        let request = api::AuthUserChangePasswordRequest {
            name: name(),
            password: String::new(),
            hashed_password: BASE64_STANDARD.encode(&user.password),
        };
        change!(store, user_change_password, request);
    }
    Ok(())
}
