//! The event loop of a loaded coordinator, over its mailbox, its appends, its deadlines and the
//! deleted topics.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use strandline_node::runtime::clock::{monotonic, now};
use strandline_node::runtime::stop;
use strandline_types::Now;
use strandline_wire::ErrorCode;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::deleted_topics::DeletedTopics;
use super::machine::{Machine, Token, Turn};
use super::pipeline::{Append, CompletedAppends, Pipeline};

/// The messages that one iteration of the loop handles.
const MAX_MESSAGES_PER_TURN: usize = 128;
pub(super) type Command<M> = Box<dyn FnOnce(&mut M, Token, Now) -> Turn<M> + Send>;
/// Reads the state machine, or gets the reason why there is none.
pub(super) type Query<M> = Box<dyn FnOnce(Result<&M, ErrorCode>) + Send>;
/// A change without a response.
pub(super) type Event<M> = Box<dyn FnOnce(&mut M, Now) -> Turn<M> + Send>;

pub(super) enum Message<M: Machine> {
    Command(Command<M>, oneshot::Sender<Result<M::Reply, ErrorCode>>),
    Query(Query<M>),
    Event(Event<M>),
}

impl<M: Machine> Message<M> {
    pub(super) fn reject(self, error: ErrorCode) {
        match self {
            Self::Command(_, reply) => {
                let _ = reply.send(Err(error));
            }
            Self::Query(query) => query(Err(error)),
            // The next coordinator loads its state from the log.
            Self::Event(_) => {}
        }
    }
}

/// The inputs of a coordinator.
pub(super) struct Inputs<M: Machine> {
    pub mailbox: mpsc::Receiver<Message<M>>,
    pub deleted_topics: Arc<DeletedTopics>,
    pub upkeep_interval: Duration,
    pub stop: CancellationToken,
}

/// Why the event loop has returned.
pub(super) enum Exit {
    /// The broker stops, or has another coordinator for the partition.
    Stopped,
    /// This broker does not lead the partition now.
    NotLeader,
}

/// A loaded coordinator.
pub(super) struct EventLoop<M: Machine> {
    machine: M,
    waiting: HashMap<Token, oneshot::Sender<Result<M::Reply, ErrorCode>>>,
    next_token: Token,
    pipeline: Pipeline<M>,
}

impl<M: Machine> EventLoop<M> {
    pub fn new(machine: M, append: Append) -> Self {
        Self {
            machine,
            waiting: HashMap::new(),
            next_token: 0,
            pipeline: Pipeline::new(append),
        }
    }

    /// Serves requests while `leads` holds. Requests without a response are dropped, so their
    /// clients retry.
    pub async fn run(mut self, inputs: &mut Inputs<M>, leads: impl Fn() -> bool) -> Exit {
        let begun = self.machine.finish_load(now());
        self.finish_turn(begun);
        let mut upkeep = tokio::time::interval(inputs.upkeep_interval);
        upkeep.tick().await;
        let mut closing: Option<Instant> = None;
        // These futures outlive an iteration, because registering them costs more than a heartbeat.
        let mut stopped = pin!(inputs.stop.cancelled());
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        let mut armed_for = None;
        loop {
            if closing.is_some() && self.pipeline.is_idle() {
                return Exit::Stopped;
            }
            let deadline = self.machine.next_deadline();
            if let Some(at) = deadline.filter(|_| deadline != armed_for) {
                timer
                    .as_mut()
                    .reset(Instant::now() + Duration::from_millis(at.ms_since(monotonic()) as u64));
            }
            armed_for = deadline;
            let takes_requests = closing.is_none() && !self.pipeline.is_full();
            let turn = tokio::select! {
                // Commits that wait for followers must not delay the stop. Their clients retry at
                // the next coordinator.
                () = sleep_until(closing) => return Exit::Stopped,
                () = &mut stopped, if closing.is_none() => {
                    closing = Some(Instant::now() + stop::COMMITS);
                    continue;
                }
                completed = self.pipeline.completed() => self.complete(completed),
                message = inputs.mailbox.recv(), if takes_requests => match message {
                    None => {
                        closing = Some(Instant::now() + stop::COMMITS);
                        continue;
                    }
                    Some(message) => self.handle_messages(message, &mut inputs.mailbox),
                },
                () = &mut timer, if armed_for.is_some() => {
                    armed_for = None;
                    self.machine.tick(now())
                }
                _ = upkeep.tick() => self.machine.upkeep(now()),
                () = inputs.deleted_topics.added() => self.handle_deleted_topics(&inputs.deleted_topics),
            };
            self.finish_turn(turn);
            if !leads() {
                return Exit::NotLeader;
            }
        }
    }

