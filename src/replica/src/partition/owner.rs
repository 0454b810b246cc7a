//! The way to a shard. Its mailbox is always open; who finds the shard free and nothing in the mailbox may do the work at once, on
//! the thread that has the message, and saves two changes of threads (ADR 48).

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendError;

use super::gate::AppendGate;
use super::shard::{Shard, ShardMessage};

/// Messages that wait for a shard; above it connections stop being read.
const MAILBOX: usize = 1024;

/// Records of so many bytes are appended sooner than another thread wakes up. Of more, one thread reads the next from its socket
/// while another writes these.
const SHORT_BYTES: usize = 32 << 10;

/// A shard's partitions, in the hands of one thread at a time.
pub(super) struct SharedShard {
    shard: Mutex<Shard>,
    /// Messages that were sent and are not done; a later message must not overtake them.
    outstanding: AtomicUsize,
    gate: AppendGate,
}

/// How many threads that serve connections may work at shards at the same time: one fewer than there are, so that a disk which
/// hangs keeps one at most from its other work.
#[derive(Default)]
pub(super) struct InlineWorkers(AtomicUsize);

struct Place<'a>(&'a InlineWorkers);

impl InlineWorkers {
    fn enter(&self) -> Option<Place<'_>> {
        let threads = tokio::runtime::Handle::try_current().ok()?;
        let places = threads.metrics().num_workers().saturating_sub(1);
        if self.0.fetch_add(1, Ordering::AcqRel) < places {
            return Some(Place(self));
        }
        self.0.fetch_sub(1, Ordering::AcqRel);
        None
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// A shard, for those who have something for it.
#[derive(Clone)]
pub(super) struct Owner {
    mailbox: mpsc::Sender<ShardMessage>,
    shared: Arc<SharedShard>,
    inline_workers: Arc<InlineWorkers>,
}

/// Does not keep the shard's partitions.
#[derive(Clone)]
pub struct WeakOwner {
    mailbox: mpsc::WeakSender<ShardMessage>,
    shared: Weak<SharedShard>,
    inline_workers: Weak<InlineWorkers>,
}

impl Owner {
    /// A shard without partitions, and its mailbox for [`SharedShard::serve`].
    pub fn new(inline_workers: Arc<InlineWorkers>) -> (Self, mpsc::Receiver<ShardMessage>) {
        let (mailbox, receiver) = mpsc::channel(MAILBOX);
        let shared = Arc::new_cyclic(|shared: &Weak<SharedShard>| SharedShard {
            shard: Mutex::new(Shard::new(WeakOwner {
                mailbox: mailbox.downgrade(),
                shared: shared.clone(),
                inline_workers: Arc::downgrade(&inline_workers),
            })),
            outstanding: AtomicUsize::new(0),
            gate: AppendGate::default(),
        });
        let owner = Self {
            mailbox,
            shared,
            inline_workers,
        };
        (owner, receiver)
    }

    pub fn gate(&self) -> &AppendGate {
        &self.shared.gate
    }

    pub fn shared(&self) -> Arc<SharedShard> {
        self.shared.clone()
    }

    #[cfg(test)]
    pub fn downgrade(&self) -> WeakOwner {
        WeakOwner {
            mailbox: self.mailbox.downgrade(),
            shared: Arc::downgrade(&self.shared),
            inline_workers: Arc::downgrade(&self.inline_workers),
        }
    }

    /// Puts a message into the mailbox, behind all that were sent before. Waits while it is full.
    pub async fn send(&self, message: ShardMessage) -> Result<(), SendError<()>> {
        let place = self.mailbox.reserve().await?;
        self.shared.outstanding.fetch_add(1, Ordering::AcqRel);
        place.send(message);
        Ok(())
    }

    /// Handles a message that brings so many bytes of records here and now if they are few and the shard is free, else sends it.
    pub async fn do_or_send(
        &self,
        message: ShardMessage,
        bytes: usize,
    ) -> Result<(), SendError<()>> {
        let place = (bytes <= SHORT_BYTES)
            .then(|| self.inline_workers.enter())
            .flatten();
        let refused = match place {
            Some(_place) => self.shared.work(message),
            None => Err(message),
        };
        match refused {
            Ok(()) => Ok(()),
            Err(message) => self.send(message).await,
        }
    }

