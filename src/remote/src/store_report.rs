//! The stores as one broker sees them: whether each works now, the reasons to distrust them, and
//! how long an outage its disks can last.
//!
//! The store client keeps each store's health, which changes only with requests. So a report for an
//! operator first reads one byte from each store.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minicbor::{Decode, Encode};
use strandline_metadata::ClusterImage;
use strandline_node::Node;
use strandline_replica::BrokerConnections;
use strandline_replica::partition::PartitionManager;
use strandline_replica::peer::{PeerError, PeerRequest};
use strandline_tiering::machine::StoreWarnings;
use strandline_tiering::remote_copies::read_one_byte;
use strandline_tiering::store::{Caller, Failing, Failure, RemoteStore};
use strandline_types::BrokerId;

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
    /// Also asks for [`StoreReport::checks`].
    #[n(0)]
    with_checks: bool,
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
    pub const WITH_CHECKS: Self = Self { with_checks: true };
    pub(crate) const WITHOUT_CHECKS: Self = Self { with_checks: false };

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
        let stores = tier.store.all().filter(|_| self.with_checks);
        let checks: Vec<_> = stores
            .map(|(id, store)| tier.check_store(id, store, &image))
            .collect();
        Ok(StoreReport {
            checks: join_all(checks).await,
            disks: tier.outage_tolerances(node, partitions),
            warnings: tier.store_warnings(),
        })
    }

    /// Asks every live broker, also this one.
    pub async fn send_to_all(
        &self,
        peers: &BrokerConnections,
        image: &ClusterImage,
    ) -> Vec<(BrokerId, Result<StoreReport, PeerError>)> {
        let deadline = if self.with_checks {
            CHECK_DEADLINE
        } else {
            DEADLINE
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

impl Tier {
    /// Whether reads keep failing or hang in the store that uploads go to.
    pub(crate) fn reads_fail(&self) -> bool {
        let store = self.store.named(self.uploader.store_id.as_deref());
        let failing = store.and_then(|store| store.health().failing_reads);
        failing.as_ref().is_some_and(is_lasting)
    }

    /// Of all stores, because a segment may lie in any of them.
    pub(crate) fn store_warnings(&self) -> StoreWarnings {
        let mut warnings = StoreWarnings {
            has_faulty_object: self.eviction.has_faulty_copies(),
            ..StoreWarnings::default()
        };
        for (_, store) in self.store.all() {
            let health = store.health();
            warnings.has_faulty_object |= health.has_missed_object;
            warnings.has_denied |= health.has_denied;
            warnings.has_other_owner |= store.is_refused();
        }
        warnings
    }

    async fn check_store(
        &self,
        id: Option<&str>,
        store: &RemoteStore,
        image: &Arc<ClusterImage>,
    ) -> StoreCheck {
        let reading = self.spawn(Caller::Consumer.scope({
            let store = store.clone();
            let id = id.map(str::to_owned);
            let image = image.clone();
            async move { read_one_byte(&store, id.as_deref(), &image).await }
        }));
        let read = tokio::time::timeout(READ_TIMEOUT, reading).await;
        let health = store.health();
        let read_fault = match read {
            Ok(Ok(Ok(()))) => None,
            Ok(Ok(Err(error))) => Some(error.to_string()),
            Ok(Err(_)) => Some("the broker is stopping".to_owned()),
            Err(_) => {
                let failure = health.failing_reads.map_or(Failure::Hung, |f| f.last);
                Some(format!("the store {failure}"))
            }
        };
        let other_fault = || {
            let failing = health.failing.filter(is_lasting)?;
            let seconds = failing.since.elapsed().as_secs();
            Some(format!("the store {} (for {seconds} s)", failing.last))
        };
        let obstacle = || {
            let is_intended = image.recovery().is_read_only();
            let reason = store.obstacle().filter(|_| !is_intended)?;
            Some(format!("nothing is uploaded or deleted, because {reason}"))
        };
        StoreCheck {
            store: store.place().to_owned(),
            reads_fail: read_fault.is_some(),
            fault: read_fault.or_else(other_fault).or_else(obstacle),
        }
    }
}
