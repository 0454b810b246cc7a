//! A member has one record at its last attempt at a time, on all brokers together.
//!
//! A client merges the responses of several brokers, and fails on all their records if it fails on
//! one. So a leader claims the member at the group's coordinator before it delivers a last attempt.
//! Claims are in no record. Below level 4, only those on the coordinator's own broker count.

use std::collections::BTreeMap;
use std::time::Duration;

use strandline_coordinator::share::SessionKey;
use strandline_node::runtime::clock::monotonic;
use strandline_replica::peer::PeerError;
use strandline_types::{BrokerId, MonotonicMs, OFFSETS_TOPIC, TopicIdPartition};

use super::peer::{ShareRequest, ShareResponse};
use super::{ShareService, lock};
use crate::coordinators::partition_for;

const DEADLINE: Duration = Duration::from_secs(1);
/// A claim outlasts its attempt by this. The member may be about to close, and would then never see
/// a record that a waiting fetch has acquired on another broker.
const GRACE_MS: i32 = 2000;
/// Further claims are granted and not recorded.
const MAX_CLAIM_BYTES: usize = 16 << 20;
const CLAIM_BYTES: usize = 200;

#[derive(Default)]
pub(super) struct LastAttempts {
    /// The claims of this broker, as a leader.
    own: BTreeMap<SessionKey, (TopicIdPartition, Claim)>,
    /// The claims of all brokers, for the groups that this broker coordinates.
    granted: BTreeMap<SessionKey, (BrokerId, Claim)>,
    last_number: u64,
}

#[derive(Clone, Copy)]
struct Claim {
    /// Keeps a late request from shortening the broker's next claim.
    number: u64,
    expires_at: MonotonicMs,
}

impl LastAttempts {
    pub fn grant(
        &mut self,
        member: SessionKey,
        broker: BrokerId,
        number: u64,
        duration_ms: i32,
    ) -> bool {
        let now = monotonic();
        self.granted.retain(|_, (_, claim)| now < claim.expires_at);
        match self.granted.get(&member) {
            Some((holder, _)) if *holder != broker => return false,
            Some((_, claim)) if claim.number > number => return true,
            _ => {}
        }
        let keys = self.granted.keys().chain([&member]);
        let bytes = keys.map(|key| CLAIM_BYTES + key.group.len() + key.member_id.len());
        if bytes.sum::<usize>() <= MAX_CLAIM_BYTES {
            let expires_at = now.plus_ms(duration_ms.into());
            self.granted
                .insert(member, (broker, Claim { number, expires_at }));
        }
        true
    }
}

impl ShareService {
    /// Whether the member may get a last attempt from `partition`. If so, the caller must call
    /// [`Self::end_last_attempt`] when the member has no such record.
    pub async fn begin_last_attempt(
        &self,
        member: &SessionKey,
        partition: TopicIdPartition,
        duration_ms: i32,
    ) -> bool {
        let now = monotonic();
        let number = {
            let mut attempts = lock(&self.last_attempts);
            attempts.own.retain(|_, (_, claim)| now < claim.expires_at);
            if attempts.own.contains_key(member) {
                return false;
            }
            attempts.last_number += 1;
            let claim = Claim {
                number: attempts.last_number,
                expires_at: now.plus_ms(duration_ms.into()),
            };
            attempts.own.insert(member.clone(), (partition, claim));
            claim.number
        };
        let request = ShareRequest::Claim(
            self.claimant(member, number),
            duration_ms.saturating_add(GRACE_MS),
        );
        let is_granted = match self.group_coordinator(&member.group) {
            Some(coordinator) => matches!(
                self.states
                    .connections
                    .request(coordinator, &request, DEADLINE)
                    .await,
                Ok(ShareResponse::Done) | Err(PeerError::Unsupported)
            ),
            None => false,
        };
        if !is_granted {
            self.forget_last_attempt(member);
        }
        is_granted
    }

    /// Ends the member's last attempt, if that is on `partition`. Does not wait.
    pub fn end_last_attempt(&self, member: &SessionKey, partition: TopicIdPartition) {
        let mut attempts = lock(&self.last_attempts);
        let own = attempts.own.get(member).copied();
        let Some((_, claim)) = own.filter(|(on, _)| *on == partition) else {
            return;
        };
        attempts.own.remove(member);
        drop(attempts);
        if let Some(coordinator) = self.group_coordinator(&member.group) {
            let request = ShareRequest::Claim(self.claimant(member, claim.number), GRACE_MS);
            let connections = self.states.connections.clone();
            // If the request is lost, the claim lasts as long as the lock would have.
            self.tasks.spawn(async move {
                drop(connections.request(coordinator, &request, DEADLINE).await);
            });
        }
    }

    /// The coordinator keeps the claim until it expires.
    pub(super) fn forget_last_attempt(&self, member: &SessionKey) {
        lock(&self.last_attempts).own.remove(member);
    }

    fn claimant(&self, member: &SessionKey, number: u64) -> super::peer::Claimant {
        let broker = BrokerId(self.states.node.id());
        (
            member.group.to_string(),
            member.member_id.to_string(),
            broker,
            number,
        )
    }

    fn group_coordinator(&self, group: &str) -> Option<BrokerId> {
        let image = self.states.node.quorum.image();
        let partitions = &image.topic(OFFSETS_TOPIC)?.partitions;
        partitions
            .get(&partition_for(group, partitions.len() as i32))?
            .leader
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_broker_has_a_member_until_its_latest_claim_expires() {
        let member = |id: &str| SessionKey {
            group: "g".into(),
            member_id: id.into(),
        };
        let mut attempts = LastAttempts::default();
        assert!(attempts.grant(member("a"), BrokerId(1), 1, 60_000));
        assert!(attempts.grant(member("a"), BrokerId(1), 2, 60_000));
        assert!(attempts.grant(member("b"), BrokerId(2), 1, 0));
        assert!(attempts.grant(member("a"), BrokerId(1), 1, 0));
        assert!(!attempts.grant(member("a"), BrokerId(2), 2, 60_000));
        assert!(attempts.grant(member("a"), BrokerId(1), 2, 0));
        assert!(attempts.grant(member("a"), BrokerId(2), 3, 60_000));
        assert!(attempts.grant(member("b"), BrokerId(1), 3, 60_000));
    }
}
