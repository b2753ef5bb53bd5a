//! What only Milvus's RootCoord knows: the timestamps of rows, and collections that it has not announced. Used only
//! when this cluster is Milvus's DataCoord (`quorate.milvus.rootPath`).

mod client;
mod clock;
pub(crate) mod collections;
pub(crate) mod follow;
mod properties;
mod property_check;
mod records;
mod unknown;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_etcd::api::RangeRequest;
use quorate_leadership::follow_clocks;
use quorate_meta::agreed_time::SHORT_MS;
use quorate_meta::command::Command;
use quorate_meta::decide::limits::PARTITIONS_MAX;
use quorate_meta::model::channel::{belongs_to_root_coord, belongs_to_served_milvus};
use quorate_meta::{CollectionId, State, Ts, pb};
use quorate_rpc::proto::milvus::data::WatchChannelsRequest;
use quorate_rpc::proto::milvus::milvus::ShowPartitionsResponse;

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::milvus::{MilvusKeys, Mode, session_address};

pub use client::{GrpcRootCoord, RootCoord, RootCoordError};
pub use clock::RootClock;
pub(crate) use records::Records;

/// How long RootCoord may take for an answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// What this cluster does not know of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gap {
    /// Everything.
    Collection,
    /// A partition.
    Partition,
}

/// What RootCoord is to be asked about a collection. Partition 0 stands for none in particular.
fn gap(state: &State, collection: CollectionId, partition: i64) -> Option<Gap> {
    let Some(row) = state.collection(collection) else {
        return Some(Gap::Collection);
    };
    if row.dropped_at != 0 || !belongs_to_root_coord(row) {
        return None;
    }
    let is_known = match partition {
        0 => !row.partitions.is_empty(),
        id => {
            row.past_partition_ids.contains(&id) || row.partitions.iter().any(|part| part.id == id)
        }
    };
    (!is_known).then_some(Gap::Partition)
}

impl Coordinator {
    /// A new timestamp of RootCoord's, above all that were given out before.
    ///
    /// # Errors
    /// `NotReady`: RootCoord gives none. All parts of a Milvus repeat calls that fail so.
    pub(crate) async fn root_coord_timestamp(&self, scope: &Scope) -> Result<Ts> {
        match self.ask_timestamp().await {
            Ok(told) => {
                scope.root_clock.hear(told);
                // After a suspend the replicas' clocks jump. RootCoord's clock shows that this is no brief error.
                let is_ahead = told.ms_since(scope.clock.stamp()) > SHORT_MS;
                if is_ahead && told.ms().abs_diff(self.node.clocks_ms()) <= SHORT_MS {
                    follow_clocks(&self.node, scope).await?;
                }
                Ok(told)
            }
            Err(problem) => {
                scope.root_clock.miss(&problem);
                Err(ApiError::NotReady(problem))
            }
        }
    }

    async fn ask_timestamp(&self) -> std::result::Result<Ts, String> {
        let address = self.root_coord_address().await?;
        let asked = self.root_coord.alloc_timestamp(&address, TIMEOUT).await;
        asked.map_err(|error| error.to_string())
    }

    /// Where the RootCoord of the Milvus runs.
    async fn root_coord_address(&self) -> std::result::Result<String, String> {
        let address = self.root_coord_session().await?.map(|(address, _)| address);
        address.ok_or_else(|| "Milvus has no running RootCoord".to_owned())
    }

    /// The address of the active RootCoord, and the revision at which it became active.
    async fn root_coord_session(&self) -> std::result::Result<Option<(String, i64)>, String> {
        self.check_original()?;
        let keys = MilvusKeys::new(self.settings().mode.root_path());
        let request = RangeRequest {
            key: keys.session("rootcoord").into(),
            ..Default::default()
        };
        let found = self.etcd.range(request).await;
        let found = found.map_err(|error| error.to_string())?.kvs;
        Ok(found
            .first()
            .and_then(|kv| Some((session_address(&kv.value)?, kv.create_revision))))
    }

    /// The time by which rows are stamped that are written now.
    ///
    /// # Errors
    /// RootCoord has not told its time yet, or this leader can give no timestamps.
    pub(crate) async fn row_time(&self, scope: &Scope) -> Result<Ts> {
        match self.settings().mode {
            Mode::Milvus(_) => scope.root_clock.now().ok_or_else(untold),
            Mode::Standalone => scope.clock.alloc(1).await,
        }
    }

    /// Every grant of earlier leaders in a collection ends at or before this.
    ///
    /// # Errors
    /// RootCoord has not told its time yet; or they granted by its time, and this replica lacks the setting for that.
    pub(crate) fn grant_floor(
        &self,
        scope: &Scope,
        state: &State,
        collection: CollectionId,
    ) -> Result<Ts> {
        let settings = self.settings();
        if !settings.mode.is_milvus() {
            let row = state.collection(collection);
            return match row.is_some_and(|row| belongs_to_served_milvus(row)) {
                true => Err(ApiError::NotReady(format!(
                    "collection {collection} belongs to Milvus, but quorate.milvus.rootPath is not set on this replica"
                ))),
                false => Ok(scope.floor),
            };
        }
        let floor = scope
            .root_clock
            .floor(settings.policy.assignment_expiration);
        floor.ok_or_else(untold)
    }

