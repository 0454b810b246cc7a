//! The stores as one broker sees them: whether each works now, the reasons to distrust them, and
//! how long an outage its disks can last.
//!
//! The store client keeps each store's health, which changes only with requests. So a report for an
//! operator first reads one byte from each store.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use minicbor::{Decode, Encode};
use strandline_metadata::ClusterImage;
use strandline_metadata::recovery::Pins;
use strandline_node::Node;
use strandline_replica::BrokerConnections;
use strandline_replica::partition::PartitionManager;
use strandline_replica::peer::{PeerError, PeerRequest};
use strandline_tiering::machine::StoreWarnings;
use strandline_tiering::remote_copies::{ReadFault, read_one_byte};
use strandline_tiering::restore_point::ObjectError;
use strandline_tiering::store::{Caller, Failing, Failure, RemoteStore, StoreHealth};
use strandline_types::{BrokerId, ObjectKey, ObjectName, parse_bundle_key};

use crate::{OutageTolerance, Tier};

/// Longer than the store client waits before it counts a request as hung.
const READ_TIMEOUT: Duration = Duration::from_millis(3500);
const CHECK_DEADLINE: Duration = Duration::from_secs(5);
/// Of a report that waits for no store.
const DEADLINE: Duration = Duration::from_secs(2);
/// Fewer failed attempts in a row are normal for a store.
const MIN_FAILURES: u32 = 3;

#[doc(hidden)]
#[derive(Encode, Decode)]
pub struct StoreReportRequest {
    #[n(0)]
    checks: Checks,
}

/// The stores to which a broker sends a request for its report.
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
enum Checks {
    /// [`StoreReport::checks`] stays empty.
    #[n(0)]
    Omitted,
    /// The health alone speaks for the other stores.
    #[n(1)]
    Failing,
    #[n(2)]
    All,
}

impl PeerRequest for StoreReportRequest {
    const KIND: u16 = 13;
    type Response = StoreReport;
}

/// Empty from a broker without tiered storage.
#[doc(hidden)]
#[derive(Debug, Default, Encode, Decode)]
pub struct StoreReport {
    #[n(0)]
    pub checks: Vec<StoreCheck>,
    #[n(1)]
    pub disks: Vec<OutageTolerance>,
    #[n(2)]
    pub warnings: StoreWarnings,
}

#[doc(hidden)]
#[derive(Debug, Encode, Decode)]
pub struct StoreCheck {
    /// The URL and the endpoint.
    #[n(0)]
    pub store: String,
    /// `None` if the store works.
    #[n(1)]
    pub fault: Option<String>,
    #[n(2)]
    pub reads_fail: bool,
}

impl StoreReportRequest {
    /// For an operator: each broker sends a request to each store.
    pub const WITH_CHECKS: Self = Self {
        checks: Checks::All,
    };
    /// For a page that refreshes itself: only a store whose reads have failed gets a request.
    pub const WITH_RECHECKS: Self = Self {
        checks: Checks::Failing,
    };
    pub(crate) const WITHOUT_CHECKS: Self = Self {
        checks: Checks::Omitted,
    };

    pub async fn serve(
        self,
        node: &Node,
        partitions: &PartitionManager,
        tier: Option<&Arc<Tier>>,
    ) -> Result<StoreReport, Infallible> {
        let Some(tier) = tier else {
            return Ok(StoreReport::default());
        };
        let image = node.quorum.image();
        let stores = tier.store.all().filter(|_| self.checks != Checks::Omitted);
        let checks: Vec<_> = stores
            .map(|(id, store)| tier.check_store(node, id, store, self.checks))
            .collect();
        Ok(StoreReport {
            checks: join_all(checks).await,
            disks: tier.outage_tolerances(node, partitions),
            warnings: tier.store_warnings(&image),
        })
    }

    /// Asks every live broker, also this one.
    pub async fn send_to_all(
        &self,
        peers: &BrokerConnections,
        image: &ClusterImage,
    ) -> Vec<(BrokerId, Result<StoreReport, PeerError>)> {
        let deadline = if self.checks == Checks::Omitted {
            DEADLINE
        } else {
            CHECK_DEADLINE
        };
        let ids: Vec<_> = image.live_brokers().map(|broker| broker.id).collect();
        let requests = ids
            .into_iter()
            .map(|id| async move { (id, peers.request(id, self, deadline).await) });
        join_all(requests).await
    }
}

fn is_lasting(failing: &Failing) -> bool {
    failing.failures >= MIN_FAILURES || matches!(failing.last, Failure::Hung | Failure::Denied)
}

fn lasting_read_failure(store: &RemoteStore) -> Option<Failure> {
    let failing = store.health().failing_reads.filter(is_lasting)?;
    Some(failing.last)
}

fn write_fault(health: &StoreHealth) -> Option<String> {
    let failing = health.failing_writes.filter(is_lasting)?;
    let seconds = failing.since.elapsed().as_secs();
    Some(format!("the store {} (for {seconds} s)", failing.last))
}

