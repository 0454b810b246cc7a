//! A leader's knowledge of its followers: the high watermark, and the replicas that belong in the
//! ISR.

use std::collections::BTreeMap;

use strandline_types::{BrokerEpoch, BrokerId, LeaderEpoch, MonotonicMs, Offset};

use crate::machine::{FollowerFetch, FollowerPoll};

/// A live fetcher sends a request, or connects again, at least this often.
const MAX_POLL_INTERVAL_MS: i64 = 5000;

/// A replica as the metadata describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    pub id: BrokerId,
    /// The epoch of the broker's registered incarnation.
    pub broker_epoch: BrokerEpoch,
    /// Whether the replica may join the ISR: its broker is neither fenced nor shutting down, and
    /// its disk has not failed.
    pub is_eligible: bool,
}

/// A partition as the metadata gives it to its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: i32,
    pub isr: Vec<BrokerId>,
    /// All replicas, the leader included.
    pub replicas: Vec<Replica>,
    /// Elected uncleanly, and not yet reported as recovered.
    pub recovering: bool,
}

/// A leader's request to the controller for a new ISR (KIP-497).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartitionRequest {
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: i32,
    pub new_isr: Vec<(BrokerId, BrokerEpoch)>,
    pub recovered: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Follower {
    /// The offset below which the follower's records are durable; −1 before its first fetch.
    end_offset: Offset,
    /// Where the follower's log starts, durably; −1 before the follower has reported it.
    log_start_offset: Offset,
    /// The broker epoch of the incarnation that fetched last.
    broker_epoch: BrokerEpoch,
    /// `None` before its first fetch.
    last_fetch: Option<MonotonicMs>,
    /// End of the leader's log at that fetch.
    leader_end_at_fetch: Offset,
    /// Never `None` for a member of the ISR.
    last_caught_up: Option<MonotonicMs>,
    /// The follower was fetching this partition when the leader last looked.
    is_polling: bool,
    /// When the follower left the ISR, unless it has fetched since.
    removed_at: Option<MonotonicMs>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct InFlightRequest {
    request: AlterPartitionRequest,
    /// The response was lost, so the same request is sent again.
    must_resend: bool,
}

/// The progress of a partition's replicas, as its leader knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderState {
    local: BrokerId,
    leadership: Leadership,
    /// End of the log when this leader epoch began.
    epoch_start_offset: Offset,
    /// The offset below which the local records count towards the high watermark: the flushed
    /// offset, if the topic flushes before it acknowledges.
    durable_end: Offset,
    followers: BTreeMap<BrokerId, Follower>,
    /// The AlterPartition request to which the controller has not responded yet.
    in_flight: Option<InFlightRequest>,
    min_insync_replicas: usize,
    high_watermark: Offset,
    /// Where the leader's own log starts.
    log_start_offset: Offset,
}

impl LeaderState {
    /// Begins to lead. Members of the ISR count as caught up now, so that a new leader gives each
    /// the full time.
    pub fn new(
        local: BrokerId,
        leadership: Leadership,
        min_insync_replicas: usize,
        log_end_offset: Offset,
        high_watermark: Offset,
        now: MonotonicMs,
    ) -> Self {
        let mut state = Self {
            local,
            leadership,
            epoch_start_offset: log_end_offset,
            durable_end: high_watermark,
            followers: BTreeMap::new(),
            in_flight: None,
            min_insync_replicas,
            high_watermark,
            log_start_offset: 0,
        };
        state.keep_followers(now);
        state
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leadership.leader_epoch
    }

    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    pub fn has_followers(&self) -> bool {
        !self.followers.is_empty()
    }

    /// The committed ISR.
    pub fn isr(&self) -> &[BrokerId] {
        &self.leadership.isr
    }

    pub fn set_min_insync_replicas(&mut self, min: usize) {
        self.min_insync_replicas = min;
    }

    /// Effective `min.insync.replicas`: never more than there are replicas.
    pub fn min_isr(&self) -> usize {
        self.min_insync_replicas
            .min(self.leadership.replicas.len())
            .max(1)
    }

    /// Whether an `acks=all` batch may be appended at all (else `NOT_ENOUGH_REPLICAS`).
    pub fn has_enough_replicas(&self) -> bool {
        self.leadership.isr.len() >= self.min_isr()
    }

