//! The simulated object store: paths, contents and timestamps of objects.
//!
//! Objects survive every crash. During an outage the store does not respond, and writers and garbage collection retry.
//! `check/deleted.rs` checks what garbage collection deletes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use quorate_binlog::StoreOwner;
use quorate_objects::store::{ListedObject, ObjectListing, Objects, ObjectsError};
use quorate_raft_store::MemberId;
use tokio_util::sync::CancellationToken;

use super::check::deleted;
use super::replica::{Cluster, EPOCH_MS};
use super::trap::Point;
use super::world::World;

/// Rows that were accepted together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// First ordinal.
    pub from: u64,
    /// Ordinal after the last one.
    pub to: u64,
    /// Timestamp of all of them.
    pub ts: u64,
}

/// How many rows pieces hold.
pub fn rows(pieces: &[Piece]) -> u64 {
    pieces.iter().map(|piece| piece.to - piece.from).sum()
}

/// What is in an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// One field of some rows: every field names all of them.
    Rows(Arc<Vec<Piece>>),
    /// Ordinals with the timestamps below which they are deleted.
    Deletes(Arc<Vec<(u64, u64)>>),
    /// Content that no check reads.
    Opaque,
}

struct Stored {
    content: Content,
    written: Duration,
}

#[derive(Default)]
struct Inner {
    objects: BTreeMap<String, Stored>,
    away_until: Duration,
    /// The cluster that owns the store, as its marker says.
    owner: Option<StoreOwner>,
}

/// All objects.
pub struct Store {
    world: Arc<World>,
    inner: Mutex<Inner>,
}

impl Store {
    /// An empty store.
    pub fn new(world: Arc<World>) -> Arc<Self> {
        Arc::new(Self {
            world,
            inner: Mutex::default(),
        })
    }

