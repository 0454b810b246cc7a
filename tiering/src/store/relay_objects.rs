//! The objects that carry batches to followers (ADR 83). No log refers to one, so losing it costs
//! only a direct transfer.

use std::ops::Range;

use bytes::Bytes;
use futures::stream::BoxStream;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use uuid::Uuid;

use super::RemoteStore;
use super::said::Service;

const RELAY: &str = "relay";

impl RemoteStore {
    fn relay_key(&self, id: Uuid) -> Path {
        self.keys.named(RELAY).join(id.simple().to_string())
    }

    /// Returns whether the bucket is known to keep the object after its deletion.
    pub async fn put_relay_object(
        &self,
        id: Uuid,
        sections: Vec<Bytes>,
    ) -> object_store::Result<bool> {
        let (key, payload) = (self.relay_key(id), sections.into_iter().collect());
        let version = self.small_writes().put(&key, payload).await?.version;
        // Cloud Storage gives every object a generation.
        let tells = self
            .bucket
            .as_ref()
            .is_some_and(|bucket| !matches!(bucket.service(), Service::Google));
        Ok(tells && version.is_some_and(|version| version != "null"))
    }

    pub async fn read_relay_object(
        &self,
        id: Uuid,
        range: Range<u64>,
    ) -> object_store::Result<Bytes> {
        self.reads.get_range(&self.relay_key(id), range).await
    }

    pub(crate) fn relay_objects(&self) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        self.reads.list(Some(&self.keys.named(RELAY)))
    }
}
