//! The life cycle of one coordinator: it waits for the leadership, replays the log, and serves
//! requests. The cycle repeats after a lost leadership or a failed replay.
//!
//! A coordinator belongs to one leader epoch. A reassignment can begin the next epoch on the same
//! broker, and the successor would not see a record that this coordinator appended after the
//! successor's replay. The log rejects such a record.

use std::sync::Arc;
use std::time::Duration;

use strandline_net::Backoff;
use strandline_replica::partition::{Acks, Partition};
use strandline_types::LeaderEpoch;
use strandline_wire::ErrorCode;
use tokio::time::Instant;

use super::event_loop::{EventLoop, Exit, Inputs};
use super::machine::Machine;
use super::pipeline::Append;
use super::replay::{ReplayError, replay, wait_until_committed};

/// How long requests wait for a replay. They are then rejected, and their clients retry.
const LOAD_WAIT: Duration = Duration::from_secs(1);
/// The pause between attempts to replay a partition that cannot be read.
const FIRST_BACK_OFF: Duration = Duration::from_millis(200);
const LAST_BACK_OFF: Duration = Duration::from_secs(30);

/// The task of one coordinator.
pub(super) struct CoordinatorTask<M: Machine> {
    pub partition: Arc<Partition>,
    pub leader_epoch: LeaderEpoch,
    pub inputs: Inputs<M>,
    /// Makes an empty machine for the partition.
    pub make: Box<dyn Fn(&Partition) -> M + Send>,
}

impl<M: Machine> CoordinatorTask<M> {
    pub async fn run(mut self) {
        let mut backoff = Backoff::new(FIRST_BACK_OFF, LAST_BACK_OFF);
        while self.is_current() {
            let Ok(loaded) = self.load().await else {
                return;
            };
            match loaded {
                _ if !self.is_current() => return,
                Ok(machine) => {
                    backoff.reset();
                    let partition = self.partition.clone();
                    let epoch = self.leader_epoch;
                    let event_loop = EventLoop::new(machine, log_of(partition.clone(), epoch));
                    let leads = || leads_in(&partition, epoch);
                    if matches!(event_loop.run(&mut self.inputs, leads).await, Exit::Stopped) {
                        return;
                    }
                }
                Err(error) => {
                    let partition = &self.partition.topic_partition;
                    let back_off = backoff.next_pause();
                    tracing::error!(%partition, %error, ?back_off, "a coordinator's state cannot be loaded; it is read again after a pause");
                    let pause = tokio::time::sleep(back_off);
                    if self
                        .rejecting_requests(Duration::ZERO, pause)
                        .await
                        .is_err()
                    {
                        return;
                    }
                }
            }
        }
    }

    /// Waits for the leadership and replays the partition. `Err` ends the task.
    async fn load(&mut self) -> Result<Result<M, ReplayError>, ()> {
        let mut machine = (self.make)(&self.partition);
        let partition = self.partition.clone();
        let loading = async move {
            wait_until_committed(&partition).await;
            replay(&mut machine, &partition).await.map(|()| machine)
        };
        self.rejecting_requests(LOAD_WAIT, loading).await
    }

