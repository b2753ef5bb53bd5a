//! The client that manages the collection: manual compactions, indexes, partitions that are created, dropped and
//! restored, garbage collection, and data nodes that are drained.

use std::time::Duration;

use quorate_jepsen::history::{Call, Outcome as End};
use quorate_rpc::proto::milvus::common::KeyValuePair;
use quorate_rpc::proto::milvus::index::{CreateIndexRequest, DropIndexRequest};
use quorate_rpc::proto::milvus::milvus::{GetCompactionStateRequest, ManualCompactionRequest};
use quorate_rpc::proto::quorate::admin::{
    PauseGcRequest, PlanGcRequest, ResumeGcRequest, RunGcRequest,
};
use quorate_rpc::proto::quorate::collection::{
    CreatePartitionRequest, DropPartitionRequest, RestorePartitionRequest,
};
use tokio_util::sync::CancellationToken;

use super::client::Repeat;
use super::ledger::Dropped;
use super::node_work::FIELDS;
use super::partitions::PASSING;
use super::workload::Client;

const INDEX: &str = "by_vector";

impl Client {
    /// Manages the collection until `stop`.
    pub async fn keep_house(self, stop: CancellationToken) {
        let world = self.shared.cluster.world.clone();
        while !stop.is_cancelled() {
            match world.draw(0, 100) {
                0..16 => self.compact(false, &stop).await,
                16..20 => self.compact(true, &stop).await,
                20..34 => self.create_index().await,
                34..40 => self.drop_index().await,
                40..58 => self.create_partition().await,
                58..66 => {
                    let dropped = self.drop_partition().await;
                    if let Some(id) = dropped.filter(|_| world.chance(500)) {
                        self.restore_partition(id).await;
                    }
                }
                66..82 => self.run_gc(world.chance(500)).await,
                82..88 => self.drain_or_undrain().await,
                88..92 => self.pause_gc().await,
                92..96 => self.resume_gc().await,
                _ => self.plan_gc().await,
            }
            let pause = world.between(Duration::from_millis(100), Duration::from_millis(1500));
            tokio::time::sleep(pause).await;
        }
        self.resume_gc().await;
        self.drop_partition().await;
        self.leave_one_drained().await;
    }

    /// Starts a manual compaction or a sort, and follows it for a while.
    async fn compact(&self, sort: bool, stop: &CancellationToken) {
        let request = ManualCompactionRequest {
            collection_id: self.shared.main,
            major_compaction: !sort && self.shared.cluster.world.chance(300),
            sort,
            ..ManualCompactionRequest::default()
        };
        let served = self
            .op(
                Call::Other("compact"),
                Repeat::Always,
                |c, _| {
                    let request = request.clone();
                    async move { c.coordinator.manual_compaction(request).await }
                },
                |_, _| End::Ok,
            )
            .await;
        let Some(id) = served.map(|served| served.value.compaction_id) else {
            return;
        };
        for _ in 0..5 {
            tokio::time::sleep(Duration::from_millis(300)).await;
            if stop.is_cancelled() || id < 0 {
                return;
            }
            let request = GetCompactionStateRequest { compaction_id: id };
            let served = self
                .op(
                    Call::Other("compaction-state"),
                    Repeat::Always,
                    |c, consistency| async move {
                        c.coordinator
                            .get_compaction_state(request, consistency)
                            .await
                    },
                    |_, _| End::Ok,
                )
                .await;
            if served.is_some_and(|served| served.value.executing_plan_no == 0) {
                return;
            }
        }
    }

    async fn create_index(&self) {
        let pair = |key: &str, value: &str| KeyValuePair {
            key: key.into(),
            value: value.into(),
        };
        let request = CreateIndexRequest {
            collection_id: self.shared.main,
            field_id: FIELDS[1],
            index_name: INDEX.into(),
            type_params: vec![pair("dim", "8")],
            index_params: vec![pair("index_type", "HNSW"), pair("metric_type", "L2")],
            ..CreateIndexRequest::default()
        };
        self.op(
            Call::Other("create-index"),
            Repeat::Always,
            |c, _| {
                let request = request.clone();
                async move { c.coordinator.create_index(request).await }
            },
            |_, _| End::Ok,
        )
        .await;
    }

