//! Data nodes that are alive but do not carry out their orders: others do the work.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate_coord::ApiError;
use quorate_leadership::Consistency::Linearizable;
use quorate_raft_store::MemberId;
use quorate_rpc::proto::milvus::common::KeyValuePair;
use quorate_rpc::proto::milvus::data::{
    AssignSegmentIdRequest, FlushRequest, GetFlushStateRequest, SegmentIdRequest,
};
use quorate_rpc::proto::milvus::index::{CreateIndexRequest, DescribeIndexRequest, IndexInfo};
use quorate_rpc::proto::quorate::admin::{Channel, ListChannelsRequest, ListSegmentsRequest};
use quorate_rpc::proto::quorate::collection::Collection;
use quorate_server::Subsystems;
use quorate_sim::client::{Repeat, Session};
use quorate_sim::partitions::Partitions;
use quorate_sim::replica::Cluster;
use quorate_sim::workload::create;
use quorate_sim::world::Place;
use quorate_sim::writer::Writer;
use quorate_sim::{script, upgrade};

/// In simulated time: far above every limit of the settings.
const PATIENCE: Duration = Duration::from_secs(900);
const POLL: Duration = Duration::from_millis(500);
const CALL: Duration = Duration::from_secs(10);

/// A client of a cluster with one replica, which therefore leads.
pub(crate) struct User {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) session: Session,
}

impl User {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        let session = Session::new(cluster.clone(), Place::Client(1));
        Self { cluster, session }
    }

    pub(crate) async fn ask<T, F, Fut>(&self, what: &'static str, call: F) -> T
    where
        T: Send + 'static,
        F: Fn(Arc<Subsystems>) -> Fut + Send + Sync,
        Fut: Future<Output = Result<T, ApiError>> + Send + 'static,
    {
        let answer = self.session.ask(what, CALL, Repeat::Always, call).await;
        answer.ok().expect("a healthy replica answers").value
    }

    /// Waits until `look` returns a result; reports a violation if it does not.
    pub(crate) async fn until<T>(
        &self,
        what: &str,
        mut look: impl AsyncFnMut() -> Option<T>,
    ) -> Option<T> {
        let deadline = self.cluster.world.now() + PATIENCE;
        while self.cluster.world.now() < deadline {
            if let Some(found) = look().await {
                return Some(found);
            }
            tokio::time::sleep(POLL).await;
        }
        let problem = format!("waited {PATIENCE:?} until {what}");
        self.cluster.world.violation(problem);
        None
    }

    /// Flushes a collection and waits for it.
    pub(crate) async fn flush(&self, collection: i64) {
        let asked = self
            .ask("flush", |c| async move {
                let request = FlushRequest {
                    collection_id: collection,
                    ..FlushRequest::default()
                };
                c.coordinator.flush(request).await
            })
            .await;
        let request = GetFlushStateRequest {
            segment_i_ds: asked.segment_i_ds,
            flush_ts: asked.flush_ts,
            collection_id: collection,
            ..GetFlushStateRequest::default()
        };
        self.until("a flush is done", async || {
            let request = request.clone();
            let state = self
                .ask("flush state", move |c| {
                    let request = request.clone();
                    async move { c.coordinator.get_flush_state(request, Linearizable).await }
                })
                .await;
            state.flushed.then_some(())
        })
        .await;
    }

    /// Starts to write rows to the first channel of a collection. The writer says when they are stored.
    pub(crate) fn write(&self, collection: &Collection) -> Arc<Writer> {
        let partition = collection.partitions[0].id;
        let place = Place::Client(2);
        let writer = Arc::new(Writer {
            session: Session::new(self.cluster.clone(), place),
            collection: collection.id,
            partitions: Arc::new(Partitions::new(partition)),
            channel: collection.channels[0].clone(),
            place,
            made: AtomicU64::new(0),
            ending: AtomicBool::new(false),
            done: AtomicBool::new(false),
        });
        tokio::spawn(writer.clone().run());
        writer
    }

    pub(crate) async fn channels(&self, collection: i64) -> Vec<Channel> {
        let listed = self
            .ask("channels", |c| async move {
                let request = ListChannelsRequest {
                    collection_id: collection,
                    ..ListChannelsRequest::default()
                };
                c.coordinator.list_channels(request, Linearizable).await
            })
            .await;
        listed.channels
    }

    /// The only channel of a collection, if a data node watches it.
    async fn watched(&self, collection: i64) -> Option<Channel> {
        let channel = self.channels(collection).await.remove(0);
        (channel.state == "Watched").then_some(channel)
    }

    async fn index(&self, collection: i64) -> IndexInfo {
        let described = self
            .ask("index", |c| async move {
                let request = DescribeIndexRequest {
                    collection_id: collection,
                    ..DescribeIndexRequest::default()
                };
                c.coordinator.describe_index(request, Linearizable).await
            })
            .await;
        described.index_infos[0].clone()
    }
}

