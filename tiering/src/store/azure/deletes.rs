//! Deletes blobs with one Delete Blob request each.
//!
//! `object_store` sends even a single delete as a Blob Batch. Its parser counts a blob that the
//! response leaves out as deleted, drops each blob's error code, and panics on an unknown part number.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::BoxStream;
use object_store::azure::MicrosoftAzure;
use object_store::client::HttpClient;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

use super::Container;
use crate::store::transport::{failure, send};

const DELETES_IN_FLIGHT: usize = 32;

/// A client whose other requests are those of `object_store`.
#[derive(Clone, Debug)]
pub(super) struct SingleDeletes {
    pub inner: Arc<MicrosoftAzure>,
    pub container: Container,
    pub direct: HttpClient,
}

impl SingleDeletes {
    async fn delete_blob(&self, blob: Path) -> Result<Path> {
        let response = send(&self.direct, self.container.deletion(&blob).await?).await?;
        match response.status {
            202 => Ok(blob),
            404 => Err(Error::NotFound {
                path: blob.to_string(),
                source: response.to_string().into(),
            }),
            _ => Err(failure(response)),
        }
    }
}

impl fmt::Display for SingleDeletes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for SingleDeletes {
    fn delete_stream(
        &self,
        blobs: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let deletes = blobs.map(move |blob| {
            let store = store.clone();
            async move { store.delete_blob(blob?).await }
        });
        deletes.buffered(DELETES_IN_FLIGHT).boxed()
    }

    async fn put_opts(
        &self,
        blob: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.inner.put_opts(blob, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        blob: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(blob, options).await
    }

    async fn get_opts(&self, blob: &Path, options: GetOptions) -> Result<GetResult> {
        self.inner.get_opts(blob, options).await
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}
