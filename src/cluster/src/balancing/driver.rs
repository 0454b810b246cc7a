//! Carries out the committed decommissions and the balance, on the first active broker. The driver
//! also adds the replicas that internal topics lack.
//!
//! The plan is only in memory. The next driver makes a new one from the image, which has the moves
//! in flight. Two drivers at once do no harm, because the controller checks each command.

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::ClusterImage;
use strandline_metadata::balancing::{Goal, PlannedMove};
use strandline_metadata::config::{BrokerConfig, keys};
use strandline_metadata::controller::BalancingCommand;
use strandline_metadata::controller::InternalTopic;
use strandline_metadata::features::{LEVEL_3, STRANDLINE_VERSION};
use strandline_node::Node;
use strandline_node::tasks::{Scope, Task};
use strandline_quorum::VoterChange;
use strandline_types::BrokerId;

use super::schedule::{MoveWatch, PlanInputs, take_startable};
use super::{Balancer, BalancingError, voters};

/// The pause between steps while an operation runs, and while none does.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// The least time between two plans with the same inputs, also as a multiple of a plan's time.
const REPLAN_PAUSE: Duration = Duration::from_secs(2);
const REPLAN_FACTOR: u32 = 5;
const VOTER_TIMEOUT: Duration = Duration::from_secs(10);

struct Plan {
    inputs: PlanInputs,
    pending: Vec<PlannedMove>,
    made_at: Instant,
    replan_pause: Duration,
    /// Partitions were in flight when the plan was made, or a move was skipped or cancelled.
    is_incomplete: bool,
}

pub struct BalanceDriver {
    balancer: Arc<Balancer>,
    plan: Option<Plan>,
    watch: MoveWatch,
    idle_since: Instant,
    pause: Duration,
    /// The applied index and the settings with which the internal topics last needed no change.
    replicated: Option<(u64, Arc<BrokerConfig>)>,
}

impl Task for BalanceDriver {
    const NAME: &str = "balancing";
    const SCOPE: Scope = Scope::FirstBroker;
    const BACKOFF: Option<(Duration, Duration)> = Some((IDLE_PAUSE, IDLE_PAUSE));
    type Error = BalancingError;

    async fn wait(&mut self, _: &Node) {
        tokio::time::sleep(self.pause).await;
    }

    async fn run(&mut self, node: &Node) -> Result<(), BalancingError> {
        let image = node.quorum.image();
        let result = if image.balancing().is_idle() {
            self.stand_by();
            self.balance_automatically(image).await
        } else {
            self.idle_since = Instant::now();
            self.pause = BUSY_PAUSE;
            self.step(image).await
        };
        let result = result.and(self.replicate_internal_topics().await);
        result.inspect_err(|_| self.plan = None)
    }

    fn stand_by(&mut self) {
        self.plan = None;
        self.watch = MoveWatch::default();
        self.pause = IDLE_PAUSE;
    }
}

impl BalanceDriver {
    pub fn new(balancer: Arc<Balancer>) -> Self {
        Self {
            balancer,
            plan: None,
            watch: MoveWatch::default(),
            idle_since: Instant::now(),
            pause: Duration::ZERO,
            replicated: None,
        }
    }

    async fn replicate_internal_topics(&mut self) -> Result<(), BalancingError> {
        let node = &self.balancer.node;
        let image = node.quorum.image();
        let config = node.config();
        let known = self.replicated.as_ref();
        if known.is_some_and(|(index, known)| {
            *index == image.applied_index && Arc::ptr_eq(known, &config)
        }) {
            return Ok(());
        }
        if InternalTopic::of(&image).all(|topic| topic.next_command(&image, &config).is_none()) {
            self.replicated = Some((image.applied_index, config));
            return Ok(());
        }
        for topic in InternalTopic::of(&image) {
            let next = |image: Arc<ClusterImage>| topic.next_command(&image, &node.config());
            // A stale image could undo an operator's reassignment.
            if next(node.quorum.image()).is_some()
                && let Some(command) = next(self.balancer.confirmed_image().await?)
            {
                node.quorum.submit(command).await?;
                tracing::info!(
                    topic = topic.name,
                    "adjusted the replication of an internal topic to the brokers"
                );
            }
        }
        Ok(())
    }

