//! Confirms that this broker still leads a partition, before a client relies on the leader's state.
//!
//! A broker that was paused or isolated may have been replaced without knowing it. Its records are
//! still right, so produces and ordinary fetches are not checked. Its log end, its committed
//! offsets and its "out of range" are wrong, and they make consumers reset or go back.
//!
//! The quorum confirms that the image is current, for all partitions at once. While the quorum has
//! no leader, the other replicas are asked: a successor is one of them, and it knows its own epoch.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::join_all;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_metadata::PartitionImage;
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_types::sync::Mutex;
use strandline_types::{BrokerId, LeaderEpoch, TopicId, TopicIdPartition};
use strandline_wire::{ApiKey, ErrorCode};

use super::BrokerConnections;
use crate::partition::Partition;
use crate::shared_rounds::SharedRounds;

/// The longest time for which one confirmation is used.
const MAX_LEASE: Duration = Duration::from_secs(1);
/// How long the quorum or a replica may take on a fast network.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);
/// Attempts are repeated for this long. Covers the election of a controller.
const RETRY_TIMEOUT: Duration = Duration::from_millis(1500);
const BACKOFF: Duration = Duration::from_millis(50);
/// A new connection with TLS and SASL, and one request.
const PROBE_ROUND_TRIPS: u32 = 10;
const FETCH_VERSION: i16 = 17;

/// This broker has acted as the leader of `partition` in `leader_epoch`.
pub struct LeaderClaim {
    pub partition: Arc<Partition>,
    pub leader_epoch: LeaderEpoch,
}

/// How recent a confirmation must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Younger than the time that the controller needs to fence a silent broker. Free under load.
    Leased,
    /// Requested after the call. For responses that make a client reset its offset, or that fence it.
    Now,
}

/// The leaderships that other replicas have confirmed, each with the time of the request.
type Probed = HashMap<TopicIdPartition, (LeaderEpoch, Instant)>;

pub struct LeadershipCheck {
    node: Arc<Node>,
    connections: Arc<BrokerConnections>,
    lease: Duration,
    probed: Mutex<Probed>,
    rounds: SharedRounds<(TopicIdPartition, LeaderEpoch), Option<Outcome>>,
}

fn lease(config: &BrokerConfig) -> Duration {
    let keys = [
        keys::BROKER_SESSION_TIMEOUT_MS,
        keys::STRANDLINE_BROKER_SILENCE_TIMEOUT_MS,
    ];
    // Zero switches the second time-out off. Fencing needs five eighths of the shorter one.
    let limits = keys.map(|key| u64::try_from(config.number_of(key)).unwrap_or(0));
    let shortest = limits.into_iter().filter(|ms| *ms > 0).min();
    Duration::from_millis(shortest.unwrap_or(0) / 2).min(MAX_LEASE)
}

impl LeadershipCheck {
    pub fn new(node: Arc<Node>, connections: Arc<BrokerConnections>) -> Self {
        Self {
            lease: lease(&node.config()),
            node,
            connections,
            probed: Mutex::default(),
            rounds: SharedRounds::new(),
        }
    }

    fn was_probed(&self, claim: &LeaderClaim, since: Instant) -> bool {
        let known = self.probed.lock().get(&claim.partition.id()).copied();
        known.is_some_and(|(epoch, at)| epoch == claim.leader_epoch && at >= since)
    }

    /// Ends the role of each leader for which another replica knows a later leader epoch.
    pub(crate) async fn fence_replaced(&self, claims: &[LeaderClaim]) {
        for (claim, outcome) in claims.iter().zip(probe_claims(self, claims).await) {
            if outcome == Outcome::Replaced {
                let next = LeaderEpoch(claim.leader_epoch.0.saturating_add(1));
                claim.partition.fence_below(next);
            }
        }
    }

    /// [`unconfirmed`] for one partition.
    pub async fn still_leads(&self, claim: LeaderClaim, freshness: Freshness) -> bool {
        self.unconfirmed(vec![claim], freshness).await.is_empty()
    }

