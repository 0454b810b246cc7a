//! Leases that let one node of a role stop at a time (ADR 79). Level 5.
//!
//! A lease ends by a record. An expired one no longer counts, and the next grant removes it. Times
//! are those of the broker that asks, so clocks must agree to well within a lease's duration.

use minicbor::{Decode, Encode};
use strandline_types::{BrokerId, TimestampMs};
use uuid::Uuid;

use crate::controller::Refusal;
use crate::{ClusterImage, RecordExtension};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[doc(hidden)]
pub struct StopLease {
    #[n(0)]
    pub node: BrokerId,
    #[n(1)]
    pub excludes_brokers: bool,
    #[n(2)]
    pub excludes_voters: bool,
    #[n(3)]
    pub expires_ms: TimestampMs,
    /// The process that is to stop. The active controller fills it in, and it is nil for an unknown one.
    #[cbor(n(4), with = "strandline_types::cbor::uuid")]
    pub incarnation: Uuid,
}

impl StopLease {
    /// The reason why this lease cannot be granted now.
    pub fn obstacle(&self, image: &ClusterImage, now_ms: TimestampMs) -> Option<String> {
        let held = image.stop_leases.values().find(|held| {
            held.node != self.node
                && held.expires_ms > now_ms
                && (held.excludes_brokers && self.excludes_brokers
                    || held.excludes_voters && self.excludes_voters)
        })?;
        let node = held.node;
        let minutes = held.expires_ms.abs_diff(now_ms).div_ceil(60_000);
        Some(format!(
            "node {node} has the lease to stop, until it has restarted and is in sync, or for at most {minutes} min; `cluster can-stop {node} --release` ends the lease"
        ))
    }

    /// A request may be repeated, and never weakens the lease that the node has.
    pub(crate) fn grant(
        mut self,
        image: &ClusterImage,
        now_ms: TimestampMs,
    ) -> Result<Vec<RecordExtension>, Refusal> {
        if let Some(obstacle) = self.obstacle(image, now_ms) {
            return Err(Refusal::InvalidRequest(obstacle));
        }
        if let Some(own) = image.stop_lease(self.node)
            && own.expires_ms > now_ms
        {
            self.expires_ms = self.expires_ms.max(own.expires_ms);
            self.excludes_brokers |= own.excludes_brokers;
            self.excludes_voters |= own.excludes_voters;
        }
        let held = image.stop_leases.values();
        let expired = held.filter(|held| held.expires_ms <= now_ms);
        let ends = expired.map(|held| RecordExtension::StopLeaseEnded(held.node));
        Ok(ends.chain([RecordExtension::StopLease(self)]).collect())
    }

    /// A late request must not end a newer lease of the same node.
    pub(crate) fn end(self, image: &ClusterImage) -> Option<RecordExtension> {
        (image.stop_lease(self.node) == Some(self))
            .then_some(RecordExtension::StopLeaseEnded(self.node))
    }
}

impl ClusterImage {
    /// Also returns a lease that has expired.
    #[doc(hidden)]
    pub fn stop_lease(&self, node: BrokerId) -> Option<StopLease> {
        self.stop_leases.get(&node).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterRecord, decode_image, encode_image};

    fn lease(node: i32, roles: &str, expires_ms: i64) -> StopLease {
        StopLease {
            node: BrokerId(node),
            excludes_brokers: roles.contains("broker"),
            excludes_voters: roles.contains("voter"),
            expires_ms,
            incarnation: Uuid::nil(),
        }
    }

    fn is_granted(image: &mut ClusterImage, lease: StopLease, now_ms: i64) -> bool {
        let Ok(records) = lease.grant(image, now_ms) else {
            return false;
        };
        for record in records {
            image.apply_record(ClusterRecord::Extension(record));
        }
        true
    }

    #[test]
    fn one_node_of_a_role_has_a_lease_until_it_expires_also_after_a_snapshot() {
        let mut image = ClusterImage::default();
        assert!(is_granted(&mut image, lease(1, "broker", 100), 0));
        assert!(is_granted(&mut image, lease(1000, "voter", 200), 0));
        let mut image = decode_image(&encode_image(&image)).unwrap();
        assert!(!is_granted(&mut image, lease(2, "broker", 300), 99));
        assert!(!is_granted(&mut image, lease(3, "broker voter", 300), 199));
        assert!(is_granted(&mut image, lease(3, "broker voter", 300), 200));
        assert_eq!(image.stop_leases.len(), 1);
    }

    #[test]
    fn a_second_request_neither_shortens_nor_narrows_a_lease() {
        let mut image = ClusterImage::default();
        let long = lease(1, "broker voter", 500);
        assert!(is_granted(&mut image, long, 0));
        assert!(is_granted(&mut image, lease(1, "broker", 100), 0));
        assert_eq!(image.stop_lease(BrokerId(1)), Some(long));
        let later = lease(1, "broker", 600);
        assert!(is_granted(&mut image, later, 500));
        assert_eq!(image.stop_lease(BrokerId(1)), Some(later));
    }

    #[test]
    fn the_end_of_a_lease_spares_its_renewal() {
        let mut image = ClusterImage::default();
        let first = lease(1, "broker", 100);
        let second = lease(1, "broker", 150);
        assert!(is_granted(&mut image, first, 0) && is_granted(&mut image, second, 50));
        assert_eq!(first.end(&image), None);
        assert!(second.end(&image).is_some());
    }
}