    fn hold(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the store unavailable for a time.
    pub fn go_away(&self, time: Duration) {
        self.world.note(format_args!("objects away for {time:?}"));
        let mut inner = self.hold();
        inner.away_until = inner.away_until.max(self.world.now() + time);
    }

    /// Makes the store available again.
    pub fn come_back(&self) {
        self.hold().away_until = Duration::ZERO;
    }

    pub(super) fn owner(&self) -> Option<StoreOwner> {
        self.hold().owner.clone()
    }

    pub(super) fn is_away(&self) -> bool {
        self.world.now() < self.hold().away_until
    }

    async fn latency(&self) {
        let time = self
            .world
            .between(Duration::from_micros(500), Duration::from_millis(8));
        tokio::time::sleep(time).await;
    }

    /// Waits until a request arrives.
    pub(super) async fn wait_until_reached(&self) {
        self.latency().await;
        while self.is_away() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Writes an object, however long it takes.
    pub async fn put(&self, path: &str, content: Content) {
        self.wait_until_reached().await;
        self.world.note(format_args!("put {path}"));
        let written = self.world.now();
        let stored = Stored { content, written };
        self.hold().objects.insert(path.to_owned(), stored);
    }

    /// Reads an object, however long it takes; `None` if it does not exist.
    pub async fn get(&self, path: &str) -> Option<Content> {
        self.wait_until_reached().await;
        self.peek(path)
    }

    /// An object as it is, without a request.
    pub fn peek(&self, path: &str) -> Option<Content> {
        let inner = self.hold();
        inner.objects.get(path).map(|stored| stored.content.clone())
    }

    /// How long ago an object was last written.
    pub fn age(&self, path: &str) -> Option<Duration> {
        let written = self.hold().objects.get(path)?.written;
        Some(self.world.now().saturating_sub(written))
    }

    /// The paths of all objects.
    pub fn names(&self) -> Vec<String> {
        self.hold().objects.keys().cloned().collect()
    }

    fn below(&self, folder: &str) -> Vec<ListedObject> {
        let prefix = format!("{}/", folder.trim_end_matches('/'));
        let inner = self.hold();
        let found = inner
            .objects
            .range(prefix.clone()..)
            .take_while(|(path, _)| path.starts_with(&prefix));
        found
            .map(|(path, stored)| ListedObject {
                path: path.clone(),
                bytes: BYTES,
                modified_ms: EPOCH_MS + u64::try_from(stored.written.as_millis()).unwrap_or(0),
            })
            .collect()
    }
}

/// The store as one run of a replica reaches it.
pub(super) struct SimObjects {
    pub(super) store: Arc<Store>,
    pub(super) cluster: Arc<Cluster>,
    pub(super) own: MemberId,
    pub(super) life: CancellationToken,
}

/// The size of every object. They have no bytes here, and none is truncated.
const BYTES: u64 = 1 << 32;

/// The timeout of garbage collection's requests.
const TIMEOUT: Duration = Duration::from_secs(2);

impl SimObjects {
    fn failed(action: &'static str, path: &str) -> ObjectsError {
        ObjectsError {
            action,
            path: path.to_owned(),
            problem: "the object store does not answer".into(),
        }
    }

    async fn reach(&self, action: &'static str, path: &str) -> Result<(), ObjectsError> {
        let waits = self.store.wait_until_reached();
        tokio::select! {
            biased;
            () = self.life.cancelled() => Err(Self::failed(action, path)),
            reached = tokio::time::timeout(TIMEOUT, waits) => {
                reached.map_err(|_| Self::failed(action, path))
            }
        }
    }
}

#[async_trait]
impl Objects for SimObjects {
    fn list(&self, folder: &str) -> ObjectListing {
        let store = self.store.clone();
        let folder = folder.to_owned();
        let away = self.life.is_cancelled();
        let listing = async move {
            store.latency().await;
            let listed: Vec<Result<ListedObject, ObjectsError>> = if away || store.is_away() {
                vec![Err(Self::failed("list", &folder))]
            } else {
                store.below(&folder).into_iter().map(Ok).collect()
            };
            futures::stream::iter(listed)
        };
        futures::stream::once(listing).flatten().boxed()
    }

    async fn modified_ms(&self, path: &str) -> Result<Option<u64>, ObjectsError> {
        self.reach("look at", path).await?;
        let inner = self.store.hold();
        Ok(inner
            .objects
            .get(path)
            .map(|stored| EPOCH_MS + u64::try_from(stored.written.as_millis()).unwrap_or(0)))
    }

    async fn size(&self, path: &str) -> Result<Option<u64>, ObjectsError> {
        Ok(self.modified_ms(path).await?.map(|_| BYTES))
    }

    async fn delete(&self, path: &str) -> Result<bool, ObjectsError> {
        self.reach("delete", path).await?;
        let world = &self.cluster.world;
        if let Some(age) = self.store.age(path) {
            for problem in deleted::judge(&self.cluster, path, age) {
                world.violation(format!("r{} deletes {path}: {problem}", self.own));
            }
        }
        world.note(format_args!("r{} deletes {path}", self.own));
        let deleted = self.store.hold().objects.remove(path);
        self.cluster.springs(Point::Deleted, self.own);
        // The answer may be lost with the replica.
        self.reach("delete", path).await?;
        Ok(deleted.is_some())
    }

    async fn now_ms(&self) -> Result<u64, ObjectsError> {
        self.reach("read the time of", "the store").await?;
        let elapsed = u64::try_from(self.cluster.world.now().as_millis()).unwrap_or(0);
        Ok(EPOCH_MS + elapsed)
    }

    async fn owner(&self) -> Result<Option<StoreOwner>, ObjectsError> {
        self.reach("read", "the marker").await?;
        Ok(self.store.owner())
    }

    async fn claim(
        &self,
        claimant: &StoreOwner,
        instead_of: Option<&str>,
    ) -> Result<(), ObjectsError> {
        let written_ms = self.now_ms().await?;
        let mut inner = self.store.hold();
        let owner = inner
            .owner
            .as_ref()
            .map(|marker| marker.cluster_id.as_str());
        if owner == instead_of {
            inner.owner = Some(StoreOwner {
                written_ms,
                ..claimant.clone()
            });
        }
        Ok(())
    }
}
