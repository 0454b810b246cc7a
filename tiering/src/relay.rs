//! The objects that carry batches to followers (ADR 83). No log refers to one, so losing it costs
//! only a direct transfer. The garbage collector deletes them by their age.

use std::ops::Range;

use bytes::Bytes;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use uuid::Uuid;

use crate::keys::RELAY;
use crate::store::RemoteStore;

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
        let payload = sections.into_iter().collect();
        self.put_once(&self.relay_key(id), payload).await
    }

    pub async fn read_relay_object(
        &self,
        id: Uuid,
        range: Range<u64>,
    ) -> object_store::Result<Bytes> {
        self.reads.get_range(&self.relay_key(id), range).await
    }
}
