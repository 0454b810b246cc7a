//! Balances and decommissions, under the same ACLs as the routes below `/cluster`.

use serde::Deserialize;
use serde_json::{Value, json};
use strandline_cluster::balancing::{BalancePlan, Balancer};
use strandline_metadata::controller::BalancingCommand;
use strandline_security::authorizer::Resource;
use strandline_types::BrokerId;
use strandline_types::acl::AclOperation::{self, Alter, Describe};

use super::page::page_of;
use super::{ConsoleError, NoParameters, Reply, UserClient};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BrokerQuery {
    broker: i32,
}

impl UserClient {
    pub async fn preview_balance(self, _: NoParameters) -> Reply {
        Ok(self.summarize(self.balancer(Describe)?.preview().await?))
    }

    pub async fn preview_decommission(self, query: BrokerQuery) -> Reply {
        let planning = self
            .balancer(Describe)?
            .preview_decommission(BrokerId(query.broker));
        Ok(self.summarize(planning.await?))
    }

    pub async fn start_balance(self, _: NoParameters) -> Reply {
        self.commit(BalancingCommand::StartBalance).await
    }

    pub async fn cancel_balance(self, _: NoParameters) -> Reply {
        self.commit(BalancingCommand::CancelBalance).await
    }

    pub async fn start_decommission(self, query: BrokerQuery) -> Reply {
        self.balancer(Alter)?
            .start_decommission(BrokerId(query.broker))
            .await?;
        Ok(json!({}))
    }

    /// A page may be older than the end of the decommission. Only the command lets a broker return.
    pub async fn cancel_decommission(self, query: BrokerQuery) -> Reply {
        let operations = self.balancer(Alter)?.operations().await;
        let mut all = operations.decommissions.iter();
        if all.any(|one| one.broker == query.broker && one.finished) {
            return Err(ConsoleError::Invalid(format!(
                "The decommission of broker {0} has already finished. To let the broker register again, run `strandline cluster decommission {0} --cancel`.",
                query.broker
            )));
        }
        self.commit(BalancingCommand::CancelDecommission(BrokerId(query.broker)))
            .await
    }

    async fn commit(&self, command: BalancingCommand) -> Reply {
        self.balancer(Alter)?.commit(command).await?;
        Ok(json!({}))
    }

    fn balancer(&self, operation: AclOperation) -> Result<&Balancer, ConsoleError> {
        self.require(operation, Resource::CLUSTER)?;
        Ok(&self.services().balancer)
    }

    /// The totals of all moves, and the largest moves of the topics that the user may describe.
    fn summarize(&self, mut plan: BalancePlan) -> Value {
        let count = plan.moves.len();
        let copies: usize = plan.moves.iter().map(|one| one.copies).sum();
        let bytes = plan
            .moves
            .iter()
            .map(|one| one.bytes)
            .fold(0, u64::saturating_add);
        plan.moves.retain(|one| self.sees_topic(&one.topic));
        plan.moves.sort_by_key(|one| std::cmp::Reverse(one.bytes));
        json!({
            "brokers": plan.brokers,
            "moves": count,
            "copies": copies,
            "bytes": bytes,
            "largest_moves": page_of(plan.moves, 0).0,
            "unmovable_partitions": plan.unmovable_partitions,
        })
    }
}
