//! The backup target, as one run of a replica reaches it. It is away whenever the object store is.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio_util::sync::CancellationToken;

use super::objects::Store;
use super::world::World;

/// The longest time that an upload takes.
const UPLOAD_MAX: Duration = Duration::from_millis(600);

#[derive(Clone)]
pub(super) struct SimBucket {
    pub(super) files: Arc<InMemory>,
    pub(super) store: Arc<Store>,
    pub(super) world: Arc<World>,
    pub(super) life: CancellationToken,
}

impl fmt::Debug for SimBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated bucket")
    }
}

impl fmt::Display for SimBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl SimBucket {
    /// Waits until a request arrives. Those of a run that has ended never do.
    async fn reach(self) -> Arc<InMemory> {
        self.store.wait_until_reached().await;
        if self.life.is_cancelled() {
            std::future::pending::<()>().await;
        }
        self.files
    }
}

#[async_trait]
impl ObjectStore for SimBucket {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let (files, path) = (self.clone().reach().await, path.clone());
        let (world, time) = (
            self.world.clone(),
            self.world.between(Duration::ZERO, UPLOAD_MAX),
        );
        // It is stored even if the sender dies or is deposed meanwhile.
        let upload = tokio::spawn(async move {
            tokio::time::sleep(time).await;
            world.note(format_args!("archived {path}"));
            files.put_opts(&path, payload, options).await
        });
        upload.await?
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.clone()
            .reach()
            .await
            .put_multipart_opts(path, options)
            .await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.clone().reach().await.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        stream::once(self.clone().reach().map(|files| files.delete_stream(paths)))
            .flatten()
            .boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let prefix = prefix.cloned();
        stream::once(
            self.clone()
                .reach()
                .map(move |files| files.list(prefix.as_ref())),
        )
        .flatten()
        .boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.clone().reach().await.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.clone()
            .reach()
            .await
            .copy_opts(from, to, options)
            .await
    }
}
