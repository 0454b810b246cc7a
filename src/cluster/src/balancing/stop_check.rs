//! Whether a node can stop now: the quorum keeps its majority, and every partition keeps as many
//! in-sync replicas as it needs and its other replicas could give it.
//!
//! The check respects the leases of other nodes, but takes none: see `stop_lease.rs`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::{ClusterImage, StopLease};
use strandline_node::runtime::clock::now_ms;
use strandline_quorum::{MemberProgress, QuorumDescription};
use strandline_types::BrokerId;

use super::stop_lease::needed_lease;
use super::voters::is_reachable;
use super::{Balancer, BalancingError};
use crate::membership::min_isr_of;

/// A voter that lacks more committed entries could not acknowledge the next one at once.
const MAX_VOTER_LAG: i64 = 100;
const NAMED_PARTITIONS: usize = 3;
const POLL: Duration = Duration::from_millis(50);

/// The conditions of a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopRule {
    /// The quorum and the partitions stay available.
    Available,
    /// Every other node is also up and in sync.
    Alone,
}

/// The response of `/cluster/can-stop`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StopVerdict {
    pub node: i32,
    pub can_stop: bool,
    pub obstacles: Vec<String>,
    /// Effects of the stop that no wait would prevent.
    pub warnings: Vec<String>,
    /// This request has taken the lease to stop.
    #[serde(default)]
    #[doc(hidden)]
    pub has_lease: bool,
}

impl StopVerdict {
    pub fn new(node: i32, obstacles: Vec<String>, warnings: Vec<String>) -> Self {
        Self {
            node,
            can_stop: obstacles.is_empty(),
            obstacles,
            warnings,
            has_lease: false,
        }
    }

    #[doc(hidden)]
    pub fn warn_of_no_lease(&mut self, reason: &str) {
        self.warnings.push(format!(
            "no lease was taken, so another node may stop at the same time: {reason}"
        ));
    }
}

impl Balancer {
    /// `None` for a node that the cluster does not know.
    pub async fn check_stop(&self, node: BrokerId, rule: StopRule) -> Option<StopVerdict> {
        Some(self.verdict_and_lease(node, rule).await?.0)
    }

    /// Also returns the lease that the stop needs, if the cluster responds.
    pub(super) async fn verdict_and_lease(
        &self,
        node: BrokerId,
        rule: StopRule,
    ) -> Option<(StopVerdict, Option<StopLease>)> {
        let facts = async {
            let quorum = self.describe_after_heartbeats().await?;
            Ok::<_, BalancingError>((quorum, self.confirmed_image().await?))
        };
        let (quorum, image) = match facts.await {
            Ok(facts) => facts,
            Err(error) => {
                let obstacles = vec![error.to_string()];
                return Some((StopVerdict::new(node.0, obstacles, Vec::new()), None));
            }
        };
        let config = self.node.config();
        let found = evaluate_stop(&image, &quorum, &self.hung_voters(), &config, node, rule)?;
        let lease = needed_lease(&image, &quorum, node, rule);
        let mut obstacles = found.obstacles;
        obstacles.extend(lease.obstacle(&image, now_ms()));
        Some((
            StopVerdict::new(node.0, obstacles, found.warnings),
            Some(lease),
        ))
    }

    /// The controllers whose metadata log hangs. They send heartbeats, but cannot help to commit.
    pub(super) fn hung_voters(&self) -> BTreeSet<i32> {
        let quorum = &self.node.quorum;
        let own = quorum
            .slow_disk()
            .filter(|disk| disk.is_hung)
            .map(|_| self.node.id());
        quorum.hung_controllers().into_keys().chain(own).collect()
    }

