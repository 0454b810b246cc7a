//! Replaces batches with references in the fetch of a follower that has their bodies.
//!
//! Invariant: a reference names a body that equals the log's, byte for byte. No offset, epoch or
//! checksum is trusted for that, so a truncation or a new leader needs no rule of its own.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use strandline_replica::relayed::write_reference;
use strandline_types::{BrokerId, TopicIdPartition};
use strandline_wire::batch::{BATCH_HEADER_BYTES, crc32c, split_batches};

use super::admission::Batch;
use super::{Relay, far_followers};

/// A follower, a partition, and the checksum and the number of a body.
type Key = (BrokerId, TopicIdPartition, u32, u64);

/// The bodies that followers have confirmed, until their first reference or their expiry.
#[derive(Default)]
pub(super) struct Delivered(BTreeMap<Key, (Bytes, Instant)>);

impl Delivered {
    pub fn add(&mut self, follower: BrokerId, batches: &[&Batch], expiry: Instant) {
        self.0.extend(batches.iter().map(|batch| {
            let key = (follower, batch.partition, batch.checksum, batch.number);
            (key, (batch.body.clone(), expiry))
        }));
    }

    pub fn expire(&mut self, now: Instant) {
        self.0.retain(|_, (_, expiry)| now < *expiry);
    }

    fn has_any(&self, follower: BrokerId, partition: TopicIdPartition) -> bool {
        let all = (follower, partition, 0, 0)..=(follower, partition, u32::MAX, u64::MAX);
        self.0.range(all).next().is_some()
    }

    fn take(
        &mut self,
        follower: BrokerId,
        partition: TopicIdPartition,
        checksum: u32,
        body: &[u8],
    ) -> Option<u64> {
        let similar =
            (follower, partition, checksum, 0)..=(follower, partition, checksum, u64::MAX);
        let ((.., number), _) = self
            .0
            .extract_if(similar, |_, (known, _)| known == body)
            .next()?;
        Some(number)
    }
}

impl Relay {
    /// Whether [`Self::refer`] may change the follower's records.
    pub fn has_references(&self, follower: BrokerId, partition: TopicIdPartition) -> bool {
        self.is_on() && self.delivered.lock().has_any(follower, partition)
    }

    /// `records` are whole batches.
    pub fn refer(&self, follower: BrokerId, partition: TopicIdPartition, records: &[u8]) -> Bytes {
        let mut sent = Vec::new();
        for (at, header) in split_batches(records).map_while(Result::ok) {
            let batch = records.get(at..at + header.size()).unwrap_or_default();
            let (head, body) = batch
                .split_at_checked(BATCH_HEADER_BYTES)
                .unwrap_or_default();
            let checksum = crc32c(body);
            match self
                .delivered
                .lock()
                .take(follower, partition, checksum, body)
            {
                Some(number) => write_reference(&mut sent, head, number),
                None => sent.extend_from_slice(batch),
            }
        }
        sent.into()
    }

    /// Of the `read` bytes of a follower's fetch, `sent` cross the network.
    pub fn count(&self, follower: BrokerId, partition: TopicIdPartition, read: usize, sent: usize) {
        if !self.relays(partition.topic_id) {
            return;
        }
        let image = self.node.quorum.image();
        if image
            .partition(partition)
            .is_some_and(|state| far_followers(&image, state, &[follower]).count() > 0)
            && let Some(topic) = self.tier.relay.topics.lock().get_mut(&partition.topic_id)
        {
            topic.relayed += read.saturating_sub(sent) as u64;
            topic.direct += sent as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use strandline_types::TopicId;

    use super::*;

    #[test]
    fn a_body_is_named_once_to_its_follower_and_never_for_an_equal_checksum() {
        let partition = TopicIdPartition {
            topic_id: TopicId(uuid::Uuid::nil()),
            partition: 0,
        };
        let batch = |number, body| Batch {
            partition,
            number,
            checksum: 7,
            body: Bytes::from_static(body),
            followers: Vec::new(),
        };
        let mut delivered = Delivered::default();
        delivered.add(
            BrokerId(2),
            &[&batch(1, b"one"), &batch(2, b"two")],
            Instant::now(),
        );
        let taken = [(3, b"two"), (2, b"six"), (2, b"two"), (2, b"two")]
            .map(|(id, body)| delivered.take(BrokerId(id), partition, 7, body));
        assert_eq!(taken, [None, None, Some(2), None]);
        assert!(delivered.has_any(BrokerId(2), partition));
        delivered.expire(Instant::now());
        assert!(!delivered.has_any(BrokerId(2), partition));
    }
}
