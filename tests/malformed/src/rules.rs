//! What a request to each method may refer to. The driver shares its cluster with other clients, and many valid
//! operator or data node requests would harm them.
//!
//! Most rules follow from the RPC table. A new RPC needs an entry here only if its malformed requests should refer to
//! more than is safe for every RPC.

use prost_reflect::MessageDescriptor;
use quorate_rpc::Call;
use quorate_rpc::access::{Allowed, Role};

use crate::etcd;

/// Whose things a request may name. Values that name nothing are always possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// Everybody's: it changes nothing, or nothing that others have to notice.
    All,
    /// Those the driver made: it changes or removes what it names.
    Own,
    /// Keys of the driver's own in the store behind etcd's API, and its own leases there (`etcd.rs`): it changes or
    /// removes what it names.
    Keys,
    /// No existing thing, and no field is left empty where that would mean all: the method changes the whole
    /// cluster.
    Nothing,
}

use Reach::{All, Keys, Nothing, Own};

/// Calls that may name more than others of their kind, or less.
const EXCEPTIONS: &[(&str, Reach)] = &[
    // Others notice only the load of these.
    ("/milvus.proto.data.DataCoord/AssignSegmentID", All),
    ("/milvus.proto.data.DataCoord/Flush", All),
    ("/milvus.proto.data.DataCoord/ManualCompaction", All),
    ("/quorate.node.v1.Nodes/Heartbeat", All),
    ("/quorate.admin.v1.Admin/RunGc", All),
    ("/quorate.admin.v1.Admin/ReloadConfig", All),
    ("/quorate.admin.v1.Admin/MarkCheck", All),
    ("/quorate.admin.v1.Admin/SaveSnapshot", All),
    // These are for operators, but each names what it changes.
    ("/quorate.collection.v1.Collections/AlterCollection", Own),
    ("/quorate.collection.v1.Collections/DropCollection", Own),
    ("/quorate.collection.v1.Collections/DropPartition", Own),
    // It forgets the history of everybody's keys.
    ("/etcdserverpb.KV/Compact", Nothing),
    // With a known action, it could activate NOSPACE, which rejects everybody's puts.
    ("/etcdserverpb.Maintenance/Alarm", Nothing),
    // It would replace a data node.
    ("/quorate.node.v1.Nodes/Register", Nothing),
    // These are refused unless the clocks jumped.
    ("/quorate.admin.v1.Admin/CountClockJump", Nothing),
    ("/quorate.admin.v1.Admin/HoldClockJump", Nothing),
    ("/quorate.admin.v1.Admin/TakeBackClockJump", Nothing),
];

/// What a request of this call may name; none when it is not to be called.
pub(crate) fn reach(call: &Call, request: &MessageDescriptor) -> Option<Reach> {
    let mut exceptions = EXCEPTIONS.iter();
    if let Some((_, reach)) = exceptions.find(|(path, _)| *path == call.path) {
        return Some(*reach);
    }
    let changes_things = [Role::Writer, Role::Node];
    match call.open_to {
        // These have ports of their own, where the driver has no access.
        Allowed::Replicas => Some(Nothing),
        _ if call.only_reads => Some(All),
        Allowed::Roles(roles) if roles.iter().any(|role| changes_things.contains(role)) => {
            let is_etcds = etcd::is_etcds(call.path);
            Some(if is_etcds { Keys } else { Own })
        }
        // A request without fields would always take effect.
        _ => (request.fields().len() > 0).then_some(Nothing),
    }
}

#[cfg(test)]
mod tests {
    use quorate_rpc::proto::method;

    use super::*;

    fn reach_of(path: &str) -> Option<Reach> {
        let call = Call::to(path);
        reach(call, &method(call.path).expect("a method").input())
    }

    #[test]
    fn what_a_request_may_name_follows_from_its_call() {
        for (path, expected) in [
            ("/quorate.admin.v1.Admin/ListSegments", All),
            ("/milvus.proto.data.DataCoord/SaveBinlogPaths", Own),
            ("/quorate.meta.v1.Meta/Put", Own),
            ("/etcdserverpb.KV/DeleteRange", Keys),
            ("/etcdserverpb.Lease/LeaseRevoke", Keys),
            ("/v3lockpb.Lock/Lock", Keys),
            ("/etcdserverpb.KV/Compact", Nothing),
            ("/etcdserverpb.Maintenance/Alarm", Nothing),
            ("/etcdserverpb.Cluster/MemberAdd", Nothing),
            ("/etcdserverpb.Auth/UserDelete", Nothing),
            ("/quorate.admin.v1.Admin/RemoveMember", Nothing),
            ("/quorate.admin.v1.Admin/ImportEtcd", Nothing),
            ("/quorate.peer.v1.Peer/Call", Nothing),
            ("/quorate.peer.v1.Relay/Forward", Nothing),
        ] {
            assert_eq!(reach_of(path), Some(expected), "{path}");
        }
        for path in [
            "/etcdserverpb.Auth/AuthEnable",
            "/etcdserverpb.Auth/AuthDisable",
        ] {
            assert_eq!(reach_of(path), None, "{path}");
        }
    }

    #[test]
    fn every_exception_is_a_method() {
        for (path, _) in EXCEPTIONS {
            assert_eq!(Call::to(path).path, *path);
        }
    }
}
