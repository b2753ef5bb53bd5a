//! The method table: one row for each method of each service. `row.rs` has the defaults.
//!
//! Milvus's methods require the role of the component that uses them: proxies, RootCoord and QueryCoord are writers,
//! and data nodes are nodes. Only operators may drop data or change membership.
//!
//! The row of a mutating method also says whether it is allowed on a collection that Milvus owns. This covers commands,
//! HTTP routes and console actions, which all use these methods.

use std::time::Duration;

use super::Call;
use super::OnMilvus::{self, Rejected, ThroughMilvus};
use super::row::{changes, reads, routine};
use crate::protocol::access::{Allowed, Role};

const EVERYBODY: Allowed = Allowed::Everybody;
const REPLICAS: Allowed = Allowed::Replicas;
const OPERATOR: Allowed = Allowed::Roles(&[]);
const NODE: Allowed = Allowed::Roles(&[Role::Node]);
const WRITER: Allowed = Allowed::Roles(&[Role::Writer]);
const WRITER_NODE: Allowed = Allowed::Roles(&[Role::Writer, Role::Node]);
/// Reads that data nodes do not need.
const READER: Allowed = Allowed::Roles(&[Role::Reader, Role::Writer]);
/// Any role will do.
const ANY_ROLE: Allowed = Allowed::Roles(&[Role::Reader, Role::Writer, Role::Node]);

const UNRELATED: OnMilvus = OnMilvus::Unrelated;
const ALLOWED: OnMilvus = OnMilvus::Allowed;
const NO_RESTORE: &str = "data dropped by Milvus cannot be restored here: restore a Milvus backup";

/// Garbage collection ends a round after 300 s, and then says how far it has come.
const GC_TIMEOUT: Duration = Duration::from_secs(330);

/// A call ends after some seconds, but the keys of a large Milvus take longer to delete.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);

/// A physical compaction waits up to 600 s until the history is deleted.
const COMPACT_TIMEOUT: Duration = Duration::from_secs(630);

