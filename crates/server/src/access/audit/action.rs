//! Describes operators' actions for the audit trail.

use std::any::Any;

use quorate_etcd::api;
use quorate_meta::byte_text::escape;
use quorate_rpc::proto::milvus::data::{
    FlushRequest, FlushResponse, GcControlRequest, MarkSegmentsDroppedRequest,
    SetSegmentStateRequest, SetSegmentStateResponse,
};
use quorate_rpc::proto::milvus::index::{CreateIndexRequest, DropIndexRequest};
use quorate_rpc::proto::milvus::milvus::{ManualCompactionRequest, ManualCompactionResponse};
use quorate_rpc::proto::quorate::admin;
use quorate_rpc::proto::quorate::collection::{
    AlterCollectionRequest, CreateCollectionRequest, CreatePartitionRequest, DropCollectionRequest,
    DropPartitionRequest, RestoreCollectionRequest, RestoreIndexRequest, RestorePartitionRequest,
};
use quorate_rpc::status;
use tonic::Status;

/// How many segment IDs a description lists.
const SEGMENTS_LISTED: usize = 10;

/// Returns the matching text from the enclosing function if the message has one of the listed types.
macro_rules! by_type {
    ($message:ident; $($type:ty, |$it:ident| $text:expr;)*) => {
        $(if let Some($it) = $message.downcast_ref::<$type>() {
            return ToString::to_string(&$text);
        })*
    };
}

/// A name, or the id if there is no name.
fn named(what: &str, name: &str, id: i64) -> String {
    match name {
        "" => format!("{what} {id}"),
        name => format!("{what} {name}"),
    }
}

/// The suffix for an item that is restored under a new name.
fn renamed(new_name: &str) -> String {
    match new_name {
        "" => String::new(),
        name => format!(" as {name}"),
    }
}

/// Describes the changes to a collection's properties.
fn altered(request: &AlterCollectionRequest) -> String {
    let set = request.properties.iter();
    let set = set.map(|pair| format!("{}={}", pair.key, pair.value));
    let unset = request
        .delete_keys
        .iter()
        .map(|key| format!("without {key}"));
    let changes: Vec<String> = set.chain(unset).collect();
    changes.join(", ")
}

/// A key, or a range of keys.
fn keys(key: &[u8], range_end: &[u8]) -> String {
    match range_end {
        [] => escape(key),
        end => format!("[{}, {})", escape(key), escape(end)),
    }
}

fn addresses(members: &[admin::Replica]) -> String {
    let addresses: Vec<_> = members
        .iter()
        .map(|member| member.peer_address.as_str())
        .collect();
    addresses.join(", ")
}

