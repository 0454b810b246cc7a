//! Writes the objects that precede the probe's verdict: the probe's own, the marks and the claims.
//!
//! Under a retention of Object Lock, S3 rejects a PUT without a checksum. Some other stores reject
//! one with a checksum. So a checksum is sent from the first rejection on.

use std::sync::Arc;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};

use super::RemoteStore;
use super::error_text::{Service, is_invalid_request};

impl RemoteStore {
    pub(super) fn small_writes(&self) -> &Arc<dyn ObjectStore> {
        self.copies.required().unwrap_or(&self.reads)
    }

    /// Sends one PUT. Returns whether the bucket is known to keep the object after its deletion.
    pub(crate) async fn put_once(
        &self,
        key: &Path,
        payload: PutPayload,
    ) -> object_store::Result<bool> {
        let version = self.small_writes().put(key, payload).await?.version;
        // Cloud Storage gives every object a generation, so a version means nothing there.
        let shows_versioning = self
            .bucket
            .as_ref()
            .is_some_and(|bucket| !matches!(bucket.service(), Service::Google));
        Ok(shows_versioning && version.is_some_and(|version| version != "null"))
    }

    pub(crate) async fn put_small(&self, key: &Path, bytes: Bytes) -> object_store::Result<()> {
        let error = match self.small_writes().put(key, bytes.clone().into()).await {
            Err(error) if is_invalid_request(&error) => error,
            written => return written.map(drop),
        };
        for (number, way) in self.copies.ways.iter().enumerate() {
            if way.client.put(key, bytes.clone().into()).await.is_ok() {
                self.copies.require(number);
                return Ok(());
            }
        }
        Err(error)
    }
}
