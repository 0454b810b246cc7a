//! Commands to the share coordinators of other brokers.
//!
//! A few requests are in flight to each broker. Commands that wait meanwhile share the next
//! request, if they have the same group and kind. Each has a caller with a deadline, which bounds
//! the queue.

use std::collections::HashMap;
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use strandline_coordinator::share::{
    ShareCommand, ShareKey, ShareSnapshot, StateCommand, StateResult,
};
use strandline_replica::BrokerConnections;
use strandline_types::BrokerId;
use strandline_types::sync::Mutex;
use strandline_wire::share::TopicData;
use strandline_wire::share_state::{
    DeleteState, InitializeState, LeaderReadState, LogEpoch, ReadSummary, StateRequest,
    StateResponse, WriteState,
};
use strandline_wire::{ApiKey, ErrorCode};
use tokio::sync::{Semaphore, oneshot};

/// Requests in flight to one broker. Each takes a connection.
const IN_FLIGHT: usize = 6;
const COMMANDS_PER_REQUEST: usize = 256;
/// Bounds the array elements of a request, which a broker limits.
const BATCHES_PER_REQUEST: usize = 1 << 16;

struct QueuedCommand {
    key: ShareKey,
    command: ShareCommand,
    result: oneshot::Sender<StateResult>,
}

struct Destination {
    permits: Semaphore,
    waiting: Mutex<Vec<QueuedCommand>>,
}

pub(super) struct RemoteCoordinators {
    connections: Arc<BrokerConnections>,
    timeout: Duration,
    destinations: Mutex<HashMap<BrokerId, Arc<Destination>>>,
}

impl RemoteCoordinators {
    pub fn new(connections: Arc<BrokerConnections>, timeout: Duration) -> Self {
        Self {
            connections,
            timeout,
            destinations: Mutex::default(),
        }
    }

    /// Cancel safe: the other commands of a cancelled request get a retriable error.
    pub async fn execute(
        &self,
        broker: BrokerId,
        key: ShareKey,
        command: ShareCommand,
    ) -> StateResult {
        let new = || {
            Arc::new(Destination {
                permits: Semaphore::new(IN_FLIGHT),
                waiting: Mutex::default(),
            })
        };
        let destination = self
            .destinations
            .lock()
            .entry(broker)
            .or_insert_with(new)
            .clone();
        let (result, mut response) = oneshot::channel();
        destination.waiting.lock().push(QueuedCommand {
            key,
            command,
            result,
        });
        let response = loop {
            let permit = tokio::select! {
                biased;
                response = &mut response => break response,
                permit = destination.permits.acquire() => permit,
            };
            let commands = take_request(&mut destination.waiting.lock());
            if commands.is_empty() {
                // Another caller is sending this command.
                drop(permit);
                break response.await;
            }
            let results = self.send(broker, &commands).await;
            commands
                .into_iter()
                .zip(results)
                .for_each(|(waiting, result)| drop(waiting.result.send(result)));
        };
        response.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
    }