    /// Whether a batch that the high watermark has passed may be acknowledged (else
    /// `NOT_ENOUGH_REPLICAS_AFTER_APPEND`).
    pub fn has_enough_acknowledgements(&self) -> bool {
        self.maximal_isr().count() >= self.min_isr()
    }

    /// Applies a newer state of the same leadership: the ISR has changed, or a broker was fenced.
    pub fn update(&mut self, leadership: Leadership, now: MonotonicMs) {
        if leadership.partition_epoch > self.leadership.partition_epoch {
            self.in_flight = None;
        }
        for (id, follower) in &mut self.followers {
            if self.leadership.isr.contains(id) && !leadership.isr.contains(id) {
                follower.removed_at = Some(now);
            }
        }
        self.leadership = leadership;
        self.keep_followers(now);
    }

    fn keep_followers(&mut self, now: MonotonicMs) {
        let replicas = &self.leadership.replicas;
        self.followers
            .retain(|id, _| replicas.iter().any(|r| r.id == *id));
        for replica in replicas.iter().filter(|r| r.id != self.local) {
            let in_sync = self.leadership.isr.contains(&replica.id);
            let follower = self.followers.entry(replica.id).or_insert(Follower {
                end_offset: -1,
                log_start_offset: -1,
                broker_epoch: BrokerEpoch(-1),
                last_fetch: None,
                leader_end_at_fetch: Offset::MAX,
                last_caught_up: None,
                is_polling: false,
                removed_at: None,
            });
            if in_sync {
                // A member of the ISR has the full time from the moment it became one.
                follower.last_caught_up.get_or_insert(now);
            }
        }
    }

    /// The committed ISR and the replicas that the request in flight adds: the high watermark waits
    /// for all of them, because the controller may have added them already.
    fn maximal_isr(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let requested = self.in_flight.iter().flat_map(|p| &p.request.new_isr);
        let added = requested.map(|(id, _)| id);
        let added = added.filter(|id| !self.leadership.isr.contains(id));
        self.leadership.isr.iter().chain(added).copied()
    }

    /// Records the durable end of the local log, and returns the high watermark.
    pub fn local_reached(&mut self, durable_end: Offset) -> Offset {
        self.durable_end = self.durable_end.max(durable_end);
        self.advance();
        self.high_watermark
    }

    /// Records a follower's fetch from `offset`, which confirms all records below it. Returns the
    /// high watermark.
    pub fn follower_fetched(
        &mut self,
        id: BrokerId,
        broker_epoch: BrokerEpoch,
        offset: Offset,
        log_end_offset: Offset,
        now: MonotonicMs,
    ) -> Offset {
        let Some(follower) = self.followers.get_mut(&id) else {
            return self.high_watermark;
        };
        if broker_epoch < follower.broker_epoch {
            return self.high_watermark;
        }
        if offset >= log_end_offset {
            follower.last_caught_up = Some(now);
        } else if offset >= follower.leader_end_at_fetch {
            // The follower has every record that the leader had at the previous fetch, so it was
            // caught up at that time.
            follower.last_caught_up = follower.last_caught_up.max(follower.last_fetch);
        }
        follower.end_offset = offset;
        follower.broker_epoch = broker_epoch;
        follower.last_fetch = Some(now);
        follower.leader_end_at_fetch = log_end_offset;
        follower.is_polling = true;
        follower.removed_at = None;
        self.advance();
        self.high_watermark
    }

    /// Whether an in-sync follower has reported this fetch offset before, so that the fetch can
    /// only postpone a deadline.
    pub(crate) fn is_repeated(&self, fetch: &FollowerFetch) -> bool {
        let is_same = |follower: &Follower| {
            follower.broker_epoch == fetch.broker_epoch && follower.end_offset == fetch.fetch_offset
        };
        self.leadership.isr.contains(&fetch.follower)
            && self.followers.get(&fetch.follower).is_some_and(is_same)
    }

    /// Whether every replica is in the committed ISR.
    #[doc(hidden)]
    pub fn is_fully_replicated(&self) -> bool {
        self.leadership.isr.len() >= self.leadership.replicas.len()
    }

