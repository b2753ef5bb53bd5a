//! Authentication and authorization, by token or by the common name of the client certificate. Either can
//! identify one of etcd's users, which has the role operator if it is root, and is otherwise a writer of its keys.
//!
//! Every replica checks requests, including forwarded ones, against the tokens and the time in its applied state.

pub(crate) mod admission;
pub(crate) mod audit;
pub(crate) mod browser;
pub(crate) mod exposure;
pub(crate) mod gate;
pub(crate) mod layer;
pub(crate) mod open_ports;
mod presented;
mod rejections;
pub(crate) mod revocation;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use parking_lot::Mutex;
use quorate_etcd::KeyBounds;
use quorate_etcd::auth::{AuthStore, VerifiedToken, is_user_token};
use quorate_replica::machine::tokens::{Hash, KnownToken, KnownTokens, hash, is_same};
use quorate_rpc::access::{Allowed, CertificateRoles};
use quorate_rpc::calls::Users;
use quorate_rpc::{Call, Role};
use tokio::time::Instant;

use crate::config::AccessConfig;
pub(crate) use presented::{Credentials, Presented};

/// Minimum length: a shorter token could be guessed.
const OPERATOR_TOKEN_BYTES_MIN: usize = 32;
/// How long the operator token is cached before its file is read again.
const OPERATOR_TOKEN_AGE: Duration = Duration::from_secs(1);

/// Whether a Milvus component sent the request. Milvus's gRPC clients add these headers.
pub(crate) fn is_from_milvus(headers: &HeaderMap) -> bool {
    ["serverid", "cluster"]
        .into_iter()
        .any(|header| headers.contains_key(header))
}

/// The identity of the client that sent a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CallerIdentity {
    by: Credential,
    /// The client's IP address, if known.
    address: Option<IpAddr>,
}

/// The credential that identifies a client.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Credential {
    Token(Arc<KnownToken>),
    OperatorToken,
    Certificate(String, Option<(Role, KeyBounds)>),
    /// An etcd user and its keys; `None` for a certificate whose name is no user's.
    User(String, Option<KeyBounds>),
    Nothing,
}

impl CallerIdentity {
    /// The client's role, and the etcd key prefixes to which the role is restricted.
    fn role(&self) -> Option<(Role, KeyBounds)> {
        match &self.by {
            Credential::Token(token) => Some((token.role, token.keys.clone())),
            Credential::OperatorToken => Some((Role::Operator, KeyBounds::all())),
            Credential::Certificate(_, held) => held.clone(),
            Credential::User(_, keys) => keys.clone().map(|keys| {
                (
                    if keys.is_all() {
                        Role::Operator
                    } else {
                        Role::Writer
                    },
                    keys,
                )
            }),
            Credential::Nothing => None,
        }
    }

    /// The client's role, its key prefixes, and the kind of credential that grants them: a token or a certificate.
    pub(super) fn held(&self) -> Option<(Role, KeyBounds, &'static str)> {
        let by = match self.by {
            Credential::Token(_) | Credential::OperatorToken => "token",
            Credential::Certificate(..) => "certificate",
            Credential::User(..) => "user",
            Credential::Nothing => return None,
        };
        let (role, keys) = self.role()?;
        Some((role, keys, by))
    }
}

impl std::fmt::Display for CallerIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (&self.by, self.address) {
            (Credential::Token(token), _) => write!(f, "token {}", token.name)?,
            (Credential::OperatorToken, _) => f.write_str("the operator token")?,
            (Credential::Certificate(name, _), _) => write!(f, "certificate {name}")?,
            (Credential::User(name, _), _) => write!(f, "user {name}")?,
            (Credential::Nothing, None) => return f.write_str("an unknown client"),
            (Credential::Nothing, Some(address)) => return write!(f, "{address}"),
        }
        match self.address {
            None => Ok(()),
            Some(address) => write!(f, " at {address}"),
        }
    }
}

/// Why a request is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AccessError {
    /// The client sent no valid credentials.
    Unauthenticated(String),
    /// This replica does not know the token. The token may be so new that it has not been applied here yet.
    UnknownToken,
    ExpiredToken(String),
    /// This replica does not know the token, and is still catching up after its start.
    Behind,
    /// This replica does not have the credentials of its cluster.
    Joining,
    /// The client's role does not allow the request.
    Denied(String),
    /// etcd's authentication is enabled, and the client sent no credentials.
    NoUser,
    /// A user's token has expired, or its password or the token key has changed.
    InvalidUserToken,
    /// The user of a token does not exist.
    DeletedUser,
    /// The client is an etcd user that may not call the method.
    UserDenied(String),
}