/// The table.
pub(super) static CALLS: &[Call] = &[
    reads("/milvus.proto.data.DataCoord/GetComponentStates", ANY_ROLE).local(),
    // A data node asks for segments when it imports files.
    routine(
        "/milvus.proto.data.DataCoord/AssignSegmentID",
        WRITER_NODE,
        ALLOWED,
    )
    .idempotent()
    .brief(),
    changes("/milvus.proto.data.DataCoord/Flush", WRITER, ALLOWED)
        .idempotent()
        .routine_for_programs()
        .post("/api/v1/flush", "Flush a collection")
        .needs(&["collection_id"]),
    reads("/milvus.proto.data.DataCoord/GetFlushState", READER)
        .anywhere()
        .get("/api/v1/flush", "Check whether a flush is complete"),
    routine(
        "/milvus.proto.data.DataCoord/SaveBinlogPaths",
        NODE,
        ALLOWED,
    )
    .idempotent(),
    reads("/milvus.proto.data.DataCoord/GetSegmentInfo", ANY_ROLE)
        .anywhere()
        .or_stale(),
    reads("/milvus.proto.data.DataCoord/GetSegmentStates", READER)
        .anywhere()
        .or_stale(),
    reads("/milvus.proto.data.DataCoord/GetRecoveryInfoV2", READER)
        .anywhere()
        .or_stale(),
    routine(
        "/milvus.proto.data.DataCoord/DropVirtualChannel",
        NODE,
        ALLOWED,
    )
    .idempotent(),
    routine(
        "/milvus.proto.data.DataCoord/WatchChannels",
        WRITER,
        ALLOWED,
    )
    .idempotent(),
    routine(
        "/milvus.proto.data.DataCoord/ReportDataNodeTtMsgs",
        NODE,
        ALLOWED,
    )
    .idempotent()
    .brief(),
    routine(
        "/milvus.proto.data.DataCoord/UpdateChannelCheckpoint",
        NODE,
        ALLOWED,
    )
    .idempotent()
    .brief(),
    changes(
        "/milvus.proto.data.DataCoord/ManualCompaction",
        WRITER,
        ALLOWED,
    )
    .idempotent()
    .post("/api/v1/compaction", "Compact a collection")
    .needs(&["collection_id", "collection_name"])
    .renamed(&[("compaction_plan_count", "plan_count")]),
    reads("/milvus.proto.data.DataCoord/GetCompactionState", READER)
        .anywhere()
        .get(
            "/api/v1/compaction/{compaction_id}",
            "Get the state of a manual compaction",
        )
        .renamed(&[
            ("executing_plan_no", "executing"),
            ("completed_plan_no", "completed"),
            ("failed_plan_no", "failed"),
            ("timeout_plan_no", "timed_out"),
        ]),
    reads(
        "/milvus.proto.data.DataCoord/GetCompactionStateWithPlans",
        READER,
    )
    .anywhere(),
    changes(
        "/milvus.proto.data.DataCoord/CreateIndex",
        WRITER,
        ThroughMilvus("use Milvus's create_index"),
    )
    .idempotent(),
    // While a build is open, the leader alone knows what is in its way. It then answers all that tell of that.
    reads("/milvus.proto.data.DataCoord/DescribeIndex", READER)
        .anywhere()
        .or_stale()
        .get("/api/v1/indexes", "List a collection's indexes")
        .needs(&["collection_id"])
        .long_as_text(),
    reads("/milvus.proto.data.DataCoord/GetIndexState", READER).anywhere(),
    reads("/milvus.proto.data.DataCoord/GetSegmentIndexState", READER).anywhere(),
    reads("/milvus.proto.data.DataCoord/GetIndexInfos", READER)
        .anywhere()
        .or_stale(),
    reads("/milvus.proto.data.DataCoord/GetIndexStatistics", READER)
        .anywhere()
        .or_stale(),
    reads("/milvus.proto.data.DataCoord/GetIndexBuildProgress", READER).anywhere(),
    // Proxies call it, and RootCoord when a collection is dropped. An index can be built again.
    changes(
        "/milvus.proto.data.DataCoord/DropIndex",
        WRITER,
        ThroughMilvus("use Milvus's drop_index"),
    )
    .idempotent(),
    reads("/milvus.proto.data.DataCoord/GcConfirm", READER).anywhere(),
    changes("/milvus.proto.data.DataCoord/GcControl", OPERATOR, ALLOWED),
    reads("/milvus.proto.data.DataCoord/GetInsertBinlogPaths", READER)
        .anywhere()
        .or_stale(),
    reads(
        "/milvus.proto.data.DataCoord/GetCollectionStatistics",
        READER,
    )
    .anywhere()
    .or_stale(),
    reads(
        "/milvus.proto.data.DataCoord/GetPartitionStatistics",
        READER,
    )
    .anywhere()
    .or_stale(),
    reads("/milvus.proto.data.DataCoord/GetRecoveryInfo", READER)
        .anywhere()
        .or_stale(),
    reads("/milvus.proto.data.DataCoord/GetFlushedSegments", READER)
        .anywhere()
        .or_stale(),
    reads("/milvus.proto.data.DataCoord/GetSegmentsByStates", READER)
        .anywhere()
        .or_stale(),
    reads("/milvus.proto.data.DataCoord/GetFlushAllState", READER).anywhere(),
    // RootCoord passes bulk inserts on, and ends them; data nodes carry them out.
    routine("/milvus.proto.data.DataCoord/Import", WRITER, ALLOWED).idempotent(),
    routine(
        "/milvus.proto.data.DataCoord/UpdateSegmentStatistics",
        NODE,
        ALLOWED,
    )
    .idempotent(),
    routine(
        "/milvus.proto.data.DataCoord/SaveImportSegment",
        NODE,
        ALLOWED,
    )
    .idempotent(),
    routine(
        "/milvus.proto.data.DataCoord/UnsetIsImportingState",
        WRITER,
        ALLOWED,
    )
    .idempotent(),
    // No component of Milvus asks for these two but to take back a failed import, and rows are lost.
    changes(
        "/milvus.proto.data.DataCoord/SetSegmentState",
        OPERATOR,
        ALLOWED,
    )
    .idempotent(),
    changes(
        "/milvus.proto.data.DataCoord/MarkSegmentsDropped",
        OPERATOR,
        ALLOWED,
    )
    .idempotent(),
    // RootCoord passes on what users change of a collection.
    routine(
        "/milvus.proto.data.DataCoord/BroadcastAlteredCollection",
        WRITER,
        ALLOWED,
    )
    .idempotent(),
    reads("/milvus.proto.data.DataCoord/CheckHealth", READER),
    reads("/milvus.proto.data.DataCoord/GetMetrics", READER),
    reads("/milvus.proto.data.DataCoord/ShowConfigurations", READER).local(),
    reads("/milvus.proto.data.DataCoord/GetTimeTickChannel", READER).local(),
    reads("/milvus.proto.data.DataCoord/GetStatisticsChannel", READER).local(),
    reads("/milvus.proto.data.DataCoord/GetSegmentInfoChannel", READER).local(),
    changes(
        "/quorate.collection.v1.Collections/CreateCollection",
        WRITER,
        Rejected("use Milvus's create_collection"),
    )
    .idempotent(),
    // It can make rows expire.
    changes(
        "/quorate.collection.v1.Collections/AlterCollection",
        OPERATOR,
        Rejected("set its collection.* properties with Milvus's alter_collection"),
    )
    .idempotent(),
    changes(
        "/quorate.collection.v1.Collections/DropCollection",
        OPERATOR,
        Rejected("use Milvus's drop_collection, or --force-unknown if Milvus no longer has it"),
    )
    .idempotent()
    .delete(
        "/api/v1/collections/{name}",
        "Drop a collection with all its rows",
    ),
    changes(
        "/quorate.collection.v1.Collections/DropUnknownCollection",
        OPERATOR,
        ALLOWED,
    )
    .idempotent(),
    reads(
        "/quorate.collection.v1.Collections/DescribeCollection",
        ANY_ROLE,
    )
    .anywhere()
    .or_stale()
    .get("/api/v1/collections/{name}", "Describe a collection"),
    reads("/quorate.collection.v1.Collections/ListCollections", READER)
        .anywhere()
        .or_stale()
        .get("/api/v1/collections", "List collections"),
    changes(
        "/quorate.collection.v1.Collections/CreatePartition",
        WRITER,
        Rejected("use Milvus's create_partition"),
    )
    .idempotent(),
    changes(
        "/quorate.collection.v1.Collections/DropPartition",
        OPERATOR,
        Rejected("use Milvus's drop_partition"),
    )
    .idempotent(),
    reads("/quorate.collection.v1.Collections/ListDropped", READER)
        .or_stale()
        .get("/api/v1/dropped", "List dropped items that can be restored"),
    reads("/quorate.collection.v1.Collections/PreviewDrop", READER)
        .get(
            "/api/v1/dropped/preview",
            "Preview what a drop would remove",
        )
        .needs(&["name", "id"]),
    changes(
        "/quorate.collection.v1.Collections/RestoreCollection",
        OPERATOR,
        Rejected(NO_RESTORE),
    )
    .post(
        "/api/v1/collections/{name}/restore",
        "Restore a dropped collection",
    ),
    changes(
        "/quorate.collection.v1.Collections/RestorePartition",
        OPERATOR,
        Rejected(NO_RESTORE),
    )
    .post(
        "/api/v1/partitions/{name}/restore",
        "Restore a dropped partition",
    )
    .needs(&["collection_id"]),
    // As DropIndex.
    changes(
        "/quorate.collection.v1.Collections/RestoreIndex",
        WRITER,
        Rejected("its indexes cannot be restored: use Milvus's create_index"),
    )
    .post("/api/v1/indexes/{name}/restore", "Restore a dropped index")
    .needs(&["collection_id"]),
    routine("/quorate.oracle.v1.Oracle/AllocId", WRITER_NODE, UNRELATED)
        .idempotent()
        .brief(),
    routine(
        "/quorate.oracle.v1.Oracle/AllocTimestamp",
        WRITER_NODE,
        UNRELATED,
    )
    .idempotent()
    .brief(),
    routine("/quorate.node.v1.Nodes/Register", NODE, UNRELATED).idempotent(),
    routine("/quorate.node.v1.Nodes/Heartbeat", NODE, UNRELATED)
        .idempotent()
        .brief(),
    reads("/quorate.node.v1.Nodes/GetCoverage", ANY_ROLE).anywhere(),
    routine("/quorate.meta.v1.Meta/Put", WRITER, UNRELATED)
        .idempotent_with_token()
        .brief(),
    reads("/quorate.meta.v1.Meta/Get", READER)
        .anywhere()
        .brief(),
    routine("/quorate.meta.v1.Meta/CompareAndSet", WRITER, UNRELATED)
        .idempotent_with_token()
        .brief(),
    reads("/quorate.meta.v1.Meta/List", READER).anywhere(),
    reads("/quorate.handoff.v1.Handoff/Watch", READER).local(),
    reads("/quorate.admin.v1.Admin/Status", ANY_ROLE)
        .local()
        .get("/api/v1/status", "Get this replica's status")
        .renamed(&[("leader_client_address", "leader")]),
    changes("/quorate.admin.v1.Admin/Init", OPERATOR, UNRELATED).local(),
    changes("/quorate.admin.v1.Admin/Restore", OPERATOR, UNRELATED)
        .local()
        .slow_caller(),
    reads("/quorate.admin.v1.Admin/ListSegments", READER)
        .or_stale()
        .get("/api/v1/segments", "Segments"),
    reads("/quorate.admin.v1.Admin/ListChannels", READER)
        .or_stale()
        .get(
            "/api/v1/channels",
            "List channels with their data nodes and checkpoints",
        ),
    reads("/quorate.admin.v1.Admin/ListNodes", READER)
        .or_stale()
        .get("/api/v1/nodes", "List data nodes"),
    changes("/quorate.admin.v1.Admin/DrainNode", OPERATOR, ALLOWED)
        .idempotent()
        .post(
            "/api/v1/nodes/{node_id}/drain",
            "Move all channels and jobs off a data node",
        ),
    changes("/quorate.admin.v1.Admin/UndrainNode", OPERATOR, ALLOWED)
        .idempotent()
        .post(
            "/api/v1/nodes/{node_id}/undrain",
            "Return a drained data node to service",
        ),
    reads("/quorate.admin.v1.Admin/ListCompactions", READER)
        .or_stale()
        .get("/api/v1/compactions", "List compaction tasks"),
    reads("/quorate.admin.v1.Admin/PlanCompactions", READER).get(
        "/api/v1/compactions/plan",
        "List planned compactions and what blocks them",
    ),
    reads("/quorate.admin.v1.Admin/GetReasons", READER)
        .get(
            "/api/v1/reasons",
            "Explain what a segment, channel or index is waiting for",
        )
        .needs(&["segment_id", "channel", "index_id"])
        .long_as_text(),
    reads("/quorate.admin.v1.Admin/PlanGc", READER)
        .within(GC_TIMEOUT)
        .get("/api/v1/gc", "Preview garbage collection"),
    reads("/quorate.admin.v1.Admin/CheckObjects", READER).within(GC_TIMEOUT),
    changes("/quorate.admin.v1.Admin/RunGc", OPERATOR, ALLOWED)
        .within(GC_TIMEOUT)
        .post("/api/v1/gc", "Collect garbage now"),
    changes("/quorate.admin.v1.Admin/PauseGc", OPERATOR, ALLOWED)
        .post("/api/v1/gc/pause", "Pause garbage collection")
        .needs(&["seconds"]),
    changes("/quorate.admin.v1.Admin/ResumeGc", OPERATOR, ALLOWED)
        .idempotent()
        .post("/api/v1/gc/resume", "Resume garbage collection"),
    changes("/quorate.admin.v1.Admin/AdoptStore", OPERATOR, ALLOWED).idempotent(),
    changes(
        "/quorate.admin.v1.Admin/AdoptBackupTarget",
        OPERATOR,
        UNRELATED,
    )
    .idempotent(),
    changes(
        "/quorate.admin.v1.Admin/CountClockJump",
        OPERATOR,
        UNRELATED,
    )
    .idempotent(),
    changes("/quorate.admin.v1.Admin/HoldClockJump", OPERATOR, UNRELATED).idempotent(),
    changes(
        "/quorate.admin.v1.Admin/TakeBackClockJump",
        OPERATOR,
        UNRELATED,
    )
    .idempotent(),
    changes("/quorate.admin.v1.Admin/AddMember", OPERATOR, UNRELATED),
    changes("/quorate.admin.v1.Admin/PromoteMember", OPERATOR, UNRELATED),
    changes("/quorate.admin.v1.Admin/RemoveMember", OPERATOR, UNRELATED),
    changes("/quorate.admin.v1.Admin/UpdateMember", OPERATOR, UNRELATED),
    changes("/quorate.admin.v1.Admin/FindMembers", OPERATOR, UNRELATED).local(),
    changes(
        "/quorate.admin.v1.Admin/TransferLeader",
        OPERATOR,
        UNRELATED,
    )
    .post("/api/v1/leader/transfer", "Transfer leadership"),
    changes("/quorate.admin.v1.Admin/ReloadConfig", OPERATOR, UNRELATED).local(),
    // Only operators may, because it is expensive: every replica hashes its state.
    routine("/quorate.admin.v1.Admin/MarkCheck", OPERATOR, UNRELATED).idempotent(),
    reads("/quorate.admin.v1.Admin/GetCheck", READER).local(),
    // The caller may have to wait for a disk, or for another service, between two pieces.
    changes("/quorate.admin.v1.Admin/SaveSnapshot", OPERATOR, UNRELATED)
        .local()
        .slow_caller(),
    changes(
        "/quorate.admin.v1.Admin/BeginEtcdImport",
        OPERATOR,
        UNRELATED,
    )
    .idempotent(),
    // Thousands follow a BeginEtcdImport, which is audited.
    routine("/quorate.admin.v1.Admin/ImportEtcd", OPERATOR, UNRELATED).idempotent(),
    changes("/quorate.admin.v1.Admin/MoveMilvus", OPERATOR, ALLOWED).within(MOVE_TIMEOUT),
    changes("/quorate.admin.v1.Admin/CreateToken", OPERATOR, UNRELATED),
    changes("/quorate.admin.v1.Admin/RevokeToken", OPERATOR, UNRELATED).idempotent(),
    changes(
        "/quorate.admin.v1.Admin/RevokeCertificate",
        OPERATOR,
        UNRELATED,
    )
    .idempotent(),
    reads("/quorate.admin.v1.Admin/GetCertificateRules", OPERATOR).or_stale(),
    reads("/quorate.admin.v1.Admin/ListTokens", OPERATOR).or_stale(),
    reads("/quorate.admin.v1.Admin/ListAudit", OPERATOR)
        .or_stale()
        .get("/api/v1/audit", "List audit records"),
    reads("/quorate.admin.v1.Admin/ListEvents", READER)
        .or_stale()
        .get("/api/v1/events", "List cluster events"),
    reads("/quorate.admin.v1.Admin/GetHistory", READER)
        .local()
        .get(
            "/api/v1/history",
            "Get this replica's metrics history for the last 24 hours",
        )
        .long_as_text(),
    reads("/quorate.admin.v1.Admin/ListReplicas", ANY_ROLE)
        .local()
        .get("/api/v1/replicas", "List all replicas as seen by this one")
        .long_as_text(),
    reads("/quorate.admin.v1.Admin/ListRunningOut", READER)
        .or_stale()
        .get(
            "/api/v1/running-out",
            "List what expires or fills up within 30 days",
        )
        .long_as_text(),
    // Its log may name callers.
    reads("/quorate.admin.v1.Admin/Diagnose", OPERATOR).local(),
    reads("/quorate.admin.v1.Admin/WhoAmI", ANY_ROLE)
        .within_bounds()
        .local()
        .get("/api/v1/whoami", "Get the caller's identity and role"),
    reads("/quorate.keys.v1.Keys/GetUsage", READER)
        .within_bounds()
        .anywhere()
        .or_stale()
        .get(
            "/api/v1/keys/usage",
            "Get the size and growth of key prefixes",
        )
        .long_as_text(),
    reads("/quorate.keys.v1.Keys/GetActivity", READER)
        .within_bounds()
        .local()
        .get("/api/v1/keys/activity", "List writers and watchers of keys")
        .long_as_text(),
    reads("/quorate.keys.v1.Keys/ListLeases", READER)
        .within_bounds()
        .get("/api/v1/keys/leases", "List leases and locks")
        .long_as_text(),
    reads("/quorate.keys.v1.Keys/ListKeys", READER)
        .within_bounds()
        .anywhere()
        .or_stale()
        .get("/api/v1/keys", "List one level of keys")
        .long_as_text(),
    reads("/quorate.keys.v1.Keys/GetKey", READER)
        .within_bounds()
        .anywhere()
        .or_stale()
        .get("/api/v1/key", "Get a key's revisions or value")
        .needs(&["key"])
        .long_as_text(),
    reads("/quorate.doctor.v1.Doctor/Examine", READER)
        .or_stale()
        .get("/api/v1/doctor", "Check the cluster")
        .long_as_text(),
    reads("/quorate.doctor.v1.Doctor/ExamineRisks", READER)
        .or_stale()
        .get(
            "/api/v1/risks",
            "Check for frequent elections, recent outages and a missing backup",
        )
        .long_as_text(),
    reads("/quorate.doctor.v1.Doctor/ExamineMilvus", READER)
        .get("/api/v1/doctor/milvus", "Check Milvus's metadata")
        .long_as_text(),
    // etcd's API.

    // Who calls it has no token yet.
    reads("/etcdserverpb.Auth/Authenticate", EVERYBODY).gateway(&["auth/authenticate"]),
    changes("/etcdserverpb.Auth/AuthEnable", OPERATOR, UNRELATED).gateway(&["auth/enable"]),
    changes("/etcdserverpb.Auth/AuthDisable", OPERATOR, UNRELATED).gateway(&["auth/disable"]),
    changes("/etcdserverpb.Auth/UserAdd", OPERATOR, UNRELATED).gateway(&["auth/user/add"]),
    reads("/etcdserverpb.Auth/UserGet", OPERATOR)
        .for_users()
        .gateway(&["auth/user/get"]),
    reads("/etcdserverpb.Auth/UserList", OPERATOR).gateway(&["auth/user/list"]),
    changes("/etcdserverpb.Auth/UserDelete", OPERATOR, UNRELATED).gateway(&["auth/user/delete"]),
    changes("/etcdserverpb.Auth/UserChangePassword", OPERATOR, UNRELATED)
        .gateway(&["auth/user/changepw"]),
    changes("/etcdserverpb.Auth/UserGrantRole", OPERATOR, UNRELATED).gateway(&["auth/user/grant"]),
    changes("/etcdserverpb.Auth/UserRevokeRole", OPERATOR, UNRELATED)
        .gateway(&["auth/user/revoke"]),
    changes("/etcdserverpb.Auth/RoleAdd", OPERATOR, UNRELATED).gateway(&["auth/role/add"]),
    reads("/etcdserverpb.Auth/RoleGet", OPERATOR)
        .for_users()
        .gateway(&["auth/role/get"]),
    reads("/etcdserverpb.Auth/RoleList", OPERATOR).gateway(&["auth/role/list"]),
    changes("/etcdserverpb.Auth/RoleDelete", OPERATOR, UNRELATED).gateway(&["auth/role/delete"]),
    changes(
        "/etcdserverpb.Auth/RoleGrantPermission",
        OPERATOR,
        UNRELATED,
    )
    .gateway(&["auth/role/grant"]),
    changes(
        "/etcdserverpb.Auth/RoleRevokePermission",
        OPERATOR,
        UNRELATED,
    )
    .gateway(&["auth/role/revoke"]),
    reads("/etcdserverpb.Auth/AuthStatus", ANY_ROLE)
        .within_bounds()
        .local()
        .gateway(&["auth/status"]),
    // It asks the leader only for the log index that must be applied here.
    reads("/etcdserverpb.KV/Range", READER)
        .within_bounds()
        .local()
        .gateway(&["kv/range"]),
    reads("/etcdserverpb.KV/RangeStream", READER)
        .within_bounds()
        .local(),
    routine("/etcdserverpb.KV/Put", WRITER, UNRELATED)
        .within_bounds()
        .brief()
        .gateway(&["kv/put"]),
    routine("/etcdserverpb.KV/DeleteRange", WRITER, UNRELATED)
        .within_bounds()
        .gateway(&["kv/deleterange"]),
    // Either branch may write.
    routine("/etcdserverpb.KV/Txn", WRITER, UNRELATED)
        .within_bounds()
        .gateway(&["kv/txn"]),
    // Kubernetes does it every five minutes.
    routine("/etcdserverpb.KV/Compact", WRITER, UNRELATED)
        .within_bounds()
        .within(COMPACT_TIMEOUT)
        .gateway(&["kv/compaction"]),
    reads("/etcdserverpb.Watch/Watch", READER)
        .within_bounds()
        .local()
        .gateway(&["watch"]),
    routine("/etcdserverpb.Lease/LeaseGrant", WRITER, UNRELATED)
        .within_bounds()
        .brief()
        .gateway(&["lease/grant"]),
    routine("/etcdserverpb.Lease/LeaseRevoke", WRITER, UNRELATED)
        .within_bounds()
        .gateway(&["lease/revoke", "kv/lease/revoke"]),
    // The replica that gets it asks the leader for each renewal.
    routine("/etcdserverpb.Lease/LeaseKeepAlive", WRITER, UNRELATED)
        .within_bounds()
        .local()
        .gateway(&["lease/keepalive"]),
    reads("/etcdserverpb.Lease/LeaseTimeToLive", READER)
        .within_bounds()
        .gateway(&["lease/timetolive", "kv/lease/timetolive"]),
    reads("/etcdserverpb.Lease/LeaseLeases", READER)
        .for_users()
        .gateway(&["lease/leases", "kv/lease/leases"]),
    // The replica that gets these two waits with the caller. The leader makes their changes.
    routine("/v3lockpb.Lock/Lock", WRITER, UNRELATED)
        .within_bounds()
        .local()
        .waiting()
        .gateway(&["lock/lock"]),
    routine("/v3electionpb.Election/Campaign", WRITER, UNRELATED)
        .within_bounds()
        .local()
        .waiting()
        .gateway(&["election/campaign"]),
    routine("/v3lockpb.Lock/Unlock", WRITER, UNRELATED)
        .within_bounds()
        .brief()
        .gateway(&["lock/unlock"]),
    routine("/v3electionpb.Election/Proclaim", WRITER, UNRELATED)
        .within_bounds()
        .brief()
        .gateway(&["election/proclaim"]),
    routine("/v3electionpb.Election/Resign", WRITER, UNRELATED)
        .within_bounds()
        .brief()
        .gateway(&["election/resign"]),
    reads("/v3electionpb.Election/Leader", READER)
        .within_bounds()
        .local()
        .gateway(&["election/leader"]),
    reads("/v3electionpb.Election/Observe", READER)
        .within_bounds()
        .local()
        .gateway(&["election/observe"]),
    reads("/etcdserverpb.Cluster/MemberList", ANY_ROLE)
        .formerly_without_user()
        .within_bounds()
        .local()
        .gateway(&["cluster/member/list"]),
    // Health checks read the alarms. The method itself requires an operator to change them.
    reads("/etcdserverpb.Maintenance/Alarm", READER)
        .within_bounds()
        .local()
        .gateway(&["maintenance/alarm"]),
    reads("/etcdserverpb.Maintenance/Status", ANY_ROLE)
        .without_user()
        .within_bounds()
        .local()
        .gateway(&["maintenance/status"]),
    reads("/etcdserverpb.Maintenance/Defragment", READER)
        .local()
        .gateway(&["maintenance/defragment"]),
    reads("/etcdserverpb.Maintenance/Hash", READER)
        .local()
        .gateway(&["maintenance/hash"]),
    reads("/etcdserverpb.Maintenance/HashKV", READER)
        .local()
        .gateway(&["maintenance/hashkv"]),
    // A reader can read its keys and leases anyway. If it has password hashes, the method requires an operator.
    reads("/etcdserverpb.Maintenance/Snapshot", READER)
        .local()
        .slow_caller()
        .gateway(&["maintenance/snapshot"]),
    // As in etcd, only the leader accepts it.
    changes("/etcdserverpb.Maintenance/MoveLeader", OPERATOR, UNRELATED)
        .local()
        .gateway(&["maintenance/transfer-leadership"]),
    changes("/etcdserverpb.Cluster/MemberAdd", OPERATOR, UNRELATED)
        .gateway(&["cluster/member/add"]),
    changes("/etcdserverpb.Cluster/MemberRemove", OPERATOR, UNRELATED)
        .handing_over()
        .gateway(&["cluster/member/remove"]),
    changes("/etcdserverpb.Cluster/MemberUpdate", OPERATOR, UNRELATED)
        .gateway(&["cluster/member/update"]),
    changes("/etcdserverpb.Cluster/MemberPromote", OPERATOR, UNRELATED)
        .gateway(&["cluster/member/promote"]),
    // It only says how to roll back.
    reads("/etcdserverpb.Maintenance/Downgrade", ANY_ROLE)
        .local()
        .gateway(&["maintenance/downgrade"]),
    // Each call that it brings is checked like one that comes alone.
    changes("/quorate.peer.v1.Relay/Forward", EVERYBODY, UNRELATED),
    // The peers' port.
    changes("/quorate.peer.v1.Peer/Call", REPLICAS, UNRELATED),
    changes("/quorate.peer.v1.Peer/Append", REPLICAS, UNRELATED),
    changes("/quorate.peer.v1.Peer/InstallSnapshot", REPLICAS, UNRELATED),
    reads("/quorate.peer.v1.Peer/SnapshotProgress", REPLICAS),
    changes("/quorate.peer.v1.Peer/Hello", REPLICAS, UNRELATED),
    changes("/quorate.peer.v1.Peer/Join", REPLICAS, UNRELATED),
    reads("/quorate.peer.v1.Peer/Standing", REPLICAS),
    reads("/quorate.peer.v1.Peer/Health", REPLICAS),
    changes("/quorate.peer.v1.Peer/Record", REPLICAS, UNRELATED),
    reads("/quorate.peer.v1.Peer/ReadIndex", REPLICAS),
    changes("/quorate.peer.v1.Peer/RenewLease", REPLICAS, UNRELATED),
    changes("/quorate.peer.v1.Peer/Withdraw", REPLICAS, UNRELATED),
    changes("/quorate.peer.v1.Peer/SetAlarm", REPLICAS, UNRELATED),
    reads("/quorate.peer.v1.Peer/Activity", REPLICAS),
    reads("/quorate.peer.v1.Peer/VerifyBackup", REPLICAS),
    changes("/quorate.peer.v1.Peer/Restore", REPLICAS, UNRELATED),
    // Data nodes' ports.
    reads("/milvus.proto.data.DataNode/GetComponentStates", REPLICAS),
    changes(
        "/milvus.proto.data.DataNode/FlushSegments",
        REPLICAS,
        ALLOWED,
    ),
    changes(
        "/milvus.proto.data.DataNode/FlushChannels",
        REPLICAS,
        ALLOWED,
    ),
    changes("/milvus.proto.data.DataNode/Import", REPLICAS, ALLOWED),
    changes(
        "/milvus.proto.data.DataNode/AddImportSegment",
        REPLICAS,
        ALLOWED,
    ),
    changes(
        "/milvus.proto.data.DataNode/NotifyChannelOperation",
        REPLICAS,
        ALLOWED,
    ),
    reads(
        "/milvus.proto.data.DataNode/CheckChannelOperationProgress",
        REPLICAS,
    ),
    changes(
        "/milvus.proto.data.DataNode/CompactionV2",
        REPLICAS,
        ALLOWED,
    ),
    reads("/milvus.proto.data.DataNode/GetCompactionState", REPLICAS),
    changes(
        "/milvus.proto.data.DataNode/DropCompactionPlan",
        REPLICAS,
        ALLOWED,
    ),
    reads("/milvus.proto.index.IndexNode/GetComponentStates", REPLICAS),
    changes("/milvus.proto.index.IndexNode/CreateJob", REPLICAS, ALLOWED),
    reads("/milvus.proto.index.IndexNode/QueryJobs", REPLICAS),
    changes("/milvus.proto.index.IndexNode/DropJobs", REPLICAS, ALLOWED),
    changes(
        "/milvus.proto.index.IndexNode/CreateJobV2",
        REPLICAS,
        ALLOWED,
    ),
    reads("/milvus.proto.index.IndexNode/QueryJobsV2", REPLICAS),
    changes(
        "/milvus.proto.index.IndexNode/DropJobsV2",
        REPLICAS,
        ALLOWED,
    ),
    routine(
        "/quorate.node.v1.Rows/Insert",
        WRITER,
        ThroughMilvus("use Milvus's insert"),
    )
    .idempotent()
    .local(),
    routine(
        "/quorate.node.v1.Rows/Delete",
        WRITER,
        ThroughMilvus("use Milvus's delete"),
    )
    .idempotent()
    .local(),
    routine("/quorate.node.v1.Rows/Sync", WRITER, UNRELATED)
        .idempotent()
        .local(),
    // The port of a Milvus's RootCoord.
    changes(
        "/milvus.proto.rootcoord.RootCoord/AllocTimestamp",
        REPLICAS,
        UNRELATED,
    ),
    reads(
        "/milvus.proto.rootcoord.RootCoord/DescribeCollectionInternal",
        REPLICAS,
    ),
    reads(
        "/milvus.proto.rootcoord.RootCoord/ShowPartitionsInternal",
        REPLICAS,
    ),
    reads("/grpc.health.v1.Health/Check", EVERYBODY),
    reads("/grpc.health.v1.Health/List", EVERYBODY),
    reads("/grpc.health.v1.Health/Watch", EVERYBODY).streams(false, true),
    reads(
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        EVERYBODY,
    )
    .streams(true, true),
    reads(
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        EVERYBODY,
    )
    .streams(true, true),
];