/// Lists the first segment IDs, and counts the rest.
fn segments(ids: &[i64]) -> String {
    let named: Vec<String> = ids
        .iter()
        .take(SEGMENTS_LISTED)
        .map(i64::to_string)
        .collect();
    let named = format!("segments {}", named.join(", "));
    match ids.len().saturating_sub(SEGMENTS_LISTED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Describes a request's subject in a few words: IDs and names, but no secrets. `name_of` looks up the name of a
/// collection or an index.
pub(super) fn about(request: &dyn Any, name_of: &dyn Fn(i64) -> Option<String>) -> String {
    let item = |kind: &str, name: &str, id: i64| match name_of(id).filter(|it| !it.is_empty()) {
        Some(known) if name.is_empty() => format!("{kind} {known} ({id})"),
        _ => named(kind, name, id),
    };
    let collection = |name: &str, id: i64| item("collection", name, id);
    let part =
        |what: String, collection_id: i64| format!("{what} of {}", collection("", collection_id));
    let collected = |id: i64| match id {
        0 => "for all collections".to_owned(),
        id => format!("for {}", collection("", id)),
    };
    by_type! { request;
        CreateCollectionRequest, |it| format!("collection {}", it.name);
        AlterCollectionRequest, |it| format!("{}: {}", collection(&it.name, it.id), altered(it));
        DropCollectionRequest, |it| collection(&it.name, it.id);
        RestoreCollectionRequest, |it| collection(&it.name, it.id) + &renamed(&it.new_name);
        CreatePartitionRequest, |it| part(it.name.clone(), it.collection_id);
        DropPartitionRequest, |it| part(it.name.clone(), it.collection_id);
        RestorePartitionRequest, |it| part(named("partition", &it.name, it.id), it.collection_id) + &renamed(&it.new_name);
        CreateIndexRequest, |it| match it.index_name.as_str() {
            "" => part(format!("index on field {}", it.field_id), it.collection_id),
            name => part(format!("index {name}"), it.collection_id),
        };
        DropIndexRequest, |it| match it.index_name.as_str() {
            "" => part("indexes".to_owned(), it.collection_id),
            name => part(format!("index {name}"), it.collection_id),
        };
        RestoreIndexRequest, |it| part(item("index", &it.name, it.id), it.collection_id) + &renamed(&it.new_name);
        FlushRequest, |it| collection("", it.collection_id);
        ManualCompactionRequest, |it| collection(&it.collection_name, it.collection_id);
        GcControlRequest, |it| it.command().as_str_name();
        SetSegmentStateRequest, |it| format!("segment {} to {}", it.segment_id, it.new_state().as_str_name());
        MarkSegmentsDroppedRequest, |it| segments(&it.segment_ids);
        admin::InitRequest, |it| addresses(&it.members);
        admin::DrainNodeRequest, |it| format!("data node {}", it.node_id);
        admin::UndrainNodeRequest, |it| format!("data node {}", it.node_id);
        admin::RunGcRequest, |it| if it.orphans { "with orphans" } else { "" };
        admin::PauseGcRequest, |it| format!("{} s {}", it.seconds, collected(it.collection_id));
        admin::ResumeGcRequest, |it| format!("{} {}", it.ticket, collected(it.collection_id)).trim_start().to_owned();
        admin::AdoptStoreRequest, |it| match it.from_cluster_id.as_str() {
            "" => String::new(),
            cluster if it.force => format!("from cluster {cluster}, by force"),
            cluster => format!("from cluster {cluster}"),
        };
        admin::AddMemberRequest, |it| it.peer_address;
        admin::PromoteMemberRequest, |it| format!("node {}", it.node_id);
        admin::RemoveMemberRequest, |it| format!("node {}", it.node_id);
        admin::UpdateMemberRequest, |it| format!("node {} at {}", it.node_id, it.peer_address);
        admin::FindMembersRequest, |it| addresses(&it.members);
        admin::TransferLeaderRequest, |it| match it.node_id {
            0 => String::new(),
            node => format!("to node {node}"),
        };
        api::MoveLeaderRequest, |it| format!("to node {}", it.target_id);
        api::MemberAddRequest, |it| it.peer_ur_ls.join(", ");
        api::MemberPromoteRequest, |it| format!("member {:x}", it.id);
        api::MemberRemoveRequest, |it| format!("member {:x}", it.id);
        api::MemberUpdateRequest, |it| format!("member {:x} at {}", it.id, it.peer_ur_ls.join(", "));
        api::AuthUserAddRequest, |it| it.name;
        api::AuthUserDeleteRequest, |it| it.name;
        api::AuthUserChangePasswordRequest, |it| it.name;
        api::AuthUserGrantRoleRequest, |it| format!("{} to {}", it.role, it.user);
        api::AuthUserRevokeRoleRequest, |it| format!("{} from {}", it.role, it.name);
        api::AuthRoleAddRequest, |it| it.name;
        api::AuthRoleDeleteRequest, |it| it.role;
        api::AuthRoleGrantPermissionRequest, |it| match &it.perm {
            Some(to) => format!("{} of {} to {}", to.perm_type().as_str_name(), keys(&to.key, &to.range_end), it.name),
            None => format!("to {}", it.name),
        };
        api::AuthRoleRevokePermissionRequest, |it| format!("{} from {}", keys(&it.key, &it.range_end), it.role);
        admin::BeginEtcdImportRequest, |it| match it.source.as_str() {
            "" => String::new(),
            source => format!("from {source}"),
        };
        admin::MoveMilvusRequest, |it| match (it.back, it.dry_run) {
            (true, _) => "back",
            (false, true) => "dry run",
            (false, false) => "",
        };
        admin::CreateTokenRequest, |it| match it.key_prefixes.join(" ") {
            keys if keys.is_empty() => format!("{} ({})", it.name, it.role),
            keys => format!("{} ({} for {keys})", it.name, it.role),
        };
        admin::RevokeCertificateRequest, |it| it.certificate.as_ref().map(|it| format!("{} ({})", it.name, it.key_id)).unwrap_or_default();
        admin::RevokeTokenRequest, |it| named("id", &it.name, it.id).trim_start_matches("id ").to_owned();
    }
    String::new()
}

/// Describes a request's outcome, given its response or error.
pub(super) fn outcome(response: Result<&dyn Any, &Status>) -> String {
    let response = match response {
        Ok(response) => response,
        Err(status) => return format!("failed: {}", status.message()),
    };
    by_type! { response;
        quorate_rpc::proto::milvus::common::Status, |it| in_body(it);
        FlushResponse, |it| in_body(it);
        ManualCompactionResponse, |it| in_body(it);
        SetSegmentStateResponse, |it| in_body(it);
        admin::ReloadConfigResponse, |it| reloaded(it);
        admin::MoveMilvusResponse, |it| match it.progress.as_ref().map(|progress| progress.step()) {
            Some(admin::MilvusMoveStep::Done) => "done",
            _ => "started",
        };
    }
    "done".to_owned()
}

/// The outcome of a Milvus method, which reports errors in the response body.
fn in_body(response: &impl status::MilvusReply) -> String {
    match response.status().map_or(Ok(()), status::check) {
        Ok(()) => "done".to_owned(),
        Err(error) => format!("failed: {}", error.reason),
    }
}

fn reloaded(response: &admin::ReloadConfigResponse) -> String {
    let changes = response.changed.iter();
    let changes: Vec<String> = changes
        .map(|it| format!("{} from {} to {}", it.key, it.from, it.to))
        .collect();
    match (response.problems.first(), changes.is_empty()) {
        (Some(problem), _) => format!("failed: {problem}"),
        (None, true) => "no settings changed".to_owned(),
        (None, false) => format!("changed {}", changes.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_action_is_told_in_a_few_words() {
        let drop = DropCollectionRequest {
            name: "docs".into(),
            id: 0,
        };
        assert_eq!(about(&drop, &|_| None), "collection docs");
        assert_eq!(about(&admin::RunGcRequest::default(), &|_| None), "");
        let revoke = admin::RevokeTokenRequest {
            id: 7,
            ..Default::default()
        };
        assert_eq!(about(&revoke, &|_| None), "7");
        let mut drop = MarkSegmentsDroppedRequest {
            segment_ids: vec![5, 6],
            ..Default::default()
        };
        assert_eq!(about(&drop, &|_| None), "segments 5, 6");
        drop.segment_ids = (1..=12).collect();
        assert!(about(&drop, &|_| None).ends_with(" 9, 10 and 2 more"));
    }
}
