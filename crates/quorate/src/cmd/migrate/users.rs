//! Copies users and roles, and whether authentication is enabled.
//!
//! Invariant: they are written before any key, so keys that need a login at the source need one in the copy, too.

mod read;
mod to_etcd;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_etcd::EtcdRefusal;
use quorate_etcd::auth::{ROOT, has_password, has_role};
use quorate_etcd::log::Auth;
use quorate_etcd::pb::authpb::permission::Type;
use quorate_etcd::pb::authpb::{Permission, UserAddOptions};
use quorate_runtime::stderr::tell;
use serde::Serialize;
use tonic::Status;

use super::target::MigrationTarget;
use crate::cmd::etcd_store::EtcdStore;
use crate::cmd::refused;
use crate::error::CliError;
use read::UserReader;

const SKIP_HINT: &str = "to copy only keys and leases, add --skip-auth";

/// Where the users come from.
pub(super) enum UserSource {
    /// `--skip-auth`.
    Skipped,
    File(Auth),
    Live(EtcdStore),
}

/// The state of the copy.
pub(super) struct UserCopy {
    source: UserSource,
    source_reader: UserReader,
    target_reader: UserReader,
    /// The source's users, as last read.
    wanted: Auth,
    written: Option<Auth>,
    /// The target had authentication enabled before the copy.
    was_protected: bool,
}

/// What happened to users and authentication.
#[derive(Debug, Default, Serialize)]
pub(super) struct UsersView {
    /// Users and roles that both sides have; 0 if the target's are unchanged.
    pub(super) users: usize,
    pub(super) roles: usize,
    /// `enabled` or `disabled`, as at the source; `unchanged` if the source has no users; or `skipped`.
    pub(super) auth: &'static str,
    /// Users that can log in only with a certificate.
    pub(super) users_without_password: usize,
}

impl UsersView {
    pub(super) fn text(&self) -> String {
        let counted = |count: usize, noun: &str| match count {
            1 => format!("1 {noun}"),
            _ => format!("{count} {noun}s"),
        };
        let unchanged = "the target's users and authentication are unchanged";
        let mut text = match self.auth {
            "skipped" => format!("users and roles were not copied (--skip-auth): {unchanged}"),
            "unchanged" => format!("the source has no users or roles: {unchanged}"),
            state => format!(
                "{} and {} are equal, including passwords; authentication is {state}, as at the source",
                counted(self.users, "user"),
                counted(self.roles, "role")
            ),
        };
        if self.users_without_password > 0 {
            text += &format!(
                "\n{} without a password can log in only with a client certificate",
                counted(self.users_without_password, "user")
            );
        }
        text
    }
}

/// Whether a cluster is known to have had users or roles.
pub(super) async fn exist(store: &EtcdStore) -> bool {
    matches!(read::version(store).await, Ok(Some((_, revision))) if revision > 1)
}

fn is_empty(auth: &Auth) -> bool {
    auth.users.is_empty() && auth.roles.is_empty()
}

/// One entry for each range, in order. etcd can list a range twice, and then both entries count.
fn merged(permissions: &[Permission]) -> Vec<Permission> {
    let mut types = BTreeMap::new();
    for permission in permissions {
        let range = (permission.key.clone(), permission.range_end.clone());
        let held = types.entry(range).or_insert(permission.perm_type);
        if *held != permission.perm_type {
            *held = Type::Readwrite.into();
        }
    }
    let permission = |((key, range_end), perm_type)| Permission {
        perm_type,
        key,
        range_end,
    };
    types.into_iter().map(permission).collect()
}

/// Removes the differences between stores that have no effect on clients.
fn normalized(auth: &Auth) -> Auth {
    let mut auth = Auth {
        revision: 0,
        token_key: Bytes::new(),
        strict: false,
        ..auth.clone()
    };
    for user in &mut auth.users {
        let no_password = !has_password(user);
        user.options = Some(UserAddOptions { no_password });
        user.roles.sort();
        if no_password {
            user.password.clear();
        }
    }
    for role in &mut auth.roles {
        role.key_permission = merged(&role.key_permission);
    }
    auth
}

/// The role `root` works with or without a record, and cannot be deleted while authentication is enabled.
fn is_equal(one: &Auth, other: &Auth) -> bool {
    let [one, other] = [one, other].map(|auth| {
        let mut auth = normalized(auth);
        auth.roles.retain(|role| role.name != ROOT);
        auth
    });
    one == other
}

fn unreadable(side: &'static str) -> impl Fn(Status) -> CliError {
    move |status| refused(status).context(format!("cannot read the {side}'s users and roles"))
}

impl UserCopy {
    /// Reads the source's users.
    pub(super) async fn new(source: UserSource) -> Result<Self, CliError> {
        let mut copy = Self {
            source,
            source_reader: UserReader::default(),
            target_reader: UserReader::default(),
            wanted: Auth::default(),
            written: None,
            was_protected: false,
        };
        copy.read_source().await?;
        Ok(copy)
    }

    async fn read_source(&mut self) -> Result<(), CliError> {
        self.wanted = match &self.source {
            UserSource::Skipped => return Ok(()),
            UserSource::File(auth) => auth.clone(),
            UserSource::Live(store) => {
                let read = self.source_reader.read(store).await;
                read.map_err(unreadable("source"))?
            }
        };
        Ok(())
    }

    /// Whether the copy enables authentication at the target.
    pub(super) fn enables_auth(&self) -> bool {
        self.wanted.enabled
    }

    /// Whether the user with this name, or else any user, can log in with a password and do everything.
    pub(super) fn has_administrator(&self, name: Option<&str>) -> bool {
        let mut users = self.wanted.users.iter();
        users.any(|user| {
            name.is_none_or(|name| user.name == name) && has_role(user, ROOT) && has_password(user)
        })
    }

