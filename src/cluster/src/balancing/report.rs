//! The figures that only each broker knows.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::time::Duration;

use futures::future::{Ready, join_all, ready};
use minicbor::{Decode, Encode};
use strandline_metadata::ClusterImage;
use strandline_metadata::balancing::Layout;
use strandline_replica::peer::{PeerError, PeerRequest};
use strandline_types::{BrokerEpoch, BrokerId, TopicIdPartition};

use super::{Balancer, ClusterHealth, FullPool};

const TIMEOUT: Duration = Duration::from_secs(5);
/// A plan fills at most this percentage of a broker's free space.
const FILLED_PERCENT: u64 = 80;

#[derive(Encode, Decode)]
#[cbor(transparent)]
pub struct ReportRequest {
    /// Also asks for [`BrokerReport::tier`].
    #[n(0)]
    pub(super) with_tier: bool,
}

impl PeerRequest for ReportRequest {
    const KIND: u16 = 2;
    type Response = BrokerReport;
}

impl ReportRequest {
    pub fn serve(&self, balancer: &Balancer) -> Ready<Result<BrokerReport, Infallible>> {
        ready(Ok(balancer.own_report(self)))
    }
}

#[derive(Clone, Debug, Default, Encode, Decode)]
#[non_exhaustive]
pub struct BrokerReport {
    /// The local bytes of each replica.
    #[n(0)]
    pub replicas: Vec<(TopicIdPartition, u64)>,
    /// The free space of the usable log directory with the most, because directories may share a
    /// file system.
    #[n(1)]
    pub free_bytes: u64,
    /// Sealed bytes that wait for their upload, in the partitions that the broker leads.
    #[n(2)]
    pub copy_lag_bytes: u64,
    #[n(3)]
    pub copy_lag_ms: i64,
    /// Faults that the metadata do not show; `None` from a release before level 4.
    #[n(4)]
    pub problems: Option<Vec<String>>,
    /// The JSON of `/tier/status` for the partitions that the broker leads, if it was requested.
    #[n(5)]
    pub tier: Option<String>,
    /// The log directories that evict segments.
    #[n(6)]
    pub evictions: Option<Vec<String>>,
    /// `None` from release 0.1.3 or older, which also skips this field when it reads a report.
    #[n(7)]
    pub(super) full_pools: Option<Vec<FullPool>>,
    /// The indexes of the problems that make requests of clients fail. `None` as above.
    #[n(8)]
    pub(super) outages: Option<Vec<u32>>,
    /// Of the process that reports. `None` as above.
    #[n(9)]
    pub(super) broker_epoch: Option<BrokerEpoch>,
}

impl BrokerReport {
    /// Up to release 0.1.3, a leader commits by its own minimum ISR alone.
    pub(super) fn ignores_eligible_replicas(&self) -> bool {
        self.outages.is_none()
    }

    /// Each problem, with its effect on the cluster's health.
    pub(super) fn problems_with_health(&self) -> impl Iterator<Item = (ClusterHealth, &String)> {
        (0..)
            .zip(self.problems.iter().flatten())
            .map(|(index, problem)| {
                if self.outages.iter().flatten().any(|outage| *outage == index) {
                    (ClusterHealth::Unavailable, problem)
                } else {
                    (ClusterHealth::Degraded, problem)
                }
            })
    }
}

/// Each live broker's report, or the reason why there is none.
pub(super) type Reports = BTreeMap<BrokerId, Result<BrokerReport, PeerError>>;

impl Balancer {
    pub(super) async fn reports(&self, image: &ClusterImage) -> Reports {
        self.reports_with(image, &ReportRequest { with_tier: false })
            .await
    }

    pub(super) async fn reports_with(
        &self,
        image: &ClusterImage,
        request: &ReportRequest,
    ) -> Reports {
        let requests = image.live_brokers().map(|broker| async {
            let report = self.connections.request(broker.id, request, TIMEOUT).await;
            (broker.id, report)
        });
        join_all(requests).await.into_iter().collect()
    }

