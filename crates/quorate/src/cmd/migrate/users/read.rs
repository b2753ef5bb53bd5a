//! Reads the users and roles of a running cluster. Only a snapshot has the password hashes, so one is downloaded, but
//! only if there are users and they have changed.

use std::io::{self, Seek, Write};
use std::time::Duration;

use quorate_etcd::api::{
    AuthRoleListRequest, AuthStatusRequest, AuthUserListRequest, SnapshotRequest,
};
use quorate_etcd::log::Auth;
use quorate_rpc::LeaderChannel;
use quorate_rpc::proto::etcd::auth_client::AuthClient;
use quorate_rpc::proto::etcd::maintenance_client::MaintenanceClient;
use tokio::time::timeout;
use tonic::{Code, Response, Status};

use crate::cmd::etcd_file::read_auth;
use crate::cmd::etcd_store::EtcdStore;
use crate::cmd::progress::Progress;
use crate::cmd::within;

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3600);
/// A member may have to sort its keys before it sends the first part.
const PART_TIMEOUT: Duration = Duration::from_secs(300);
/// Snapshots that may be behind the auth revision before this gives up.
const ATTEMPTS: usize = 3;

/// Whether authentication is enabled, and the auth revision. `None` before etcd 3.5, which has no AuthStatus.
type Version = Option<(bool, u64)>;

/// Remembers the users of one cluster.
#[derive(Default)]
pub(super) struct UserReader {
    last: Option<(Version, Auth)>,
}

impl UserReader {
    pub(super) async fn read(&mut self, store: &EtcdStore) -> Result<Auth, Status> {
        let version = version(store).await?;
        if let Some((known, auth)) = &self.last
            && *known == version
        {
            return Ok(auth.clone());
        }
        let auth = match has_users(store, version).await? {
            true => current(store, version.map_or(0, |(_, revision)| revision)).await?,
            false => Auth::default(),
        };
        self.last = Some((version, auth.clone()));
        Ok(auth)
    }

    /// Whether [`read`](Self::read) notices changes.
    pub(super) fn is_versioned(&self) -> bool {
        matches!(self.last, Some((Some(_), _)))
    }

    /// Makes sure that the next [`read`](Self::read) is current.
    pub(super) fn forget_unless_versioned(&mut self) {
        self.last.take_if(|(version, _)| version.is_none());
    }
}

pub(super) async fn version(store: &EtcdStore) -> Result<Version, Status> {
    let ask = |member| async move {
        AuthClient::new(member)
            .auth_status(AuthStatusRequest {})
            .await
    };
    match store.call(ask).await {
        Ok(status) => Ok(Some((status.enabled, status.auth_revision))),
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        Err(status) => Err(status),
    }
}

async fn has_users(store: &EtcdStore, version: Version) -> Result<bool, Status> {
    if let Some((_, revision)) = version {
        // The first user or role raises it from 1.
        return Ok(revision > 1);
    }
    let users = |member| async move {
        AuthClient::new(member)
            .user_list(AuthUserListRequest {})
            .await
    };
    let roles = |member| async move {
        AuthClient::new(member)
            .role_list(AuthRoleListRequest {})
            .await
    };
    Ok(!store.call(users).await?.users.is_empty() || !store.call(roles).await?.roles.is_empty())
}

/// The users at this auth revision or a later one.
async fn current(store: &EtcdStore, revision: u64) -> Result<Auth, Status> {
    for _ in 0..ATTEMPTS {
        let auth = store.call(download).await?;
        if auth.revision >= revision {
            return Ok(auth);
        }
        store.pass().await;
    }
    Err(Status::unavailable(
        "the members' snapshots lack the last change of users",
    ))
}

async fn download(member: LeaderChannel) -> Result<Response<Auth>, Status> {
    let unsaved = |error: io::Error| {
        Status::data_loss(format!(
            "cannot save a snapshot in the temporary directory (TMPDIR): {error}"
        ))
    };
    let stalled = |_| Status::deadline_exceeded("the snapshot has stalled");
    // The file has no name, so other users cannot open it, and nothing is left behind.
    let mut file = tempfile::tempfile().map_err(unsaved)?;
    let mut client = MaintenanceClient::new(member);
    let opening = client.snapshot(within(SnapshotRequest {}, SNAPSHOT_TIMEOUT));
    let opened = timeout(PART_TIMEOUT, opening).await.map_err(stalled)??;
    let (mut parts, mut bytes) = (opened.into_inner(), 0);
    let mut progress = Progress::new("downloading a snapshot", "bytes");
    while let Some(part) = timeout(PART_TIMEOUT, parts.message())
        .await
        .map_err(stalled)??
    {
        file.write_all(&part.blob).map_err(unsaved)?;
        bytes += part.blob.len() as u64;
        progress.at(bytes, bytes.saturating_add(part.remaining_bytes));
    }
    drop(progress);
    file.rewind().map_err(unsaved)?;
    let auth = tokio::task::spawn_blocking(move || read_auth(file)).await;
    let auth = auth.map_err(io::Error::other).flatten();
    auth.map(Response::new)
        .map_err(|error| Status::data_loss(format!("the snapshot is corrupt: {error}")))
}
