//! The cost of etcd's authentication: a cluster whose clients are a user with a prefix role, against one without users.

use anyhow::{Context, Result};
use futures::future::LocalBoxFuture;
use quorate_local_cluster::Cluster;
use quorate_rpc::proto::etcd::auth_client::AuthClient;
use quorate_rpc::proto::etcd::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest, AuthenticateRequest,
};

use super::load::KEY_RANGE;
use super::member::open;
use super::{Call, Case, Options, Report, START_TIMEOUT, Target, case, compare, start_quorate};

const CASES: [Case; 4] = [
    case(Call::Put, 1, 0.9),
    case(Call::Put, 64, 0.9),
    case(Call::Get, 1, 0.9),
    case(Call::Get, 64, 0.9),
];

const USER: &str = "bench";
const PASSWORD: &str = "bench-password";
/// The value of `authpb.Permission.Type`.
const READWRITE: i32 = 2;

/// Measures two clusters of Quorate. In the report, the one without authentication has etcd's place.
///
/// Boxed, or every crate that calls it would compile all of it again.
///
/// # Errors
/// A cluster does not start, or rejects a request.
pub fn run(options: &Options) -> LocalBoxFuture<'_, Result<Report>> {
    Box::pin(async move {
        let folder = tempfile::tempdir()?;
        quorate_runtime::stderr::tell!("starting two clusters of three replicas …");
        let binary = options.clusters.binary.as_deref();
        let with = start_quorate(binary, &folder.path().join("with")).await?;
        let without = start_quorate(binary, &folder.path().join("without")).await?;
        let compared = async {
            let targets = [protect(&with).await?, Target::of(&without)];
            compare(&targets, &CASES, options).await
        }
        .await;
        with.stop().await;
        without.stop().await;
        compared
    })
}

/// Enables authentication, and logs in as a user that may use only the benchmark's keys.
async fn protect(cluster: &Cluster) -> Result<Target> {
    let mut target = Target::of(cluster);
    target.prepare(START_TIMEOUT).await?;
    let mut auth = AuthClient::new(open(&target.endpoints[0]).await?);
    for name in ["root", USER] {
        let user = AuthUserAddRequest {
            name: name.into(),
            password: PASSWORD.into(),
            ..AuthUserAddRequest::default()
        };
        auth.user_add(user).await?;
        auth.role_add(AuthRoleAddRequest { name: name.into() })
            .await?;
        let (user, role) = (name.into(), name.into());
        auth.user_grant_role(AuthUserGrantRoleRequest { user, role })
            .await?;
    }
    let mut grant = AuthRoleGrantPermissionRequest {
        name: USER.into(),
        perm: None,
    };
    let permission = grant.perm.get_or_insert_default();
    permission.perm_type = READWRITE;
    [permission.key, permission.range_end] = KEY_RANGE.map(Into::into);
    auth.role_grant_permission(grant).await?;
    auth.auth_enable(AuthEnableRequest {}).await?;
    let (name, password) = (USER.into(), PASSWORD.into());
    let token = auth
        .authenticate(AuthenticateRequest { name, password })
        .await?
        .into_inner()
        .token;
    target.token = Some(token.parse().context("the token is not a valid header")?);
    Ok(target)
}
