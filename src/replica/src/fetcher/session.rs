//! A fetch session (KIP-227) from the follower's side: the positions that the leader knows.

use std::collections::{HashMap, HashSet};

use strandline_replication::fetch::FetchPosition;
use strandline_types::{BrokerEpoch, TopicIdPartition};

/// The state of this fetch session, as the leader knows it.
#[derive(Default)]
pub(super) struct Session {
    pub id: i32,
    /// 0 begins a session.
    pub epoch: i32,
    /// Of this broker, when the session began. The leader records it only with a position.
    pub broker_epoch: Option<BrokerEpoch>,
    pub sent: HashMap<TopicIdPartition, FetchPosition>,
    /// Partitions whose positions may have changed since.
    pub changed: HashSet<TopicIdPartition>,
    /// All positions may have changed.
    pub all_changed: bool,
}

/// The changes that one request sends to the leader.
#[derive(Default)]
pub(super) struct SessionUpdate {
    pub positions: Vec<(TopicIdPartition, FetchPosition)>,
    pub forgotten: Vec<TopicIdPartition>,
}

impl Session {
    /// Adds to `update` what the leader must learn of a partition. One without a position leaves
    /// the session, or the leader would send the records from its previous position again.
    pub(super) fn plan(
        &self,
        id: TopicIdPartition,
        position: Option<FetchPosition>,
        update: &mut SessionUpdate,
    ) {
        match position {
            _ if self.sent.get(&id) == position.as_ref() => {}
            Some(position) => update.positions.push((id, position)),
            None => update.forgotten.push(id),
        }
    }

    /// Applies the changes of a request to which the leader has responded.
    pub(super) fn note(&mut self, update: SessionUpdate, id: i32) {
        if self.epoch == 0 {
            self.id = id;
        }
        if self.id == 0 {
            // The leader keeps no session for this follower: every request names all positions.
            self.all_changed = true;
            self.sent.clear();
            self.sent.extend(update.positions);
            return;
        }
        self.epoch = if self.epoch == i32::MAX {
            1
        } else {
            self.epoch + 1
        };
        for id in update.forgotten {
            self.sent.remove(&id);
        }
        self.sent.extend(update.positions);
    }
}

#[cfg(test)]
mod tests {
    use strandline_types::{LeaderEpoch, TopicId};

    use super::*;

    #[test]
    fn the_leader_knows_the_current_position_or_none_and_learns_only_of_changes() {
        let id = TopicIdPartition {
            topic_id: TopicId::default(),
            partition: 0,
        };
        let mut session = Session::default();
        let offsets = [None, Some(5), Some(5), Some(7), None, None, Some(7)];
        for (offset, changes) in offsets.into_iter().zip([0, 1, 0, 1, 1, 0, 1]) {
            let position = offset.map(|offset| FetchPosition {
                leader_epoch: LeaderEpoch(1),
                offset,
                last_epoch: None,
                log_start: 0,
            });
            let mut update = SessionUpdate::default();
            session.plan(id, position, &mut update);
            assert_eq!(update.positions.len() + update.forgotten.len(), changes);
            session.note(update, 1);
            assert_eq!(session.sent.get(&id), position.as_ref());
        }
    }
}