impl AccessError {
    /// The error message for the client.
    pub(super) fn text(&self) -> &str {
        match self {
            Self::Unauthenticated(text)
            | Self::ExpiredToken(text)
            | Self::Denied(text)
            | Self::UserDenied(text) => text,
            Self::NoUser => {
                "authentication is enabled, but the request has no credentials; log in as one of \
                 etcd's users (`--user NAME`), or send a token"
            }
            Self::Joining => {
                "this replica has not caught up with its cluster, so it cannot check credentials; \
                 try another replica"
            }
            Self::InvalidUserToken | Self::DeletedUser => {
                "the login has expired, or its user or password has changed; log in again"
            }
            Self::Behind => {
                "this replica is still catching up and does not recognize the token; try another \
                 replica"
            }
            Self::UnknownToken => {
                "unknown token: it is mistyped, was revoked, or belongs to another cluster; \
                 `quorate tokens list` shows the existing tokens"
            }
        }
    }
}

/// The credentials in the replicated state.
#[derive(Clone, Copy)]
pub(super) struct Known<'a> {
    tokens: &'a KnownTokens,
    /// `None` while etcd's authentication is disabled.
    users: Option<&'a AuthStore>,
    /// Whether a user's token has not expired.
    is_current: &'a dyn Fn(&VerifiedToken) -> bool,
}

/// The credentials that the settings define: certificate roles and the operator token. Other tokens are replicated.
pub(super) struct Access {
    certificates: CertificateRoles,
    certificate_users: bool,
    operator_token: Option<OperatorToken>,
}

impl Access {
    pub(super) fn new(config: &AccessConfig) -> Self {
        let operator_token = config.operator_token.clone().map(OperatorToken::new);
        if let Some(Err(problem)) = operator_token.as_ref().map(OperatorToken::read) {
            tracing::warn!(
                "{problem}; the operator token is disabled until the file contains a valid token"
            );
        }
        Self {
            certificates: config.certificates.clone(),
            certificate_users: config.certificate_users,
            operator_token,
        }
    }

    /// Identifies the client that sent a request. A token takes precedence over a certificate.
    pub(super) fn identify(
        &self,
        known: Known<'_>,
        presented: &Presented,
    ) -> Result<CallerIdentity, AccessError> {
        let is_open = presented.open_port().is_some();
        let name = Some(&presented.name).filter(|name| !name.is_empty() && !is_open);
        let by = match (presented.bearer()?, known.users, name) {
            (_, None, _) if is_open => Credential::Nothing,
            (Some(given), Some(users), _) if is_user_token(given) => {
                // The replica that received the request has checked the age, because only it sees every use.
                let is_current =
                    |token: &VerifiedToken| presented.is_forwarded || (known.is_current)(token);
                let token =
                    users
                        .verify_token(given)
                        .filter(is_current)
                        .ok_or_else(|| match users.has_user_of(given) {
                            true => AccessError::InvalidUserToken,
                            false => AccessError::DeletedUser,
                        })?;
                let keys = users.bounds(&token.user).cloned();
                Credential::User(token.user, keys)
            }
            (Some(given), ..) => self.identify_token(known.tokens, given)?,
            (None, users, Some(name)) => match (self.certificates.held_by(name), users) {
                (None, Some(users)) if self.certificate_users => {
                    let keys = users.bounds(name).cloned();
                    Credential::User(name.clone(), keys)
                }
                (held, _) => Credential::Certificate(
                    name.clone(),
                    held.map(|(role, keys)| (role, keys.clone())),
                ),
            },
            (None, _, None) => Credential::Nothing,
        };
        Ok(CallerIdentity {
            by,
            address: presented.address,
        })
    }

    fn identify_token(&self, tokens: &KnownTokens, given: &str) -> Result<Credential, AccessError> {
        let given = hash(given);
        let Some(token) = tokens.get(&given) else {
            let operator = self.operator_token.as_ref();
            return if operator.is_some_and(|token| token.is(&given)) {
                Ok(Credential::OperatorToken)
            } else {
                Err(AccessError::UnknownToken)
            };
        };
        if tokens.has_ended(token) {
            return Err(AccessError::ExpiredToken(format!(
                "the token {} has expired; an operator can create a new one with `quorate tokens \
                 create`",
                token.name
            )));
        }
        Ok(Credential::Token(token.clone()))
    }

