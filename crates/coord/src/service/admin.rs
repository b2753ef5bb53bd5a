//! Administrative RPCs.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use quorate_meta::command::{Command, encode_entry, unfenced};
use quorate_meta::model::channel::state_name;
use quorate_meta::model::restore::Origin;
use quorate_meta::model::{self, Segment, SegmentState};
use quorate_meta::{CollectionId, DataNodeId, SegmentId, State, feature, pb};
use quorate_replica::machine::{CheckError, table_name};
use quorate_rpc::proto::quorate::admin::{
    Channel, ClusterOrigin, GetCheckRequest, GetCheckResponse, ListChannelsRequest,
    ListChannelsResponse, ListNodesRequest, ListNodesResponse, ListSegmentsRequest,
    ListSegmentsResponse, MarkCheckResponse, Node, ObjectStore, Replica, StatusResponse, TableHash,
};

use super::answer::{IN_PAGES, Listing, ResponseBudget, SLICE};
use super::info::{READ_SLICE, check_id_count};
use super::segment_ids;
use crate::coordinator::Coordinator;
use crate::error::{CoordError, Result};
use crate::leader::NodeOrder;
use crate::leader_notes::LeaderNotes;
use crate::milvus::server_id;
use crate::wire::{self, hex};
use quorate_leadership::own_state::staleness;

/// Segments in a page, unless the request says how many.
const PAGE: usize = 10_000;
const PAGE_MAX: usize = 100_000;
/// How long a check may take.
const CHECK_TIMEOUT_MS: u32 = 30_000;

fn table_hash(table: &quorate_raft_store::TableHash) -> TableHash {
    TableHash {
        name: table_name(table.table),
        rows: table.rows,
        hash: hex(&table.hash),
    }
}

/// Why a channel is not watched, or nothing on it is flushed; empty if no problem is known.
fn hindrance(notes: &LeaderNotes, row: &model::Channel) -> Result<String> {
    let [to_move, to_flush] =
        [NodeOrder::Move, NodeOrder::Flush].map(|order| order(row.name.to_string()));
    match notes.hindrance(&to_move, row.node())? {
        none if none.is_empty() => notes.hindrance(&to_flush, row.node()),
        problem => Ok(problem),
    }
}

fn origin_of(state: &State) -> Option<ClusterOrigin> {
    let (source, drill) = match state.origin() {
        Origin::Fresh => return None,
        Origin::Restored(source) => (source, false),
        Origin::Drill(source) => (source, true),
    };
    let pb::Ancestor { cluster_id, index } = source.cloned().unwrap_or_default();
    Some(ClusterOrigin {
        cluster_id,
        index,
        drill,
    })
}

impl Coordinator {
    /// This replica's own view.
    pub fn status(&self, cluster_id: &str) -> StatusResponse {
        let raft = self.consensus().status();
        let applied = self.consensus().store().applied();
        let counts = self.state().counts();
        let origin = origin_of(&self.state());
        let leader = self.consensus().leader();
        StatusResponse {
            cluster_id: cluster_id.to_owned(),
            node_id: self.consensus().node_id().0,
            role: raft.role.name().into(),
            term: raft.term,
            leader_id: leader.as_ref().map_or(0, |(id, _)| id.0),
            leader_client_address: leader.map_or(String::new(), |(_, member)| member.client_addr),
            last_log_index: raft.last_log_index,
            committed_index: raft.committed_index,
            applied_index: applied.log_id.map_or(0, |id| id.index),
            replicas: raft
                .members
                .into_iter()
                .map(|(id, member, voter)| Replica {
                    node_id: id.0,
                    peer_address: member.peer_addr,
                    client_address: member.client_addr,
                    voter,
                })
                .collect(),
            version: env!("CARGO_PKG_VERSION").into(),
            // A leader that has just heard of its successor still serves for a moment, in the earlier term.
            leading: self.node().serving_term() == Some(raft.term),
            collections: counts.collections as u64,
            segments: counts.segments as u64,
            channels: counts.channels as u64,
            data_nodes: (counts.nodes - counts.index_nodes) as u64,
            index_nodes: counts.index_nodes as u64,
            backup: self.backup().status(),
            origin,
            digest: hex(&applied.digest),
            snapshot_index: raft.snapshot_index,
            purged_index: raft.purged_index,
            object_store: self
                .settings()
                .object_store
                .without_credentials()
                .map(|store| ObjectStore {
                    url: store.url,
                    endpoint: store.endpoint,
                    region: store.region,
                    allow_http: store.allow_http,
                    store_id: self.state().store_id(),
                }),
            feature_level: self.state().feature_level(),
            supported_feature_level: feature::SUPPORTED,
            ..Default::default()
        }
    }

    /// Raises the cluster's feature level. The caller knows that every member supports it.
    ///
    /// # Errors
    /// This replica does not lead, or has no quorum.
    pub async fn raise_feature_level(&self, level: u32) -> Result<()> {
        if level <= self.state().feature_level() {
            return Ok(());
        }
        let command = Command::RaiseFeatureLevel(pb::RaiseFeatureLevel { level });
        self.scope()?.propose_fenced(command).await?;
        tracing::info!(
            level,
            "feature level raised; replicas of older releases can no longer join"
        );
        Ok(())
    }

