//! The server-side assignors. Each gives every partition of a subscribed topic to one subscriber.

mod range;
mod uniform;

use std::collections::BTreeMap;

use strandline_types::{TopicId, TopicIdPartition};

use super::record::Partitions;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Assignor {
    /// Balances the number of partitions, and moves few.
    Uniform,
    /// Co-partitions: members get the same partition numbers of topics of equal size.
    Range,
}

/// Topics and their numbers of partitions.
pub(super) type Subscription = BTreeMap<TopicId, i32>;

/// A member, in the order of member ids.
pub(super) struct Assignee<'a> {
    pub instance_id: Option<&'a str>,
    /// A position in the list of subscriptions, which members share.
    pub subscription: usize,
    /// The last target.
    pub current: &'a Partitions,
}

impl Assignor {
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Accepts the names of Kafka's classes too.
    pub fn from_name(name: &str) -> Option<Self> {
        match name.strip_prefix("org.apache.kafka.coordinator.group.assignor.") {
            None if name == "uniform" => Some(Self::Uniform),
            None if name == "range" => Some(Self::Range),
            Some("UniformAssignor") => Some(Self::Uniform),
            Some("RangeAssignor") => Some(Self::Range),
            _ => None,
        }
    }

    /// The new target of each member.
    pub(super) fn assign(
        self,
        members: &[Assignee],
        subscriptions: &[Subscription],
    ) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform::assign(members, subscriptions),
            Self::Range => range::assign(members, subscriptions),
        }
    }
}

struct Topic {
    id: TopicId,
    partitions: i32,
    /// Positions of members.
    subscribers: Vec<usize>,
}

impl Topic {
    fn partition(&self, partition: i32) -> TopicIdPartition {
        let topic_id = self.id;
        TopicIdPartition {
            topic_id,
            partition,
        }
    }
}

/// The subscribed topics. Their subscribers have the order of `members`.
fn topics<'a>(
    members: impl Iterator<Item = (usize, &'a Assignee<'a>)>,
    subscriptions: &[Subscription],
) -> Vec<Topic> {
    let mut topics = BTreeMap::new();
    for (position, member) in members {
        for (&id, &partitions) in subscriptions.get(member.subscription).into_iter().flatten() {
            let subscribers = Vec::new();
            let topic = topics.entry(id).or_insert(Topic {
                id,
                partitions,
                subscribers,
            });
            topic.subscribers.push(position);
        }
    }
    topics.into_values().collect()
}

fn exists(partition: &TopicIdPartition, subscription: &Subscription) -> bool {
    let count = subscription.get(&partition.topic_id);
    count.is_some_and(|count| (0..*count).contains(&partition.partition))
}
