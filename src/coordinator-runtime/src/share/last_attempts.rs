//! Limits a member to one record at its last delivery attempt, on all brokers together.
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

use super::ShareService;
use super::peer::{ShareRequest, ShareResponse};
use crate::runtime::partition_for;

/// The timeout of a claim, including the wait for its permit.
const DEADLINE: Duration = Duration::from_secs(1);
/// The claims in flight to one coordinator. Each takes a connection.
pub(super) const CLAIMS_IN_FLIGHT: usize = 4;
/// After a denial, the member's fetches neither read the record nor claim again for this time.
const DENIAL_MS: i64 = 500;
/// A claim outlasts its attempt by this. The member may be about to close, and would then never see
/// a record that a waiting fetch has acquired on another broker.
const GRACE_MS: i32 = 2000;
/// Further claims are granted and not recorded.
const MAX_CLAIM_BYTES: usize = 16 << 20;
const CLAIM_BYTES: usize = 200;

#[derive(Default)]
pub(super) struct LastAttempts {
    /// The claims of this broker, as a leader. A denied claim has no partition.
    own: BTreeMap<SessionKey, (Option<TopicIdPartition>, Claim)>,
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
    fn must_wait(&self, member: &SessionKey, now: MonotonicMs) -> bool {
        let own = self.own.get(member);
        own.is_some_and(|(_, claim)| now < claim.expires_at)
    }

    /// The number of the claim that the leader must send; `None` if the member must wait.
    fn begin(
        &mut self,
        member: &SessionKey,
        partition: TopicIdPartition,
        duration_ms: i32,
        now: MonotonicMs,
    ) -> Option<u64> {
        if self.must_wait(member, now) {
            return None;
        }
        self.own.retain(|_, (_, claim)| now < claim.expires_at);
        self.last_number += 1;
        let claim = Claim {
            number: self.last_number,
            expires_at: now.plus_ms(duration_ms.into()),
        };
        self.own.insert(member.clone(), (Some(partition), claim));
        Some(claim.number)
    }

    fn note_denial(&mut self, member: &SessionKey, now: MonotonicMs) {
        if let Some((partition, claim)) = self.own.get_mut(member) {
            *partition = None;
            claim.expires_at = now.plus_ms(DENIAL_MS);
        }
    }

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
    /// Whether [`Self::begin_last_attempt`] would fail without a request.
    #[doc(hidden)]
    pub fn holds_back_last_attempts(&self, member: &SessionKey) -> bool {
        self.last_attempts.lock().must_wait(member, monotonic())
    }

    /// Whether the member may get a last attempt from `partition`. If so, the caller must call
    /// [`Self::end_last_attempt`] when the member has no such record.
    pub async fn begin_last_attempt(
        &self,
        member: &SessionKey,
        partition: TopicIdPartition,
        duration_ms: i32,
    ) -> bool {
        let begun = self
            .last_attempts
            .lock()
            .begin(member, partition, duration_ms, monotonic());
        let Some(number) = begun else {
            return false;
        };
        let is_granted = self
            .claim(member, number, duration_ms.saturating_add(GRACE_MS))
            .await;
        if !is_granted {
            self.last_attempts.lock().note_denial(member, monotonic());
        }
        is_granted
    }

    /// Ends the member's last attempt, if that is on `partition`. Does not wait.
    pub fn end_last_attempt(&self, member: &SessionKey, partition: TopicIdPartition) {
        let mut attempts = self.last_attempts.lock();
        let own = attempts.own.get(member).copied();
        let Some((_, claim)) = own.filter(|(on, _)| *on == Some(partition)) else {
            return;
        };
        attempts.own.remove(member);
        drop(attempts);
        // If the request is lost, the claim lasts as long as the lock would have.
        self.tasks.spawn(self.claim(member, claim.number, GRACE_MS));
    }

    /// The coordinator keeps the claim until it expires.
    pub(super) fn forget_last_attempt(&self, member: &SessionKey) {
        self.last_attempts.lock().own.remove(member);
    }

    /// Resolves to whether the coordinator has granted the claim.
    fn claim(
        &self,
        member: &SessionKey,
        number: u64,
        duration_ms: i32,
    ) -> impl Future<Output = bool> + Send + use<> {
        let claimant = (
            member.group.to_string(),
            member.member_id.to_string(),
            BrokerId(self.states.node.id()),
            number,
        );
        let request = ShareRequest::Claim(claimant, duration_ms);
        let coordinator = self.group_coordinator(&member.group);
        let connections = self.states.connections.clone();
        let permits = self.claim_permits.clone();
        async move {
            let requesting = async {
                let coordinator = coordinator?;
                let _permit = permits.take(coordinator).await;
                Some(connections.request(coordinator, &request, DEADLINE).await)
            };
            matches!(
                tokio::time::timeout(DEADLINE, requesting).await,
                Ok(Some(Ok(ShareResponse::Done) | Err(PeerError::Unsupported)))
            )
        }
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

    #[test]
    fn a_denied_claim_is_repeated_only_after_a_pause() {
        let member = SessionKey {
            group: "g".into(),
            member_id: "a".into(),
        };
        let partition = TopicIdPartition {
            topic_id: strandline_types::TopicId(uuid::Uuid::nil()),
            partition: 0,
        };
        let now = monotonic();
        let mut attempts = LastAttempts::default();
        assert_eq!(attempts.begin(&member, partition, 30_000, now), Some(1));
        attempts.note_denial(&member, now);
        let claims = [50, DENIAL_MS - 1, DENIAL_MS, 2 * DENIAL_MS]
            .map(|ms| attempts.begin(&member, partition, 30_000, now.plus_ms(ms)));
        assert_eq!(claims, [None, None, Some(2), None]);
    }
}
