//! Shards: each owns partitions, and is in the hands of one thread at a time, which appends to their logs, advances high
//! watermarks and publishes views. [`super::owner`] is the way to a shard, [`super::owned`] has the work on one partition.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use strandline_types::{LeaderEpoch, Offset};
use strandline_wire::batch::ValidatedBatch;
use tokio::sync::oneshot;

use super::flusher::FlushFailed;
use super::gate::LeaderLog;
use super::gathered::{AppendRequest, Gathered};
use super::handle::{Acks, AppendReply, FetchedRecords, PartitionError, ReplicaFetch};
use super::housekeeping::Look;
use super::owned::OwnedPartition;
use super::owner::{InlineWorkers, Owner, WeakOwner};
use super::refusals::ConnectionId;

/// Messages that a shard takes at once, so that their appends share writes and flushes.
const DRAIN: usize = 256;

/// Has its shard for [`OwnedPartition::after_change`].
type Task = Box<dyn FnOnce(&mut OwnedPartition, &WeakOwner) + Send>;

/// A message to a shard.
pub enum ShardMessage {
    Add(Box<OwnedPartition>),
    Append {
        key: u64,
        /// `None` accepts any epoch.
        leader_epoch: Option<LeaderEpoch>,
        batches: Vec<ValidatedBatch>,
        acks: Acks,
        connection: ConnectionId,
        reply: oneshot::Sender<AppendReply>,
    },
    Flushed {
        key: u64,
        generation: u64,
        cuts: u64,
        result: Result<Offset, FlushFailed>,
    },
    /// Records from the leader, for a follower.
    AppendFetched {
        key: u64,
        fetched: FetchedRecords,
        reply: oneshot::Sender<Result<(), PartitionError>>,
    },
    /// A follower asked from here on, for a leader.
    ReplicaFetched {
        key: u64,
        fetch: ReplicaFetch,
    },
    Run {
        key: u64,
        task: Task,
    },
    /// For every partition.
    Look {
        look: Look,
        done: oneshot::Sender<()>,
    },
    LeaderLogs(oneshot::Sender<Vec<LeaderLog>>),
    /// Gives the partition up; its log is dropped and its directory returned.
    Remove {
        key: u64,
        reply: oneshot::Sender<PathBuf>,
    },
    /// Ends the thread. Handles keep the mailbox open, so its closing cannot say this.
    Stop,
}