    /// Segments by id, a page at a time. Filters apply before the page is cut. A page that gets too long ends earlier.
    ///
    /// # Errors
    /// Too many are named, the disk failed, or this replica does not lead.
    pub async fn list_segments(
        &self,
        request: ListSegmentsRequest,
    ) -> Result<ListSegmentsResponse> {
        check_id_count(request.segment_ids.len())?;
        let notes = self.notes()?;
        self.barrier().await?;
        let limit = match request.limit {
            0 => PAGE,
            limit => (limit as usize).min(PAGE_MAX),
        };
        let mut chosen = self.choose(&request, limit + 1).await;
        let _turn = self.long_answer_permit(chosen.len()).await?;
        let mut room = ResponseBudget::of_part("");
        let mut response = ListSegmentsResponse {
            more: chosen.len() > limit,
            ..Default::default()
        };
        chosen.truncate(limit);
        for (at, &id) in chosen.iter().enumerate() {
            if at > 0 && at % READ_SLICE == 0 {
                tokio::task::yield_now().await;
            }
            let state = self.state();
            // It may have been forgotten since it was chosen.
            let Some(segment) = state.segment(id) else {
                continue;
            };
            let files = if request.details {
                self.files_of(id)?
            } else {
                Vec::new()
            };
            let mut listed = wire::to_listed_segment(&state, segment, &files);
            if state.effective_state(segment) == SegmentState::Sealed {
                listed.fail_reason = match state.channel(&segment.channel) {
                    Some(row) => hindrance(&notes, row)?,
                    None => "its channel has not been announced".into(),
                };
            }
            if listed.fail_reason.is_empty() && state.healthy_segment(id).is_some() {
                listed.fail_reason = notes.file_problem(&state, id)?;
            }
            if !room.fits(&listed) {
                response.more = true;
                break;
            }
            response.segments.push(listed);
        }
        Ok(response)
    }

