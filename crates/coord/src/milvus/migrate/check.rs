//! The takeover's preflight check: what there is to take over, and what blocks it. It does not modify Milvus's
//! metadata.

use std::collections::BTreeSet;

use futures::StreamExt;
use quorate_meta::feature::ENGINE_VERSIONS;
use quorate_meta::model::compaction::MILVUS_IDS;
use quorate_meta::model::{Segment, SegmentState};
use quorate_meta::pb::{self, MilvusMove};
use quorate_objects::LogPath;
use quorate_rpc::proto::quorate::admin::MilvusMoveStep;

use super::catalog::Catalog;
use super::{Mover, refused};
use crate::error::{ApiError, Result};
use crate::milvus::release::{OtherRelease, check_segment};
use crate::milvus::stored::told;
use crate::milvus::{
    Registration, SegmentKeys, find_strangers, found_by, is_registered, keys_below, register,
    table, taken_segment, unregister,
};
use crate::wire::path_of;

/// Files that are looked for at a time.
const LOOKS: usize = 32;

/// What is to become of a segment.
pub(super) enum Verdict {
    Taken(Box<pb::TakenSegment>),
    /// Nobody needs it.
    Left(String),
    /// Rows would be lost.
    Obstacle(String),
}

impl Mover<'_> {
    /// Checks that the Milvus can be taken over at all.
    pub(super) async fn begin_check(&mut self) -> Result<()> {
        let moves = self.coordinator.state().milvus_move();
        if moves == MilvusMove::Giving {
            return refused(
                "a rollback to Milvus's own DataCoord is in progress: run `quorate migrate milvus --back` to resume it",
            );
        }
        // An earlier call has got that far.
        let ends = !self.dry_run
            && moves == MilvusMove::Taking
            && found_by(self.coordinator).await?.is_some();
        if ends {
            self.coordinator.end_milvus_takeover(self.scope).await?;
        }
        let sessions = keys_below(self.coordinator, self.keys.session("")).await?;
        if is_registered(&sessions) {
            if !ends {
                return refused("this cluster is already Milvus's DataCoord");
            }
            self.go_to(MilvusMoveStep::Done);
            return Ok(());
        }
        if self.coordinator.state().feature_level() < ENGINE_VERSIONS {
            return refused(
                "a takeover requires this release on every replica, or indexes would lose their engine version; \
                 upgrade the other replicas (`quorate status -o json` shows their versions)",
            );
        }
        if let Some(other) = OtherRelease::among(&self.keys, &sessions) {
            return refused(format!("{}; nothing was changed", other.problem()));
        }
        if let Some(strangers) = find_strangers(self.coordinator).await? {
            return refused(strangers);
        }
        if !self.dry_run {
            if let Registration::Taken(address) = register(&self.keys, &sessions, "") {
                return refused(format!(
                    "Milvus's own DataCoord is running at {address}: stop it (or all of Milvus, if it runs as one \
                     process), and retry when its session has expired (common.session.ttl, 30 s)"
                ));
            }
            // Another Milvus may find this cluster, of which nothing is here.
            unregister(self.coordinator, self.scope).await?;
        }
        self.progress.revision = self.coordinator.etcd.head()?.revision;
        self.go_to(MilvusMoveStep::Check);
        Ok(())
    }

    /// Checks a page of segments, and before the first one all collections.
    pub(super) async fn check(&mut self) -> Result<()> {
        let catalog = self.catalog().await?;
        if self.progress.after.is_empty() {
            self.progress.collections = catalog.collections.len() as u64;
            self.progress.indexes = catalog.indexes.len() as u64;
            catalog.left.iter().for_each(|key| self.add_left(key));
            catalog
                .damaged
                .iter()
                .for_each(|key| self.add_obstacle(key));
            for id in catalog.indexes.keys() {
                self.note_id(*id);
            }
        }
        let page = self.page().await?;
        for (name, keys) in page.segments {
            match self.judge(&catalog, &name, keys) {
                Verdict::Taken(taken) => self.count(&taken).await?,
                Verdict::Left(problem) => self.add_left(told(table::SEGMENTS, &name, &problem)),
                Verdict::Obstacle(problem) => {
                    self.add_obstacle(told(table::SEGMENTS, &name, &problem))
                }
            }
        }
        match page.next {
            Some(next) => self.progress.after = next,
            None if self.dry_run || self.progress.obstacles > 0 => {
                self.go_to(MilvusMoveStep::Done);
            }
            None => self.go_to(MilvusMoveStep::TakeCollections),
        }
        Ok(())
    }

    /// Notes that the Milvus has an id that this cluster could give out.
    fn note_id(&mut self, id: i64) {
        if id < MILVUS_IDS.begin {
            self.progress.ids_below = self.progress.ids_below.max(id + 1);
        }
    }

    /// Counts a segment, and looks for its files if that was asked for.
    async fn count(&mut self, taken: &pb::TakenSegment) -> Result<()> {
        let Some(segment) = &taken.segment else {
            return Ok(());
        };
        self.note_id(segment.id);
        taken
            .builds
            .iter()
            .for_each(|build| self.note_id(build.build_id));
        self.progress.files += taken.files.len() as u64;
        self.progress.builds += taken.builds.len() as u64;
        if segment.state == SegmentState::Dropped as u32 {
            self.progress.dropped_segments += 1;
            return Ok(());
        }
        self.progress.segments += 1;
        self.progress.rows += u64::try_from(segment.rows).unwrap_or(0);
        if self.check_files {
            let missing = self.missing_files(taken).await?;
            for path in missing {
                self.add_obstacle(format!(
                    "segment {}: {path} is not in the object store",
                    segment.id
                ));
            }
        }
        Ok(())
    }

    async fn missing_files(&self, taken: &pb::TakenSegment) -> Result<Vec<String>> {
        let Some(objects) = self.coordinator.objects() else {
            return refused("no object store is configured (quorate.objectStore.url)");
        };
        let segment = taken.segment.as_ref();
        let segment = segment.and_then(|row| Segment::from_row(row, |name| name.into()));
        let logs = taken.files.iter().filter_map(|file| {
            let path = path_of(segment.as_ref()?, file);
            let below_the_root = LogPath::parse(&path).ok()?;
            Some(below_the_root.to_string())
        });
        let built = taken.builds.iter().flat_map(|build| build.files.clone());
        let look = |path: String| {
            let objects = objects.clone();
            async move { (objects.modified_ms(&path).await, path) }
        };
        let looks: Vec<_> = logs.chain(built).map(look).collect();
        let mut looked_at = futures::stream::iter(looks).buffer_unordered(LOOKS);
        let mut missing = Vec::new();
        while let Some((found, path)) = looked_at.next().await {
            let found = found.map_err(|error| ApiError::Internal(error.to_string()))?;
            if found.is_none() {
                missing.push(path);
            }
        }
        Ok(missing)
    }

    /// Whether a segment can be taken over, and what of it.
    pub(super) fn judge(
        &mut self,
        catalog: &Catalog,
        name: &str,
        mut keys: SegmentKeys,
    ) -> Verdict {
        if let Err(problem) = check_segment(&keys) {
            return Verdict::Obstacle(problem);
        }
        let segment = &keys.segment;
        if !(segment.binlogs.is_empty()
            && segment.statslogs.is_empty()
            && segment.deltalogs.is_empty())
        {
            let problem = "it stores its binlog list inline, as Milvus 2.1 did; compact its collection in Milvus first";
            return Verdict::Obstacle(problem.to_owned());
        }
        let is_dropped = segment.state == SegmentState::Dropped as i32;
        let has_files = !(keys.insert_logs.is_empty()
            && keys.stats_logs.is_empty()
            && keys.delete_logs.is_empty()
            && keys.builds.is_empty());
        let rows = match is_dropped {
            true => 0,
            false => segment.num_of_rows,
        };
        let collection = catalog.collections.get(&segment.collection_id);
        let problem = match collection {
            None => Some("RootCoord has no such collection"),
            Some(collection) if !collection.has_partition(segment.partition_id) => {
                Some("RootCoord has no such partition")
            }
            Some(_) if is_dropped && !has_files => Some("it is dropped, and has no files"),
            Some(collection) if !is_dropped && !collection.has_channel(&segment.insert_channel) => {
                Some("its collection has no such channel")
            }
            Some(collection)
                if !(is_dropped || collection.is_dropped())
                    && catalog.dropped_channels.contains(&segment.insert_channel) =>
            {
                Some("its channel was dropped")
            }
            Some(_) if rows > 0 && keys.insert_logs.is_empty() => Some("its binlogs are missing"),
            Some(_) => None,
        };
        match problem {
            Some(problem) if rows > 0 => {
                return Verdict::Obstacle(format!(
                    "{problem}, and {rows} rows would be lost; if they are not needed, delete this key"
                ));
            }
            Some(problem) => return Verdict::Left(problem.to_owned()),
            None => {}
        }
        let fields = collection.into_iter().flat_map(|it| &it.fields);
        let fields: BTreeSet<i64> = fields.map(|field| field.field_id).collect();
        let mut logs = keys.insert_logs.iter().filter(|_| !is_dropped);
        if let Some(log) = logs.find(|log| !fields.contains(&log.field_id)) {
            let field = log.field_id;
            return Verdict::Obstacle(format!("it has binlogs of unknown field {field}"));
        }
        let mut built = BTreeSet::new();
        let builds = std::mem::take(&mut keys.builds);
        for build in builds {
            let index = catalog.indexes.get(&build.index_id);
            let index = index.and_then(|row| row.index.as_ref());
            let fits = index.is_some_and(|index| index.collection_id == build.collection_id)
                && built.insert(build.index_id);
            if fits {
                keys.builds.push(build);
            } else {
                let build = format!("{name}/{}", build.build_id);
                let problem = "its index does not exist, or already has another build";
                self.add_left(told(table::BUILDS, &build, problem));
            }
        }
        match taken_segment(&keys, &self.root, self.scope.clock.stamp()) {
            Ok(taken) => Verdict::Taken(Box::new(taken)),
            Err(problem) => Verdict::Obstacle(problem),
        }
    }
}