    /// Starts a balance if the interval has passed, all brokers are up and a move would help.
    async fn balance_automatically(
        &mut self,
        image: Arc<ClusterImage>,
    ) -> Result<(), BalancingError> {
        let config = self.balancer.node.config();
        let interval = config.number_of(keys::STRANDLINE_BALANCE_INTERVAL_MS);
        let interval = Duration::from_millis(u64::try_from(interval).unwrap_or(0));
        if interval.is_zero()
            || self.idle_since.elapsed() < interval
            || image.feature_level(STRANDLINE_VERSION) < LEVEL_3
            || !image.brokers.keys().all(|id| image.is_active(*id))
        {
            return Ok(());
        }
        self.idle_since = Instant::now();
        let (_, moves) = self.balancer.plan(image, Goal::Balance).await?;
        if !moves.is_empty() {
            self.balancer.commit(BalancingCommand::StartBalance).await?;
        }
        Ok(())
    }

    async fn step(&mut self, image: Arc<ClusterImage>) -> Result<(), BalancingError> {
        let balancer = self.balancer.clone();
        let mut image = self.end_moves(image).await?;
        let plan = self.current_plan(&image).await?;
        let starting = take_startable(&image, &mut plan.pending);
        if !starting.is_empty() {
            image = balancer
                .commit(BalancingCommand::StartMoves(starting.clone()))
                .await?;
            let moves = &image.balancing().moves;
            plan.is_incomplete |= starting
                .iter()
                .any(|m| moves.get(&m.partition) != Some(&m.to));
        }
        let is_done = plan.pending.is_empty() && image.balancing().moves.is_empty();
        if is_done && !plan.is_incomplete && plan.inputs.goal == Goal::Balance {
            // A balance that starts before the next step needs a plan of its own.
            self.plan = None;
            balancer.commit(BalancingCommand::FinishBalance).await?;
            tracing::info!("the balance is finished");
        }
        for broker in image.balancing().draining_brokers() {
            let mut partitions = image.partitions();
            if partitions.all(|(_, state)| !state.replicas.contains(&broker)) {
                self.finish_decommission(broker).await?;
            }
        }
        Ok(())
    }

    async fn end_moves(
        &mut self,
        image: Arc<ClusterImage>,
    ) -> Result<Arc<ClusterImage>, BalancingError> {
        let due = self.watch.due(&image, Instant::now());
        if due.is_empty() {
            return Ok(image);
        }
        if let Some(plan) = &mut self.plan {
            let mut states = due.iter().filter_map(|id| image.partition(*id));
            plan.is_incomplete |= states.any(|state| state.is_reassigning());
        }
        self.balancer.commit(BalancingCommand::EndMoves(due)).await
    }

    async fn current_plan(
        &mut self,
        image: &Arc<ClusterImage>,
    ) -> Result<&mut Plan, BalancingError> {
        let inputs = PlanInputs::of(image);
        let moves = &image.balancing().moves;
        let kept = self.plan.take().filter(|plan| {
            let is_used_up = plan.pending.is_empty() && (moves.is_empty() || plan.is_incomplete);
            let leaves_work = plan.is_incomplete || inputs.goal == Goal::Drain;
            let is_due = is_used_up && leaves_work && plan.made_at.elapsed() > plan.replan_pause;
            plan.inputs == inputs && !is_due
        });
        if let Some(plan) = kept {
            return Ok(self.plan.insert(plan));
        }
        let began = Instant::now();
        let (_, pending) = self.balancer.plan(image.clone(), inputs.goal).await?;
        if !pending.is_empty() {
            tracing::info!(goal = ?inputs.goal, moves = pending.len(), "planned replica moves");
        }
        Ok(self.plan.insert(Plan {
            inputs,
            pending,
            made_at: Instant::now(),
            replan_pause: REPLAN_PAUSE.max(began.elapsed().saturating_mul(REPLAN_FACTOR)),
            is_incomplete: !moves.is_empty(),
        }))
    }

    /// Removes the vote, if the quorum can lose it, and then the registration.
    async fn finish_decommission(&self, broker: BrokerId) -> Result<(), BalancingError> {
        let quorum = &self.balancer.node.quorum;
        let described = self.balancer.describe_quorum().await?;
        if let Some(voter) = described.voters.iter().find(|v| v.node_id == broker.0) {
            // The operator may have cancelled since this step began.
            let image = self.balancer.confirmed_image().await?;
            if !image.balancing().is_draining(broker) {
                return Ok(());
            }
            if let Some(reason) = voters::removal_obstacle(&image, &described, broker) {
                return Err(BalancingError::Quorum(reason));
            }
            let change = VoterChange {
                node_id: voter.node_id,
                directory_id: voter.directory_id,
                votes: false,
                timeout: VOTER_TIMEOUT,
            };
            quorum.change_voter(change).await?;
        }
        let finish = BalancingCommand::FinishDecommission(broker);
        let image = self.balancer.commit(finish).await?;
        if image.balancing().is_decommissioned(broker) {
            tracing::info!(%broker, "the broker is decommissioned");
        }
        Ok(())
    }
}
