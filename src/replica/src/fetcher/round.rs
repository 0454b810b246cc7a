//! The loop of a fetcher: connects to its leader, and sends one fetch request after the other.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages as m;
use strandline_client::{ClientError, Connection};
use strandline_types::{BrokerId, LeaderEpoch, TopicIdPartition};
use strandline_wire::{ApiKey, ErrorCode};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Followed;
use super::error_log::FollowErrorLog;
use super::known_producers::ProducerComparisons;
use super::request::FetchLimits;
use super::resync::Resynchroniser;
use super::session::Session;
use super::suspicion::{MAX_RESPONSE_DELAY, Suspicion};
use super::tasks::PartitionTasks;
use super::{FetcherParts, RelayedBodies};
use crate::partition::Partition;

const FETCH_VERSION: i16 = 17;
/// The back-off of a partition after an error.
pub(super) const BACKOFF: Duration = Duration::from_millis(50);
const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);
/// A live leader responds soon after `replica.fetch.wait.max.ms`. After this time the fetcher
/// connects again.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a fetch on which other partitions wait may take before newly followed partitions are
/// requested.
const NEW_PARTITION_DELAY: Duration = Duration::from_millis(10);

pub(super) struct Fetcher {
    pub parts: Arc<FetcherParts>,
    pub relayed: Arc<RelayedBodies>,
    pub leader: BrokerId,
    pub limits: FetchLimits,
    pub receiver: watch::Receiver<Followed>,
    /// The partitions that the receiver named last.
    pub followed: HashMap<TopicIdPartition, Arc<Partition>>,
    /// The end of each partition's back-off.
    pub backoff: HashMap<TopicIdPartition, Instant>,
    /// The leader epoch in which each partition has chosen its start. A log that is still empty sends
    /// no second probe, or it would chase the uploads for ever.
    pub resynchronised: HashMap<TopicIdPartition, LeaderEpoch>,
    pub session: Session,
    pub error_log: FollowErrorLog,
    pub comparisons: ProducerComparisons,
    pub suspicion: Suspicion,
    pub tasks: PartitionTasks,
    pub resynchroniser: Arc<Resynchroniser>,
}

impl Fetcher {
    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut connection = None;
        loop {
            let round = tokio::select! {
                () = stop.cancelled() => return,
                round = self.round(&mut connection) => round,
            };
            if let Err(error) = round {
                tracing::debug!(%error, "a leader cannot be fetched from");
                connection = None;
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(RECONNECT_BACKOFF) => {}
                }
            }
        }
    }

    /// Sends one fetch and handles its response.
    async fn round(&mut self, connection: &mut Option<Connection>) -> Result<(), ClientError> {
        let broker_epoch = Some(self.parts.node.broker_epoch());
        if connection.as_ref().is_some_and(Connection::is_old)
            || self.session.broker_epoch != broker_epoch
        {
            *connection = None;
        }
        if connection.is_none() {
            self.session = Session {
                all_changed: true,
                broker_epoch,
                ..Session::default()
            };
        }
        if self.followed.is_empty() || self.receiver.has_changed().unwrap_or(false) {
            let followed = self.receiver.borrow_and_update().clone();
            self.follow(&followed);
        }
        for outcome in self.tasks.take_ended() {
            self.session.changed.insert(outcome.0.partition.id());
            self.note_outcome(outcome);
        }
        let update = self.next_session_update();
        if update.positions.is_empty() && update.forgotten.len() >= self.session.sent.len() {
            *connection = None;
            // Every partition is being flushed or has a task, or its leader has not yet learnt that
            // it leads.
            let mut changes = self.receiver.clone();
            tokio::select! {
                _ = tokio::time::timeout(BACKOFF, changes.changed()) => {}
                () = self.tasks.wait() => {}
            }
            return Ok(());
        }
        let mut open = match connection.take() {
            Some(open) => open,
            None => match self.parts.connections.connect(self.leader).await {
                Ok(open) => open,
                Err(error) => {
                    let timed_out = |e: &std::io::Error| e.kind() == std::io::ErrorKind::TimedOut;
                    if matches!(&error, ClientError::Io { source, .. } if timed_out(source)) {
                        self.suspicion.raise();
                    }
                    return Err(error);
                }
            },
        };
        let request = self.request(&update);
        let mut changes = self.receiver.clone();
        let interruption = async {
            tokio::select! {
                Ok(()) = changes.changed() => tokio::time::sleep(NEW_PARTITION_DELAY).await,
                () = self.tasks.wait() => {}
            }
        };
        let (suspicion, address) = (&mut self.suspicion, open.address().to_owned());
        let late = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0))
            + MAX_RESPONSE_DELAY;
        let too_late = async {
            tokio::time::sleep(late).await;
            suspicion.raise();
            tokio::time::sleep(CALL_TIMEOUT.saturating_sub(late)).await;
        };
        let response: m::FetchResponse = tokio::select! {
            // New and returning partitions do not wait for a long poll of the others.
            response = open.call_until(ApiKey::Fetch, FETCH_VERSION, &request, interruption) => response?,
            () = too_late => {
                let source = std::io::ErrorKind::TimedOut.into();
                return Err(ClientError::Io { address, source });
            }
        };
        self.suspicion.clear();
        if let Some(error) =
            ErrorCode::from_code(response.error_code).filter(|c| *c != ErrorCode::None)
        {
            // The session is gone, most likely; the next request begins another one.
            tracing::debug!(%error, "a fetch session was closed");
            return Ok(());
        }
        self.session.note(update, response.session_id);
        self.handle_response(response, &mut open).await;
        *connection = Some(open);
        Ok(())
    }

    /// Replaces the partitions of this fetcher. The next round visits only those that have changed.
    fn follow(&mut self, followed: &[Arc<Partition>]) {
        for partition in followed {
            let id = partition.id();
            let known = self.followed.get(&id);
            if !known.is_some_and(|known| Arc::ptr_eq(known, partition)) {
                self.tasks.cancel(id);
                self.resynchronised.remove(&id);
                self.followed.insert(id, partition.clone());
                self.session.changed.insert(id);
            }
        }
        if self.followed.len() > followed.len() {
            let stay: HashSet<TopicIdPartition> = followed.iter().map(|p| p.id()).collect();
            let changed = &mut self.session.changed;
            self.followed.retain(|id, _| {
                let stays = stay.contains(id);
                if !stays {
                    self.tasks.cancel(*id);
                    self.resynchronised.remove(id);
                    changed.insert(*id);
                }
                stays
            });
        }
    }
}