    /// Asks RootCoord for what it has not told yet: its time, and what is unknown of these collections and partitions.
    /// Partition 0 stands for none in particular.
    ///
    /// # Errors
    /// `NotReady`: RootCoord does not answer. What is known of a collection without that is enough.
    pub(crate) async fn ask_root_coord(
        &self,
        scope: &Scope,
        named: BTreeSet<(i64, i64)>,
    ) -> Result<()> {
        if scope.root_clock.now().is_none() {
            self.root_coord_timestamp(scope).await?;
        }
        let gaps: BTreeMap<CollectionId, Gap> = {
            let state = self.state();
            let gaps = named.into_iter().filter_map(|(collection, partition)| {
                let id = CollectionId(collection);
                Some((id, gap(&state, id, partition)?))
            });
            gaps.collect()
        };
        let (unknown, known): (Vec<_>, Vec<_>) = gaps
            .into_iter()
            .partition(|(_, gap)| *gap == Gap::Collection);
        for (id, gap) in unknown.into_iter().chain(known) {
            let Err(error) = self.learn_collection(scope, id).await else {
                continue;
            };
            let is_refused = matches!(error, ApiError::Rejected(..) | ApiError::Invalid(_));
            if gap == Gap::Collection && !is_refused {
                return Err(error);
            }
            // The call goes on with what is known.
            tracing::info!(collection = id.0, %error, "failed to get the collection from Milvus's RootCoord");
            if !is_refused {
                // It would not answer about the others either.
                break;
            }
        }
        Ok(())
    }

    /// Whether RootCoord responds that it has no such collection.
    async fn is_unknown_to_root_coord(&self, id: CollectionId) -> bool {
        let Ok(address) = self.root_coord_address().await else {
            return false;
        };
        let described = self
            .root_coord
            .describe_collection(&address, id, TIMEOUT)
            .await;
        matches!(described, Err(RootCoordError::NoCollection))
    }

    /// Takes over what RootCoord knows of a collection. It may know no such collection either.
    async fn learn_collection(&self, scope: &Scope, id: CollectionId) -> Result<()> {
        let address = self.root_coord_address().await;
        let address = address.map_err(ApiError::NotReady)?;
        let root_coord = &self.root_coord;
        let told = match root_coord.describe_collection(&address, id, TIMEOUT).await {
            Ok(told) => told,
            Err(RootCoordError::NoCollection) => return Ok(()),
            Err(error) => return Err(ApiError::NotReady(error.to_string())),
        };
        let partitions = root_coord.show_partitions(&address, id, TIMEOUT).await;
        let partitions = partitions.map_err(|error| ApiError::NotReady(error.to_string()))?;
        let announced = WatchChannelsRequest {
            collection_id: id.0,
            channel_names: told.virtual_channel_names,
            start_positions: told.start_positions,
            schema: told.schema,
            create_timestamp: told.created_timestamp,
            ..Default::default()
        };
        let command = Command::WatchChannels(pb::WatchChannels {
            partitions: partition_rows(partitions),
            ..self.announcement(announced)
        });
        scope.propose_unfenced(command).await.map(drop)
    }
}

fn untold() -> ApiError {
    ApiError::NotReady("no timestamp has been received from Milvus's RootCoord yet".into())
}

fn partition_rows(told: ShowPartitionsResponse) -> Vec<pb::PartitionRow> {
    let ids = told.partition_i_ds.into_iter().take(PARTITIONS_MAX);
    let named = ids.zip(told.partition_names).zip(told.created_timestamps);
    let row = |((id, name), created_at)| pb::PartitionRow {
        id,
        name,
        created_at,
        ..Default::default()
    };
    named.map(row).collect()
}

#[cfg(test)]
mod tests {
    use quorate_meta::feature::MILVUS_NODES;

    use super::*;
    use crate::testing;

    #[test]
    fn root_coord_is_asked_about_what_nobody_has_told() {
        let mut state = State::new();
        let mut run = |command| {
            testing::run(&mut state, command);
            state.clone()
        };
        let announce = |partitions| {
            Command::WatchChannels(pb::WatchChannels {
                collection_id: 7,
                channels: vec!["a".into()],
                schema: bytes::Bytes::from_static(b"s"),
                partitions,
                ..Default::default()
            })
        };
        run(Command::RaiseFeatureLevel(pb::RaiseFeatureLevel {
            level: MILVUS_NODES,
            epoch_id: 0,
        }));
        let of = |state: &State, partition| gap(state, CollectionId(7), partition);
        let announced = run(announce(Vec::new()));
        assert_eq!(gap(&announced, CollectionId(8), 1), Some(Gap::Collection));
        assert_eq!(of(&announced, 0), Some(Gap::Partition));
        let told = run(announce(partition_rows(ShowPartitionsResponse {
            partition_names: vec!["_default".into()],
            partition_i_ds: vec![70],
            created_timestamps: vec![5],
            ..Default::default()
        })));
        assert_eq!((of(&told, 0), of(&told, 70)), (None, None));
        assert_eq!(of(&told, 71), Some(Gap::Partition));
        let dropped = run(Command::DropCollection(pb::DropCollection { id: 7 }));
        assert_eq!(of(&dropped, 71), None);
    }
}
