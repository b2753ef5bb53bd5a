//! Authorization on the ports without TLS and roles. Their clients can do at most what Milvus's components do,
//! also while roles are disabled. If etcd's authentication is enabled, the etcd port requires a user, too.

use quorate_etcd::KeyBounds;
use quorate_rpc::tls::OpenPort;
use quorate_rpc::{Call, Role};

use crate::access::AccessError;

const DATACOORD: &str = "/milvus.proto.data.DataCoord/";

/// Admits or rejects a request. The result has the same meaning as that of
/// [`Access::authorize`](crate::access::Access::authorize).
pub(crate) fn authorize(
    port: OpenPort,
    path: &str,
    serves_milvus: bool,
) -> Result<KeyBounds, AccessError> {
    let call = Call::to(path);
    let allows = |role| call.open_to.admits(role);
    let problem = match port {
        OpenPort::Etcd if Call::is_etcd_path(path) && allows(Role::Writer) => {
            return Ok(KeyBounds::all());
        }
        OpenPort::Etcd => {
            "the etcd port accepts only the etcd requests of a writer (quorate.etcd.insecure)"
        }
        OpenPort::DataCoord if !serves_milvus => {
            "the DataCoord port requires quorate.milvus.rootPath"
        }
        OpenPort::DataCoord
            if path.starts_with(DATACOORD) && (allows(Role::Writer) || allows(Role::Node)) =>
        {
            return Ok(KeyBounds::none());
        }
        OpenPort::DataCoord => {
            "the DataCoord port accepts only the requests of Milvus's components"
        }
    };
    let other = if path == "/metrics" {
        "health"
    } else {
        "client"
    };
    Err(AccessError::Denied(format!(
        "{problem}; send {path} to the {other} port"
    )))
}

#[cfg(test)]
mod tests {
    use quorate_rpc::access::Allowed;

    use super::*;

    #[test]
    fn no_open_port_admits_a_method_for_operators_or_replicas() {
        let restricted = Call::all()
            .iter()
            .filter(|call| matches!(call.open_to, Allowed::Roles([]) | Allowed::Replicas));
        for call in restricted {
            for port in [OpenPort::DataCoord, OpenPort::Etcd] {
                assert!(authorize(port, call.path, true).is_err(), "{}", call.path);
            }
        }
    }

    #[test]
    fn each_open_port_admits_only_its_own_services() {
        let (save, put) = (
            "/milvus.proto.data.DataCoord/SaveBinlogPaths",
            "/etcdserverpb.KV/Put",
        );
        let admits = |port, path| authorize(port, path, true).is_ok();
        assert!(admits(OpenPort::DataCoord, save) && !admits(OpenPort::DataCoord, put));
        assert!(admits(OpenPort::Etcd, put) && !admits(OpenPort::Etcd, save));
        assert!(!admits(OpenPort::DataCoord, "/quorate.meta.v1.Meta/Put"));
        assert!(authorize(OpenPort::DataCoord, save, false).is_err());
    }
}
