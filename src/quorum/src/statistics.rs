//! The counters of a member, and its state in Raft, for the metrics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::ServerState;
use strandline_metadata::{ClusterRecord, MetadataRecord};

use crate::node::Node;
use crate::types::NodeId;

/// Since the start of the process.
#[derive(Default)]
#[doc(hidden)]
#[non_exhaustive]
pub struct QuorumCounters {
    pub received_bytes: AtomicU64,
    pub sent_bytes: AtomicU64,
    pub sent_requests: AtomicU64,
    pub received_responses: AtomicU64,
    /// Entries that a leader has sent to this member.
    pub received_entries: AtomicU64,
    /// Decisions that this member has committed as the leader, and the time that took.
    pub commits: AtomicU64,
    pub commit_microseconds: AtomicU64,
    pub unclean_elections: AtomicU64,
}

pub(crate) fn add(counter: &AtomicU64, amount: usize) {
    counter.fetch_add(amount as u64, Ordering::Relaxed);
}

/// Ids are those of `node.id`, or −1 for none. Offsets are exclusive.
#[doc(hidden)]
#[non_exhaustive]
pub struct RaftState {
    /// By Kafka's name.
    pub role: &'static str,
    pub vote: i32,
    pub high_watermark: u64,
    pub log_end_offset: u64,
}

impl Node {
    /// `before` is the image on which the records were decided.
    pub fn count_commit(
        &self,
        before: &strandline_metadata::ClusterImage,
        records: &[ClusterRecord],
        time: Duration,
    ) {
        let is_unclean_election = |record: &&ClusterRecord| {
            let ClusterRecord::Base(MetadataRecord::Partition {
                topic_id,
                partition,
                state,
            }) = record
            else {
                return false;
            };
            let earlier = before
                .topic_by_id(*topic_id)
                .and_then(|topic| topic.partitions.get(partition));
            state.leader_recovering
                && state.leader.is_some()
                && earlier.is_some_and(|earlier| earlier.leader != state.leader)
        };
        let counters = &self.counters;
        add(
            &counters.unclean_elections,
            records.iter().filter(is_unclean_election).count(),
        );
        add(&counters.commits, 1);
        add(&counters.commit_microseconds, time.as_micros() as usize);
    }

    pub fn raft_state(&self) -> RaftState {
        let metrics = self.raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership();
        let node_id = |id: NodeId| Some(membership.get_node(&id)?.node_id);
        let end = |index: Option<u64>| index.map_or(0, |index| index.saturating_add(1));
        RaftState {
            role: match metrics.state {
                ServerState::Leader => "leader",
                ServerState::Candidate => "candidate",
                ServerState::Learner => "observer",
                ServerState::Follower if metrics.current_leader.is_some() => "follower",
                ServerState::Follower | ServerState::Shutdown => "unattached",
            },
            vote: metrics
                .vote
                .leader_id()
                .voted_for()
                .and_then(node_id)
                .unwrap_or(-1),
            high_watermark: end(metrics.last_applied.map(|id| id.index)),
            log_end_offset: end(metrics.last_log_index),
        }
    }
}
