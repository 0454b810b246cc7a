//! The state of every tiered partition of the cluster, as its leader reports it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Balancer;
use super::report::ReportRequest;
use strandline_remote::status::PartitionTierStatus;

/// The response of `/cluster/tier`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterTierStatus {
    pub partitions: Vec<PartitionTierStatus>,
    /// By topic, the partitions that no leader has reported. `partitions` may have a follower's view of them.
    pub unreported: BTreeMap<String, Vec<i32>>,
    pub warnings: Vec<String>,
    /// The log directories that evict segments.
    #[serde(default)]
    pub evictions: Vec<String>,
}

impl Balancer {
    pub fn own_tier_status(&self) -> Vec<PartitionTierStatus> {
        let tier = self.recovery.as_ref().map(|recovery| &recovery.tier);
        tier.map(|tier| {
            tier.status
                .with_new(&self.partitions.all(), &self.node.quorum.image())
        })
        .unwrap_or_default()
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
        for (broker, report) in self
            .reports_with(&image, &ReportRequest { with_tier: true })
            .await
        {
            let led = report
                .map_err(|error| error.to_string())
                .and_then(|report| {
                    status.evictions.extend(
                        report
                            .evictions
                            .iter()
                            .flatten()
                            .map(|line| format!("broker {broker}, {line}")),
                    );
                    serde_json::from_str::<Vec<_>>(
                        &report.tier.ok_or("the broker runs an older release")?,
                    )
                    .map_err(|error| error.to_string())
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
                if !rows
                    .get(&(topic.name.to_string(), *partition))
                    .is_some_and(|row| row.leads)
                {
                    status
                        .unreported
                        .entry(topic.name.to_string())
                        .or_default()
                        .push(*partition);
                }
            }
        }
        status.partitions = rows.into_values().collect();
        status
    }
}