    /// Handles a message and the messages that are queued behind it. A client that sends a request
    /// after the response to its commit sees that commit, because no message of this iteration has
    /// had a response yet.
    fn handle_messages(
        &mut self,
        first: Message<M>,
        mailbox: &mut mpsc::Receiver<Message<M>>,
    ) -> Turn<M> {
        let mut all = Turn::default();
        let queued = std::iter::from_fn(|| mailbox.try_recv().ok());
        for message in std::iter::once(first)
            .chain(queued)
            .take(MAX_MESSAGES_PER_TURN)
        {
            match message {
                Message::Query(query) => query(Ok(&self.machine)),
                Message::Event(event) => all.merge(event(&mut self.machine, now())),
                Message::Command(command, reply) => {
                    self.next_token += 1;
                    self.waiting.insert(self.next_token, reply);
                    all.merge(command(&mut self.machine, self.next_token, now()));
                }
            }
        }
        all
    }

    fn complete(&mut self, completed: CompletedAppends<M>) -> Turn<M> {
        let mut all = Turn::default();
        for (append, result) in completed {
            all.merge(match result {
                Ok(()) => self.machine.committed(append, now()),
                Err(error) => self.machine.failed(append, error, now()),
            });
        }
        all
    }

    fn handle_deleted_topics(&mut self, deleted_topics: &DeletedTopics) -> Turn<M> {
        let mut all = Turn::default();
        for topic in deleted_topics.take() {
            all.merge(self.machine.topic_deleted(&topic));
        }
        all
    }

    fn finish_turn(&mut self, turn: Turn<M>) {
        for (token, reply) in turn.replies {
            if let Some(waiting) = self.waiting.remove(&token) {
                let _ = waiting.send(Ok(reply));
            }
        }
        self.pipeline.push(turn.appends);
    }
}