/// The HTTP pages that everybody may read and that are no methods.
pub(super) static PAGES: [Call; 10] = [
    // The console. It has no secrets, and asks for everything by calls.
    reads("/", EVERYBODY),
    reads("/console.css", EVERYBODY),
    reads("/console.js", EVERYBODY),
    reads("/console-rules.html", EVERYBODY),
    reads("/healthz", EVERYBODY),
    reads("/readyz", EVERYBODY),
    reads("/openapi.json", EVERYBODY),
    // At the port of etcd's clients.
    reads("/health", EVERYBODY),
    reads("/livez", EVERYBODY),
    reads("/version", EVERYBODY),
];

/// A missing method of a service that exists. Callers of any role are told that it is
/// not implemented, as clients of Milvus and etcd expect.
pub(super) static MISSING: Call = routine("", ANY_ROLE, UNRELATED).within_bounds().local();
/// The metrics at the etcd port. As in etcd, they require no user.
pub(super) static METRICS_PAGE: Call = reads("/metrics", OPERATOR).without_user().local();

/// A path that nobody serves.
pub(super) static UNKNOWN: Call = routine("", OPERATOR, UNRELATED).local();
/// The same, asked for by an HTTP method that changes nothing.
pub(super) static UNKNOWN_PAGE: Call = reads("", OPERATOR).local();