    /// The results in the order of the commands; none if the request fails.
    async fn send(&self, broker: BrokerId, commands: &[QueuedCommand]) -> Vec<StateResult> {
        let of = |code: i16, state: ShareSnapshot| match ErrorCode::from_code(code) {
            Some(ErrorCode::None) => Ok(state),
            error => Err(error.unwrap_or(ErrorCode::UnknownServerError)),
        };
        let done = |code| of(code, ShareSnapshot::default());
        match commands.first().map(|first| &first.command.command) {
            None => Vec::new(),
            Some(StateCommand::Initialize(_)) => {
                let entry = |partition, sent: &ShareCommand| match &sent.command {
                    StateCommand::Initialize(entry) => Some(InitializeState {
                        partition,
                        ..*entry
                    }),
                    _ => None,
                };
                self.call(broker, commands, entry, |result| done(result.error_code))
                    .await
            }
            Some(StateCommand::Write(_)) => {
                let entry = |partition, sent: &ShareCommand| match &sent.command {
                    StateCommand::Write(entry) => Some(WriteState {
                        partition,
                        ..entry.clone()
                    }),
                    _ => None,
                };
                self.call(broker, commands, entry, |result| done(result.error_code))
                    .await
            }
            Some(StateCommand::Delete) => {
                let entry = |partition, _: &_| Some(DeleteState { partition });
                self.call(broker, commands, entry, |result| done(result.error_code))
                    .await
            }
            Some(StateCommand::Read { .. }) => {
                let entry = |partition, sent: &ShareCommand| {
                    let StateCommand::Read { leader_epoch } = sent.command else {
                        return None;
                    };
                    let epochs = sent.epochs.iter().map(|entry| LogEpoch {
                        epoch: entry.epoch.0,
                        start_offset: entry.start_offset,
                    });
                    Some(LeaderReadState {
                        partition,
                        leader_epoch,
                        epochs: epochs.collect(),
                    })
                };
                let results = self.call(broker, commands, entry, |read| {
                    let state = ShareSnapshot {
                        state_epoch: read.state_epoch,
                        start_offset: read.start_offset,
                        batches: read.batches,
                        ..ShareSnapshot::default()
                    };
                    of(read.error_code, state)
                });
                results.await
            }
            Some(StateCommand::Summary) => {
                let entry = |partition, _: &_| {
                    Some(ReadSummary {
                        partition,
                        leader_epoch: -1,
                    })
                };
                let results = self.call(broker, commands, entry, |summary| {
                    let state = ShareSnapshot {
                        state_epoch: summary.state_epoch,
                        leader_epoch: summary.leader_epoch,
                        start_offset: summary.start_offset,
                        delivery_complete_count: summary.delivery_complete_count,
                        ..ShareSnapshot::default()
                    };
                    of(summary.error_code, state)
                });
                results.await
            }
        }
    }

    /// A Strandline broker responds in the order of the request.
    async fn call<P, R>(
        &self,
        broker: BrokerId,
        commands: &[QueuedCommand],
        entry: impl Fn(i32, &ShareCommand) -> Option<P>,
        result: impl Fn(R) -> StateResult,
    ) -> Vec<StateResult>
    where
        StateRequest<P>: Request<Response = StateResponse<R>>,
        StateResponse<R>: kafka_protocol::protocol::Decodable,
    {
        let entries = commands
            .iter()
            .filter_map(|QueuedCommand { key, command, .. }| {
                let entry = entry(key.partition.partition, command)?;
                Some((key.partition.topic_id, entry))
            });
        let group = commands.first().map(|first| first.key.group.clone());
        let request = StateRequest {
            group_id: group.unwrap_or_default(),
            topics: TopicData::group(entries),
        };
        let Ok(api) = ApiKey::try_from(<StateRequest<P> as Request>::KEY) else {
            return Vec::new();
        };
        let version = <StateRequest<P> as kafka_protocol::protocol::Message>::VERSIONS.max;
        let calling = self.connections.call::<StateResponse<R>>(
            broker,
            (api, version),
            &request,
            self.timeout,
        );
        match calling.await {
            Ok(response) => {
                let topics = response.results.into_iter();
                topics.flat_map(|t| t.partitions).map(result).collect()
            }
            Err(error) => {
                tracing::debug!(%broker, %error, "a request to a share coordinator failed");
                Vec::new()
            }
        }
    }
}

/// Takes the oldest command whose caller still waits, and those that may share its request.
fn take_request(waiting: &mut Vec<QueuedCommand>) -> Vec<QueuedCommand> {
    waiting.retain(|each| !each.result.is_closed());
    let Some(first) = waiting.first() else {
        return Vec::new();
    };
    let group = first.key.group.clone();
    let kind = discriminant(&first.command.command);
    let mut batches = 0;
    let fits = |each: &mut QueuedCommand| {
        let fits = each.key.group == group
            && discriminant(&each.command.command) == kind
            && batches < BATCHES_PER_REQUEST;
        if let (true, StateCommand::Write(write)) = (fits, &each.command.command) {
            batches += write.batches.len();
        }
        fits
    };
    waiting
        .extract_if(.., fits)
        .take(COMMANDS_PER_REQUEST)
        .collect()
}
