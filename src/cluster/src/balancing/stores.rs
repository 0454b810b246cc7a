//! The object stores of the whole cluster, from each live broker's check, and the outage that each
//! disk can last.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_remote::{OutageTolerance, StoreReport};
use strandline_replica::peer::PeerError;
use strandline_types::BrokerId;

use super::ClusterHealth;

#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterStores {
    /// Empty without tiered storage.
    pub checked: Vec<StoreStatus>,
    pub disks: Vec<OutageTolerance>,
    /// Brokers that have checked no store: they are down, do not respond, or run an older release or level.
    pub unreported: Vec<i32>,
}

#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoreStatus {
    /// The URL and the endpoint.
    pub store: String,
    /// The brokers for which the store works.
    pub working: Vec<i32>,
    pub failing: Vec<StoreFault>,
}

#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoreFault {
    pub broker: i32,
    /// Otherwise only writes fail, or the broker does not use the prefix.
    pub reads_fail: bool,
    pub reason: String,
}

pub(super) type StoreReports = [(BrokerId, Result<StoreReport, PeerError>)];

/// Whether a broker has responded that it does not know the request, as during an upgrade.
pub(super) fn is_unsupported(error: &PeerError) -> bool {
    error.to_string() == PeerError::Unsupported.to_string()
}

impl ClusterStores {
    pub(super) fn of(image: &ClusterImage, reports: &StoreReports) -> Self {
        let mut stores = BTreeMap::<&str, StoreStatus>::new();
        let mut cluster = Self {
            unreported: image.brokers.keys().map(|id| id.0).collect(),
            ..Self::default()
        };
        let mut obstacle = None;
        for (id, report) in reports {
            let Ok(report) = report else {
                obstacle.get_or_insert_with(|| format!("broker {id} has sent no report"));
                continue;
            };
            if let Some(warning) = report.warnings.obstacle(image, None) {
                obstacle.get_or_insert_with(|| warning.to_string());
            }
            cluster.unreported.retain(|other| *other != id.0);
            cluster.disks.extend_from_slice(&report.disks);
            for check in &report.checks {
                let status = stores.entry(&check.store).or_default();
                status.store.clone_from(&check.store);
                match &check.fault {
                    None => status.working.push(id.0),
                    Some(reason) => status.failing.push(StoreFault {
                        broker: id.0,
                        reads_fail: check.reads_fail,
                        reason: reason.clone(),
                    }),
                }
            }
        }
        if let Some(obstacle) = obstacle {
            for disk in &mut cluster.disks {
                disk.note_obstacle(obstacle.clone());
            }
        }
        cluster.checked = stores.into_values().collect();
        cluster
    }

    /// For each store, one problem for its failing reads and one for its other faults.
    pub(super) fn problems(&self, image: &ClusterImage) -> Vec<(ClusterHealth, String)> {
        // No client reads from a store while nothing is uploaded.
        let failed_reads = match image.remote_logs().next() {
            Some(_) => ClusterHealth::Unavailable,
            None => ClusterHealth::Degraded,
        };
        let kinds = [
            (true, failed_reads, "reads from"),
            (false, ClusterHealth::Degraded, "writes to"),
        ];
        let mut problems = Vec::new();
        for status in &self.checked {
            for (reads_fail, health, requests) in kinds {
                let faults = status.failing.iter();
                let faults: Vec<_> = faults.filter(|f| f.reads_fail == reads_fail).collect();
                let Some(first) = faults.first() else {
                    continue;
                };
                let ids: Vec<_> = faults.iter().map(|f| f.broker.to_string()).collect();
                let problem = format!(
                    "{requests} the store {} fail on broker(s) {}: {}",
                    status.store,
                    ids.join(", "),
                    first.reason
                );
                problems.push((health, problem));
            }
        }
        problems
    }
}
