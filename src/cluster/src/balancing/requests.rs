//! An operator's requests: start, cancel or preview a decommission or a balance.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_metadata::balancing::{BrokerRole, Goal, Layout, PlannedMove, plan};
use strandline_metadata::controller::{BalancingCommand, Command, decide};
use strandline_metadata::features::{LEVEL_3, STRANDLINE_VERSION};
use strandline_quorum::{QuorumDescription, SubmitError, VoterChangeError};
use strandline_types::BrokerId;
use thiserror::Error;

use super::{Balancer, report, voters};

const CONFIRM_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug, Error)]
pub enum BalancingError {
    #[error(
        "this needs {STRANDLINE_VERSION} {LEVEL_3}: kafka-features upgrade --feature {STRANDLINE_VERSION}={LEVEL_3}"
    )]
    LevelTooLow,
    /// The quorum needs the broker's vote.
    #[error("{0}")]
    Quorum(String),
    #[error("the metadata quorum has no leader that responds")]
    NoController,
    #[error("the vote was not removed: {0}")]
    Voter(#[from] VoterChangeError),
    #[error(transparent)]
    Commit(#[from] SubmitError),
    #[error(
        "{0}. The request may still take effect: check `strandline cluster status`, and use --cancel to withdraw it"
    )]
    InDoubt(String),
    #[error("the broker is stopping")]
    Stopping,
}

/// The response of `GET /cluster/balance`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancePlan {
    pub brokers: Vec<BrokerChange>,
    pub moves: Vec<ListedMove>,
    /// Partitions that have no leader, are under-replicated or are being reassigned.
    pub unmovable_partitions: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerChange {
    pub id: i32,
    /// Whether the broker can get replicas.
    pub active: bool,
    pub before: Share,
    pub after: Share,
}

/// A broker's part of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub replicas: u64,
    pub preferred_leaders: u64,
    pub local_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedMove {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
    /// The number of new replicas; 0 if only the preferred leader changes.
    pub copies: usize,
    /// The bytes of all these copies.
    pub bytes: u64,
}

impl Balancer {
    pub async fn start_decommission(&self, broker: BrokerId) -> Result<(), BalancingError> {
        self.check_quorum_without(broker).await?;
        let command = BalancingCommand::StartDecommission(broker);
        self.commit(command).await.map(drop)
    }

    /// The moves that a decommission would begin with now, or the error with which it would not
    /// start.
    pub async fn preview_decommission(
        &self,
        broker: BrokerId,
    ) -> Result<BalancePlan, BalancingError> {
        let mut image = ClusterImage::clone(&*self.check_quorum_without(broker).await?);
        let command = Command::Balancing(BalancingCommand::StartDecommission(broker));
        let decision = decide(&image, &self.node.controller_context(), command);
        for record in decision.map_err(SubmitError::Refused)?.records {
            image.apply(record);
        }
        let image = Arc::new(image);
        let (layout, moves) = self.plan(image.clone(), Goal::Drain).await?;
        Ok(describe(&image, &layout, &moves))
    }

    /// Returns the current image.
    async fn check_quorum_without(
        &self,
        broker: BrokerId,
    ) -> Result<Arc<ClusterImage>, BalancingError> {
        self.check_level()?;
        // A leader that has just lost its majority would append the command, and commit it much
        // later.
        let image = self.confirmed_image().await?;
        let quorum = self.describe_quorum().await?;
        let is_new = !image.balancing().decommissions.contains_key(&broker);
        match voters::removal_obstacle(&image, &quorum, broker).filter(|_| is_new) {
            Some(reason) => Err(BalancingError::Quorum(reason)),
            None => Ok(image),
        }
    }

