//! General clients: ids, timestamps, registers, grants that are never used, collections that are created, dropped and
//! restored, flushes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_coord::ApiError;
use quorate_jepsen::history::{Call, Op, Outcome as End};
use quorate_leadership::Consistency;
use quorate_rpc::proto::milvus::common::KeyValuePair;
use quorate_rpc::proto::milvus::data::{
    AssignSegmentIdRequest, FlushRequest, GetFlushStateRequest, SegmentIdRequest,
};
use quorate_rpc::proto::milvus::schema::{CollectionSchema, DataType, FieldSchema};
use quorate_rpc::proto::quorate::collection::{
    AlterCollectionRequest, Collection, CreateCollectionRequest, DescribeCollectionRequest,
    DropCollectionRequest, RestoreCollectionRequest,
};
use quorate_rpc::proto::quorate::meta::{
    Annotation, CompareAndSetRequest, GetRequest, PutRequest, compare_and_set_request::Expected,
};
use quorate_rpc::proto::quorate::oracle::{AllocIdRequest, AllocTimestampRequest};
use quorate_server::Subsystems;
use tokio_util::sync::CancellationToken;

use super::client::{Outcome, Repeat, Session};
use super::history::History;
use super::own_reads::at_any_replica;
use super::partitions::Partitions;
use super::replica::{Cluster, Served};
use super::world::Place;

const PATIENCE: Duration = Duration::from_secs(3);
/// Number of registers.
pub const KEYS: u64 = 4;

/// What all clients share.
pub struct Shared {
    /// The replicas.
    pub cluster: Arc<Cluster>,
    /// Every operation.
    pub history: Arc<History>,
    /// The next value of a register and the next token: none is used twice.
    pub unique: AtomicU64,
    /// The collection to which rows are written.
    pub main: i64,
    /// Its channels.
    pub channels: Vec<String>,
    /// Its partitions.
    pub partitions: Arc<Partitions>,
}

/// One client.
pub struct Client {
    pub(super) shared: Arc<Shared>,
    session: Session,
    process: String,
    /// The values of registers that this client saw last.
    beliefs: BTreeMap<String, String>,
}

/// A schema with an id and a vector, by which rows are clustered.
pub fn schema() -> CollectionSchema {
    let field = |field_id, name: &str, data_type: DataType| FieldSchema {
        field_id,
        name: name.into(),
        is_primary_key: field_id == 100,
        data_type: data_type.into(),
        is_clustering_key: field_id == 101,
        type_params: vec![KeyValuePair {
            key: "dim".into(),
            value: "8".into(),
        }],
        ..FieldSchema::default()
    };
    CollectionSchema {
        fields: vec![
            field(100, "id", DataType::Int64),
            field(101, "vector", DataType::FloatVector),
        ],
        ..CollectionSchema::default()
    }
}

/// Creates a collection, however long it takes.
pub async fn create(session: &Session, name: &str, shards: u32) -> Collection {
    let request = CreateCollectionRequest {
        name: name.to_owned(),
        schema: Some(schema()),
        shards,
        ..Default::default()
    };
    loop {
        let answer = session
            .ask("create", PATIENCE, Repeat::Always, |c| {
                let request = request.clone();
                async move { c.coordinator.create_collection(request).await }
            })
            .await;
        if let Some(collection) = answer.ok().and_then(|served| served.value.collection) {
            return collection;
        }
    }
}

/// Sets the lifetime of a collection's rows to a day, which is longer than a simulation, so that none may expire.
pub(super) async fn let_expire(cluster: &Arc<Cluster>, id: i64) {
    let session = Session::new(cluster.clone(), Place::Client(8));
    let request = AlterCollectionRequest {
        id,
        properties: vec![KeyValuePair {
            key: quorate_meta::plan::expiry::TTL.to_owned(),
            value: "86400".to_owned(),
        }],
        ..Default::default()
    };
    loop {
        let answer = session.ask("alter", PATIENCE, Repeat::Always, |c| {
            let request = request.clone();
            async move { c.coordinator.alter_collection(request).await }
        });
        if answer.await.ok().is_some() {
            return;
        }
    }
}

