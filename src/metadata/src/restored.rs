//! Restored topics that have no replicas yet. A restore runs before any broker has registered, so
//! the controller places them later, when it knows the brokers and their racks. Level 3.

use minicbor::{Decode, Encode};
use strandline_types::{LeaderEpoch, TopicId};

/// The image already has the settings and the remote segments of these topics.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct UnplacedTopics {
    /// The topics are created when so many brokers are active.
    #[n(0)]
    pub brokers: u16,
    /// Of the topics without one of their own. See also [`Self::fewest_brokers`].
    #[n(1)]
    pub replication_factor: u16,
    /// The first epoch of every partition; above all epochs of the lost cluster.
    #[n(2)]
    pub leader_epoch: LeaderEpoch,
    #[n(3)]
    pub topics: Vec<UnplacedTopic>,
}

impl UnplacedTopics {
    /// So many brokers suffice when no further one has come for a while.
    pub fn fewest_brokers(&self) -> u16 {
        let factor = |topic: &UnplacedTopic| topic.replication_factor.unwrap_or(self.brokers);
        let factors = self.topics.iter().map(factor);
        factors.fold(self.replication_factor, u16::max)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct UnplacedTopic {
    #[n(0)]
    pub id: TopicId,
    #[n(1)]
    pub name: String,
    #[n(2)]
    pub partitions: i32,
    /// Overrides that of all topics.
    #[n(3)]
    pub replication_factor: Option<u16>,
}