    /// Also returns the indexes of the outages.
    fn own_problems(&self) -> (Vec<String>, Vec<u32>) {
        let log_dirs = &self.partitions.log_dirs;
        let corrupt = log_dirs.health.corrupt.all();
        let corrupt = corrupt.keys().next().map(|first| {
            format!(
                "has {} corrupt segment(s), such as {}",
                corrupt.len(),
                first.display()
            )
        });
        let absent = log_dirs.absent.iter().map(|dir| ("failed", &dir.path));
        let unusable = log_dirs.dirs.iter().enumerate().filter_map(|(index, dir)| {
            if log_dirs.is_failed(index) {
                Some(("failed", &dir.path))
            } else {
                let is_full = log_dirs.health.is_full(index);
                is_full.then_some(("full", &dir.path))
            }
        });
        let hung = log_dirs.hung_paths(&self.node);
        let slow = log_dirs.slow_paths(&self.node);
        let directories = absent
            .chain(unusable)
            .chain(hung.iter().map(|path| ("hung", path)))
            .chain(slow.iter().map(|path| ("slow", path)))
            .map(|(state, path)| format!("has the {state} log directory {}", path.display()));
        let journals = log_dirs.health.corrupt_journals();
        let journal = journals.first().map(|first| {
            format!(
                "may have lost acknowledged records in the corrupt flush journal {}",
                first.display()
            )
        });
        let waiting = self.partitions.all().into_iter();
        let waiting: Vec<_> = waiting
            .filter_map(|partition| Some((partition.awaited_replicas()?, partition)))
            .collect();
        let waiting = waiting.first().map(|(awaited, first)| {
            let awaited: Vec<_> = awaited.iter().map(|id| id.0.to_string()).collect();
            format!(
                "does not serve {} partition(s) after a corrupt flush journal; {} waits for its replica(s) on broker(s) {}",
                waiting.len(),
                first.topic_partition,
                awaited.join(", ")
            )
        });
        let mut problems: Vec<_> = directories.chain(corrupt).chain(journal).collect();
        let outages = waiting.iter().map(|_| problems.len() as u32).collect();
        problems.extend(waiting);
        (problems, outages)
    }

    fn own_full_pools(&self) -> Option<Vec<FullPool>> {
        let pools = self.node.pools()?;
        let full = pools.iter().filter(|pool| pool.is_full);
        let full = full.map(|pool| FullPool::of(self.node.id(), pool));
        Some(full.collect())
    }

    fn own_report(&self, request: &ReportRequest) -> BrokerReport {
        let replicas = self.partitions.all().into_iter();
        let log_dirs = self.partitions.log_dirs.usable();
        let free_bytes = log_dirs.map(|(_, dir)| dir.space.available_bytes()).max();
        let (problems, outages) = self.own_problems();
        let mut report = BrokerReport {
            replicas: replicas.map(|p| (p.id(), p.view().local_bytes())).collect(),
            free_bytes: free_bytes.unwrap_or(0),
            problems: Some(problems),
            outages: Some(outages),
            broker_epoch: Some(self.node.broker_epoch()),
            evictions: self.recovery.as_ref().map(|r| r.tier.eviction.lines()),
            full_pools: self.own_full_pools(),
            ..BrokerReport::default()
        };
        if request.with_tier {
            let mut led = self.own_tier_status();
            led.retain(|status| status.leads);
            report.tier = serde_json::to_string(&led).ok();
        }
        let tiered = self.recovery.iter().flat_map(|r| r.tier.status.all());
        for partition in tiered.filter(|partition| partition.leads) {
            report.copy_lag_bytes = report
                .copy_lag_bytes
                .saturating_add(partition.copy_lag_bytes);
            report.copy_lag_ms = report.copy_lag_ms.max(partition.copy_lag_ms);
        }
        report
    }
}

/// A partition has the size of its largest replica.
pub(super) fn layout(image: &ClusterImage, reports: &Reports) -> Layout {
    let mut free_bytes = BTreeMap::new();
    let mut sizes = HashMap::new();
    for (broker, report) in reports {
        let Ok(report) = report else { continue };
        free_bytes.insert(
            *broker,
            (report.free_bytes / 100).saturating_mul(FILLED_PERCENT),
        );
        for (partition, bytes) in &report.replicas {
            let size: &mut u64 = sizes.entry(*partition).or_default();
            *size = (*size).max(*bytes);
        }
    }
    Layout::of(image, &free_bytes, &sizes)
}