/// The shards of a process.
pub struct ShardPool {
    shards: Vec<Owner>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl ShardPool {
    pub fn start(count: usize) -> std::io::Result<Self> {
        let inline_workers = Arc::new(InlineWorkers::default());
        let mut shards = Vec::new();
        let mut threads = Vec::new();
        for number in 0..count.max(1) {
            let (owner, mailbox) = Owner::new(inline_workers.clone());
            let shared = owner.shared();
            #[expect(clippy::disallowed_methods, reason = "`stop` joins it")]
            let thread = std::thread::Builder::new()
                .name(format!("shard-{number}"))
                .spawn(move || shared.serve(mailbox))?;
            shards.push(owner);
            threads.push(thread);
        }
        Ok(Self {
            shards,
            threads: Mutex::new(threads),
        })
    }

    /// The shard that a partition with this key belongs to.
    pub(super) fn owner_of(&self, key: u64) -> Owner {
        self.shards[(key % self.shards.len() as u64) as usize].clone()
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = &Owner> {
        self.shards.iter()
    }

    /// Has every owner look at all its partitions. Returns when they have.
    pub async fn look(&self, look: Look) {
        let looks = self.shards.iter().map(|shard| async move {
            let (done, looked) = oneshot::channel();
            let _ = shard.send(ShardMessage::Look { look, done }).await;
            let _ = looked.await;
        });
        futures::future::join_all(looks).await;
    }

    /// Ends the threads after they have handled the messages in their mailboxes. Blocks.
    pub fn stop(&self) {
        for shard in &self.shards {
            let _ = shard.blocking_send(ShardMessage::Stop);
        }
        for thread in self.threads.lock().expect("no holder panics").drain(..) {
            let _ = thread.join();
        }
    }
}

/// Partitions and who owns them.
pub(super) struct Shard {
    partitions: HashMap<u64, OwnedPartition>,
    /// Appends of one round; empty between rounds.
    gathered: HashMap<u64, Gathered>,
    itself: WeakOwner,
}

impl Shard {
    pub fn new(itself: WeakOwner) -> Self {
        Self {
            partitions: HashMap::new(),
            gathered: HashMap::new(),
            itself,
        }
    }

    /// Handles `first` and, up to [`DRAIN`] messages, what `next` gives. Returns how many that were; `None` if one ended the shard.
    pub fn handle_all(
        &mut self,
        mut next: impl FnMut() -> Option<ShardMessage>,
        first: ShardMessage,
    ) -> Option<usize> {
        let mut handled = 0;
        let mut message = Some(first);
        while let Some(current) = message {
            if matches!(current, ShardMessage::Stop) {
                self.append_all();
                self.fail_all();
                return None;
            }
            self.handle(current);
            handled += 1;
            message = if handled < DRAIN { next() } else { None };
        }
        self.append_all();
        Some(handled)
    }

    /// Answers all that waits, and gives the partitions up.
    pub fn fail_all(&mut self) {
        for owned in self.partitions.values_mut() {
            owned.fail_waiting(&PartitionError::Gone);
        }
        self.partitions.clear();
    }

    fn handle(&mut self, message: ShardMessage) {
        let _span = match &message {
            ShardMessage::Flushed { key, .. }
            | ShardMessage::AppendFetched { key, .. }
            | ShardMessage::ReplicaFetched { key, .. }
            | ShardMessage::Run { key, .. }
            | ShardMessage::Remove { key, .. } => self
                .partitions
                .get(key)
                .map(|owned| owned.span.clone().entered()),
            _ => None,
        };
        match message {
            ShardMessage::Append {
                key,
                leader_epoch,
                batches,
                acks,
                connection,
                reply,
            } => {
                // Only a `Run` changes the epoch, and the gathered batches are appended before it.
                let current = || {
                    self.partitions
                        .get(&key)
                        .map(|owned| owned.handle.leader_epoch())
                };
                if leader_epoch.is_some() && leader_epoch != current() {
                    let _ = reply.send(AppendReply {
                        results: vec![Err(PartitionError::Gone); batches.len()],
                        log_start_offset: -1,
                    });
                    return;
                }
                let slot = self.gathered.entry(key).or_default();
                slot.requests.push(AppendRequest {
                    count: batches.len(),
                    acks,
                    connection,
                    reply,
                });
                slot.batches.extend(batches);
            }
            ShardMessage::Add(owned) => {
                self.partitions.insert(owned.handle.key(), *owned);
            }
            ShardMessage::Flushed {
                key,
                generation,
                cuts,
                result,
            } => {
                // Ignore the result of a flush in a directory that the partition has left.
                if let Some(owned) = self.partitions.get_mut(&key)
                    && owned.generation == generation
                {
                    owned.flushed(cuts, result, &self.itself);
                }
            }
            ShardMessage::AppendFetched {
                key,
                fetched,
                reply,
            } => {
                if let Some(owned) = self.partitions.get_mut(&key) {
                    owned.append_fetched(&fetched, reply);
                    owned.after_change(&self.itself);
                }
            }
            ShardMessage::ReplicaFetched { key, fetch } => {
                // Append first: the follower's position is compared with the log's end.
                self.append_all();
                if let Some(owned) = self.partitions.get_mut(&key) {
                    owned.replica_fetched(&fetch);
                }
            }
            ShardMessage::Run { key, task } => {
                // Appends that were sent before the task must be in the log before the task runs.
                self.append_all();
                if let Some(owned) = self.partitions.get_mut(&key) {
                    task(owned, &self.itself);
                }
            }
            ShardMessage::Look { look, done } => {
                for owned in self.partitions.values_mut() {
                    let _span = owned.span.clone().entered();
                    if owned.look(&look) {
                        owned.after_change(&self.itself);
                    }
                }
                let _ = done.send(());
            }
            ShardMessage::LeaderLogs(reply) => {
                self.append_all();
                let _ = reply.send(
                    self.partitions
                        .values()
                        .filter_map(OwnedPartition::leader_log)
                        .collect(),
                );
            }
            ShardMessage::Stop => unreachable!("the loop has taken it"),
            ShardMessage::Remove { key, reply } => {
                self.append_all();
                if let Some(mut owned) = self.partitions.remove(&key) {
                    owned.fail_waiting(&PartitionError::Gone);
                    owned.handle.set_offline();
                    // A flush that needs a file which is gone says so.
                    let _ = owned.log.keep_open();
                    let _ = reply.send(owned.log.directory().to_path_buf());
                }
            }
        }
    }

    fn append_all(&mut self) {
        for (key, appends) in self.gathered.drain() {
            // The senders of appends to a partition that is gone see their channel closed.
            if let Some(owned) = self.partitions.get_mut(&key) {
                let _span = owned.span.clone().entered();
                owned.append(appends);
                tracing::trace!(log_end_offset = owned.log.log_end_offset(), "appended");
                owned.after_change(&self.itself);
            }
        }
    }
}
