//! The status of the whole cluster, from this broker's image and every live broker's report.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::controller::InternalTopic;
use strandline_metadata::recovery::PointState;
use strandline_metadata::{BrokerImage, ClusterImage};
use strandline_quorum::{QuorumDescription, VoterConnection};
use strandline_remote::{StoreReportRequest, recovery_warning};
use strandline_types::BrokerId;

use super::report::Reports;
use super::stores::{StoreReports, is_unsupported};
use super::{Balancer, ClusterPools, ClusterStores, Operations, voters};
use crate::membership::min_isr_of;

/// The limits of the alerts in `config/prometheus/rules.yml`.
#[doc(hidden)]
pub const MAX_COPY_LAG_MS: i64 = 900_000;
const MAX_MISSED_RESTORE_POINTS: i64 = 3;
const MIN_OVERDUE_MS: i64 = 300_000;

/// The response of `/cluster/status`: the superset of the frozen [`ClusterStatus`] (ADR 72).
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterReport {
    #[serde(flatten)]
    pub status: ClusterStatus,
    /// `None` from a broker of release 0.1.3 or older.
    pub pools: Option<ClusterPools>,
    /// `None` from a broker of an older release.
    pub stores: Option<ClusterStores>,
}

/// The response of `/cluster/status`, without its `pools` and `stores`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    pub cluster_id: Option<String>,
    pub health: ClusterHealth,
    /// The reasons for `health`.
    pub problems: Vec<String>,
    pub brokers: Vec<BrokerStatus>,
    /// `None` without a leader that responds.
    pub quorum: Option<QuorumStatus>,
    pub partitions: u64,
    /// Replicas that a reassignment is still adding do not count.
    pub under_replicated_partitions: u64,
    pub under_min_isr_partitions: u64,
    pub offline_partitions: u64,
    /// Sealed bytes that wait for their upload, and the age of the oldest.
    pub copy_lag_bytes: u64,
    pub copy_lag_ms: i64,
    /// The age of the newest complete restore point; `None` if there is none.
    pub restore_point_age_ms: Option<i64>,
    pub operations: Operations,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterHealth {
    #[default]
    Healthy,
    /// All clients are served, with less redundancy than was asked for.
    Degraded,
    /// Some requests of clients fail.
    Unavailable,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerStatus {
    pub id: i32,
    pub rack: Option<String>,
    /// `up`, `draining`, `stopping` or `down`.
    pub state: String,
    pub replicas: u64,
    pub leaders: u64,
    /// `None` without a report from the broker.
    pub local_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumStatus {
    pub leader: i32,
    pub epoch: i32,
    pub voters: Vec<VoterStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterStatus {
    pub id: i32,
    pub reachable: bool,
}

impl Balancer {
    /// Sends no request to a store that is not known to fail, so a caller may poll.
    pub async fn status(&self) -> ClusterStatus {
        self.report_with(StoreReportRequest::WITH_RECHECKS)
            .await
            .status
    }

    #[doc(hidden)]
    pub async fn cluster_report(&self) -> ClusterReport {
        self.report_with(StoreReportRequest::WITH_CHECKS).await
    }

    async fn report_with(&self, request: StoreReportRequest) -> ClusterReport {
        let image = self.node.quorum.image();
        let (quorum, reports, store_reports) = tokio::join!(
            self.node.quorum.describe(),
            self.reports(&image),
            request.send_to_all(&self.connections, &image)
        );
        let mut status = ClusterStatus {
            cluster_id: image.cluster_id.clone(),
            operations: Operations::of(&image, quorum.as_ref()),
            ..ClusterStatus::default()
        };
        if self.node.quorum.is_left_behind() {
            let problem = format!(
                "this status is out of date, because the metadata log of broker {} hangs; ask another broker",
                self.node.id()
            );
            status.note(ClusterHealth::Degraded, problem);
        } else {
            status.add_quorum(quorum.as_ref(), &self.hung_voters());
            if quorum.is_none() {
                status.add_missing_voters(&self.node.quorum.voter_connections());
            }
        }
        status.add_hung_controllers(&self.node.quorum.hung_controllers(), &reports);
        status.add_brokers(&image, &reports);
        status.add_partitions(&image, &self.node.config(), &reports);
        let stores = ClusterStores::of(&image, &store_reports);
        for (health, problem) in stores.problems(&image) {
            status.note(health, problem);
        }
        status.add_unchecked_stores(&reports, &store_reports);
        let state = &image.recovery().state;
        if state.scrub.faults > 0 {
            status.note(
                ClusterHealth::Degraded,
                format!(
                    "the scrub has found {} faulty object(s); see `strandline tier scrub --repair`",
                    state.scrub.faults
                ),
            );
        }
        if let Some(problem) = recovery_warning(&image).filter(|_| state.superseded_by.is_some()) {
            status.note(ClusterHealth::Unavailable, problem);
        }
        for topic in InternalTopic::of(&image) {
            if let Some(problem) = topic.shortfall(&image, &self.node.config()) {
                status.note(ClusterHealth::Degraded, problem);
            }
        }
        if let Some(recovery) = &self.recovery {
            let age_ms = recovery.age_ms();
            let newest = image.recovery().newest(PointState::Complete);
            status.restore_point_age_ms = newest.map(|_| age_ms);
            let max_age_ms = |ms: i64| {
                ms.saturating_mul(MAX_MISSED_RESTORE_POINTS)
                    .max(MIN_OVERDUE_MS)
            };
            if recovery
                .interval_ms()
                .is_some_and(|ms| age_ms > max_age_ms(ms))
            {
                let problem = format!("no complete restore point for {} s", age_ms / 1000);
                status.note(ClusterHealth::Degraded, problem);
            }
        }
        ClusterReport {
            status,
            pools: Some(ClusterPools::of(&image, &reports)),
            stores: Some(stores),
        }
    }
}

impl ClusterStatus {
    fn note(&mut self, health: ClusterHealth, problem: String) {
        self.health = self.health.max(health);
        self.problems.push(problem);
    }

    /// Without a leader, only this broker's own connections tell which voters are down.
    fn add_missing_voters(&mut self, voters: &[VoterConnection]) {
        for voter in voters.iter().filter(|voter| voter.failure.is_some()) {
            let problem = format!("voter {} is unreachable", voter.node_id);
            self.note(ClusterHealth::Unavailable, problem);
        }
    }

    fn add_quorum(&mut self, quorum: Option<&QuorumDescription>, hung: &BTreeSet<i32>) {
        let Some(quorum) = quorum else {
            let problem = "the metadata quorum has no leader, so this status may be out of date";
            return self.note(ClusterHealth::Unavailable, problem.to_owned());
        };
        let voters = quorum.voters.iter().map(|voter| VoterStatus {
            id: voter.node_id,
            reachable: voters::is_reachable(quorum, voter),
        });
        let mut voters: Vec<_> = voters.collect();
        voters.sort_by_key(|voter| voter.id);
        let unreachable: Vec<_> = voters.iter().filter(|voter| !voter.reachable).collect();
        let working = voters
            .iter()
            .filter(|voter| voter.reachable && !hung.contains(&voter.id));
        let has_majority = working.count() > voters.len() / 2;
        if !has_majority && voters.iter().any(|voter| hung.contains(&voter.id)) {
            let problem = "no majority of the controllers can write its metadata log";
            self.note(ClusterHealth::Unavailable, problem.to_owned());
        }
        let health = if has_majority {
            ClusterHealth::Degraded
        } else {
            ClusterHealth::Unavailable
        };
        for voter in unreachable {
            self.note(health, format!("voter {} is unreachable", voter.id));
        }
        self.quorum = Some(QuorumStatus {
            leader: quorum.leader,
            epoch: quorum.epoch,
            voters,
        });
    }

    /// A controller that is also a broker names its directory in its report.
    fn add_hung_controllers(&mut self, hung: &BTreeMap<i32, String>, reports: &Reports) {
        for (id, directory) in hung {
            if !reports.get(&BrokerId(*id)).is_some_and(Result::is_ok) {
                let problem = format!("controller {id} has the hung log directory {directory}");
                self.note(ClusterHealth::Degraded, problem);
            }
        }
    }

    fn add_brokers(&mut self, image: &ClusterImage, reports: &Reports) {
        let mut replicas = BTreeMap::<_, u64>::new();
        let mut leaders = BTreeMap::<_, u64>::new();
        for (_, state) in image.partitions() {
            for id in &state.replicas {
                *replicas.entry(*id).or_default() += 1;
            }
            if let Some(id) = state.leader {
                *leaders.entry(id).or_default() += 1;
            }
        }
        for (id, broker) in &image.brokers {
            let report = match reports.get(id) {
                Some(Ok(report)) => Some(report),
                Some(Err(error)) => {
                    let problem = format!("broker {id} sent no report: {error}");
                    self.note(ClusterHealth::Degraded, problem);
                    None
                }
                None => {
                    self.note(ClusterHealth::Degraded, format!("broker {id} is down"));
                    None
                }
            };
            if let Some(report) = report {
                // The image is from before the reports, and may have the ISRs of the previous process.
                if report
                    .broker_epoch
                    .is_some_and(|epoch| epoch != broker.epoch)
                {
                    let problem = format!("broker {id} has just restarted, and may not be in sync");
                    self.note(ClusterHealth::Degraded, problem);
                }
                for (health, problem) in report.problems_with_health() {
                    self.note(health, format!("broker {id} {problem}"));
                }
                self.copy_lag_bytes = self.copy_lag_bytes.saturating_add(report.copy_lag_bytes);
                self.copy_lag_ms = self.copy_lag_ms.max(report.copy_lag_ms);
            }
            let sizes = report.map(|report| report.replicas.iter().map(|(_, bytes)| *bytes));
            self.brokers.push(BrokerStatus {
                id: id.0,
                rack: broker.rack.clone(),
                state: state_of(image, broker).to_owned(),
                replicas: replicas.get(id).copied().unwrap_or(0),
                leaders: leaders.get(id).copied().unwrap_or(0),
                local_bytes: sizes.map(|sizes| sizes.fold(0, u64::saturating_add)),
                free_bytes: report.map(|report| report.free_bytes),
            });
        }
        if self.copy_lag_ms > MAX_COPY_LAG_MS {
            let problem = format!("uploads are {} s behind", self.copy_lag_ms / 1000);
            self.note(ClusterHealth::Degraded, problem);
        }
    }

    /// A broker without any report has its problem already. An upgrade must not look like a fault.
    fn add_unchecked_stores(&mut self, reports: &Reports, store_reports: &StoreReports) {
        for (id, report) in store_reports {
            if let Err(error) = report
                && !is_unsupported(error)
                && reports.get(id).is_some_and(Result::is_ok)
            {
                let problem = format!("broker {id} sent no report on its stores: {error}");
                self.note(ClusterHealth::Degraded, problem);
            }
        }
    }

    fn add_partitions(&mut self, image: &ClusterImage, config: &BrokerConfig, reports: &Reports) {
        for topic in image.topics() {
            let min_isr = min_isr_of(image, &topic.name, config);
            for state in topic.partitions.values() {
                let replicas = state.replicas.iter();
                let settled = replicas
                    .filter(|r| !state.adding_replicas.contains(r))
                    .count();
                self.partitions += 1;
                let Some(leader) = state.leader else {
                    self.offline_partitions += 1;
                    continue;
                };
                self.under_replicated_partitions += u64::from(state.isr.len() < settled);
                // Eligible replicas exist only below the controller's minimum, which stops commits too.
                let awaits_eligible = !state.eligible_leader_replicas.is_empty()
                    && !matches!(reports.get(&leader), Some(Ok(report)) if report.ignores_eligible_replicas());
                let is_below = state.isr.len() < min_isr.min(settled) || awaits_eligible;
                self.under_min_isr_partitions += u64::from(is_below);
            }
        }
        for (count, health, state) in [
            (
                self.offline_partitions,
                ClusterHealth::Unavailable,
                "have no leader",
            ),
            (
                self.under_min_isr_partitions,
                ClusterHealth::Unavailable,
                "are below min.insync.replicas",
            ),
            (
                self.under_replicated_partitions,
                ClusterHealth::Degraded,
                "are under-replicated",
            ),
        ] {
            if count > 0 {
                self.note(health, format!("{count} partition(s) {state}"));
            }
        }
    }
}

fn state_of(image: &ClusterImage, broker: &BrokerImage) -> &'static str {
    if broker.fenced {
        "down"
    } else if broker.in_controlled_shutdown {
        "stopping"
    } else if image.balancing().is_draining(broker.id) {
        "draining"
    } else {
        "up"
    }
}

#[cfg(test)]
mod tests {
    use strandline_metadata::{MetadataRecord, PartitionImage};
    use strandline_types::{BrokerEpoch, TopicId};
    use uuid::Uuid;

    use super::*;
    use crate::balancing::report::BrokerReport;

    #[test]
    fn the_report_of_a_newer_process_does_not_confirm_the_registered_one() {
        let mut image = ClusterImage::default();
        let broker = BrokerImage {
            id: BrokerId(1),
            incarnation: Uuid::nil(),
            epoch: BrokerEpoch(5),
            rack: None,
            listeners: Vec::new(),
            log_dirs: Vec::new(),
            fenced: false,
            in_controlled_shutdown: false,
        };
        image.brokers.insert(broker.id, broker);
        for (epoch, health) in [
            (None, ClusterHealth::Healthy),
            (Some(5), ClusterHealth::Healthy),
            (Some(9), ClusterHealth::Degraded),
        ] {
            let report = BrokerReport {
                broker_epoch: epoch.map(BrokerEpoch),
                ..BrokerReport::default()
            };
            let mut status = ClusterStatus::default();
            status.add_brokers(&image, &Reports::from([(BrokerId(1), Ok(report))]));
            assert_eq!(status.health, health, "{epoch:?}");
        }
    }

    #[test]
    fn an_eligible_replica_stops_only_a_leader_that_waits_for_it() {
        let topic_id = TopicId(Uuid::from_u128(1));
        let mut image = ClusterImage::default();
        image.apply(MetadataRecord::Topic {
            id: topic_id,
            name: "t".into(),
        });
        image.apply(MetadataRecord::Partition {
            topic_id,
            partition: 0,
            state: PartitionImage {
                replicas: vec![BrokerId(1), BrokerId(2)],
                isr: vec![BrokerId(1)],
                eligible_leader_replicas: vec![BrokerId(2)],
                leader: Some(BrokerId(1)),
                ..PartitionImage::default()
            },
        });
        let (old, new) = (None, Some(Vec::new()));
        for (outages, min_isr, below, health) in [
            (&new, 1, 1, ClusterHealth::Unavailable),
            (&old, 1, 0, ClusterHealth::Degraded),
            (&old, 2, 1, ClusterHealth::Unavailable),
        ] {
            let report = BrokerReport {
                outages: outages.clone(),
                ..BrokerReport::default()
            };
            let reports = Reports::from([(BrokerId(1), Ok(report))]);
            let mut config = BrokerConfig::default();
            config
                .file
                .insert("min.insync.replicas".into(), min_isr.to_string());
            let mut status = ClusterStatus::default();
            status.add_partitions(&image, &config, &reports);
            assert_eq!(
                (status.under_min_isr_partitions, status.health),
                (below, health),
                "{outages:?}, {min_isr}"
            );
        }
    }
}