impl Client {
    /// A client that knows nothing yet.
    pub fn new(shared: Arc<Shared>, number: u64) -> Self {
        Self {
            session: Session::new(shared.cluster.clone(), Place::Client(number)),
            shared,
            process: format!("c{number}"),
            beliefs: BTreeMap::new(),
        }
    }

    /// Works until `stop`, and finishes the current operation.
    pub async fn run(mut self, stop: CancellationToken) {
        let world = self.shared.cluster.world.clone();
        while !stop.is_cancelled() {
            match world.draw(0, 100) {
                0..20 => self.alloc_id().await,
                20..45 => self.alloc_ts().await,
                45..60 => self.read().await,
                60..70 => self.write().await,
                70..85 => self.cas().await,
                85..93 => self.assign().await,
                93..97 => self.collections().await,
                _ => self.flush(&stop).await,
            }
            let pause = world.between(Duration::from_millis(5), Duration::from_millis(90));
            tokio::time::sleep(pause).await;
        }
    }

    /// Carries out an operation and records it. `done` adds the result of a successful answer.
    pub(super) async fn op<T, F, Fut>(
        &self,
        call: Call,
        repeat: Repeat,
        make: F,
        done: impl FnOnce(&T, &mut Call) -> End,
    ) -> Option<Served<T>>
    where
        T: Send + 'static,
        F: Fn(Arc<Subsystems>, Consistency) -> Fut + Send + Sync,
        Fut: Future<Output = Result<T, ApiError>> + Send + 'static,
    {
        let world = &self.shared.cluster.world;
        let invoked = world.now_ns();
        let mut call = call;
        let name = call.name();
        world.note(format_args!("{} invokes {call:?}", self.process));
        let outcome = self
            .session
            .ask_forwarded(name, PATIENCE, repeat, make)
            .await;
        let (end, by) = match &outcome {
            Outcome::Ok(served) => (
                done(&served.value, &mut call),
                served.term.map(|term| (served.node, term)),
            ),
            Outcome::Fail | Outcome::Refused(_) => (End::Fail, None),
            Outcome::RefusedLate(_) | Outcome::Info => (End::Info, None),
        };
        if let Outcome::Refused(error) | Outcome::RefusedLate(error) = &outcome {
            world.note(format_args!("{} {name} refused: {error}", self.process));
        }
        world.note(format_args!("{} {end:?} by {by:?} {call:?}", self.process));
        let op = Op {
            process: self.process.clone(),
            call,
            invoked,
            completed: world.now_ns(),
            outcome: end,
            term: by.map(|(_, term)| term),
            error: None,
        };
        self.shared.history.add(op, by.map(|(node, _)| node));
        outcome.ok()
    }

    async fn alloc_id(&self) {
        let count = u32::try_from(self.shared.cluster.world.draw(1, 20)).unwrap_or(1);
        let call = Call::AllocId { count, first: 0 };
        self.op(
            call,
            Repeat::Always,
            move |c, consistency| async move {
                c.coordinator
                    .alloc_id(AllocIdRequest { count }, consistency)
                    .await
            },
            |answer, call| {
                let first = answer.first;
                *call = Call::AllocId { count, first };
                End::Ok
            },
        )
        .await;
    }

    async fn alloc_ts(&self) {
        let count = u32::try_from(self.shared.cluster.world.draw(1, 50)).unwrap_or(1);
        let call = Call::AllocTs { count, first: 0 };
        self.op(
            call,
            Repeat::Always,
            move |c, consistency| async move {
                c.coordinator
                    .alloc_timestamp(AllocTimestampRequest { count }, consistency)
                    .await
            },
            |answer, call| {
                let first = answer.first;
                *call = Call::AllocTs { count, first };
                End::Ok
            },
        )
        .await;
    }

    fn key(&self) -> String {
        register(self.shared.cluster.world.draw(0, KEYS))
    }

