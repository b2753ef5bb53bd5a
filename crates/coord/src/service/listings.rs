//! Listings of segments, channels and data nodes.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::Consistency;
use quorate_leadership::ResponseBudget;
use quorate_meta::model::channel::state_name;
use quorate_meta::model::{self, Segment, SegmentState};
use quorate_meta::{CollectionId, DataNodeId, SegmentId, State};
use quorate_rpc::proto::quorate::admin::{
    Channel, ListChannelsRequest, ListChannelsResponse, ListNodesRequest, ListNodesResponse,
    ListSegmentsRequest, ListSegmentsResponse, Node,
};
use quorate_runtime::millis;

use super::answer::{IN_PAGES, Listing, SLICE};
use super::info::{READ_SLICE, check_id_count};
use super::segment_ids;
use crate::coordinator::Coordinator;
use crate::error::Result;
use crate::leader::NodeOrder;
use crate::leader_notes::LeaderNotes;
use crate::milvus::server_id;
use crate::wire::{self};

/// The default number of segments in a page.
const PAGE: usize = 10_000;
const PAGE_MAX: usize = 100_000;

/// Why a channel is not being watched or flushed, or empty if no problem is known.
fn hindrance(notes: &LeaderNotes, row: &model::Channel) -> Result<String> {
    let [to_move, to_flush] =
        [NodeOrder::Move, NodeOrder::Flush].map(|order| order(row.name.to_string()));
    match notes.hindrance(&to_move, row.node())? {
        none if none.is_empty() => notes.hindrance(&to_flush, row.node()),
        problem => Ok(problem),
    }
}

impl Coordinator {
    /// Lists a page of segments in ID order. Filters apply before pagination, and a page ends early at its size limit.
    ///
    /// # Errors
    /// The request has too many segment IDs, the disk failed, or only the leader can serve the request.
    pub async fn list_segments(
        &self,
        request: ListSegmentsRequest,
        consistency: Consistency,
    ) -> Result<ListSegmentsResponse> {
        check_id_count(request.segment_ids.len())?;
        let notes = self.notes(consistency)?;
        self.node.barrier(consistency).await?;
        let limit = match request.limit {
            0 => PAGE,
            limit => (limit as usize).min(PAGE_MAX),
        };
        let mut chosen = self.choose(&request, limit + 1).await;
        let _permit = self.long_answer_permit(chosen.len()).await?;
        let mut budget = ResponseBudget::of_part("");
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
            // The segment may have been removed since it was selected.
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
                    Some(row) => self.with_alarms(hindrance(&notes, row)?, []),
                    None => "its channel has not been announced".into(),
                };
            }
            if listed.fail_reason.is_empty() && state.healthy_segment(id).is_some() {
                listed.fail_reason = notes.file_problem(&state, id)?;
            }
            if !budget.fits(&listed) {
                response.more = true;
                break;
            }
            response.segments.push(listed);
        }
        Ok(response)
    }

    /// The IDs of the first `count` segments that match the request, in ascending order.
    async fn choose(&self, request: &ListSegmentsRequest, count: usize) -> Vec<SegmentId> {
        let mut named = segment_ids(&request.segment_ids);
        named.sort_unstable();
        let states: BTreeSet<i32> = request.states.iter().copied().collect();
        let is_wanted = |state: &State, segment: &Segment| {
            let effective = state.effective_state(segment);
            (request.collection_id == 0 || segment.collection.0 == request.collection_id)
                && (request.include_dropped || effective != SegmentState::Dropped)
                && (states.is_empty() || states.contains(&(effective as i32)))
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

    /// Lists channels in name order.
    ///
    /// # Errors
    /// The response is too large, or only the leader can serve the request.
    pub async fn list_channels(
        &self,
        request: ListChannelsRequest,
        consistency: Consistency,
    ) -> Result<ListChannelsResponse> {
        let notes = self.notes(consistency)?;
        let listing = Listing::new(request.limit, IN_PAGES);
        let (rows, stay): (Vec<Arc<model::Channel>>, _) = {
            let state = self.node.read(consistency).await?;
            let is_wanted = |row: &&Arc<model::Channel>| {
                (request.collection_id == 0 || row.collection.0 == request.collection_id)
                    && (request.name.is_empty() || *row.name == *request.name)
                    && *row.name > *request.after
            };
            let stay = notes.stays(&state, &self.settings().policy)?;
            let wanted = state.channels().filter(is_wanted);
            (listing.choose(wanted.cloned()), stay)
        };
        let _permit = self.long_answer_permit(rows.len()).await?;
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

    /// Lists data nodes in ID order.
    ///
    /// # Errors
    /// The response is too large, or only the leader can serve the request.
    pub async fn list_nodes(
        &self,
        request: ListNodesRequest,
        consistency: Consistency,
    ) -> Result<ListNodesResponse> {
        let notes = self.notes(consistency)?;
        let state = self.node.read(consistency).await?;
        let (leases, unreachable) = notes.nodes()?;
        // A stale read has no leases, so report the age of the state as each node's heartbeat age.
        let lease_clock = self.consensus().store().machine().lease_clock();
        let default_age = match consistency {
            Consistency::Stale(stale) => stale.age,
            _ => Duration::ZERO,
        };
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
                registered_at: state.wall_time(node.registered_at).0,
                channels: channels.get(&node.id).copied().unwrap_or_default(),
                jobs: jobs.get(&node.id).copied().unwrap_or_default(),
                drained_at: state.wall_time(node.drained_at().unwrap_or_default()).0,
                role: node.role_name().to_owned(),
                server_id: server_id(node),
                heartbeat_age_ms: {
                    let age = lease.map_or(default_age, |lease| lease_clock.since(lease.renewed));
                    millis(age)
                },
                buffered_rows: lease.map_or(0, |lease| lease.buffered_rows),
                buffered_bytes: lease.map_or(0, |lease| lease.buffered_bytes),
                problem: {
                    let reported = lease.map(|lease| lease.problem.clone());
                    let unreachable = unreachable.get(&node.id).cloned();
                    unreachable.or(reported).unwrap_or_default()
                },
                speeds: lease.and_then(|lease| lease.speeds),
                slow: notes.slow_in(node.id)?,
            })?;
        }
        let (nodes, more) = listing.end();
        Ok(ListNodesResponse { nodes, more })
    }
}
