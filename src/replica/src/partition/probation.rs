//! A suspect replica (`lost_records`) is elected while no other replica is in sync. The replica
//! neither leads nor resigns until the fetches of the others have shown where their logs end.
//!
//! Leading at once could make another replica truncate acknowledged records. Resigning at once
//! could hand the partition to a replica that is far behind, and truncate this log instead.
//!
//! The successor may be suspect too. So a replica that has resigned keeps fetching, although it is
//! offline, until a leader serves it. Such a fetch only shows the end of the log.

use strandline_node::runtime::clock::monotonic;
use strandline_replication::Leadership;
use strandline_types::{BrokerId, LeaderEpoch, MonotonicMs, Offset};

use super::handle::Partition;
use super::housekeeping::PeriodicCheck;
use super::lost_records::LogEnd;
use super::owned::OwnedPartition;

pub(super) struct Probation {
    leadership: Leadership,
    since: MonotonicMs,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Wait,
    Lead,
    /// The replica with the most recent log, and its end offset.
    Resign(BrokerId, Offset),
}

/// The topic's `unclean.leader.election.enable`, which prefers a loss to a wait without end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unclean {
    Disabled,
    Waiting,
    Overdue,
}

/// The election in which the controller may choose a replica if this one resigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Succession {
    /// An eligible leader replica, which the controller prefers.
    Clean,
    Unclean,
    /// The replica is offline.
    Never,
}

#[derive(Clone, Copy, Debug)]
struct OtherReplica {
    id: BrokerId,
    /// `None` until the replica has fetched in this leader epoch.
    end: Option<LogEnd>,
    succession: Succession,
}

fn verdict(own: LogEnd, others: &[OtherReplica], unclean: Unclean) -> Verdict {
    let known = || others.iter().filter_map(|other| Some((other, other.end?)));
    if known().count() < others.len() && unclean != Unclean::Overdue {
        return Verdict::Wait;
    }
    // A longer log of an older epoch has only records that were never committed.
    let rank = |end: &LogEnd| (end.epoch.or(own.epoch), end.offset);
    let continues = |end: &LogEnd| end.offset > own.offset && rank(end) > rank(&own);
    let longer = known().filter(|(_, end)| continues(end));
    let Some((best, end)) = longer.max_by_key(|(_, end)| rank(end)) else {
        return Verdict::Lead;
    };
    // Without an eligible leader replica, an automatic unclean election takes any live replica.
    let could_lose_more = !known().any(|(other, _)| other.succession == Succession::Clean)
        && known()
            .any(|(other, end)| other.succession == Succession::Unclean && end.offset < own.offset);
    if unclean != Unclean::Disabled && could_lose_more {
        return Verdict::Lead;
    }
    Verdict::Resign(best.id, end.offset)
}

impl Partition {
    /// Notes the position of a follower whose fetch is rejected because this broker does not lead
    /// yet.
    #[doc(hidden)]
    pub fn note_rejected_fetch(
        &self,
        follower: BrokerId,
        leader_epoch: LeaderEpoch,
        last_fetched_epoch: LeaderEpoch,
        offset: Offset,
    ) {
        let epoch = Some(last_fetched_epoch).filter(|epoch| epoch.0 >= 0);
        self.lost_records
            .note_end(follower, leader_epoch, LogEnd { epoch, offset });
    }

    /// The replicas whose log ends this elected replica must learn before it leads. `None` outside
    /// a probation.
    #[doc(hidden)]
    pub fn awaited_replicas(&self) -> Option<Vec<BrokerId>> {
        self.lost_records.awaited().filter(|_| !self.is_offline())
    }

    /// Whether this replica sends fetches to its leader.
    pub(crate) fn fetches(&self) -> bool {
        !self.is_offline() || self.lost_records.has_resigned() && !self.is_on_failed_directory()
    }

    /// A leader serves, so an offline replica need not show the end of its log any longer.
    pub(crate) fn note_serving_leader(&self) {
        self.lost_records.note_successor();
    }
}

impl OwnedPartition {
    /// A start removes a replica from the ISR, so a larger ISR shows that it has caught up since.
    pub(super) fn needs_probation(&self, leadership: &Leadership) -> bool {
        self.handle.lost_records.is_suspect()
            && leadership.isr.len() == 1
            && leadership.replicas.len() > 1
            && !leadership.recovering
    }

    pub(super) fn lead_unless_suspect(&mut self, leadership: Leadership) {
        if !self.needs_probation(&leadership) {
            self.end_probation();
            return self.lead(leadership);
        }
        // A change of any broker repeats the assignment, and must not prolong the wait.
        if let Some(probation) = &mut self.probation
            && probation.leadership.leader_epoch == leadership.leader_epoch
        {
            probation.leadership = leadership;
            return;
        }
        tracing::warn!(partition = %self.handle.topic_partition, "the replica may have lost records, and leads only when no other replica has more");
        let others = leadership.replicas.iter().map(|replica| replica.id);
        let others = others.filter(|id| *id != self.node_id).collect();
        self.handle.lost_records.begin_comparison(others);
        self.follow(Some(self.node_id), leadership.leader_epoch);
        self.probation = Some(Probation {
            leadership,
            since: monotonic(),
        });
    }