    /// Every member that is reachable in the result has sent a heartbeat since the call. So a node
    /// that crashed a moment ago does not count, although the ISR still has it.
    async fn describe_after_heartbeats(&self) -> Result<QuorumDescription, BalancingError> {
        let began = Instant::now();
        loop {
            let waited_ms = i64::try_from(began.elapsed().as_millis()).unwrap_or(i64::MAX);
            let quorum = self.describe_quorum().await?;
            let is_settled = |member: &MemberProgress| {
                !is_reachable(&quorum, member) || member.silent_ms <= Some(waited_ms)
            };
            if members(&quorum).all(is_settled) {
                return Ok(quorum);
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

fn members(quorum: &QuorumDescription) -> impl Iterator<Item = &MemberProgress> {
    quorum.voters.iter().chain(&quorum.observers)
}

fn evaluate_stop(
    image: &ClusterImage,
    quorum: &QuorumDescription,
    hung: &BTreeSet<i32>,
    config: &BrokerConfig,
    node: BrokerId,
    rule: StopRule,
) -> Option<StopVerdict> {
    let is_known = image.brokers.contains_key(&node)
        || image.balancing().is_decommissioned(node)
        || members(quorum).any(|member| member.node_id == node.0);
    if !is_known {
        return None;
    }
    let reachable = members(quorum).filter(|member| is_reachable(quorum, member));
    let reachable = reachable.map(|member| BrokerId(member.node_id));
    let mut check = StopCheck {
        node,
        rule,
        serving: reachable.filter(|id| image.is_active(*id)).collect(),
        obstacles: Vec::new(),
        warnings: Vec::new(),
    };
    check.check_quorum(quorum, hung);
    check.check_partitions(image, config);
    if rule == StopRule::Alone {
        check.check_other_brokers(image);
    }
    Some(StopVerdict::new(node.0, check.obstacles, check.warnings))
}

struct StopCheck {
    node: BrokerId,
    rule: StopRule,
    /// The brokers that are reachable, and neither fenced nor stopping.
    serving: BTreeSet<BrokerId>,
    obstacles: Vec<String>,
    warnings: Vec<String>,
}

impl StopCheck {
    fn check_quorum(&mut self, quorum: &QuorumDescription, hung: &BTreeSet<i32>) {
        let is_current = |voter: &&MemberProgress| {
            is_reachable(quorum, voter)
                && !hung.contains(&voter.node_id)
                && quorum.leaders_end().saturating_sub(voter.log_end_offset) <= MAX_VOTER_LAG
        };
        let others = quorum.voters.iter().filter(|v| v.node_id != self.node.0);
        let (current, missing): (Vec<_>, Vec<_>) = others.partition(is_current);
        let votes = quorum.voters.iter().any(|v| v.node_id == self.node.0);
        let missing_ids = join(missing.iter().map(|voter| voter.node_id));
        if votes && quorum.voters.len() == 1 {
            let warning = "the only controller stops: until its return, no leader is elected and no metadata change";
            self.warnings.push(warning.to_owned());
        } else if votes && current.len() <= quorum.voters.len() / 2 {
            self.obstacles.push(if missing.is_empty() {
                "the metadata quorum would lose its majority: it has two voters; add or remove one".to_owned()
            } else {
                format!("the metadata quorum would lose its majority; voters that are down or behind: {missing_ids}")
            });
        } else if self.rule == StopRule::Alone && !missing.is_empty() {
            self.obstacles
                .push(format!("voters that are down or behind: {missing_ids}"));
        }
    }

    fn check_partitions(&mut self, image: &ClusterImage, config: &BrokerConfig) {
        let mut endangered = PartitionSample::default();
        let mut awaited = BTreeSet::new();
        let mut read_only = PartitionSample::default();
        let mut offline = PartitionSample::default();
        for topic in image.topics() {
            let min_isr = min_isr_of(image, &topic.name, config);
            for (number, state) in &topic.partitions {
                if state.leader.is_none() || !state.isr.contains(&self.node) {
                    continue;
                }
                let others = state.replicas.iter().filter(|id| **id != self.node);
                let is_in_sync =
                    |id: &&BrokerId| state.isr.contains(id) && self.serving.contains(id);
                let possible = others.clone().count();
                let staying = others.clone().filter(is_in_sync).count();
                if staying < min_isr.min(possible) {
                    endangered.add(&topic.name, *number);
                    awaited.extend(others.filter(|id| !is_in_sync(id)));
                } else if possible == 0 {
                    offline.add(&topic.name, *number);
                } else if staying < min_isr {
                    read_only.add(&topic.name, *number);
                }
            }
        }
        let awaited = join(awaited.iter().map(|id: &BrokerId| id.0));
        let shortfall =
            format!("would fall below min.insync.replicas until broker(s) {awaited} are in sync");
        self.obstacles.extend(endangered.describe(&shortfall));
        self.warnings
            .extend(offline.describe("have no other replica, and go offline"));
        let rejecting = "need every replica for min.insync.replicas, and will reject acks=all";
        self.warnings.extend(read_only.describe(rejecting));
    }

    /// Replicas that a reassignment is adding do not count.
    fn check_other_brokers(&mut self, image: &ClusterImage) {
        let mut behind: BTreeSet<_> = image.brokers.keys().copied().collect();
        behind.retain(|id| !self.serving.contains(id));
        for (_, state) in image
            .partitions()
            .filter(|(_, state)| state.leader.is_some())
        {
            let replicas = state.replicas.iter();
            behind.extend(
                replicas
                    .filter(|id| !state.isr.contains(id) && !state.adding_replicas.contains(id)),
            );
        }
        behind.remove(&self.node);
        if !behind.is_empty() {
            let ids = join(behind.iter().map(|id| id.0));
            self.obstacles
                .push(format!("brokers that are down or not in sync: {ids}"));
        }
    }
}

/// A number of partitions, with the names of the first.
#[derive(Default)]
struct PartitionSample {
    count: usize,
    named: Vec<String>,
}

impl PartitionSample {
    fn add(&mut self, topic: &str, number: i32) {
        self.count = self.count.saturating_add(1);
        if self.named.len() < NAMED_PARTITIONS {
            self.named.push(format!("{topic}-{number}"));
        }
    }

    fn describe(&self, state: &str) -> Option<String> {
        let more = if self.count > self.named.len() {
            ", …"
        } else {
            ""
        };
        let named = self.named.join(", ");
        (self.count > 0).then(|| format!("{} partition(s) {state}: {named}{more}", self.count))
    }
}

fn join(ids: impl Iterator<Item = i32>) -> String {
    let ids: Vec<_> = ids.map(|id| id.to_string()).collect();
    ids.join(", ")
}

#[cfg(test)]
mod tests;