    /// Waits for `work`. From `reject_after` on, rejects the requests that are queued or arrive.
    /// `Err` ends the task.
    async fn rejecting_requests<T>(
        &mut self,
        reject_after: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, ()> {
        let mut work = std::pin::pin!(work);
        let reject_after = Instant::now() + reject_after;
        loop {
            // Without the leadership, clients learn at once that they must find the coordinator
            // again.
            let reject_after = if self.leads() {
                reject_after
            } else {
                Instant::now()
            };
            tokio::select! {
                biased;
                () = self.inputs.stop.cancelled() => return Err(()),
                done = &mut work => return Ok(done),
                message = async {
                    tokio::time::sleep_until(reject_after).await;
                    self.inputs.mailbox.recv().await
                } => match message {
                    None => return Err(()),
                    Some(message) => message.reject(self.unavailable_error()),
                },
            }
        }
    }

    fn is_current(&self) -> bool {
        self.partition.leader_epoch() == self.leader_epoch
    }

    fn leads(&self) -> bool {
        leads_in(&self.partition, self.leader_epoch)
    }

    fn unavailable_error(&self) -> ErrorCode {
        if self.leads() {
            ErrorCode::CoordinatorLoadInProgress
        } else {
            ErrorCode::NotCoordinator
        }
    }
}

fn leads_in(partition: &Partition, epoch: LeaderEpoch) -> bool {
    partition.is_leader() && partition.leader_epoch() == epoch && !partition.is_offline()
}

fn log_of(partition: Arc<Partition>, epoch: LeaderEpoch) -> Append {
    Box::new(move |batches| {
        let partition = partition.clone();
        Box::pin(async move { partition.append_in_epoch(epoch, batches, Acks::All).await })
    })
}

#[cfg(test)]
mod tests {
    use strandline_metadata::config::BrokerConfig;
    use strandline_metadata::{ClusterImage, MetadataRecord, PartitionImage};
    use strandline_replica::partition::{LogDirs, PartitionManager, ReservedSpace};
    use strandline_types::{BrokerId, TopicId};
    use tokio::sync::mpsc;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::runtime::event_loop::Message;
    use crate::runtime::event_loop::tests::{Counter, write};
    use crate::runtime::machine::Turn;
    use crate::runtime::pipeline::Pipeline;

    const OWN: BrokerId = BrokerId(1);

    async fn lead(partitions: &Arc<PartitionManager>, epoch: i32) -> Arc<Partition> {
        let (mut image, id) = (ClusterImage::default(), TopicId(uuid::Uuid::from_u128(7)));
        let state = PartitionImage {
            replicas: vec![OWN],
            isr: vec![OWN],
            leader: Some(OWN),
            leader_epoch: LeaderEpoch(epoch),
            partition_epoch: epoch,
            ..PartitionImage::default()
        };
        image.apply(MetadataRecord::Topic {
            id,
            name: "t".into(),
        });
        image.apply(MetadataRecord::Partition {
            topic_id: id,
            partition: 0,
            state,
        });
        image.applied_index = epoch as u64;
        partitions
            .apply(Arc::new(image), BrokerConfig::default())
            .await;
        partitions.get("t", 0).unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_coordinator_appends_nothing_in_a_later_epoch_of_the_same_leader() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let dirs = LogDirs::open(
            &[path.join("log")],
            OWN.0,
            Some("c"),
            ReservedSpace::default(),
            path,
        );
        let partitions = Arc::new(
            PartitionManager::new(OWN, dirs.unwrap(), 1, mpsc::unbounded_channel().0).unwrap(),
        );
        let (sender, mailbox) = mpsc::channel(8);
        let task = CoordinatorTask {
            partition: lead(&partitions, 1).await,
            leader_epoch: LeaderEpoch(1),
            inputs: Inputs {
                mailbox,
                deleted_topics: Arc::default(),
                upkeep_interval: Duration::from_secs(600),
                stop: CancellationToken::new(),
            },
            make: Box::new(|_| Counter(0)),
        };
        let running = tokio::spawn(task.run());
        assert_eq!(write(&sender, 1).await, Ok(Ok(1)));

        let partition = lead(&partitions, 2).await;
        let (reply, response) = tokio::sync::oneshot::channel();
        let append = |_: &mut Counter, token, _| Turn {
            appends: vec![(token, 2)],
            ..Turn::default()
        };
        // The coordinator may have ended already.
        let _ = sender.send(Message::Command(Box::new(append), reply)).await;
        assert!(response.await.is_err());
        running.await.unwrap();
        // The first of these appends was in flight when the epoch changed.
        for (epoch, expected) in [(1, Err(ErrorCode::NotCoordinator)), (2, Ok(()))] {
            let mut pipeline =
                Pipeline::<Counter>::new(log_of(partition.clone(), LeaderEpoch(epoch)));
            pipeline.push(vec![(0, 3)]);
            assert_eq!(pipeline.completed().await, [((0, 3), expected)]);
        }
        assert_eq!(
            partition
                .run(|owned| owned.log().log_end_offset())
                .await
                .unwrap(),
            2
        );
        partitions.shutdown().await;
    }
}