    /// As [`Owner::do_or_send`], from a thread that may block.
    pub fn do_or_blocking_send(&self, message: ShardMessage) -> Result<(), SendError<()>> {
        match self.shared.work(message) {
            Ok(()) => Ok(()),
            Err(message) => self.blocking_send(message),
        }
    }

    /// As [`Owner::send`], from a thread that may block.
    pub fn blocking_send(&self, message: ShardMessage) -> Result<(), SendError<()>> {
        self.shared.outstanding.fetch_add(1, Ordering::AcqRel);
        // The count stays where the shard has ended: nobody works there any more.
        self.mailbox
            .blocking_send(message)
            .map_err(|_| SendError(()))
    }
}

impl WeakOwner {
    pub fn upgrade(&self) -> Option<Owner> {
        Some(Owner {
            mailbox: self.mailbox.upgrade()?,
            shared: self.shared.upgrade()?,
            inline_workers: self.inline_workers.upgrade()?,
        })
    }
}

impl SharedShard {
    /// Handles a message, unless somebody else is at work or has sent one.
    fn work(&self, message: ShardMessage) -> Result<(), ShardMessage> {
        if self.outstanding.load(Ordering::Acquire) > 0 {
            return Err(message);
        }
        let Ok(mut shard) = self.shard.try_lock() else {
            return Err(message);
        };
        if self.outstanding.load(Ordering::Acquire) > 0 {
            return Err(message);
        }
        shard.handle_all(|| None, message);
        Ok(())
    }

    /// The shard's own thread: handles the messages of the mailbox until it is told to stop.
    pub fn serve(&self, mut mailbox: mpsc::Receiver<ShardMessage>) {
        while let Some(first) = mailbox.blocking_recv() {
            let mut shard = self.shard.lock().expect("no holder panics");
            let Some(done) = shard.handle_all(|| mailbox.try_recv().ok(), first) else {
                return;
            };
            self.outstanding.fetch_sub(done, Ordering::AcqRel);
        }
        let mut shard = self.shard.lock().expect("no holder panics");
        shard.fail_all();
    }
}

#[cfg(test)]
mod tests {
    use strandline_node::runtime::clock::now;
    use tokio::sync::oneshot;

    use super::*;
    use crate::partition::Look;

    /// A message that says when it has been handled.
    fn message() -> (ShardMessage, oneshot::Receiver<()>) {
        let (done, handled) = oneshot::channel();
        let look = Look {
            now: now(),
            max_lag_ms: 0,
            cut_off_ms: None,
            has_level_3: false,
        };
        (ShardMessage::Look { look, done }, handled)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_message_is_handled_at_once_unless_another_was_sent_before() {
        let (owner, mailbox) = Owner::new(Arc::default());
        let shared = owner.shared();
        let (first, mut first_done) = message();
        owner.do_or_send(first, SHORT_BYTES).await.unwrap();
        first_done
            .try_recv()
            .expect("nobody else was there to handle it");
        let (long, mut long_done) = message();
        owner.do_or_send(long, SHORT_BYTES + 1).await.unwrap();
        let (behind, mut behind_done) = message();
        owner.do_or_send(behind, 0).await.unwrap();
        for done in [&mut long_done, &mut behind_done] {
            done.try_recv().expect_err("they wait in the mailbox");
        }
        let thread = std::thread::spawn(move || shared.serve(mailbox));
        long_done.await.unwrap();
        behind_done.await.unwrap();
        let stopping = owner.clone();
        let stopped =
            tokio::task::spawn_blocking(move || stopping.blocking_send(ShardMessage::Stop));
        stopped.await.unwrap().unwrap();
        thread.join().unwrap();
        assert!(owner.send(message().0).await.is_err());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn a_thread_that_serves_connections_is_left_whatever_hangs() {
        let inline_workers = InlineWorkers::default();
        let hanging: Vec<_> = (0..2).map(|_| inline_workers.enter()).collect();
        assert!(hanging.iter().all(Option::is_some));
        assert!(inline_workers.enter().is_none());
        drop(hanging);
        assert!(inline_workers.enter().is_some());
    }

    #[tokio::test]
    async fn the_only_thread_never_works_at_a_shard() {
        assert!(InlineWorkers::default().enter().is_none());
    }
}