    /// The first segments that a request asks for, by id.
    async fn choose(&self, request: &ListSegmentsRequest, count: usize) -> Vec<SegmentId> {
        let mut named = segment_ids(&request.segment_ids);
        named.sort_unstable();
        let states: BTreeSet<i32> = request.states.iter().copied().collect();
        let is_wanted = |state: &State, segment: &Segment| {
            let shown = state.effective_state(segment);
            (request.collection_id == 0 || segment.collection.0 == request.collection_id)
                && (request.include_dropped || shown != SegmentState::Dropped)
                && (states.is_empty() || states.contains(&(shown as i32)))
        };
        let mut after = SegmentId(request.after_id);
        let mut chosen = Vec::new();
        loop {
            {
                let state = self.state();
                let slice: Vec<SegmentId> = if !named.is_empty() {
                    let behind = named.partition_point(|id| *id <= after);
                    named[behind..].iter().copied().take(SLICE).collect()
                } else if request.collection_id != 0 {
                    let collection = CollectionId(request.collection_id);
                    let ids = state.segment_ids_of(collection, after);
                    ids.take(SLICE).collect()
                } else {
                    let segments = state.segments_after(after).take(SLICE);
                    segments.map(|segment| segment.id).collect()
                };
                let Some(last) = slice.last() else {
                    return chosen;
                };
                after = *last;
                let segments = slice.iter().filter_map(|id| state.segment(*id));
                let wanted = segments.filter(|segment| is_wanted(&state, segment));
                chosen.extend(wanted.map(|segment| segment.id));
            }
            chosen.dedup();
            if chosen.len() >= count {
                chosen.truncate(count);
                return chosen;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Channels by name.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn list_channels(
        &self,
        request: ListChannelsRequest,
    ) -> Result<ListChannelsResponse> {
        let notes = self.notes()?;
        let listing = Listing::new(request.limit, IN_PAGES);
        let (rows, stay): (Vec<Arc<model::Channel>>, _) = {
            let state = self.read().await?;
            let is_wanted = |row: &&Arc<model::Channel>| {
                (request.collection_id == 0 || row.collection.0 == request.collection_id)
                    && (request.name.is_empty() || *row.name == *request.name)
                    && *row.name > *request.after
            };
            let stay = notes.stays(&state, &self.settings().policy)?;
            let wanted = state.channels().filter(is_wanted);
            (listing.choose(wanted.cloned()), stay)
        };
        let _turn = self.long_answer_permit(rows.len()).await?;
        let listed = self.list_each(&rows, listing, |state, row| {
            Ok(Channel {
                name: row.name.to_string(),
                collection_id: row.collection.0,
                state: state_name(row.state()).into(),
                node_id: DataNodeId::or_zero(row.node()),
                node_address: row
                    .node()
                    .and_then(|node| state.node(node))
                    .map_or(String::new(), |node| node.address.clone()),
                assignment_epoch: row.assignment_epoch,
                checkpoint_ts: state.checkpoint_ts(row).0,
                dropped: row.is_dropped() || state.live_collection(row.collection).is_none(),
                fail_reason: hindrance(&notes, row)?,
                stays: stay
                    .get(&*row.name)
                    .map_or(String::new(), ToString::to_string),
            })
        });
        let (channels, more) = listed.await?;
        Ok(ListChannelsResponse { channels, more })
    }

    /// Data nodes by id.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn list_nodes(&self, request: ListNodesRequest) -> Result<ListNodesResponse> {
        let notes = self.notes()?;
        let state = self.read().await?;
        let (leases, unreachable) = notes.nodes()?;
        // A stale answer has no leases: its data nodes count as silent for as long as it is old.
        let lease_clock = self.consensus().store().machine().lease_clock();
        let unheard = staleness().map_or(Duration::ZERO, |stale| stale.age);
        let mut channels: HashMap<DataNodeId, u32> = HashMap::new();
        for node in state.channels().filter_map(|channel| channel.node()) {
            *channels.entry(node).or_default() += 1;
        }
        let mut jobs: HashMap<DataNodeId, u32> = HashMap::new();
        let compactions = state.live_compactions().filter_map(|row| row.holder());
        let analyses = state.open_analyses().filter_map(|row| row.stage.holder());
        let builds = state.open_builds().filter_map(|row| row.stage.holder());
        let held = compactions.chain(analyses).chain(builds);
        for holder in held {
            *jobs.entry(holder.node).or_default() += 1;
        }
        let times = self.node().wall_times(&state)?;
        let mut listing = Listing::new(request.limit, IN_PAGES);
        let wanted = state.nodes().filter(|node| node.id.0 > request.after_id);
        for node in listing.choose(wanted) {
            if listing.is_full() {
                break;
            }
            let lease = leases.get(&node.id);
            listing.add(Node {
                id: node.id.0,
                address: node.address.clone(),
                session: node.session.clone(),
                version: node.version.clone(),
                certificate: node.certificate.clone().unwrap_or_default(),
                registered_at: times.at(node.registered_at).0,
                channels: channels.get(&node.id).copied().unwrap_or_default(),
                jobs: jobs.get(&node.id).copied().unwrap_or_default(),
                drained_at: times.at(node.drained_at().unwrap_or_default()).0,
                role: node.role_name().to_owned(),
                server_id: server_id(node),
                heartbeat_age_ms: {
                    let age = lease.map_or(unheard, |lease| lease_clock.since(lease.renewed));
                    u64::try_from(age.as_millis()).unwrap_or(u64::MAX)
                },
                buffered_rows: lease.map_or(0, |lease| lease.buffered_rows),
                buffered_bytes: lease.map_or(0, |lease| lease.buffered_bytes),
                problem: {
                    let told = lease.map(|lease| lease.problem.clone());
                    let unreachable = unreachable.get(&node.id).cloned();
                    unreachable.or(told).unwrap_or_default()
                },
                speeds: lease.and_then(|lease| lease.speeds),
                slow: notes.slow_in(node.id)?,
            })?;
        }
        let (nodes, more) = listing.end();
        Ok(ListNodesResponse { nodes, more })
    }

    /// Puts a marker into the log at which every replica hashes its whole state.
    ///
    /// # Errors
    /// This replica does not lead, or has no quorum.
    pub async fn mark_check(&self) -> Result<MarkCheckResponse> {
        let index = self.propose_check(pb::MarkCheck::default()).await?;
        Ok(MarkCheckResponse { index })
    }

    /// Proposes such a marker, which says how to hash, and returns its index.
    pub(crate) async fn propose_check(&self, marker: pb::MarkCheck) -> Result<u64> {
        let scope = self.scope()?;
        let command = Command::MarkCheck(marker);
        let entry = encode_entry(vec![unfenced(scope.clock.stamp(), command)]);
        let timeout = self.settings().policy.propose_timeout;
        Ok(self.consensus().propose(entry, timeout).await?.index)
    }

    /// This replica's hashes at a marked index.
    ///
    /// # Errors
    /// They do not come in time: the index was not marked, or this replica is behind. Or the check gave way to later ones.
    pub async fn get_check(&self, request: GetCheckRequest) -> Result<GetCheckResponse> {
        let timeout_ms = match request.timeout_ms {
            0 => CHECK_TIMEOUT_MS,
            ms => ms,
        };
        let machine = self.consensus().store().machine();
        let timeout = Duration::from_millis(u64::from(timeout_ms));
        let result = machine
            .checks()
            .wait(request.index, timeout)
            .await
            .ok_or_else(|| {
                CoordError::NotReady(format!(
                    "no check at index {} within {timeout_ms} ms; this replica's applied index: {}",
                    request.index,
                    machine.applied_index()
                ))
            })?;
        let state = match &result.state {
            Ok(state) => state,
            Err(why @ CheckError::Skipped) => return Err(CoordError::Overloaded(why.to_string())),
            Err(CheckError::Unreadable(why)) => return Err(CoordError::Internal(why.clone())),
        };
        Ok(GetCheckResponse {
            index: result.index,
            digest: hex(&result.digest),
            state_hash: hex(&state.hash),
            rows: state.rows,
            violations: result.violations.clone(),
            tables: state.tables.iter().map(table_hash).collect(),
        })
    }
}
