//! Takes and releases the lease that makes a stop check's yes exclusive (ADR 79).

use std::time::Duration;

use strandline_metadata::features::{LEVEL_5, STRANDLINE_VERSION};
use strandline_metadata::{ClusterImage, CommandExtension, ControllerCommand, StopLease};
use strandline_node::runtime::clock::now_ms;
use strandline_quorum::{QuorumDescription, SubmitError};
use strandline_types::BrokerId;
use uuid::Uuid;

use super::stop_check::StopRule;
use super::{Balancer, BalancingError, StopVerdict};

/// The lease that a stop of `node` needs, without a duration.
pub(super) fn needed_lease(
    image: &ClusterImage,
    quorum: &QuorumDescription,
    node: BrokerId,
    rule: StopRule,
) -> StopLease {
    let is_broker = image.brokers.contains_key(&node);
    let votes = quorum.voters.iter().any(|voter| voter.node_id == node.0);
    let excludes_all = rule == StopRule::Alone && (is_broker || votes);
    StopLease {
        node,
        excludes_brokers: is_broker || excludes_all,
        excludes_voters: votes || excludes_all,
        expires_ms: 0,
        incarnation: Uuid::nil(),
    }
}

impl Balancer {
    /// As [`Self::check_stop`]. A yes also takes a lease, so that no other node of the same role gets one.
    #[doc(hidden)]
    pub async fn lease_stop(
        &self,
        node: BrokerId,
        rule: StopRule,
        duration: Duration,
    ) -> Option<StopVerdict> {
        let (mut verdict, needed) = self.verdict_and_lease(node, rule).await?;
        // A node that has left the cluster would never end its lease, and needs none.
        let needed = needed.filter(|lease| lease.excludes_brokers || lease.excludes_voters);
        let Some(mut lease) = needed.filter(|_| verdict.can_stop) else {
            return Some(verdict);
        };
        if self.node.quorum.image().feature_level(STRANDLINE_VERSION) < LEVEL_5 {
            let reason = format!("it needs {STRANDLINE_VERSION} {LEVEL_5}");
            verdict.warn_of_no_lease(&reason);
            return Some(verdict);
        }
        let now_ms = now_ms();
        lease.expires_ms =
            now_ms.saturating_add(duration.as_millis().try_into().unwrap_or(i64::MAX));
        match self
            .submit_lease(CommandExtension::TakeStopLease(lease, now_ms))
            .await
        {
            Ok(()) => verdict.has_lease = true,
            Err(error) => verdict = StopVerdict::new(node.0, vec![error.to_string()], Vec::new()),
        }
        Some(verdict)
    }

    /// Returns whether the node had a lease.
    #[doc(hidden)]
    pub async fn release_stop(&self, node: BrokerId) -> Result<bool, BalancingError> {
        let Some(lease) = self.confirmed_image().await?.stop_lease(node) else {
            return Ok(false);
        };
        self.submit_lease(CommandExtension::EndStopLease(lease))
            .await?;
        Ok(lease.expires_ms > now_ms())
    }

    async fn submit_lease(&self, command: CommandExtension) -> Result<(), SubmitError> {
        let command = ControllerCommand::Extension(command);
        self.node.quorum.submit_command(command).await.map(drop)
    }
}