    /// Records that a follower has fetched at `at` without a change of its fetch offset.
    pub fn follower_waits(
        &mut self,
        id: BrokerId,
        broker_epoch: BrokerEpoch,
        log_end_offset: Offset,
        at: MonotonicMs,
    ) {
        if let Some(follower) = self.followers.get_mut(&id)
            && broker_epoch == follower.broker_epoch
        {
            follower.last_fetch = follower.last_fetch.max(Some(at));
            follower.removed_at.take_if(|removed_at| *removed_at < at);
            if follower.end_offset >= log_end_offset {
                follower.last_caught_up = follower.last_caught_up.max(Some(at));
            }
        }
    }

    /// Takes the last fetch of each session that waits for this partition.
    ///
    /// An idle leader does not learn when a session drops the partition. So such a follower counts
    /// as caught up until `now`, and is never removed before `replica.lag.time.max.ms` has passed.
    pub(crate) fn followers_polled(
        &mut self,
        polls: &[FollowerPoll],
        log_end_offset: Offset,
        now: MonotonicMs,
    ) {
        for poll in polls {
            self.follower_waits(poll.follower, poll.broker_epoch, log_end_offset, poll.at);
        }
        for (id, follower) in &mut self.followers {
            let poll = polls
                .iter()
                .filter(|poll| poll.follower == *id && poll.broker_epoch == follower.broker_epoch)
                .map(|poll| poll.at)
                .max();
            if follower.is_polling && poll.is_none() && follower.end_offset >= log_end_offset {
                follower.last_caught_up = Some(now);
            }
            follower.is_polling = poll.is_some_and(|at| now.ms_since(at) <= MAX_POLL_INTERVAL_MS);
        }
    }

    /// When the leader must look at its in-sync followers again: after half of `max_lag_ms`, as in
    /// Kafka, and then when the first one would lag.
    pub(crate) fn lag_deadline(&self, max_lag_ms: i64, now: MonotonicMs) -> Option<MonotonicMs> {
        let in_sync = self.leadership.isr.iter();
        let followers = in_sync.filter_map(|id| self.followers.get(id));
        let caught_up = followers.filter_map(|f| f.last_caught_up).min()?;
        let halfway = caught_up.plus_ms(max_lag_ms / 2);
        Some(if halfway > now {
            halfway
        } else {
            caught_up.plus_ms(max_lag_ms).plus_ms(1)
        })
    }

    /// Records the log start offset that a follower has reported.
    pub fn follower_starts_at(
        &mut self,
        id: BrokerId,
        broker_epoch: BrokerEpoch,
        log_start_offset: Offset,
    ) {
        if let Some(follower) = self.followers.get_mut(&id)
            && broker_epoch >= follower.broker_epoch
        {
            follower.log_start_offset = log_start_offset;
        }
    }

    /// Records the leader's own log start offset.
    pub fn local_starts_at(&mut self, log_start_offset: Offset) {
        self.log_start_offset = log_start_offset;
    }

    /// The smallest log start of the replicas that may lead next; `local` is the log start of this
    /// replica. Records below the low watermark are deleted permanently. `None` while fewer than
    /// `min.insync.replicas` are in sync: a replica that has left the ISR may then lead next
    /// (KIP-966), and its log may start lower.
    pub fn low_watermark(&self, local: Offset) -> Option<Offset> {
        if !self.has_enough_replicas() {
            return None;
        }
        let starts = self.maximal_isr().map(|id| {
            if id == self.local {
                local
            } else {
                self.followers.get(&id).map_or(-1, |f| f.log_start_offset)
            }
        });
        Some(starts.min().unwrap_or(local).min(local))
    }

    /// Advances the high watermark to the smallest end offset of the in-sync replicas. The high
    /// watermark never moves back, and stays where it is while fewer than `min.insync.replicas` are
    /// in sync (KIP-966).
    fn advance(&mut self) {
        if !self.has_enough_replicas() {
            return;
        }
        let end = |id: BrokerId| {
            if id == self.local {
                self.durable_end
            } else {
                self.followers.get(&id).map_or(-1, |f| f.end_offset)
            }
        };
        if let Some(smallest) = self.maximal_isr().map(end).min() {
            self.high_watermark = self.high_watermark.max(smallest);
        }
    }

