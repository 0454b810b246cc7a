//! Turns the role that the metadata give a replica into events of its state machine, and publishes
//! that role.

use std::sync::Arc;
use std::time::Instant;

use strandline_metadata::{ClusterImage, PartitionImage, RemoteLogImage};
use strandline_replication::machine::{Event, FollowerFetch};
use strandline_replication::{AlterPartitionRequest, LeaderState, Leadership, Replica};
use strandline_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use strandline_wire::ErrorCode;
use tokio::sync::oneshot;

use super::effects::Waiter;
use super::handle::{Partition, ReplicaFetch, Role};
use super::message::Message;
use super::owned::OwnedPartition;

/// A leader's AlterPartition request.
#[derive(Debug)]
pub struct IsrRequest {
    pub partition: Arc<Partition>,
    pub wish: AlterPartitionRequest,
}

impl IsrRequest {
    pub(super) fn new(partition: Arc<Partition>, request: AlterPartitionRequest) -> Self {
        Self {
            partition,
            wish: request,
        }
    }

    /// The ISR that the leader proposes, with the epochs that it knows.
    pub(crate) fn body(&self) -> &AlterPartitionRequest {
        &self.wish
    }

    pub(crate) fn reject(self) {
        let message = Message::AlterPartitionRejected(self.body().partition_epoch);
        self.partition.mailbox.enqueue(message);
    }

    /// The response is lost, so the leader sends the request again.
    pub(crate) fn repeat(self) {
        let message = Message::AlterPartitionLost(self.body().partition_epoch);
        self.partition.mailbox.enqueue(message);
    }
}

/// The role that the metadata assigns to this replica.
#[derive(Clone, Debug)]
pub enum Assignment {
    /// The remote log is that of the same image. The image has all copies of earlier leaders,
    /// because only the current leader epoch may finish a copy.
    Lead(Leadership, Option<Arc<RemoteLogImage>>),
    Follow {
        leader: Option<BrokerId>,
        leader_epoch: LeaderEpoch,
    },
}

impl Assignment {
    pub(super) fn leader_epoch(&self) -> LeaderEpoch {
        match self {
            Self::Lead(leadership, _) => leadership.leader_epoch,
            Self::Follow { leader_epoch, .. } => *leader_epoch,
        }
    }
}

/// A partition as its leader's state machine gets it.
#[doc(hidden)]
pub fn leadership_of(image: &ClusterImage, state: &PartitionImage) -> Leadership {
    let replica = |id: &BrokerId| Replica {
        id: *id,
        broker_epoch: image.brokers.get(id).map_or(BrokerEpoch(-1), |b| b.epoch),
        is_eligible: image.is_active(*id) && !state.offline_replicas.contains(id),
    };
    Leadership {
        leader_epoch: state.leader_epoch,
        partition_epoch: state.partition_epoch,
        isr: state.isr.clone(),
        replicas: state.replicas.iter().map(replica).collect(),
        recovering: state.leader_recovering,
    }
}

impl OwnedPartition {
    /// Applies the role that the metadata assigns to this replica.
    pub fn assign(&mut self, assignment: Assignment) {
        match assignment {
            Assignment::Lead(leadership, _) if self.machine.leads_in(leadership.leader_epoch) => {
                self.step(Event::Lead(leadership));
                // The machine has ignored the fetches of a replica that it did not know, and waits
                // for the next fetch of one that has left the ISR.
                if !self
                    .machine
                    .leader()
                    .is_some_and(LeaderState::is_fully_replicated)
                {
                    self.handle.request_fetch_offsets();
                }
            }
            Assignment::Lead(leadership, remote) => self.take_over(leadership, remote.as_deref()),
            Assignment::Follow {
                leader,
                leader_epoch,
            } => {
                self.forget_takeover();
                self.end_probation();
                self.follow(leader, leader_epoch);
            }
        }
    }

    /// Leads from the current end of the log on.
    pub(super) fn lead(&mut self, leadership: Leadership) {
        self.led_since = Instant::now();
        self.log.start_leader_epoch(leadership.leader_epoch);
        self.handle.transactions.inherit(self.log.producers());
        self.step(Event::Lead(leadership));
    }

    /// `leader` is this broker if it is elected, but not ready to lead.
    pub(super) fn follow(&mut self, leader: Option<BrokerId>, leader_epoch: LeaderEpoch) {
        self.step(Event::Follow(leader_epoch));
        self.publish_role(Role {
            leader,
            leader_epoch,
            is_leader: false,
            enough_in_sync: false,
        });
    }

    fn publish_role(&self, role: Role) {
        if *self.handle.role() != role {
            self.handle.set_role(role);
        }
    }

    /// Readers must find a leader's log before they find the leader.
    pub(super) fn publish_leadership(&self) {
        if let Some(state) = self.machine.leader() {
            let is_leader = self.machine.serving_leader().is_some();
            self.publish_role(Role {
                leader: Some(self.node_id),
                leader_epoch: state.leader_epoch(),
                is_leader,
                enough_in_sync: is_leader && state.has_enough_replicas(),
            });
        }
    }

    pub(super) fn replica_fetched(&mut self, fetch: &ReplicaFetch) {
        let fetch = FollowerFetch {
            follower: fetch.replica,
            broker_epoch: fetch.broker_epoch,
            leader_epoch: fetch.leader_epoch,
            fetch_offset: fetch.offset,
            log_start_offset: fetch.log_start_offset,
        };
        if self.is_idle && !self.machine.is_repeated(&fetch) {
            self.wake();
        }
        self.step(Event::FollowerFetched(fetch));
    }

    /// Deletes records below `to`, durably here. The receiver gets a value when every in-sync
    /// replica has deleted them, too. The channel closes if this broker stops leading before.
    pub fn delete_records(&mut self, to: Offset) -> Result<oneshot::Receiver<Offset>, ErrorCode> {
        self.machine
            .serving_leader()
            .ok_or(ErrorCode::NotLeaderOrFollower)?;
        if let Err(error) = self.change_log(|log| log.advance_log_start(to)) {
            tracing::error!(partition = %self.handle.topic_partition, %error, "records were not deleted");
            return Err(ErrorCode::KafkaStorageError);
        }
        self.machine.retain_deletions(
            |waiter| !matches!(waiter, Waiter::Deletion(reply) if reply.is_closed()),
        );
        let (reply, low_watermark) = oneshot::channel();
        self.step(Event::Deleted {
            offset: to,
            waiter: Waiter::Deletion(reply),
        });
        Ok(low_watermark)
    }

    /// `min.insync.replicas` may have changed.
    pub fn configuration_changed(&mut self) {
        self.min_insync_replicas = self.handle.min_insync_replicas();
    }
}