    /// The partitions that another broker leads, or may lead. Their clients get a retriable error.
    /// Cancel safe.
    pub async fn unconfirmed(
        &self,
        mut claims: Vec<LeaderClaim>,
        freshness: Freshness,
    ) -> BTreeSet<TopicIdPartition> {
        let (quorum, began) = (&self.node.quorum, Instant::now());
        // The controller replaces a broker whose metadata log hangs without waiting for a lease.
        // Such a broker cannot apply a read index either, so it asks the replicas at once.
        let is_left_behind = quorum.is_left_behind();
        let since = match freshness {
            Freshness::Leased if !is_left_behind => began.checked_sub(self.lease).unwrap_or(began),
            Freshness::Leased | Freshness::Now => began,
        };
        let own = BrokerId(self.node.id());
        let image = quorum.image();
        // The only replica has no successor but itself, in a later epoch.
        claims.retain(|c| {
            c.partition.leader_epoch() != c.leader_epoch
                || image
                    .partition(c.partition.id())
                    .is_none_or(|p| p.replicas != [own])
        });
        let mut replaced = BTreeSet::new();
        while !claims.is_empty() {
            // The deadline is computed only if there is something to wait for.
            let mut is_current = quorum.confirm_image(since).now_or_never();
            if is_current != Some(true) {
                claims.retain(|claim| !self.was_probed(claim, since));
            }
            if is_current.is_none() && !claims.is_empty() && !is_left_behind {
                let limit = RESPONSE_TIMEOUT.saturating_add(quorum.commit_latency());
                let confirming = tokio::time::timeout(limit, quorum.confirm_image(since));
                is_current = confirming.await.ok();
            }
            let image = quorum.image();
            claims.retain(|claim| {
                let state = image.partition(claim.partition.id());
                let leads = state.is_some_and(|p| p.leader == Some(own))
                    && claim.partition.leader_epoch() == claim.leader_epoch;
                if !leads {
                    replaced.insert(claim.partition.id());
                }
                leads
            });
            if is_current == Some(true) {
                return replaced;
            }
            // Boxed, because every request of a coordinator carries this future.
            Box::pin(probe_replicas(self, &mut claims, &mut replaced)).await;
            let retry_timeout = RETRY_TIMEOUT.saturating_add(quorum.commit_latency());
            if claims.is_empty()
                || began.elapsed() > retry_timeout
                || self.node.stopping.is_cancelled()
            {
                break;
            }
            tokio::time::sleep(BACKOFF).await;
        }
        replaced.extend(claims.iter().map(|claim| claim.partition.id()));
        replaced
    }
}

/// One replica's knowledge of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProbeResult {
    KnowsNoSuccessor,
    KnowsSuccessor,
    Silent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Confirmed,
    Replaced,
    Unknown,
}

/// The replicas that are asked: the other in-sync replicas, or all others if there are none.
fn replicas_to_probe(state: &PartitionImage, own: BrokerId) -> impl Iterator<Item = BrokerId> {
    let has_followers = state.isr.iter().any(|id| *id != own);
    let asked = if has_followers {
        &state.isr
    } else {
        &state.replicas
    };
    asked.iter().copied().filter(move |id| *id != own)
}

/// Every in-sync replica must respond. Any other replica is usually down.
fn decide(isr: &[BrokerId], results: impl Iterator<Item = (BrokerId, ProbeResult)>) -> Outcome {
    let mut outcome = Outcome::Confirmed;
    for (replica, result) in results {
        match result {
            ProbeResult::KnowsSuccessor => return Outcome::Replaced,
            ProbeResult::Silent if isr.contains(&replica) => outcome = Outcome::Unknown,
            ProbeResult::Silent | ProbeResult::KnowsNoSuccessor => {}
        }
    }
    outcome
}

/// Removes the claims that the other replicas decide.
async fn probe_replicas(
    check: &LeadershipCheck,
    claims: &mut Vec<LeaderClaim>,
    replaced: &mut BTreeSet<TopicIdPartition>,
) {
    let outcomes = if let [claim] = &claims[..] {
        // All clients of a coordinator make the same claim.
        let key = (claim.partition.id(), claim.leader_epoch);
        let round = async { probe_claims(check, claims).await.pop() };
        Vec::from_iter(check.rounds.run(key, round).await)
    } else {
        probe_claims(check, claims).await
    };
    let mut outcomes = outcomes.into_iter();
    claims.retain(|claim| {
        let outcome = outcomes.next().unwrap_or(Outcome::Unknown);
        if outcome == Outcome::Replaced {
            replaced.insert(claim.partition.id());
        }
        outcome == Outcome::Unknown
    });
}

/// The outcome of each claim, from one request to each broker.
async fn probe_claims(check: &LeadershipCheck, claims: &[LeaderClaim]) -> Vec<Outcome> {
    let (image, asked_at) = (check.node.quorum.image(), Instant::now());
    let own = BrokerId(check.node.id());
    let mut by_broker: BTreeMap<BrokerId, Epochs> = BTreeMap::new();
    for claim in claims {
        let id = claim.partition.id();
        for replica in image
            .partition(id)
            .into_iter()
            .flat_map(|p| replicas_to_probe(p, own))
        {
            by_broker
                .entry(replica)
                .or_default()
                .insert(id, claim.leader_epoch);
        }
    }
    let probes = by_broker
        .iter()
        .map(|(broker, epochs)| probe(check, *broker, epochs));
    let results: HashMap<_, _> = join_all(probes).await.into_iter().flatten().collect();
    let mut probed = check.probed.lock();
    probed.retain(|_, (_, at)| at.elapsed() < MAX_LEASE);
    let outcomes = claims.iter().map(|claim| {
        let id = claim.partition.id();
        let result = |replica| {
            let found = results.get(&(replica, id)).copied();
            (replica, found.unwrap_or(ProbeResult::Silent))
        };
        let outcome = image.partition(id).map_or(Outcome::Replaced, |state| {
            decide(&state.isr, replicas_to_probe(state, own).map(result))
        });
        if outcome == Outcome::Confirmed {
            probed.insert(id, (claim.leader_epoch, asked_at));
        }
        outcome
    });
    outcomes.collect()
}