    /// Admits or rejects a request. Returns the etcd keys that the client may use.
    pub(super) fn authorize(
        &self,
        known: Known<'_>,
        path: &str,
        presented: &Presented,
    ) -> Result<KeyBounds, AccessError> {
        let Call {
            open_to,
            keeps_bounds,
            users,
            ..
        } = *Call::to(path);
        let identity = self.identify(known, presented)?;
        // For an HTTP request, errors name the path that the client used, not the gRPC method that it maps to.
        let path = presented.http_uri.as_ref().map_or(path, http::Uri::path);
        let found = match (identity.role(), &identity.by) {
            (Some((role, keys)), Credential::User(..))
                if role == Role::Operator || users != Users::Root =>
            {
                return Ok(keys);
            }
            (held, Credential::User(..)) => {
                let problem = if held.is_some() {
                    "does not have the role root"
                } else {
                    "does not exist"
                };
                return Err(AccessError::UserDenied(format!(
                    "{} is not permitted: {identity} {problem}",
                    name_of(path)
                )));
            }
            (Some((role, keys)), _) if open_to.admits(role) => {
                if keys.is_all() || keeps_bounds {
                    return Ok(keys);
                }
                return Err(AccessError::Denied(format!(
                    "{} requires an unrestricted role, but {identity} is a {role} only for keys \
                     with the prefix {}; an operator can create a token with `quorate tokens \
                     create --role {role}`, without --prefix",
                    name_of(path),
                    keys.prefixes().join(" or "),
                )));
            }
            (Some((role, _)), _) => {
                let found = format!("{identity} is a {role}");
                return Err(AccessError::Denied(role_error(path, open_to, &found)));
            }
            (None, _) if known.users.is_some() => return Err(AccessError::NoUser),
            (None, Credential::Certificate(name, _)) => {
                format!("the certificate {name:?} has no role (quorate.access.certificates)")
            }
            (None, _) => "the request has no token".to_owned(),
        };
        let message = role_error(path, open_to, &found);
        Err(AccessError::Unauthenticated(message))
    }
}

/// Whether an unexpired token has this name and secret.
pub(super) fn is_valid_password(tokens: &KnownTokens, name: &str, secret: &str) -> bool {
    let token = tokens.get(&hash(secret));
    token.is_some_and(|token| token.name == name && !tokens.has_ended(token))
}

/// An error message that names the required role, the credentials that were `found`, and how to get a token.
fn role_error(path: &str, open_to: Allowed, found: &str) -> String {
    let role = match open_to {
        Allowed::Roles([role, ..]) => *role,
        _ => Role::Operator,
    };
    format!(
        "{} is for the role {}, but {found}; an operator can create a token with `quorate tokens \
         create --role {role}`; send it as `authorization: Bearer TOKEN`",
        name_of(path),
        open_to.names(),
    )
}

/// Strips the service from a gRPC path. Other paths are returned unchanged.
fn name_of(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some((service, method)) if service.contains('.') => method,
        _ => path,
    }
}

/// The operator's token in a file, which may appear, change and disappear while the replica runs.
struct OperatorToken {
    path: PathBuf,
    last: Mutex<Option<(Instant, Option<Hash>)>>,
}

impl OperatorToken {
    fn new(path: PathBuf) -> Self {
        let last = Mutex::default();
        Self { path, last }
    }

    /// Whether `given` is the operator token's hash. Reads the file at most once per [`OPERATOR_TOKEN_AGE`].
    fn is(&self, given: &Hash) -> bool {
        let mut last = self.last.lock();
        let fresh = last.filter(|(at, _)| at.elapsed() < OPERATOR_TOKEN_AGE);
        let (_, own) = *last.insert(fresh.unwrap_or_else(|| (Instant::now(), self.read().ok())));
        own.is_some_and(|own| is_same(&own, given))
    }

    fn read(&self) -> Result<Hash, String> {
        let problem = |problem: &str| in_file(&self.path, problem);
        let text =
            std::fs::read_to_string(&self.path).map_err(|error| problem(&error.to_string()))?;
        match text.trim() {
            text if text.len() < OPERATOR_TOKEN_BYTES_MIN => Err(problem(&format!(
                "the token is shorter than {OPERATOR_TOKEN_BYTES_MIN} characters and could be \
                 guessed; generate one with `openssl rand -hex 32`"
            ))),
            text => Ok(hash(text)),
        }
    }
}

