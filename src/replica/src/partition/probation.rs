//! A suspect replica (`lost_records`) is elected while no other replica is in sync. The replica
//! neither leads nor resigns until the fetches of the others have shown where their logs end.
//!
//! Leading at once could make another replica truncate acknowledged records. Resigning at once
//! could hand the partition to a replica that is far behind, and truncate this log instead.

use strandline_node::runtime::clock::monotonic;
use strandline_replication::Leadership;
use strandline_types::{BrokerId, LeaderEpoch, MonotonicMs, Offset};

use super::handle::{Partition, Role};
use super::housekeeping::Look;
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
    /// The replica with the longest log, and its end offset.
    Resign(BrokerId, Offset),
}

/// The topic's `unclean.leader.election.enable`, which prefers a loss to a wait without end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unclean {
    Disabled,
    Waiting,
    Overdue,
}

/// `others` has `None` for a replica that has not fetched in this leader epoch.
fn verdict(own: LogEnd, others: &[(BrokerId, Option<LogEnd>)], unclean: Unclean) -> Verdict {
    let known = || others.iter().filter_map(|(id, end)| Some((*id, (*end)?)));
    if known().count() < others.len() && unclean != Unclean::Overdue {
        return Verdict::Wait;
    }
    // A longer log of an older epoch has only records that were never committed.
    let continues =
        |end: &LogEnd| end.offset > own.offset && (end.epoch.is_none() || end.epoch >= own.epoch);
    let longer = known().filter(|(_, end)| continues(end));
    let Some((longest, end)) = longer.max_by_key(|(_, end)| end.offset) else {
        return Verdict::Lead;
    };
    // An automatic unclean election takes any live replica.
    let could_lose_more = known().any(|(_, end)| end.offset < own.offset);
    if unclean != Unclean::Disabled && could_lose_more {
        return Verdict::Lead;
    }
    Verdict::Resign(longest, end.offset)
}

impl Partition {
    /// Notes the position of a follower whose fetch is rejected because this broker does not lead yet.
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

    /// Whether this replica is elected, but must first learn where the other logs end.
    #[doc(hidden)]
    pub fn awaits_other_replicas(&self) -> bool {
        self.lost_records.compares_logs() && !self.is_offline()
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
            return self.lead(leadership);
        }
        tracing::warn!(partition = %self.handle.topic_partition, "the replica may have lost records, and leads only when no other replica has more");
        self.stop_leading();
        self.handle.lost_records.begin_comparison();
        self.publish_role(Role {
            leader: Some(self.node_id),
            leader_epoch: leadership.leader_epoch,
            is_leader: false,
            enough_in_sync: false,
        });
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
    pub(super) fn review_probation(&mut self, look: &Look) -> bool {
        let Some(Probation { leadership, since }) = &self.probation else {
            return false;
        };
        let lost = &self.handle.lost_records;
        let others = leadership.replicas.iter().filter(|r| r.id != self.node_id);
        let others = others.map(|r| (r.id, lost.end_of(r.id, leadership.leader_epoch)));
        let unclean = if !self.handle.config().unclean_leader_election_enable {
            Unclean::Disabled
        } else if monotonic().ms_since(*since) > look.max_lag_ms {
            Unclean::Overdue
        } else {
            Unclean::Waiting
        };
        let own = LogEnd {
            epoch: self.log.epochs().latest(),
            offset: self.log.log_end_offset(),
        };
        match verdict(own, &others.collect::<Vec<_>>(), unclean) {
            Verdict::Wait => return false,
            Verdict::Lead => {
                tracing::warn!(partition = %self.handle.topic_partition, log_end_offset = own.offset, "the replica leads after a corrupt flush journal; any later records are lost");
                self.handle.lost_records.forget();
                if let Some(leadership) = self.end_probation() {
                    self.lead(leadership);
                }
            }
            Verdict::Resign(broker, end) => {
                self.end_probation();
                self.fail_replica(&format_args!(
                    "the flush journal was corrupt, and only broker {} is known to have the records from offset {} to {end}",
                    broker.0, own.offset
                ));
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspect_replica_resigns_only_for_a_log_that_continues_its_own() {
        use Unclean::{Disabled, Overdue, Waiting};
        use Verdict::{Lead, Resign, Wait};
        let end = |epoch, offset| LogEnd {
            epoch: Some(LeaderEpoch(epoch)),
            offset,
        };
        let third = || Resign(BrokerId(3), 120);
        for (second, last, unclean, expected) in [
            (Some(end(5, 100)), Some(end(4, 7)), Disabled, Lead),
            (Some(end(6, 90)), Some(end(4, 120)), Disabled, Lead),
            (Some(end(5, 110)), Some(end(5, 120)), Disabled, third()),
            (Some(end(4, 7)), Some(end(6, 120)), Disabled, third()),
            (Some(end(5, 100)), None, Disabled, Wait),
            (None, Some(end(5, 120)), Waiting, Wait),
            (None, Some(end(5, 120)), Overdue, third()),
            (None, None, Overdue, Lead),
            (Some(end(4, 7)), Some(end(5, 120)), Waiting, Lead),
        ] {
            let others = [(BrokerId(2), second), (BrokerId(3), last)];
            let found = verdict(end(5, 100), &others, unclean);
            assert_eq!(found, expected, "{others:?}");
        }
    }
}
