//! The requests of other brokers to this broker's share coordinators. Results have the order of the request.

use futures::StreamExt;
use strandline_coordinator::share::{ShareCommand, ShareKey, ShareSnapshot, StateCommand};
use strandline_types::{EpochStart, LeaderEpoch};
use strandline_wire::ErrorCode;
use strandline_wire::share::TopicData;
use strandline_wire::share_state::{
    DeleteResult, DeleteState, InitializeResult, InitializeState, LeaderReadState, ReadResult,
    ReadSummary, StateRequest, StateResponse, SummaryResult, WriteResult, WriteState,
};

use super::{CONCURRENT_COMMANDS, check_enabled};
use crate::Call;

/// `result` gets the partition, the error code, the error message and the state.
async fn serve<P, C: Into<ShareCommand>, R>(
    call: &Call,
    request: StateRequest<P>,
    partition: fn(&P) -> i32,
    command: fn(P) -> C,
    result: fn(i32, i16, Option<String>, ShareSnapshot) -> R,
) -> StateResponse<R> {
    let states = &call.services.share.states;
    let enabled = check_enabled(&call.services).map_err(|_| ErrorCode::CoordinatorNotAvailable);
    let commands = TopicData::flatten(request.topics, partition)
        .map(|(partition, entry)| (partition, command(entry).into()));
    let commands: Vec<(_, ShareCommand)> = commands.collect();
    let group = &request.group_id;
    let results = futures::stream::iter(commands).map(|(partition, command)| async move {
        let key = ShareKey {
            group: group.clone(),
            partition,
        };
        let run = async {
            enabled?;
            check_partition(call, &key, &command.command)?;
            states.execute_locally(key, command).await
        };
        let done = tokio::time::timeout(states.timeout, run)
            .await
            .unwrap_or(Err(ErrorCode::CoordinatorNotAvailable));
        let code = done.as_ref().err().map_or(0, |error| error.code());
        let message = done.as_ref().err().map(|error| error.message().to_owned());
        // Kafka's start offset beside an error is 0.
        let state = done.unwrap_or_else(|_| ShareSnapshot {
            start_offset: 0,
            ..ShareSnapshot::default()
        });
        let result = result(partition.partition, code, message, state);
        (partition.topic_id, result)
    });
    let results: Vec<_> = results.buffered(CONCURRENT_COMMANDS).collect().await;
    StateResponse {
        results: TopicData::group(results),
    }
}

/// Rejects a partition that this broker's metadata lacks. A broker with newer metadata retries.
fn check_partition(call: &Call, key: &ShareKey, command: &StateCommand) -> Result<(), ErrorCode> {
    // The coordinator rejects a read or a write without state, and an invalid key.
    let needs_state = matches!(command, StateCommand::Read { .. } | StateCommand::Write(_));
    let is_invalid = key.group.is_empty() || key.partition.partition < 0;
    if needs_state || is_invalid || call.image().partition(key.partition).is_some() {
        return Ok(());
    }
    Err(ErrorCode::UnknownTopicOrPartition)
}

pub async fn initialize_state(
    call: &Call,
    request: StateRequest<InitializeState>,
) -> StateResponse<InitializeResult> {
    let command = StateCommand::Initialize;
    let result = |partition, error_code, error_message, _| InitializeResult {
        partition,
        error_code,
        error_message,
    };
    serve(call, request, |entry| entry.partition, command, result).await
}

pub async fn read_state(
    call: &Call,
    request: StateRequest<LeaderReadState>,
) -> StateResponse<ReadResult> {
    let command = |read: LeaderReadState| {
        let epochs = read.epochs.iter().map(|entry| EpochStart {
            epoch: LeaderEpoch(entry.epoch),
            start_offset: entry.start_offset,
        });
        ShareCommand::read(read.leader_epoch, epochs.collect())
    };
    let result = |partition, error_code, error_message, state: ShareSnapshot| ReadResult {
        partition,
        error_code,
        error_message,
        state_epoch: state.state_epoch,
        start_offset: state.start_offset,
        batches: state.batches,
    };
    serve(call, request, |entry| entry.partition, command, result).await
}

pub async fn write_state(
    call: &Call,
    request: StateRequest<WriteState>,
) -> StateResponse<WriteResult> {
    let command = StateCommand::Write;
    let result = |partition, error_code, error_message, _| WriteResult {
        partition,
        error_code,
        error_message,
    };
    serve(call, request, |entry| entry.partition, command, result).await
}

pub async fn delete_state(
    call: &Call,
    request: StateRequest<DeleteState>,
) -> StateResponse<DeleteResult> {
    let command = |_| StateCommand::Delete;
    let result = |partition, error_code, error_message, _| DeleteResult {
        partition,
        error_code,
        error_message,
    };
    serve(call, request, |entry| entry.partition, command, result).await
}

pub async fn read_state_summary(
    call: &Call,
    request: StateRequest<ReadSummary>,
) -> StateResponse<SummaryResult> {
    let command = |_| StateCommand::Summary;
    let result = |partition, error_code, error_message, state: ShareSnapshot| SummaryResult {
        partition,
        error_code,
        error_message,
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch,
        start_offset: state.start_offset,
        delivery_complete_count: state.delivery_complete_count,
    };
    serve(call, request, |entry| entry.partition, command, result).await
}