fn in_file(path: &Path, problem: &str) -> String {
    format!(
        "quorate.access.operatorToken, {}: {problem}",
        path.display()
    )
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use http::{Extensions, HeaderValue, header};
    use quorate_rpc::ConnectionHandle;
    use quorate_rpc::tls::Caller;

    use super::*;
    use crate::config::tests::with_rows;

    const DROP: &str = "/quorate.collection.v1.Collections/DropCollection";
    const GET: &str = "/quorate.meta.v1.Meta/Get";

    fn known(tokens: &KnownTokens) -> Known<'_> {
        Known {
            tokens,
            users: None,
            is_current: &|_| true,
        }
    }

    fn access(operator_token: Option<PathBuf>) -> Access {
        Access::new(&AccessConfig {
            enabled: true,
            certificates: "ops=operator, milvus=writer by-dev/".parse().unwrap(),
            operator_token,
            ..AccessConfig::default()
        })
    }

    fn authorize(
        access: &Access,
        path: &str,
        authorization: &str,
        name: &str,
    ) -> Result<(), AccessError> {
        let mut headers = HeaderMap::new();
        if !authorization.is_empty() {
            let value = HeaderValue::from_str(authorization).unwrap();
            headers.insert(header::AUTHORIZATION, value);
        }
        let mut extensions = Extensions::new();
        extensions.insert(Caller {
            address: "10.0.0.9:4711".parse().ok(),
            name: name.to_owned(),
            is_peer: false,
            was_asked: false,
            line: ConnectionHandle::default(),
        });
        let admitted = access.authorize(
            known(&KnownTokens::default()),
            path,
            &(&extensions, &headers).presented(),
        );
        admitted.map(drop)
    }

    #[test]
    fn each_refusal_says_what_is_missing() {
        let access = access(None);
        let told = |path, authorization, name| {
            let refusal = authorize(&access, path, authorization, name).unwrap_err();
            refusal.text().to_owned()
        };
        assert!(told(GET, "", "").contains("Get is for the role reader, writer or operator"));
        assert!(told(GET, "", "").contains("--role reader"));
        assert!(told(DROP, "", "someone").contains("certificate \"someone\""));
        assert!(told(DROP, "Basic YTpi", "").contains("Bearer TOKEN"));
        assert_eq!(
            authorize(&access, DROP, "Bearer nonsense", "ops"),
            Err(AccessError::UnknownToken)
        );
        assert_eq!(authorize(&access, DROP, "", "ops"), Ok(()));
    }

    #[test]
    fn a_role_that_is_bound_to_keys_opens_calls_that_keep_to_them() {
        const PUT: &str = "/etcdserverpb.KV/Put";
        let access = access(None);
        let caller = |name: &str| {
            let mut extensions = Extensions::new();
            extensions.insert(Caller {
                address: None,
                name: name.to_owned(),
                is_peer: false,
                was_asked: false,
                line: ConnectionHandle::default(),
            });
            extensions
        };
        let admit = |path, name| {
            let tokens = KnownTokens::default();
            access.authorize(
                known(&tokens),
                path,
                &(&caller(name), &HeaderMap::new()).presented(),
            )
        };
        let keys = admit(PUT, "milvus").unwrap();
        assert_eq!(keys.prefixes(), ["by-dev/"]);
        assert_eq!(admit(PUT, "ops"), Ok(KeyBounds::all()));
        for path in [GET, "/etcdserverpb.Lease/LeaseLeases"] {
            let refusal = admit(path, "milvus").unwrap_err();
            assert!(matches!(refusal, AccessError::Denied(_)), "{path}");
            assert!(
                refusal
                    .text()
                    .contains("only for keys with the prefix by-dev/")
            );
            assert_eq!(admit(path, "ops"), Ok(KeyBounds::all()));
        }
    }

    /// Run with UPDATE_DOCS=1 to regenerate the table.
    #[test]
    fn the_documentation_says_who_may_call_what() {
        let path = "../../docs/security.md";
        let written = std::fs::read_to_string(path).unwrap();
        let methods = Call::all()
            .iter()
            .filter(|call| call.open_to != Allowed::Replicas);
        let methods = methods.map(|call| ("", call));
        let pages = Call::pages().iter().map(|page| ("GET ", page));
        let rows = methods.chain(pages).map(|(verb, call)| {
            let is_unimplemented = call.path.ends_with("/Downgrade");
            let open_to = match is_unimplemented {
                true => "unimplemented".to_owned(),
                false => call.open_to.names().to_string(),
            };
            let short = call.path.rsplit_once('.').filter(|_| verb.is_empty());
            let name = short.map_or(call.path, |(_, name)| name);
            format!("| `{verb}{name}` | {open_to} |\n")
        });
        let mut rows: Vec<String> = rows.collect();
        // Both versions of the reflection service have the same short name.
        rows.dedup();
        let text = with_rows(&written, "| Method | Allowed roles |\n", rows.into_iter());
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(path, &text).unwrap();
        }
        let written = std::fs::read_to_string(path).unwrap();
        assert_eq!(written, text, "run this test with UPDATE_DOCS=1");
    }

    #[test]
    fn the_operator_token_counts_while_its_file_holds_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let secret = "0123456789abcdef0123456789abcdef";
        std::fs::write(file.path(), "short").unwrap();
        let bearer = format!("Bearer {secret}");
        let short = access(Some(file.path().into()));
        assert_eq!(
            authorize(&short, DROP, "Bearer short", ""),
            Err(AccessError::UnknownToken)
        );
        std::fs::write(file.path(), format!("{secret}\n")).unwrap();
        let good = access(Some(file.path().into()));
        assert_eq!(authorize(&good, DROP, &bearer, ""), Ok(()));
    }
}