    /// A value that is used only once.
    fn value(&self) -> String {
        let unique = self.shared.unique.fetch_add(1, Ordering::Relaxed);
        unique.to_string()
    }

    /// A token for half of the operations, which makes them safe to retry.
    fn token(&self) -> (Vec<u8>, Repeat) {
        if self.shared.cluster.world.chance(500) {
            let unique = self.shared.unique.fetch_add(1, Ordering::Relaxed);
            let token = format!("token-{unique:020}").into_bytes();
            (token, Repeat::Always)
        } else {
            (Vec::new(), Repeat::IfUntouched)
        }
    }

    async fn read(&mut self) {
        let key = self.key();
        if let Some(value) = self.read_key(&key).await {
            self.beliefs.insert(key, value);
        }
    }

    /// Reads a register and records it.
    pub async fn read_key(&self, key: &str) -> Option<String> {
        let request = GetRequest { key: key.into() };
        let call = Call::Read {
            key: key.into(),
            value: None,
        };
        let served = self
            .op(
                call,
                Repeat::Always,
                at_any_replica(&self.session, |c, consistency| {
                    let request = request.clone();
                    async move { c.admin.get(request, consistency).await }
                }),
                |answer, call| {
                    if let Call::Read { value, .. } = call {
                        *value = text(answer.annotation.as_ref());
                    }
                    End::Ok
                },
            )
            .await?;
        text(served.value.annotation.as_ref())
    }

    async fn write(&mut self) {
        let (key, value) = (self.key(), self.value());
        let (token, repeat) = self.token();
        let request = PutRequest {
            key: key.clone(),
            value: value.clone().into_bytes(),
            token,
        };
        let call = Call::Write {
            key: key.clone(),
            value: value.clone(),
        };
        self.op(
            call,
            repeat,
            |c, _| {
                let request = request.clone();
                async move { c.admin.put(request).await }
            },
            |_, _| End::Ok,
        )
        .await;
        self.beliefs.insert(key, value);
    }

    async fn cas(&mut self) {
        let (key, new) = (self.key(), self.value());
        let old = self.beliefs.get(&key).cloned().unwrap_or_default();
        let (token, repeat) = self.token();
        let request = CompareAndSetRequest {
            key: key.clone(),
            expected: Some(Expected::Value(old.clone().into_bytes())),
            new_value: Some(new.clone().into_bytes()),
            token,
        };
        let call = Call::Cas {
            key: key.clone(),
            old,
            new,
            seen: None,
        };
        let served = self
            .op(
                call,
                repeat,
                |c, _| {
                    let request = request.clone();
                    async move { c.admin.compare_and_set(request).await }
                },
                |answer, call| {
                    if answer.swapped {
                        return End::Ok;
                    }
                    if let Call::Cas { seen, .. } = call {
                        *seen = Some(text(answer.current.as_ref()));
                    }
                    End::Fail
                },
            )
            .await;
        if let Some(current) = served.and_then(|served| text(served.value.current.as_ref())) {
            self.beliefs.insert(key, current);
        }
    }

    /// Gets grants that are never used, which must expire without harm.
    async fn assign(&self) {
        let channels = &self.shared.channels;
        let shard = self.shared.cluster.world.draw(0, channels.len() as u64);
        let rows = u32::try_from(self.shared.cluster.world.draw(1, 40)).unwrap_or(1);
        let request = AssignSegmentIdRequest {
            segment_id_requests: vec![SegmentIdRequest {
                count: rows,
                channel_name: channels[usize::try_from(shard).unwrap_or(0)].clone(),
                collection_id: self.shared.main,
                partition_id: 7,
                ..SegmentIdRequest::default()
            }],
            ..AssignSegmentIdRequest::default()
        };
        let world = self.shared.cluster.world.clone();
        self.op(
            Call::Other("assign"),
            Repeat::Always,
            |c, consistency| {
                let request = request.clone();
                async move { c.coordinator.assign_segment_id(request, consistency).await }
            },
            move |answer, _| {
                let granted: u32 = answer.seg_id_assignments.iter().map(|a| a.count).sum();
                // An item may carry an error of its own.
                let all_good = answer.seg_id_assignments.iter().all(|a| a.seg_id != 0);
                if all_good && granted != rows {
                    world.violation(format!("{rows} rows asked for, {granted} granted"));
                }
                if all_good { End::Ok } else { End::Fail }
            },
        )
        .await;
    }

