//! The messages of one replica, and the choice of the thread that handles each (ADR 48).
//!
//! The mailbox holds its replica while the replica is idle. A message takes it out, and it returns
//! when no message is left. So one thread at a time has the replica, messages keep their order, and
//! no thread waits for a replica that another one has.
//!
//! | message | thread |
//! |---|---|
//! | may flush, as a roll or a task does | a disk thread of the log directory |
//! | stays in memory, and finds the replica idle | the sender's |
//! | any other | an append thread of the log directory |

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use strandline_types::sync::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::append_group::AppendGroup;
use super::handle::PartitionError;
use super::message::Message;
use super::owned::OwnedPartition;

/// The most appends that may be queued for one replica. Tasks have a limit of the same size.
/// Further senders wait.
pub(super) const CAPACITY: usize = 256;
/// Messages that an append thread handles before the next replica has its turn.
const MESSAGES_PER_TURN: usize = 8;

/// The kind of thread that handles a message which does not flush.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Thread {
    /// Serves other log directories too, so it must not write to a file.
    Sender,
    OfLogDirectory,
}

pub(super) struct Mailbox {
    state: Mutex<State>,
    append_permits: Semaphore,
    /// Separate, because an append holds its permit while it waits at the gate.
    task_permits: Semaphore,
    waits_for_disk: AtomicBool,
}

#[derive(Default)]
struct State {
    messages: VecDeque<Message>,
    /// `None` while a thread or a pool has the replica.
    idle: Option<Box<OwnedPartition>>,
    is_closed: bool,
}

impl Mailbox {
    pub fn new() -> Self {
        Self {
            state: Mutex::default(),
            append_permits: Semaphore::new(CAPACITY),
            task_permits: Semaphore::new(CAPACITY),
            waits_for_disk: AtomicBool::new(false),
        }
    }

    /// Waits for the permit of an append. The sender forgets the permit when it delivers the
    /// message.
    pub async fn reserve(&self) -> Result<SemaphorePermit<'_>, PartitionError> {
        self.append_permits
            .acquire()
            .await
            .map_err(|_| PartitionError::Gone)
    }

    /// Waits for a permit, and delivers a task or fetched records.
    pub async fn send(&self, message: Message) -> Result<(), PartitionError> {
        let permit = self.task_permits.acquire().await;
        permit.map_err(|_| PartitionError::Gone)?.forget();
        self.deliver(message);
        Ok(())
    }

    fn return_permits(&self, message: &Message) {
        match message {
            Message::Append { appends, .. } => {
                self.append_permits.add_permits(appends.requests.len());
            }
            Message::AppendFetched { .. } | Message::Run(_) | Message::RunInMemory(_) => {
                self.task_permits.add_permits(1);
            }
            // These senders serve many partitions, and must not wait. Each sends its message once,
            // or replaces the earlier one.
            _ => {}
        }
    }

    /// Whether the replica is on a disk thread, or waits for one.
    pub fn waits_for_disk(&self) -> bool {
        self.waits_for_disk.load(Ordering::Relaxed)
    }

    /// A closed mailbox drops the message with its reply channel.
    pub fn deliver(&self, message: Message) {
        if let Some(replica) = self.push(message) {
            self.work(replica, Thread::Sender, 1);
        }
    }

    /// Delivers a message whose handler the sender must not run.
    pub fn enqueue(&self, message: Message) {
        if let Some(replica) = self.push(message) {
            self.release(replica);
        }
    }

    /// Removes the appends. No later one begins before `reject` has returned.
    pub fn reject_appends(&self, reject: impl Fn(AppendGroup)) {
        let messages = &mut self.state.lock().messages;
        for message in std::mem::take(messages) {
            if let Message::Append { appends, .. } = message {
                self.append_permits.add_permits(appends.requests.len());
                reject(appends);
            } else {
                messages.push_back(message);
            }
        }
    }

    /// Returns the replica if it was idle.
    fn push(&self, message: Message) -> Option<Box<OwnedPartition>> {
        let mut state = self.state.lock();
        if !state.is_closed {
            message.join(&mut state.messages);
        }
        state.idle.take()
    }

    /// Handles up to `limit` messages on a thread that must not flush.
    fn work(&self, mut replica: Box<OwnedPartition>, thread: Thread, limit: usize) {
        for _ in 0..limit {
            let Some(message) = self.state.lock().messages.pop_front() else {
                break;
            };
            if replica.may_flush(&message) {
                // The message waits here, where an append can still be rejected.
                self.state.lock().messages.push_front(message);
                self.waits_for_disk.store(true, Ordering::Relaxed);
                let shard = replica.shard.clone();
                return shard.disk_threads.push(replica.handle.topic_id, replica);
            }
            if thread == Thread::Sender && replica.may_write(&message) {
                self.state.lock().messages.push_front(message);
                break;
            }
            self.return_permits(&message);
            match replica.receive(message) {
                Some(open) => replica = open,
                None => return self.close(),
            }
        }
        self.release(replica);
    }

    /// Keeps the replica for the next message, or passes it to an append thread if one waits.
    pub fn release(&self, replica: Box<OwnedPartition>) {
        let mut state = self.state.lock();
        if state.messages.is_empty() {
            state.messages.shrink_to(4);
            state.idle = Some(replica);
        } else {
            drop(state);
            let shard = replica.shard.clone();
            shard.append_threads.push(replica.handle.topic_id, replica);
        }
    }

    fn close(&self) {
        self.append_permits.close();
        self.task_permits.close();
        let mut state = self.state.lock();
        state.is_closed = true;
        let unhandled = std::mem::take(&mut state.messages);
        drop(state);
        drop(unhandled);
    }
}

/// The job of an append thread.
pub(super) fn take_turn(replica: Box<OwnedPartition>) {
    let partition = replica.handle.clone();
    partition
        .mailbox
        .work(replica, Thread::OfLogDirectory, MESSAGES_PER_TURN);
}

/// The job of a disk thread.
pub(super) fn take_disk_turn(replica: Box<OwnedPartition>) {
    let partition = replica.handle.clone();
    let mailbox = &partition.mailbox;
    let message = mailbox.state.lock().messages.pop_front();
    let open = match message {
        Some(message) => {
            mailbox.return_permits(&message);
            replica.receive(message)
        }
        None => Some(replica),
    };
    mailbox.waits_for_disk.store(false, Ordering::Relaxed);
    match open {
        Some(replica) => mailbox.work(replica, Thread::OfLogDirectory, 1),
        None => mailbox.close(),
    }
}