type Epochs = BTreeMap<TopicIdPartition, LeaderEpoch>;

/// Fetches from a replica as a follower, in this broker's own epochs. The replica cannot lead in
/// those, so it returns an error with the leader that it knows (KIP-951). Every release does that.
async fn probe(
    check: &LeadershipCheck,
    broker: BrokerId,
    epochs: &Epochs,
) -> Vec<((BrokerId, TopicIdPartition), ProbeResult)> {
    let own = check.node.id();
    let mut topics: BTreeMap<TopicId, Vec<FetchPartition>> = BTreeMap::new();
    for (id, epoch) in epochs {
        let partition = FetchPartition::default()
            .with_partition(id.partition)
            .with_current_leader_epoch(epoch.0);
        topics.entry(id.topic_id).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(id, partitions)| {
        FetchTopic::default()
            .with_topic_id(id.0)
            .with_partitions(partitions)
    });
    let replica = ReplicaState::default()
        .with_replica_id(m::BrokerId(own))
        .with_replica_epoch(check.node.broker_epoch().0);
    let request = m::FetchRequest::default()
        .with_replica_state(replica)
        .with_session_epoch(-1)
        .with_topics(topics.collect());
    let round_trips = check
        .node
        .quorum
        .round_trip()
        .saturating_mul(PROBE_ROUND_TRIPS);
    let limit = RESPONSE_TIMEOUT.saturating_add(round_trips);
    let api = (ApiKey::Fetch, FETCH_VERSION);
    let call = check
        .connections
        .call::<m::FetchResponse>(broker, api, &request, limit);
    let Ok(Ok(response)) = tokio::time::timeout(limit, call).await else {
        return Vec::new();
    };
    let mut results = Vec::new();
    for topic in &response.responses {
        for partition in &topic.partitions {
            let id = TopicIdPartition {
                topic_id: TopicId(topic.topic_id),
                partition: partition.partition_index,
            };
            if let Some(epoch) = epochs.get(&id) {
                results.push(((broker, id), probe_result(partition, own, *epoch)));
            }
        }
    }
    results
}

fn probe_result(response: &PartitionData, own: i32, epoch: LeaderEpoch) -> ProbeResult {
    let known = &response.current_leader;
    match ErrorCode::from_code(response.error_code) {
        Some(ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch)
            if known.leader_epoch > epoch.0 && known.leader_id.0 != own =>
        {
            ProbeResult::KnowsSuccessor
        }
        Some(
            ErrorCode::NotLeaderOrFollower
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch,
        ) => ProbeResult::KnowsNoSuccessor,
        _ => ProbeResult::Silent,
    }
}

#[cfg(test)]
mod tests {
    use super::ProbeResult::{KnowsNoSuccessor, KnowsSuccessor, Silent};
    use super::*;

    #[test]
    fn one_successor_refutes_a_claim_and_only_all_in_sync_replicas_confirm_it() {
        let ids = [1, 2, 3].map(BrokerId);
        let (all, alone) = (&ids[..], &ids[..1]);
        for (isr, results, expected) in [
            (all, [KnowsNoSuccessor; 2], Outcome::Confirmed),
            (all, [KnowsNoSuccessor, Silent], Outcome::Unknown),
            (all, [Silent, KnowsSuccessor], Outcome::Replaced),
            (alone, [Silent; 2], Outcome::Confirmed),
            (alone, [Silent, KnowsSuccessor], Outcome::Replaced),
        ] {
            let found = decide(isr, ids[1..].iter().copied().zip(results));
            assert_eq!(found, expected, "{isr:?} {results:?}");
        }
    }

    #[test]
    fn a_lease_ends_before_a_silent_broker_can_be_fenced() {
        for (silence_ms, lease_ms) in [("2000", 1000), ("600", 300), ("0", 1000)] {
            let mut config = BrokerConfig::default();
            let key = "strandline.broker.silence.timeout.ms";
            config.file.insert(key.into(), silence_ms.into());
            assert_eq!(lease(&config).as_millis(), lease_ms);
        }
    }
}