    /// Checks the target before anything is changed. Unless it `may_replace` them, it must have no other users.
    pub(super) async fn check_target(
        &mut self,
        target: &EtcdStore,
        may_replace: bool,
    ) -> Result<(), CliError> {
        if matches!(self.source, UserSource::Skipped) {
            return Ok(());
        }
        let own = match self.target_reader.read(target).await {
            // They are from an earlier attempt of this copy.
            Err(status) if status.message() == EtcdRefusal::Closed.text() => return Ok(()),
            own => own.map_err(unreadable("target"))?,
        };
        self.was_protected = own.enabled;
        self.check_protection()?;
        if is_empty(&self.wanted) || is_empty(&own) || is_equal(&own, &self.wanted) {
            return Ok(());
        }
        let (users, roles) = (own.users.len(), own.roles.len());
        let found = format!("the target has its own users ({users}) and roles ({roles})");
        if !may_replace {
            let hint = format!("to replace them with the source's, add --replace; {SKIP_HINT}");
            return Err(CliError::failed(anyhow::Error::msg(found)).hint(hint));
        }
        tell!("warning: {found}, which are replaced with the source's");
        Ok(())
    }

    fn has_work(&self) -> bool {
        self.written.is_some() || !is_empty(&self.wanted)
    }

    fn check_protection(&self) -> Result<(), CliError> {
        if self.has_work() && self.was_protected && !self.wanted.enabled {
            let problem = anyhow::anyhow!(
                "authentication is enabled at the target, but not at the source, so copying the \
                 users would disable it"
            );
            let hint = format!("run `etcdctl auth disable` at the target first; or, {SKIP_HINT}");
            return Err(CliError::failed(problem).hint(hint));
        }
        Ok(())
    }

    /// Copies the users if they have changed at the source.
    pub(super) async fn sync(&mut self, target: &MigrationTarget) -> Result<(), CliError> {
        self.read_source().await?;
        if !self.has_work() || self.written.as_ref() == Some(&self.wanted) {
            return Ok(());
        }
        self.write(target).await
    }

    /// Copies the users for the cutover. This also undoes changes that were made at the target.
    pub(super) async fn sync_finally(&mut self, target: &MigrationTarget) -> Result<(), CliError> {
        self.source_reader.forget_unless_versioned();
        self.read_source().await?;
        match self.has_work() {
            true => self.write(target).await,
            false => Ok(()),
        }
    }

    async fn write(&mut self, target: &MigrationTarget) -> Result<(), CliError> {
        self.check_protection()?;
        match target {
            MigrationTarget::Cluster { .. } => {
                target.import_auth(self.wanted.clone()).await?;
                // An import sets the auth revision, so that does not show the change.
                self.target_reader = UserReader::default();
            }
            MigrationTarget::Etcd(store) => {
                let own = self.target_reader.read(store).await;
                let own = own.map_err(unreadable("target"))?;
                if !self.target_reader.is_versioned() {
                    // Earlier releases would take the request with a hash for an empty password.
                    let problem =
                        anyhow::anyhow!("etcd accepts password hashes only since release 3.5");
                    return Err(CliError::failed(problem).hint(SKIP_HINT));
                }
                let (own, wanted) = (normalized(&own), normalized(&self.wanted));
                let written = to_etcd::write(store, &own, &wanted);
                let failed = |status| refused(status).context("cannot copy the users and roles");
                written.await.map_err(failed)?;
            }
        }
        self.written = Some(self.wanted.clone());
        Ok(())
    }

    /// Compares the target's users with the source's. Only an open cluster gives the snapshot that has the hashes.
    pub(super) async fn compare(&mut self, target: &EtcdStore) -> Result<UsersView, CliError> {
        let Some(written) = &self.written else {
            let is_skipped = matches!(self.source, UserSource::Skipped);
            return Ok(UsersView {
                auth: if is_skipped { "skipped" } else { "unchanged" },
                ..UsersView::default()
            });
        };
        let hint = "the keys are equal and the target accepts clients; check its users with \
                    `etcdctl user list` and `etcdctl role list`";
        let own = self.target_reader.read(target).await;
        let own = own.map_err(|status| unreadable("target")(status).hint(hint))?;
        if !is_equal(&own, written) {
            let problem = anyhow::anyhow!("the target's users or roles differ from the source's");
            return Err(CliError::failed(problem).hint(hint));
        }
        Ok(UsersView {
            users: written.users.len(),
            roles: written.roles.len(),
            auth: if own.enabled { "enabled" } else { "disabled" },
            users_without_password: own.users.iter().filter(|it| !has_password(it)).count(),
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_etcd::pb::authpb::{Role, User};

    use super::*;

    fn auth(password: &'static str, types: &[Type]) -> Auth {
        let permission = |kind: &Type| Permission {
            perm_type: (*kind).into(),
            key: "a".into(),
            ..Permission::default()
        };
        Auth {
            users: vec![User {
                name: "app".into(),
                password: password.into(),
                ..User::default()
            }],
            roles: vec![Role {
                name: "app".into(),
                key_permission: types.iter().map(permission).collect(),
            }],
            ..Auth::default()
        }
    }

    #[test]
    fn users_are_equal_if_clients_cannot_tell_them_apart() {
        let one = auth("hash", &[Type::Readwrite]);
        let mut same = auth("hash", &[Type::Write, Type::Read]);
        same.revision = 9;
        same.users[0].options = Some(UserAddOptions::default());
        assert!(is_equal(&one, &same));
        assert!(!is_equal(&one, &auth("other", &[Type::Readwrite])));
        assert!(!is_equal(&one, &auth("hash", &[Type::Read])));
        same.enabled = true;
        assert!(!is_equal(&one, &same));
    }
}
