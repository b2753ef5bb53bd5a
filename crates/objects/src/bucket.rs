//! A bucket that may contain arbitrary keys. `object_store` cannot represent a key with an empty path segment (`a//b`,
//! which other tools create), and fails the whole listing page that contains one. This module skips such keys, which
//! Quorate never writes. It also adds checksums to uploads if the bucket requires them.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::OnceLock;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::{self, Path};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, RenameOptions, Result,
};

/// Keys asked for at first behind a page that could not be read.
const FEWER_KEYS: usize = 256;
/// Sorts after all characters that keys consist of.
const LAST_CHAR: char = '\u{10FFFD}';

type Build<S> = Box<dyn Fn() -> Result<S> + Send + Sync>;

/// A client whose listings leave out the keys that `object_store` cannot name.
pub(crate) struct Bucket<S> {
    client: S,
    /// An S3 bucket with Object Lock rejects uploads without a checksum, and some other servers reject those with one.
    /// So a client that sends checksums is built after a rejected upload, and kept if the repeated upload succeeds.
    checksummed: (Option<Build<S>>, OnceLock<S>),
}

impl<S> Bucket<S> {
    pub fn new(client: S) -> Self {
        Self {
            client,
            checksummed: (None, OnceLock::new()),
        }
    }

    pub fn with_checksums(mut self, build: impl Fn() -> Result<S> + Send + Sync + 'static) -> Self {
        self.checksummed.0 = Some(Box::new(build));
        self
    }

    fn uploader(&self) -> &S {
        self.checksummed.1.get().unwrap_or(&self.client)
    }
}

impl<S: fmt::Display> fmt::Debug for Bucket<S> {
    // The client may show its secret key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl<S: fmt::Display> fmt::Display for Bucket<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.client, f)
    }
}

/// State of a listing between two pages.
struct Place<S> {
    store: S,
    prefix: Option<String>,
    delimiter: Option<Cow<'static, str>>,
    offset: Option<String>,
    page_token: Option<String>,
    /// Limits the next page while a key that cannot be named is among the next ones. `None`: the server chooses.
    max_keys: Option<usize>,
    ended: bool,
}

impl<S: PaginatedListStore> Place<S> {
    fn new(store: S, prefix: Option<&Path>, offset: Option<&Path>, by_folder: bool) -> Self {
        let prefix = prefix.filter(|prefix| !prefix.as_ref().is_empty());
        Self {
            store,
            prefix: prefix.map(|prefix| format!("{prefix}/")),
            delimiter: by_folder.then_some(Cow::Borrowed("/")),
            offset: offset.map(ToString::to_string),
            page_token: None,
            max_keys: None,
            ended: false,
        }
    }

    /// Returns the next page; `None` after the last.
    async fn next(&mut self) -> Result<Option<ListResult>> {
        while !self.ended {
            let options = PaginatedListOptions {
                offset: self.offset.clone(),
                delimiter: self.delimiter.clone(),
                max_keys: self.max_keys,
                page_token: self.page_token.clone(),
                ..Default::default()
            };
            let listing = self.store.list_paginated(self.prefix.as_deref(), options);
            let error = match listing.await {
                Ok(page) => {
                    self.page_token = page.page_token;
                    self.ended = self.page_token.is_none();
                    return Ok(Some(page.result));
                }
                Err(error) => error,
            };
            let Some(key) = unnameable(&error) else {
                return Err(error);
            };
            match self.max_keys {
                // The server ignores the offset, so the key cannot be skipped.
                Some(1) if self.offset == Some(behind(key)) => return Err(error),
                // The page had one key, so this is the one that cannot be named.
                Some(1) => {
                    tracing::debug!(key, "skipping an object with an unsupported key");
                    self.offset = Some(behind(key));
                    self.page_token = None;
                    self.max_keys = None;
                }
                before => self.max_keys = Some(before.map_or(FEWER_KEYS, |keys| keys / 4)),
            }
        }
        Ok(None)
    }

    fn pages(self) -> impl stream::Stream<Item = Result<ListResult>> {
        stream::try_unfold(self, async |mut place| {
            Ok(place.next().await?.map(|page| (page, place)))
        })
    }
}

/// Returns the key that made a page unreadable.
fn unnameable(error: &Error) -> Option<&str> {
    match error {
        Error::InvalidPath {
            source: path::Error::EmptySegment { path } | path::Error::BadSegment { path, .. },
        } => Some(path),
        _ => None,
    }
}

/// Returns where the listing resumes: after a key that cannot be named, and after all keys below the same empty
/// part.
fn behind(key: &str) -> String {
    match key.find("//") {
        Some(at) => format!("{}//{LAST_CHAR}", &key[..at]),
        None => key.to_owned(),
    }
}

fn objects<S: PaginatedListStore>(place: Place<S>) -> BoxStream<'static, Result<ObjectMeta>> {
    let pages = place.pages();
    pages
        .map_ok(|page| stream::iter(page.objects.into_iter().map(Ok)))
        .try_flatten()
        .boxed()
}

