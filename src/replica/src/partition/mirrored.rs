//! The leader of a mirror, which appends the batches of another cluster at their offsets (ADR 82).
//!
//! The mirror's state is checked on the owner's thread, so no copied batch follows a client's.

use std::sync::Arc;

use bytes::Bytes;
use strandline_metadata::link::{Mirror, MirrorState};
use strandline_node::runtime::clock::now_ms;
use strandline_replication::machine::{Event, Rejection, RequiredAcks};
use strandline_types::{LeaderEpoch, Offset};
use strandline_wire::ErrorCode;
use strandline_wire::batch::split_batches;
use tokio::sync::oneshot;

use super::effects::{Waiter, error_of};
use super::handle::{AppendReply, Partition, PartitionError};
use super::message::Message;
use super::owned::OwnedPartition;

/// Copied batches are never retried by their producers, and years of producers may pass in a day.
pub(super) const PRODUCER_EXPIRATION_MS: i64 = 60_000;

impl Partition {
    /// `None` for an ordinary topic, which a promoted mirror is.
    pub fn mirror(&self) -> Option<Arc<Mirror>> {
        let links = self.gate.links.load();
        links
            .mirror(self.topic_id)
            .filter(|mirror| mirror.is_read_only())
            .cloned()
    }

    pub(super) fn reject_if_mirror(&self) -> Result<(), PartitionError> {
        self.mirror().map_or(Ok(()), |mirror| {
            Err(PartitionError::Refused {
                // Clients retry this error, so they may start before the promotion has ended.
                code: match mirror.state {
                    MirrorState::Promoting => ErrorCode::NotEnoughReplicas,
                    _ => ErrorCode::PolicyViolation,
                },
                message: format!(
                    "{0} is a read-only mirror until `strandline link promote {1} --topic {0}`",
                    self.topic_partition.topic, mirror.link
                ),
            })
        })
    }

    /// Appends whole batches of `leader_epoch` to a log that ends at `end_offset`, and raises the
    /// log start offset. The receiver completes when the batches are committed, or never will be.
    pub async fn append_mirrored(
        &self,
        leader_epoch: LeaderEpoch,
        end_offset: Offset,
        records: Bytes,
        log_start_offset: Offset,
    ) -> Result<oneshot::Receiver<AppendReply>, PartitionError> {
        let gate = self.pass_gate(&[]).await?;
        let append = move |owned: &mut OwnedPartition| {
            owned.append_mirrored(leader_epoch, end_offset, &records, log_start_offset)
        };
        let appended = self.submit(Message::Run, append).await?;
        // The gate is shared, so the append must not wait inside it for the disk.
        drop(gate);
        appended.await.map_err(|_| PartitionError::Gone)?
    }
}

impl OwnedPartition {
    fn append_mirrored(
        &mut self,
        leader_epoch: LeaderEpoch,
        end_offset: Offset,
        records: &Bytes,
        log_start_offset: Offset,
    ) -> Result<oneshot::Receiver<AppendReply>, PartitionError> {
        let copies = self
            .handle
            .mirror()
            .is_some_and(|mirror| mirror.copies_partition(self.handle.id().partition));
        let is_current =
            self.machine.leads_in(leader_epoch) && self.log.log_end_offset() == end_offset;
        if !copies || !is_current || self.handle.is_offline() {
            return Err(error_of(Rejection::NotLeader));
        }
        self.machine
            .admit(RequiredAcks::All, &self.log_state())
            .map_err(error_of)?;
        self.take_space(records.len())?;
        self.write_due_checkpoint()?;
        let appended = self.log.append_fetched(records, now_ms());
        for (_, header) in split_batches(records).flatten() {
            if header.end_offset() <= self.log.log_end_offset() {
                self.handle.note_transaction(&header);
            }
        }
        let started = appended.and_then(|()| Ok(self.log.advance_log_start(log_start_offset)?));
        started.map_err(|error| self.report_fetched(error))?;
        let (reply, committed) = oneshot::channel();
        let response = AppendReply {
            results: Vec::new(),
            log_start_offset: self.log.log_start_offset(),
        };
        self.step(Event::Appended {
            end_offset: self.log.log_end_offset(),
            acks: RequiredAcks::All,
            waiter: Waiter::Producer(response, reply),
        });
        Ok(committed)
    }
}
