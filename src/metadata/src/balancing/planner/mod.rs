//! Plans replica moves. The same layout always gives the same plan.
//!
//! The goals, in order of priority: no replicas on draining brokers, replicas in different racks,
//! equal numbers of replicas, similar local bytes, equal numbers of preferred leaders. Numbers are
//! evened out within each topic before their totals, because traffic differs by topic. Each step
//! improves one goal and worsens none before it, so planning ends, and a second plan is empty.

mod assignment;
mod bytes;
mod leaders;
mod replicas;
#[cfg(test)]
mod tests;

use minicbor::{Decode, Encode};
use strandline_types::{BrokerId, TopicIdPartition};

use self::assignment::Assignment;
use super::Layout;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Changes only the partitions that have a replica on a draining broker.
    Drain,
    /// Drains too.
    Balance,
}

/// A new list of replicas for one partition. The list may differ only in its preferred leader.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PlannedMove {
    #[n(0)]
    pub partition: TopicIdPartition,
    #[n(1)]
    pub from: Vec<BrokerId>,
    #[n(2)]
    pub to: Vec<BrokerId>,
}

impl PlannedMove {
    /// The brokers that copy the partition.
    pub fn added(&self) -> impl Iterator<Item = BrokerId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}

pub fn plan(layout: &Layout, goal: Goal) -> Vec<PlannedMove> {
    let mut assignment = Assignment::new(layout);
    replicas::drain(&mut assignment);
    match goal {
        Goal::Drain => assignment.freeze_unchanged(),
        Goal::Balance => {
            // A swap can make a move of an earlier step possible.
            while replicas::spread_over_racks(&mut assignment)
                | replicas::even_out_topics(&mut assignment)
                | replicas::even_out_totals(&mut assignment)
                | bytes::even_out(&mut assignment)
            {}
        }
    }
    leaders::even_out(&mut assignment);
    assignment.moves(layout)
}