#[async_trait]
impl<S: ObjectStore + PaginatedListStore + Clone> ObjectStore for Bucket<S> {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let (build, kept) = &self.checksummed;
        let second_choice = build.as_ref().filter(|_| kept.get().is_none());
        let first = self
            .uploader()
            .put_opts(location, payload.clone(), options.clone());
        match (first.await, second_choice) {
            // The client does not expose the status code.
            (Err(error), Some(build)) if error.to_string().contains("400 Bad Request") => {
                let client = build()?;
                let second = client.put_opts(location, payload, options).await;
                second.inspect(|_| drop(kept.set(client))).or(Err(error))
            }
            (result, _) => result,
        }
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.uploader().put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.client.get_opts(location, options).await
    }

    async fn get_ranges(&self, location: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.client.get_ranges(location, ranges).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.client.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        objects(Place::new(self.client.clone(), prefix, None, false))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let listed = objects(Place::new(self.client.clone(), prefix, Some(offset), false));
        // Azurite ignores the offset.
        let offset = offset.clone();
        listed
            .try_filter(move |object| std::future::ready(object.location > offset))
            .boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let pages = Place::new(self.client.clone(), prefix, None, true).pages();
        let pages: Vec<ListResult> = pages.try_collect().await?;
        let mut folders = BTreeSet::new();
        let mut objects = Vec::new();
        for page in pages {
            folders.extend(page.common_prefixes);
            objects.extend(page.objects);
        }
        Ok(ListResult {
            common_prefixes: folders.into_iter().collect(),
            objects,
            extensions: Default::default(),
        })
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.client.copy_opts(from, to, options).await
    }

    async fn rename_opts(&self, from: &Path, to: &Path, options: RenameOptions) -> Result<()> {
        self.client.rename_opts(from, to, options).await
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::collections::BTreeSet;
    use std::ops::Bound;
    use std::sync::Arc;

    use object_store::list::PaginatedListResult;
    use proptest::prelude::*;

    use super::*;

    /// Lists keys as S3 does: in order, by pages, from a token or behind an offset.
    #[derive(Clone)]
    struct Keys(Arc<BTreeSet<String>>);

    #[async_trait]
    impl PaginatedListStore for Keys {
        async fn list_paginated(
            &self,
            prefix: Option<&str>,
            options: PaginatedListOptions,
        ) -> Result<PaginatedListResult> {
            let prefix = prefix.unwrap_or_default();
            let behind = options.page_token.or(options.offset).unwrap_or_default();
            let range = (Bound::Excluded(behind), Bound::Unbounded);
            let mut rest = self
                .0
                .range(range)
                .filter(|key| key.starts_with(prefix))
                .peekable();
            let count = options.max_keys.unwrap_or(1000).min(1000);
            let page: Vec<&String> = rest.by_ref().take(count).collect();
            let page_token = rest.peek().and(page.last()).map(|key| (*key).clone());
            let objects = page.into_iter().map(|key| {
                Ok(ObjectMeta {
                    location: Path::parse(key)?,
                    last_modified: Default::default(),
                    size: 0,
                    e_tag: None,
                    version: None,
                })
            });
            Ok(PaginatedListResult {
                result: ListResult {
                    common_prefixes: Vec::new(),
                    objects: objects.collect::<Result<_>>()?,
                    extensions: Default::default(),
                },
                page_token,
            })
        }
    }

    async fn listed(keys: &BTreeSet<String>, prefix: &str) -> Vec<String> {
        let place = Place::new(
            Keys(Arc::new(keys.clone())),
            Some(&Path::from(prefix)),
            None,
            false,
        );
        let found: Vec<ObjectMeta> = objects(place).try_collect().await.unwrap();
        found.into_iter().map(|meta| meta.location.into()).collect()
    }

    #[tokio::test]
    async fn keys_without_a_usable_name_are_passed_over() {
        let mut keys: BTreeSet<String> = (0..5000).map(|n| format!("log/{n:05}/x")).collect();
        let good: Vec<String> = keys.iter().cloned().collect();
        keys.extend((0..3000).map(|n| format!("log/00700//{n}")));
        keys.extend(
            [
                "log//x",
                "log/01999/./x",
                "log/99999//x",
                "log/03000/a//b//c",
            ]
            .map(String::from),
        );
        assert_eq!(listed(&keys, "log").await, good);
        assert_eq!(listed(&keys, "").await, good);
    }

    proptest! {
        #[test]
        fn everything_with_a_usable_name_is_listed(
            keys in prop::collection::btree_set("[ab/.]{1,6}", 0..60)
        ) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let usable = keys.iter().filter_map(|key| Path::parse(key).ok());
            let expected: Vec<String> = usable.map(String::from).collect();
            prop_assert_eq!(runtime.block_on(listed(&keys, "")), expected);
        }
    }
}
