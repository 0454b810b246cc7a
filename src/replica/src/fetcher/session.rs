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