/// Whether an object should exist. A read that races with retention or a merge misses one that should not.
fn is_needed(image: &ClusterImage, pins: &Pins<'_>, store_id: Option<&str>, key: &str) -> bool {
    let Some(parsed) = ObjectKey::parse(key) else {
        return parse_bundle_key(key).is_none_or(|id| image.bundle(id).is_some());
    };
    let partition = parsed.partition;
    let object = ObjectName {
        store: store_id.map(str::to_owned),
        key: key.to_owned(),
    };
    let is_held = image
        .remote_log(partition)
        .is_some_and(|log| log.holds(&parsed));
    (is_held && image.partition(partition).is_some())
        || pins.holds_object(partition.topic_id, &object)
}

impl Tier {
    /// Whether reads keep failing or hang in the store that uploads go to.
    pub(crate) fn reads_fail(&self) -> bool {
        let store = self.store.named(self.uploader.store_id.as_deref());
        store.and_then(lasting_read_failure).is_some()
    }

    /// Of all stores, because a segment may lie in any of them.
    pub(crate) fn store_warnings(&self, image: &ClusterImage) -> StoreWarnings {
        let mut warnings = StoreWarnings {
            has_faulty_object: self.eviction.has_faulty_copies(),
            ..StoreWarnings::default()
        };
        for (id, store) in self.store.all() {
            let health = store.health();
            warnings.has_faulty_object |= health.lacks_bucket;
            if !health.missing_keys.is_empty() {
                let pins = Pins::of(image);
                let mut missing = health.missing_keys.iter();
                warnings.has_faulty_object |= missing.any(|key| is_needed(image, &pins, id, key));
            }
            warnings.has_denied |= health.has_denied;
            warnings.has_other_owner |= store.is_refused();
        }
        warnings
    }

    /// The reason why reads from a store fail.
    async fn test_reads(
        &self,
        node: &Node,
        id: Option<&str>,
        store: &RemoteStore,
    ) -> Option<String> {
        let reading = self.spawn(Caller::Consumer.scope({
            let store = store.clone();
            let id = id.map(str::to_owned);
            let image = node.quorum.image();
            async move { read_one_byte(&store, id.as_deref(), &image).await }
        }));
        match tokio::time::timeout(READ_TIMEOUT, reading).await {
            Ok(Ok(Ok(()))) => None,
            Ok(Ok(Err(ReadFault::Object(ObjectError::Missing(object))))) => {
                let image = node.quorum.image();
                is_needed(&image, &Pins::of(&image), id, &object.key)
                    .then(|| ObjectError::Missing(object).to_string())
            }
            Ok(Ok(Err(error))) => Some(error.to_string()),
            Ok(Err(_)) => Some("the broker is stopping".to_owned()),
            Err(_) => {
                let failure = lasting_read_failure(store).unwrap_or(Failure::Hung);
                Some(format!("the store {failure}"))
            }
        }
    }

    /// The error with which consumers keep failing on a segment in this store.
    fn failing_read_in(&self, image: &ClusterImage, id: Option<&str>) -> Option<String> {
        let lasting = self.failing_reads.lock().lasting(Instant::now());
        lasting.into_iter().find_map(|(partition, offset, error)| {
            image.partition(partition)?;
            let mut entries = image.remote_log(partition)?.readable();
            let entry = entries.find(|entry| offset < entry.end_offset)?;
            let mut extents = entry.extents();
            let is_here = extents.any(|(extent, _)| extent.store.as_deref() == id);
            is_here.then(|| error.to_string())
        })
    }

    async fn check_store(
        &self,
        node: &Node,
        id: Option<&str>,
        store: &RemoteStore,
        checks: Checks,
    ) -> StoreCheck {
        let read_fault = if checks == Checks::All || lasting_read_failure(store).is_some() {
            self.test_reads(node, id, store).await
        } else {
            None
        };
        let image = node.quorum.image();
        let read_fault = read_fault.or_else(|| self.failing_read_in(&image, id));
        let read_fault = read_fault.or_else(|| {
            let failure = store.failure_of_objects()?;
            Some(format!("the store {failure} for some objects"))
        });
        let obstacle = || {
            let is_intended = image.recovery().is_read_only();
            let reason = store.obstacle().filter(|_| !is_intended)?;
            Some(format!("nothing is uploaded or deleted, because {reason}"))
        };
        StoreCheck {
            store: store.place().to_owned(),
            reads_fail: read_fault.is_some(),
            fault: read_fault
                .or_else(|| write_fault(&store.health()))
                .or_else(obstacle),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_that_times_out_after_the_check_is_no_fault_of_the_writes() {
        let hung = Some(Failing {
            since: Instant::now(),
            failures: 1,
            last: Failure::Hung,
        });
        let mut health = StoreHealth {
            failing_reads: hung,
            ..StoreHealth::default()
        };
        assert_eq!(write_fault(&health), None);
        health.failing_writes = hung;
        let fault = write_fault(&health).unwrap();
        assert!(fault.starts_with("the store does not respond"), "{fault}");
    }
}
