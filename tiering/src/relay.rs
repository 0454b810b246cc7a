//! The objects that carry batches to followers (ADR 83). No log refers to one, so losing it costs
//! only a direct transfer. The garbage collector deletes them by their age.
//!
//! Slow requests are hedged. Both PUTs of an object have the same bytes, so their order is irrelevant.

use std::ops::Range;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutPayload};
use uuid::Uuid;

use crate::keys::RELAY;
use crate::meter::Operation;
use crate::store::{Caller, RemoteStore};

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
        let key = self.relay_key(id);
        let payload: PutPayload = sections.into_iter().collect();
        let put = || self.put_once(&key, payload.clone());
        self.hedged(Caller::Relay, Operation::Put, put).await
    }

    pub async fn read_relay_object(
        &self,
        id: Uuid,
        range: Range<u64>,
    ) -> object_store::Result<Bytes> {
        let key = self.relay_key(id);
        let get = || self.reads.get_range(&key, range.clone());
        self.hedged(Caller::Relay, Operation::Get, get).await
    }

    /// For a caller without the memory for a second response.
    #[doc(hidden)]
    pub async fn read_relay_object_once(
        &self,
        id: Uuid,
        range: Range<u64>,
    ) -> object_store::Result<Bytes> {
        let key = self.relay_key(id);
        Caller::Relay.scope(self.reads.get_range(&key, range)).await
    }
}