    /// Returns the image with the command's effect.
    pub async fn commit(
        &self,
        command: BalancingCommand,
    ) -> Result<Arc<ClusterImage>, BalancingError> {
        self.check_level()?;
        let starts = matches!(
            command,
            BalancingCommand::StartDecommission(_) | BalancingCommand::StartBalance
        );
        match self.node.quorum.submit(Command::Balancing(command)).await {
            Err(SubmitError::Unavailable(reason)) if starts => Err(BalancingError::InDoubt(reason)),
            result => Ok(result?.image),
        }
    }

    /// The moves that a balance would begin with now.
    pub async fn preview(&self) -> Result<BalancePlan, BalancingError> {
        let image = self.node.quorum.image();
        let (layout, moves) = self.plan(image.clone(), Goal::Balance).await?;
        Ok(describe(&image, &layout, &moves))
    }

    pub(super) async fn plan(
        &self,
        image: Arc<ClusterImage>,
        goal: Goal,
    ) -> Result<(Layout, Vec<PlannedMove>), BalancingError> {
        let reports = self.reports(&image).await;
        let guard = self.planning.clone().lock_owned().await;
        let planning = tokio::task::spawn_blocking(move || {
            let _guard = guard;
            let layout = report::layout(&image, &reports);
            let moves = plan(&layout, goal);
            (layout, moves)
        });
        planning.await.map_err(|_| BalancingError::Stopping)
    }

    /// The active controller may run a release that cannot decode the requests.
    fn check_level(&self) -> Result<(), BalancingError> {
        if self.node.quorum.image().feature_level(STRANDLINE_VERSION) < LEVEL_3 {
            return Err(BalancingError::LevelTooLow);
        }
        Ok(())
    }

    /// An image that a majority of the voters has confirmed as current.
    pub(super) async fn confirmed_image(&self) -> Result<Arc<ClusterImage>, BalancingError> {
        let image = self.node.quorum.current_image(CONFIRM_TIMEOUT).await;
        image.ok_or(BalancingError::NoController)
    }

    pub(super) async fn describe_quorum(&self) -> Result<QuorumDescription, BalancingError> {
        let quorum = self.node.quorum.describe().await;
        quorum.ok_or(BalancingError::NoController)
    }
}

fn describe(image: &ClusterImage, layout: &Layout, moves: &[PlannedMove]) -> BalancePlan {
    let moves: HashMap<_, _> = moves.iter().map(|m| (m.partition, m)).collect();
    let mut before = BTreeMap::new();
    let mut after = BTreeMap::new();
    let mut plan = BalancePlan::default();
    let numbers = |replicas: &[BrokerId]| replicas.iter().map(|id| id.0).collect();
    for partition in &layout.partitions {
        let planned = moves.get(&partition.id);
        add_shares(&mut before, &partition.replicas, partition.bytes);
        let target = planned.map_or(&partition.replicas, |planned| &planned.to);
        add_shares(&mut after, target, partition.bytes);
        plan.unmovable_partitions += usize::from(!partition.is_movable);
        if let Some((planned, topic)) = planned.zip(image.topic_by_id(partition.id.topic_id)) {
            let copies = planned.added().count();
            plan.moves.push(ListedMove {
                topic: topic.name.to_string(),
                partition: partition.id.partition,
                from: numbers(&planned.from),
                to: numbers(&planned.to),
                copies,
                bytes: partition.bytes.saturating_mul(copies as u64),
            });
        }
    }
    let brokers = layout.brokers.iter().map(|broker| BrokerChange {
        id: broker.id.0,
        active: broker.role == BrokerRole::Active,
        before: before.get(&broker.id).copied().unwrap_or_default(),
        after: after.get(&broker.id).copied().unwrap_or_default(),
    });
    plan.brokers = brokers.collect();
    plan
}

fn add_shares(shares: &mut BTreeMap<BrokerId, Share>, replicas: &[BrokerId], bytes: u64) {
    for (place, broker) in replicas.iter().enumerate() {
        let share = shares.entry(*broker).or_default();
        share.replicas += 1;
        share.preferred_leaders += u64::from(place == 0);
        share.local_bytes = share.local_bytes.saturating_add(bytes);
    }
}