    pub(super) fn end_probation(&mut self) -> Option<Leadership> {
        let probation = self.probation.take()?;
        self.handle.lost_records.end_comparison();
        Some(probation.leadership)
    }

    /// Returns whether the replica leads now, or has resigned.
    pub(super) fn review_probation(&mut self, check: &PeriodicCheck) -> bool {
        let Some(Probation { leadership, since }) = &self.probation else {
            return false;
        };
        let others = self.other_replicas(leadership);
        let unclean = if !self.handle.config().unclean_leader_election_enable {
            Unclean::Disabled
        } else if monotonic().ms_since(*since) > check.max_lag_ms {
            Unclean::Overdue
        } else {
            Unclean::Waiting
        };
        let own = LogEnd {
            epoch: self.log.epochs().latest(),
            offset: self.log.log_end_offset(),
        };
        match verdict(own, &others, unclean) {
            Verdict::Wait => {
                let awaited = others.iter().filter(|other| other.end.is_none());
                let awaited = awaited.map(|other| other.id).collect();
                self.handle.lost_records.note_awaited(awaited);
                return false;
            }
            Verdict::Lead => {
                tracing::warn!(partition = %self.handle.topic_partition, log_end_offset = own.offset, "the replica leads after a corrupt flush journal; any later records are lost");
                self.handle.lost_records.forget();
                if let Some(leadership) = self.end_probation() {
                    self.lead(leadership);
                }
            }
            Verdict::Resign(broker, end) => {
                self.end_probation();
                self.handle.lost_records.resign();
                self.fail_replica(&format_args!(
                    "the flush journal was corrupt, and only broker {} is known to have the records from offset {} to {end}",
                    broker.0, own.offset
                ));
            }
        }
        true
    }

    fn other_replicas(&self, leadership: &Leadership) -> Vec<OtherReplica> {
        let lost = &self.handle.lost_records;
        let election = lost.election();
        let others = leadership.replicas.iter().filter(|r| r.id != self.node_id);
        let others = others.map(|replica| {
            let id = replica.id;
            let succession = match &election {
                Some(state) if state.offline_replicas.contains(&id) => Succession::Never,
                Some(state) if state.eligible_leader_replicas.contains(&id) => Succession::Clean,
                _ => Succession::Unclean,
            };
            // A starting broker fetches before it is unfenced, and an election would pass it over.
            let has_started = replica.is_eligible || succession == Succession::Never;
            let end = lost.end_of(id, leadership.leader_epoch);
            OtherReplica {
                id,
                end: end.filter(|_| has_started),
                succession,
            }
        });
        others.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Unclean::{Disabled, Overdue, Waiting};
    use super::Verdict::{Lead, Resign, Wait};
    use super::*;

    fn end(epoch: i32, offset: Offset) -> LogEnd {
        let epoch = Some(LeaderEpoch(epoch));
        LogEnd { epoch, offset }
    }

    fn other(id: i32, end: Option<LogEnd>, succession: Succession) -> OtherReplica {
        let id = BrokerId(id);
        OtherReplica {
            id,
            end,
            succession,
        }
    }

    #[test]
    fn a_suspect_replica_resigns_only_for_a_log_that_continues_its_own() {
        let third = || Resign(BrokerId(3), 120);
        for (second, last, unclean, expected) in [
            (Some(end(5, 100)), Some(end(4, 7)), Disabled, Lead),
            (Some(end(6, 90)), Some(end(4, 120)), Disabled, Lead),
            (Some(end(5, 110)), Some(end(5, 120)), Disabled, third()),
            (Some(end(5, 130)), Some(end(6, 120)), Disabled, third()),
            (Some(end(4, 7)), Some(end(6, 120)), Disabled, third()),
            (Some(end(5, 100)), None, Disabled, Wait),
            (None, Some(end(5, 120)), Waiting, Wait),
            (None, Some(end(5, 120)), Overdue, third()),
            (None, None, Overdue, Lead),
            (Some(end(4, 7)), Some(end(5, 120)), Waiting, Lead),
        ] {
            let others = [(2, second), (3, last)];
            let others = others.map(|(id, end)| other(id, end, Succession::Unclean));
            let found = verdict(end(5, 100), &others, unclean);
            assert_eq!(found, expected, "{others:?}");
        }
    }

    #[test]
    fn a_stale_replica_that_would_not_be_elected_is_no_reason_to_lead() {
        for (stale, longer) in [
            (Succession::Unclean, Succession::Clean),
            (Succession::Never, Succession::Unclean),
        ] {
            let others = [
                other(2, Some(end(4, 7)), stale),
                other(3, Some(end(5, 120)), longer),
            ];
            let found = verdict(end(5, 100), &others, Waiting);
            assert_eq!(found, Resign(BrokerId(3), 120), "{others:?}");
        }
    }
}
