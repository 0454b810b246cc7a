//! The state of every tiered partition of the cluster, as its leader reports it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strandline_remote::status::PartitionTierStatus;
use strandline_replica::peer::PeerError;
use thiserror::Error;

use super::Balancer;
use super::report::ReportRequest;

/// The response of `/cluster/tier`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterTierStatus {
    pub partitions: Vec<PartitionTierStatus>,
    /// By topic, the partitions that no leader has reported. `partitions` may have a follower's
    /// view of them.
    pub unreported: BTreeMap<String, Vec<i32>>,
    pub warnings: Vec<String>,
    /// The log directories that evict segments.
    #[serde(default)]
    pub evictions: Vec<String>,
    #[serde(default)]
    pub scrub: Option<strandline_remote::ScrubCoverage>,
}

/// Why the tiered partitions of a broker are unknown.
#[derive(Debug, Error)]
enum TierReportError {
    #[error(transparent)]
    Request(#[from] PeerError),
    #[error("the broker runs an older release")]
    OlderRelease,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

impl Balancer {
    pub fn own_tier_status(&self) -> Vec<PartitionTierStatus> {
        let Some(recovery) = &self.recovery else {
            return Vec::new();
        };
        let status = &recovery.tier.status;
        status.with_new(&self.partitions.all(), &self.node.quorum.image())
    }

    pub async fn tier_status(&self) -> ClusterTierStatus {
        let mut status = ClusterTierStatus::default();
        let image = self.confirmed_image().await.unwrap_or_else(|error| {
            status.warnings.push(format!(
                "{error}, so the list of partitions may be out of date"
            ));
            self.node.quorum.image()
        });
        let mut rows = self.own_tier_status();
        let request = ReportRequest { with_tier: true };
        for (broker, report) in self.reports_with(&image, &request).await {
            let evictions = report
                .iter()
                .flat_map(|report| report.evictions.iter().flatten());
            let evictions = evictions.map(|line| format!("broker {broker}, {line}"));
            status.evictions.extend(evictions);
            let led = report.map_err(TierReportError::from).and_then(|report| {
                let json = report.tier.ok_or(TierReportError::OlderRelease)?;
                Ok(serde_json::from_str::<Vec<_>>(&json)?)
            });
            match led {
                Ok(led) => rows.extend(led),
                Err(error) => status
                    .warnings
                    .push(format!("broker {broker} sent no report: {error}")),
            }
        }
        let rows: BTreeMap<_, _> = rows
            .into_iter()
            .map(|row: PartitionTierStatus| ((row.topic.clone(), row.partition), row))
            .collect();
        for topic in image.topics().filter(|topic| image.is_tiered(topic.id)) {
            for partition in topic.partitions.keys() {
                let row = rows.get(&(topic.name.to_string(), *partition));
                if !row.is_some_and(|row| row.leads) {
                    let unreported = status.unreported.entry(topic.name.to_string());
                    unreported.or_default().push(*partition);
                }
            }
        }
        if let Some(recovery) = &self.recovery {
            status.scrub = Some(recovery.scrub_coverage().await);
        }
        status.partitions = rows.into_values().collect();
        status
    }
}