    async fn drop_index(&self) {
        let request = DropIndexRequest {
            collection_id: self.shared.main,
            index_name: INDEX.into(),
            ..DropIndexRequest::default()
        };
        self.op(
            Call::Other("drop-index"),
            Repeat::Always,
            |c, _| {
                let request = request.clone();
                async move { c.coordinator.drop_index(request).await }
            },
            |_, _| End::Ok,
        )
        .await;
    }

    async fn create_partition(&self) {
        if self.shared.partitions.passing().is_some() {
            return;
        }
        let request = CreatePartitionRequest {
            collection_id: self.shared.main,
            name: PASSING.into(),
        };
        let served = self
            .op(
                Call::Other("create-partition"),
                Repeat::Always,
                |c, _| {
                    let request = request.clone();
                    async move { c.coordinator.create_partition(request).await }
                },
                |_, _| End::Ok,
            )
            .await;
        let partition = served.and_then(|served| served.value.partition);
        if let Some(partition) = partition {
            self.shared.partitions.set_passing(Some(partition.id));
        }
    }

    /// Drops the temporary partition. Returns its id if that was answered.
    async fn drop_partition(&self) -> Option<i64> {
        let id = self.shared.partitions.passing()?;
        let world = &self.shared.cluster.world;
        let ledger = &self.shared.cluster.ledger;
        {
            let mut promises = ledger.hold();
            let drops = promises.dropped.entry(id).or_default();
            // One without an answer is tried again.
            if drops.last().is_none_or(|last| last.done.is_some()) {
                drops.push(Dropped {
                    begun: world.now_ns(),
                    ..Dropped::default()
                });
            }
        }
        let request = DropPartitionRequest {
            collection_id: self.shared.main,
            name: PASSING.into(),
        };
        let served = self
            .op(
                Call::Other("drop-partition"),
                Repeat::Always,
                |c, _| {
                    let request = request.clone();
                    async move { c.coordinator.drop_partition(request).await }
                },
                |_, _| End::Ok,
            )
            .await;
        served?;
        self.shared.partitions.set_passing(None);
        if let Some(drop) = ledger.hold().last_drop(id) {
            drop.done = Some(world.now_ns());
        }
        Some(id)
    }

    /// Takes the drop of the temporary partition back, unless it is too late by then.
    async fn restore_partition(&self, id: i64) {
        let world = &self.shared.cluster.world;
        let ledger = &self.shared.cluster.ledger;
        let pause = world.between(Duration::from_millis(100), Duration::from_secs(4));
        tokio::time::sleep(pause).await;
        if let Some(drop) = ledger.hold().last_drop(id) {
            drop.restore_begun = Some(world.now_ns());
        }
        let request = RestorePartitionRequest {
            collection_id: self.shared.main,
            id,
            ..RestorePartitionRequest::default()
        };
        let served = self
            .op(
                Call::Other("restore-partition"),
                Repeat::Always,
                |c, _| {
                    let request = request.clone();
                    async move { c.coordinator.restore_partition(request).await }
                },
                |_, _| End::Ok,
            )
            .await;
        if served.is_some() {
            self.shared.partitions.set_passing(Some(id));
            if let Some(drop) = ledger.hold().last_drop(id) {
                drop.restored = Some(world.now_ns());
            }
        }
    }

    /// Runs one round of garbage collection.
    pub async fn run_gc(&self, orphans: bool) {
        let request = RunGcRequest { orphans };
        self.op(
            Call::Other("gc"),
            Repeat::Always,
            |c, _| async move { c.coordinator.run_gc(request).await },
            |_, _| End::Ok,
        )
        .await;
    }

    async fn plan_gc(&self) {
        let request = PlanGcRequest { orphans: true };
        self.op(
            Call::Other("plan-gc"),
            Repeat::Always,
            |c, _| async move { c.coordinator.plan_gc(request).await },
            |_, _| End::Ok,
        )
        .await;
    }

    async fn pause_gc(&self) {
        let request = PauseGcRequest {
            seconds: self.shared.cluster.world.draw(1, 5),
            collection_id: 0,
            ticket: "keeper".into(),
        };
        self.op(
            Call::Other("pause-gc"),
            Repeat::Always,
            |c, _| {
                let request = request.clone();
                async move { c.coordinator.pause_gc(request).await }
            },
            |_, _| End::Ok,
        )
        .await;
    }

    async fn resume_gc(&self) {
        self.op(
            Call::Other("resume-gc"),
            Repeat::Always,
            |c, _| async move { c.coordinator.resume_gc(ResumeGcRequest::default()).await },
            |_, _| End::Ok,
        )
        .await;
    }
}