    async fn collections(&self) {
        let name = format!("passing-{}", self.shared.cluster.world.draw(0, 5));
        match self.shared.cluster.world.draw(0, 4) {
            0 => {
                let request = CreateCollectionRequest {
                    name,
                    schema: Some(schema()),
                    shards: 1,
                    ..Default::default()
                };
                self.op(
                    Call::Other("create"),
                    Repeat::Always,
                    |c, _| {
                        let request = request.clone();
                        async move { c.coordinator.create_collection(request).await }
                    },
                    |_, _| End::Ok,
                )
                .await;
            }
            1 => {
                let request = DropCollectionRequest { name, id: 0 };
                self.op(
                    Call::Other("drop"),
                    Repeat::Always,
                    |c, _| {
                        let request = request.clone();
                        async move { c.coordinator.drop_collection(request).await }
                    },
                    |_, _| End::Ok,
                )
                .await;
            }
            2 => {
                let request = RestoreCollectionRequest {
                    name,
                    ..RestoreCollectionRequest::default()
                };
                self.op(
                    Call::Other("restore"),
                    Repeat::Always,
                    |c, _| {
                        let request = request.clone();
                        async move { c.coordinator.restore_collection(request).await }
                    },
                    |_, _| End::Ok,
                )
                .await;
            }
            _ => {
                let request = DescribeCollectionRequest { name, id: 0 };
                self.op(
                    Call::Other("describe"),
                    Repeat::Always,
                    |c, consistency| {
                        let request = request.clone();
                        async move {
                            c.coordinator
                                .describe_collection(request, consistency)
                                .await
                        }
                    },
                    |_, _| End::Ok,
                )
                .await;
            }
        }
    }

    /// Starts a manual flush, and polls until it is done or this takes too long.
    async fn flush(&self, stop: &CancellationToken) {
        let Some((segments, flush_ts)) = self.ask_flush().await else {
            return;
        };
        for _ in 0..20 {
            if stop.is_cancelled() || self.is_flushed(&segments, flush_ts).await {
                return;
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }

    /// Asks for a flush of the main collection.
    pub async fn ask_flush(&self) -> Option<(Vec<i64>, u64)> {
        let request = FlushRequest {
            collection_id: self.shared.main,
            ..FlushRequest::default()
        };
        let served = self
            .op(
                Call::Other("flush"),
                Repeat::Always,
                |c, _| {
                    let request = request.clone();
                    async move { c.coordinator.flush(request).await }
                },
                |_, _| End::Ok,
            )
            .await?;
        Some((served.value.segment_i_ds, served.value.flush_ts))
    }

    /// Whether a flush is done. If it is, this is recorded as a promise.
    pub async fn is_flushed(&self, segments: &[i64], flush_ts: u64) -> bool {
        let request = GetFlushStateRequest {
            segment_i_ds: segments.to_vec(),
            flush_ts,
            collection_id: self.shared.main,
            ..GetFlushStateRequest::default()
        };
        let served = self
            .op(
                Call::Other("flush-state"),
                Repeat::Always,
                at_any_replica(&self.session, |c, consistency| {
                    let request = request.clone();
                    async move { c.coordinator.get_flush_state(request, consistency).await }
                }),
                |_, _| End::Ok,
            )
            .await;
        let flushed = served.is_some_and(|served| served.value.flushed);
        if flushed {
            let promise = (segments.to_vec(), flush_ts);
            self.shared.cluster.ledger.hold().flushed.push(promise);
        }
        flushed
    }
}

/// The name of a register.
pub fn register(number: u64) -> String {
    format!("register-{number}")
}

fn text(row: Option<&Annotation>) -> Option<String> {
    row.map(|row| String::from_utf8_lossy(&row.value).into_owned())
}