    /// Whether replica `id` may join the ISR: the metadata knows its incarnation, it may lead, and
    /// it has every committed record and every record from before this leader (KIP-841, KIP-903).
    /// Its log start offset must not be lower than the leader's, or its election would bring
    /// deleted records back. The replica must have fetched since it left the ISR, because a silent follower
    /// of an idle partition has every record too.
    fn may_join(&self, id: BrokerId) -> bool {
        let Some(replica) = self.leadership.replicas.iter().find(|r| r.id == id) else {
            return false;
        };
        let Some(follower) = self.followers.get(&id) else {
            return false;
        };
        replica.is_eligible
            && follower.removed_at.is_none()
            && follower.broker_epoch == replica.broker_epoch
            && follower.end_offset >= self.high_watermark
            && follower.end_offset >= self.epoch_start_offset
            // A follower that has not reported its log start offset yet may start at 0.
            && follower.log_start_offset.max(0) >= self.log_start_offset
    }

    /// The request to send, if the ISR should change. `None` while a request is in flight.
    pub(crate) fn next_alter_partition(
        &mut self,
        now: MonotonicMs,
        max_lag_ms: i64,
    ) -> Option<AlterPartitionRequest> {
        if let Some(in_flight) = &mut self.in_flight {
            let must_resend = std::mem::replace(&mut in_flight.must_resend, false);
            return must_resend.then(|| in_flight.request.clone());
        }
        let recovered = self.leadership.recovering;
        let lags = |id: BrokerId| {
            let caught_up = self.followers.get(&id).and_then(|f| f.last_caught_up);
            caught_up.is_none_or(|at| now.ms_since(at) > max_lag_ms)
        };
        let mut isr: Vec<BrokerId> = self
            .leadership
            .isr
            .iter()
            .filter(|id| **id == self.local || !lags(**id))
            .copied()
            .collect();
        let joining = self.leadership.replicas.iter().map(|r| r.id);
        // A leader that is still recovering reports its recovery first; others join with the next
        // request.
        let joining = joining.filter(|id| !recovered && !self.leadership.isr.contains(id));
        isr.extend(joining.filter(|id| *id != self.local && self.may_join(*id)));
        if isr == self.leadership.isr && !recovered {
            return None;
        }
        let epoch_of = |id: BrokerId| {
            let replica = self.leadership.replicas.iter().find(|r| r.id == id);
            replica.map_or(BrokerEpoch(-1), |r| r.broker_epoch)
        };
        let request = AlterPartitionRequest {
            leader_epoch: self.leadership.leader_epoch,
            partition_epoch: self.leadership.partition_epoch,
            new_isr: isr.iter().map(|id| (*id, epoch_of(*id))).collect(),
            recovered,
        };
        self.in_flight = Some(InFlightRequest {
            request: request.clone(),
            must_resend: false,
        });
        Some(request)
    }

    /// The controller has rejected the request of this partition epoch, so the committed ISR
    /// applies.
    pub(crate) fn alter_partition_rejected(&mut self, partition_epoch: i32) {
        if self.leadership.partition_epoch == partition_epoch {
            self.in_flight = None;
        }
    }

    /// The response was lost. The request may have been committed, so a replica that it adds counts
    /// as in sync until the controller responds to the repeated request.
    pub(crate) fn alter_partition_lost(&mut self, partition_epoch: i32) {
        if self.leadership.partition_epoch == partition_epoch
            && let Some(in_flight) = &mut self.in_flight
        {
            in_flight.must_resend = true;
        }
    }

    /// Whether every other member of the ISR has fetched within `max_silence_ms`: as long as they
    /// fetch here, none of them knows another leader.
    pub fn hears_from_followers(&self, now: MonotonicMs, max_silence_ms: i64) -> bool {
        self.leadership
            .isr
            .iter()
            .filter(|id| **id != self.local)
            .all(|id| {
                self.followers
                    .get(id)
                    .and_then(|f| f.last_fetch)
                    .is_some_and(|at| now.ms_since(at) <= max_silence_ms)
            })
    }
}

/// Whether clients may learn where the log ends. A new leader's high watermark may be lower than
/// one that clients have seen, until it has passed the beginning of the leader's epoch:
/// `last_epoch` of the log and where it begins (KIP-207).
pub fn end_is_known(
    leader_epoch: LeaderEpoch,
    last_epoch: Option<(LeaderEpoch, Offset)>,
    high_watermark: Offset,
) -> bool {
    let began = last_epoch.filter(|(epoch, _)| *epoch == leader_epoch);
    began.is_none_or(|(_, start)| high_watermark >= start)
}
