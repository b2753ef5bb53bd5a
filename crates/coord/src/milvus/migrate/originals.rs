//! Preserves the parts of Milvus's keys that a takeover would lose, so that `--back` restores every key with every
//! field.
//!
//! Most keys can be rebuilt exactly from Quorate's records. The others, such as those with a field that Quorate does
//! not use, are stored outside Milvus's metadata until `--back`.

use std::collections::BTreeMap;

use prost::Message;
use quorate_etcd::KeyValue;
use quorate_etcd::log::command::Command as Change;
use quorate_etcd_server::change_as_leader;
use quorate_meta::SegmentId;
use quorate_meta::state::key::prefix_end;

use super::Mover;
use super::merge::merge;
use crate::error::{ApiError, Result};
use crate::milvus::to_keys::KeyOf;
use crate::milvus::{delete_below, keys_below, keys_between, put, segment_keys, table};

/// Originals restored at a time.
const PAGE: usize = 500;

/// A key as Milvus had it. Later releases read this: numbers are never reused.
#[derive(Clone, PartialEq, Message)]
struct Original {
    #[prost(bytes = "vec", tag = "1")]
    value: Vec<u8>,
    /// What Quorate would have written instead right after the takeover; absent: no key.
    #[prost(bytes = "vec", optional, tag = "2")]
    base: Option<Vec<u8>>,
    /// The segment with which the key goes; 0: none that was taken over.
    #[prost(int64, tag = "3")]
    segment: i64,
}

/// The segment in a key such as `COLLECTION/PARTITION/SEGMENT/FIELD`.
fn segment_in(rest: &str) -> Option<SegmentId> {
    rest.split('/').nth(2)?.parse().ok().map(SegmentId)
}

impl Mover<'_> {
    /// Deletes the originals of an earlier takeover.
    pub(super) async fn forget_originals(&self) -> Result<()> {
        let delete = delete_below(self.keys.originals());
        change_as_leader(self.scope, Change::DeleteRange(delete)).await?;
        Ok(())
    }

    /// Keeps the originals of channels and indexes.
    pub(super) async fn keep_collection_originals(&self) -> Result<()> {
        let mut stored = Vec::new();
        for table in [table::CHECKPOINTS, table::REMOVALS, table::INDEXES] {
            stored.push((
                table,
                keys_below(self.coordinator, self.keys.below(table)).await?,
            ));
        }
        let ours = super::rollback::collection_keys(&self.coordinator.state());
        self.keep(stored, ours).await
    }

    /// Keeps the originals of a page of segments, which ends before `next`.
    pub(super) async fn keep_segment_originals(
        &self,
        segments: Vec<KeyValue>,
        next: Option<&str>,
    ) -> Result<()> {
        let mut ours = Vec::new();
        let ids = segments
            .iter()
            .filter_map(|kv| segment_in(self.keys.rest(table::SEGMENTS, &kv.key)?));
        for id in ids {
            let files = self.coordinator.files_of(id)?;
            let state = self.coordinator.state();
            ours.extend(
                state
                    .segment(id)
                    .into_iter()
                    .flat_map(|it| segment_keys(&state, it, &files)),
            );
        }
        let mut stored = self.files_of_page(next).await?;
        stored.push((table::SEGMENTS, segments));
        self.keep(stored, ours).await
    }

    async fn keep(
        &self,
        stored: Vec<(&'static str, Vec<KeyValue>)>,
        ours: Vec<KeyOf>,
    ) -> Result<()> {
        let ours = ours
            .into_iter()
            .map(|key| ((key.table, key.rest), key.value));
        let mut ours: BTreeMap<(&str, String), Vec<u8>> = ours.collect();
        let mut written = Vec::new();
        for (table, keys) in stored {
            for kv in keys {
                let Some(rest) = self.keys.rest(table, &kv.key) else {
                    continue;
                };
                let base = ours.remove(&(table, rest.to_owned()));
                if base.as_deref() == Some(&kv.value[..]) {
                    continue;
                }
                let segment =
                    segment_in(rest).filter(|id| self.coordinator.state().segment(*id).is_some());
                let original = Original {
                    value: kv.value.to_vec(),
                    base,
                    segment: segment.map_or(0, |id| id.0),
                };
                let name = format!("{}{table}/{rest}", self.keys.originals());
                written.push(put(name, original.encode_to_vec(), 0));
            }
        }
        self.write(written).await
    }

    /// Merges the next page of originals into the keys that were handed back. Returns whether that was the last one.
    pub(super) async fn restore_originals(&mut self) -> Result<bool> {
        let prefix = self.keys.originals();
        let from = format!("{prefix}{}", self.progress.after).into_bytes();
        let page = keys_between(
            self.coordinator,
            (from, prefix_end(prefix.as_bytes())),
            PAGE + 1,
        )
        .await?;
        let name_of = |kv: &KeyValue| String::from_utf8_lossy(&kv.key[prefix.len()..]).into_owned();
        let mut written = Vec::new();
        for kv in page.iter().take(PAGE) {
            let name = name_of(kv);
            let original = Original::decode(&kv.value[..]);
            let original = original.map_err(|error| {
                ApiError::Internal(format!("key {prefix}{name} is corrupt; delete it: {error}"))
            })?;
            let is_gone = {
                let state = self.coordinator.state();
                let segment = state.segment(SegmentId(original.segment));
                original.segment != 0 && segment.is_none_or(|it| !it.condemned_at.is_zero())
            };
            if is_gone {
                continue;
            }
            let key = self.keys.key(&name);
            let range = (key.clone().into_bytes(), [key.as_bytes(), &[0]].concat());
            let current = keys_between(self.coordinator, range, 1).await?.pop();
            let current = current.as_ref().map(|kv| &kv.value[..]);
            let merged = merge(&original.value, original.base.as_deref(), current);
            written.extend(merged.map(|value| put(key, value, 0)));
        }
        self.write(written).await?;
        let next = page.get(PAGE).map(name_of);
        let is_last = next.is_none();
        self.progress.after = next.unwrap_or_default();
        Ok(is_last)
    }
}