pub(crate) async fn sleep_until(wake: Option<Instant>) {
    match wake {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::Bytes;
    use strandline_replica::partition::AppendReply;
    use strandline_types::MonotonicMs;
    use strandline_wire::batch::{Record, RecordToWrite};

    use super::*;

    /// Counts committed records.
    pub struct Counter(pub usize);

    impl Machine for Counter {
        type Reply = usize;
        type Append = (Token, u8);

        fn load(
            &mut self,
            _: &Record,
            _: Option<i64>,
            _: Now,
        ) -> Result<(), crate::runtime::machine::LoadError> {
            Ok(())
        }
        fn finish_load(&mut self, _: Now) -> Turn<Self> {
            Turn::default()
        }
        fn records(append: &Self::Append) -> Vec<RecordToWrite> {
            vec![RecordToWrite {
                key: Some(Bytes::from(vec![append.1])),
                ..RecordToWrite::default()
            }]
        }
        fn committed(&mut self, append: Self::Append, _: Now) -> Turn<Self> {
            self.0 += 1;
            Turn {
                replies: vec![(append.0, self.0)],
                ..Turn::default()
            }
        }
        fn failed(&mut self, append: Self::Append, _: ErrorCode, _: Now) -> Turn<Self> {
            Turn {
                replies: vec![(append.0, usize::MAX)],
                ..Turn::default()
            }
        }
        fn next_deadline(&self) -> Option<MonotonicMs> {
            None
        }
        fn tick(&mut self, _: Now) -> Turn<Self> {
            Turn::default()
        }
        fn upkeep(&mut self, _: Now) -> Turn<Self> {
            Turn::default()
        }
        fn topic_deleted(&mut self, topic: &str) -> Turn<Self> {
            self.0 += topic.len();
            Turn::default()
        }
    }

    type ResponseReceiver = oneshot::Receiver<Result<usize, ErrorCode>>;

    pub(in crate::runtime) fn write(
        mailbox: &mpsc::Sender<Message<Counter>>,
        record: u8,
    ) -> ResponseReceiver {
        let (reply, response) = oneshot::channel();
        let command = Box::new(move |_: &mut Counter, token, _| Turn {
            appends: vec![(token, record)],
            ..Turn::default()
        });
        assert!(mailbox.try_send(Message::Command(command, reply)).is_ok());
        response
    }

    fn read(mailbox: &mpsc::Sender<Message<Counter>>) -> ResponseReceiver {
        let (reply, response) = oneshot::channel();
        let command = Box::new(move |counter: &mut Counter, token, _| Turn {
            replies: vec![(token, counter.0)],
            ..Turn::default()
        });
        assert!(mailbox.try_send(Message::Command(command, reply)).is_ok());
        response
    }

    /// An append that hangs must stop neither the coordinator's other requests nor the metadata
    /// publisher.
    #[tokio::test(start_paused = true)]
    async fn requests_and_deleted_topics_are_handled_while_appends_are_in_flight() {
        let (sender, mailbox) = mpsc::channel(8);
        let (log, mut appended) = mpsc::unbounded_channel();
        let deleted_topics = Arc::<DeletedTopics>::default();
        let mut inputs = Inputs {
            mailbox,
            deleted_topics: deleted_topics.clone(),
            upkeep_interval: Duration::from_secs(60),
            stop: CancellationToken::new(),
        };
        let append: Append = Box::new(move |batch| {
            let (reply, commit) = oneshot::channel::<AppendReply>();
            let _ = log.send((batch, reply));
            Box::pin(async move { Ok(commit) })
        });
        let stop = inputs.stop.clone();
        let event_loop = EventLoop::new(Counter(0), append);
        let task = tokio::spawn(async move {
            matches!(event_loop.run(&mut inputs, || true).await, Exit::Stopped)
        });
        let (first, reading) = (write(&sender, 1), read(&sender));
        assert_eq!(reading.await, Ok(Ok(0)), "handled before the append");
        // The next append goes to the log behind the first one, without waiting for its commit.
        let mut second = write(&sender, 2);
        let (one, two) = (
            appended.recv().await.unwrap(),
            appended.recv().await.unwrap(),
        );
        assert_eq!((one.0.len(), two.0.len()), (1, 1), "a batch each");
        let reply = |info| AppendReply {
            results: vec![info],
            log_start_offset: 0,
        };
        let gone = || Err(strandline_replica::partition::PartitionError::Gone);
        // The second one completes in the log first, and takes effect in order.
        let _ = two.1.send(reply(gone()));
        let early = tokio::time::timeout(Duration::from_secs(5), &mut second).await;
        assert!(early.is_err());
        let _ = one.1.send(reply(gone()));
        assert_eq!(
            (first.await, second.await),
            (Ok(Ok(usize::MAX)), Ok(Ok(usize::MAX)))
        );
        deleted_topics.add("abc");
        loop {
            if read(&sender).await == Ok(Ok(3)) {
                break;
            }
            tokio::task::yield_now().await;
        }
        // A stop does not wait for a commit that never comes.
        let never = write(&sender, 3);
        let _kept = appended.recv().await.unwrap();
        stop.cancel();
        assert_eq!(task.await.ok(), Some(true));
        assert!(never.await.is_err());
    }
}
