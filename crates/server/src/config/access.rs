//! Access control settings.

use std::path::PathBuf;

use quorate_rpc::access::CertificateRoles;

/// Access control for this replica.
#[derive(Clone, Debug, PartialEq)]
pub struct AccessConfig {
    /// Whether clients need a role. If false, any client that can connect has full access.
    pub enabled: bool,
    /// Roles by common name, for client certificates signed by `quorate.client.tls.ca`.
    pub certificates: CertificateRoles,
    /// A file containing a token with the operator role, independent of the tokens in the replicated state.
    pub operator_token: Option<PathBuf>,
    /// Additional host names that browsers may use for this replica.
    pub hosts: Vec<String>,
    /// Whether the common name of a client certificate without a role identifies one of etcd's users.
    pub certificate_users: bool,
}

impl Default for AccessConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            certificates: CertificateRoles::default(),
            operator_token: None,
            hosts: Vec::new(),
            certificate_users: true,
        }
    }
}

/// Parses host names separated by commas or line breaks.
pub(super) fn hosts(text: &str) -> Result<Vec<String>, String> {
    let names = text.split([',', '\n']).map(str::trim);
    let names = names.filter(|name| !name.is_empty()).map(|name| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        match name.chars().all(is_allowed) {
            true => Ok(name.to_owned()),
            false => Err(format!(
                "`{name}` is not a host name; omit the scheme, port and path"
            )),
        }
    });
    names.collect()
}

impl AccessConfig {
    /// The certificate roles to send to data nodes, which also enforce access control on their ports.
    pub(super) fn roles_for_data_nodes(&self) -> String {
        match (self.enabled, self.certificates.is_empty()) {
            (false, _) => String::new(),
            // Only tokens grant roles here, and data nodes cannot verify tokens, so no client may write.
            (true, true) => "*=reader".to_owned(),
            (true, false) => self.certificates.without_keys().to_string(),
        }
    }
}