fn pair(key: &str, value: &str) -> KeyValuePair {
    KeyValuePair {
        key: key.into(),
        value: value.into(),
    }
}

#[test]
fn a_flush_does_not_wait_for_a_channel_that_nobody_announced() {
    let found = script(1, 1, |cluster| async move {
        let user = User::new(cluster.clone());
        let collection = create(&user.session, "docs", 2).await;
        upgrade::finish(cluster).await;
        let partition = collection.partitions[0].id;
        let request = AssignSegmentIdRequest {
            segment_id_requests: vec![SegmentIdRequest {
                count: 5,
                channel_name: "of-my-own".into(),
                collection_id: collection.id,
                partition_id: partition,
                ..SegmentIdRequest::default()
            }],
            ..AssignSegmentIdRequest::default()
        };
        user.ask("assign", |c| {
            let request = request.clone();
            async move { c.coordinator.assign_segment_id(request, Linearizable).await }
        })
        .await;
        user.flush(collection.id).await;
        let again = create(&user.session, "docs", 2).await;
        assert_eq!(again.channels, collection.channels, "rows are spread anew");
    });
    assert_eq!(found, Ok(Vec::new()));
}

// Rule 5.8
#[test]
fn a_channel_leaves_a_node_that_writes_nothing_out() {
    let found = script(2, 1, |cluster| async move {
        let user = User::new(cluster.clone());
        let collection = create(&user.session, "docs", 1).await;
        let watched = || user.watched(collection.id);
        let first = user.until("the channel is watched", async || watched().await);
        let first = first.await.unwrap();
        let mut nodes = cluster.data_nodes.iter();
        let owner = nodes.find(|node| node.address == first.node_address);
        owner.unwrap().hoard();
        let writer = user.write(&collection);
        tokio::time::sleep(Duration::from_secs(2)).await;
        writer.ending.store(true, Ordering::Relaxed);
        let flush = user.flush(collection.id);
        let reason = user.until("a sealed segment says what is in the way", async || {
            let listed = user
                .ask("segments", |c| async move {
                    c.coordinator
                        .list_segments(ListSegmentsRequest::default(), Linearizable)
                        .await
                })
                .await;
            let mut reasons = listed.segments.into_iter().map(|one| one.fail_reason);
            reasons.find(|reason| reason.contains("flushed none"))
        });
        let (_, reason) = tokio::join!(flush, reason);
        let owner = format!("data node {}", first.node_id);
        assert!(reason.unwrap().contains(&owner));
        let second = watched().await.unwrap();
        assert_ne!(second.node_id, first.node_id);
        user.until("every row is stored", async || {
            writer.done.load(Ordering::Relaxed).then_some(())
        })
        .await;
    });
    assert_eq!(found, Ok(Vec::new()));
}

// Rules 5.2, 5.6, 8.4
#[test]
fn what_a_node_that_cannot_be_reached_was_given_is_done_by_others() {
    let found = script(3, 1, |cluster| async move {
        let user = User::new(cluster.clone());
        let collection = create(&user.session, "docs", 1).await;
        let writer = user.write(&collection);
        tokio::time::sleep(Duration::from_secs(2)).await;
        writer.ending.store(true, Ordering::Relaxed);
        user.flush(collection.id).await;
        // Its heartbeats still arrive, and it is the first choice for new work.
        let nodes = user
            .ask("nodes", |c| async move {
                c.coordinator
                    .list_nodes(Default::default(), Linearizable)
                    .await
            })
            .await;
        let first = nodes.nodes.into_iter().min_by_key(|node| node.id).unwrap();
        let mut all = cluster.data_nodes.iter();
        let silent = all.find(|node| node.address == first.address).unwrap();
        let (replica, silent) = (Place::Replica(MemberId(1)), Place::DataNode(silent.number));
        cluster.world.cut(replica, silent);

        let request = CreateIndexRequest {
            collection_id: collection.id,
            field_id: 101,
            index_params: vec![pair("index_type", "HNSW"), pair("metric_type", "L2")],
            type_params: vec![pair("dim", "8")],
            ..CreateIndexRequest::default()
        };
        user.ask("create index", |c| {
            let request = request.clone();
            async move { c.coordinator.create_index(request).await }
        })
        .await;
        let reason = user.until("the index says what is in the way", async || {
            let index = user.index(collection.id).await;
            (!index.index_state_fail_reason.is_empty()).then_some(index.index_state_fail_reason)
        });
        let reason = reason.await.unwrap();
        assert!(reason.contains(&first.address), "{reason}");
        user.until("the index is built", async || {
            let index = user.index(collection.id).await;
            (index.indexed_rows == index.total_rows).then_some(())
        })
        .await;

        let more = create(&user.session, "more", 6).await;
        user.until("every channel is taken up", async || {
            let channels = user.channels(more.id).await;
            let watched = channels.iter().filter(|one| one.state == "Watched");
            (watched.count() == 6).then_some(())
        })
        .await;
        cluster.world.mend(replica, silent);
    });
    assert_eq!(found, Ok(Vec::new()));
}
