//! The commands of the share coordinator, and the state that each one leads to.

use strandline_types::{EpochStart, Offset};
use strandline_wire::ErrorCode;
use strandline_wire::share_state::{InitializeState, WriteState};

use super::state::{NO_START, ShareSnapshot};

/// Twice the batches that a leader's window can have.
const MAX_BATCHES: usize = 1 << 16;
/// An epoch of a request that is not checked.
const ANY_EPOCH: i32 = -1;

#[derive(Clone, Debug)]
pub enum StateCommand {
    /// Creates the state. With a start offset and a higher state epoch, replaces it.
    Initialize(InitializeState),
    /// Reads the state, and fences leaders of lower epochs.
    Read {
        leader_epoch: i32,
    },
    Write(WriteState),
    Delete,
    /// Reads the state without its batches. A missing state has no start offset.
    Summary,
}

/// Only the result of a read has batches.
pub type StateResult = Result<ShareSnapshot, ErrorCode>;

/// A command, with the history of the log if it is the read of a partition's leader.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ShareCommand {
    pub command: StateCommand,
    /// The latest epochs of the log, and last its end as the start of a future epoch. A leader of a
    /// new epoch removes the progress over offsets that have other records in its log.
    pub epochs: Vec<EpochStart>,
}

impl From<StateCommand> for ShareCommand {
    fn from(command: StateCommand) -> Self {
        Self {
            command,
            epochs: Vec::new(),
        }
    }
}

impl ShareCommand {
    pub fn read(leader_epoch: i32, epochs: Vec<EpochStart>) -> Self {
        Self {
            command: StateCommand::Read { leader_epoch },
            epochs,
        }
    }
}

/// The first offset that the leader of `state` has not seen in the log with these epochs.
fn first_unseen(state: &ShareSnapshot, leader_epoch: i32, epochs: &[EpochStart]) -> Option<Offset> {
    let seen_epoch = if leader_epoch <= state.leader_epoch {
        return None;
    } else if state.has_leader() {
        state.leader_epoch
    } else if state.start_offset > epochs.last()?.start_offset {
        leader_epoch - 1
    } else {
        return None;
    };
    let unseen = epochs.iter().find(|entry| entry.epoch.0 > seen_epoch);
    unseen.map(|entry| entry.start_offset)
}

pub(super) fn next_state(
    before: Option<&ShareSnapshot>,
    ShareCommand { command, epochs }: &ShareCommand,
    now_ms: i64,
) -> Result<Option<ShareSnapshot>, ErrorCode> {
    let led = |leader_epoch: i32| {
        let mut state = before.ok_or(ErrorCode::InvalidRequest)?.clone();
        if leader_epoch != ANY_EPOCH && leader_epoch < state.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if let Some(offset) = first_unseen(&state, leader_epoch, epochs) {
            state.truncate(offset);
        }
        if leader_epoch > state.leader_epoch || leader_epoch != ANY_EPOCH && !state.has_leader() {
            state.leader_epoch = leader_epoch;
            state.write_timestamp_ms = now_ms.max(state.create_timestamp_ms.saturating_add(1));
        }
        Ok(state)
    };
    match command {
        StateCommand::Summary => Ok(before.cloned()),
        StateCommand::Delete => Ok(None),
        StateCommand::Read { leader_epoch } => led(*leader_epoch).map(Some),
        StateCommand::Write(write) => {
            let mut state = led(write.leader_epoch)?;
            if write.state_epoch != ANY_EPOCH && write.state_epoch != state.state_epoch {
                return Err(ErrorCode::FencedStateEpoch);
            }
            state.merge(write.start_offset, &write.batches);
            (state.batches.len() <= MAX_BATCHES)
                .then_some(Some(state))
                .ok_or(ErrorCode::InvalidRequest)
        }
        StateCommand::Initialize(request) => match before {
            // A request that is repeated or late must not undo the progress of members.
            Some(state)
                if request.start_offset <= NO_START || request.state_epoch == state.state_epoch =>
            {
                Ok(before.cloned())
            }
            Some(state) if request.state_epoch < state.state_epoch => {
                Err(ErrorCode::FencedStateEpoch)
            }
            _ => Ok(Some(ShareSnapshot {
                state_epoch: request.state_epoch,
                leader_epoch: before.map_or(0, |state| state.leader_epoch),
                start_offset: request.start_offset.max(NO_START),
                create_timestamp_ms: now_ms,
                write_timestamp_ms: now_ms,
                delivery_complete_count: if request.start_offset > NO_START {
                    0
                } else {
                    -1
                },
                ..ShareSnapshot::default()
            })),
        },
    }
}

pub(super) fn shown(state: Option<&ShareSnapshot>, command: &StateCommand) -> ShareSnapshot {
    match (state, command) {
        (None, _) => ShareSnapshot::default(),
        (Some(state), StateCommand::Read { .. }) => state.clone(),
        (Some(state), _) => ShareSnapshot {
            batches: Vec::new(),
            ..*state
        },
    }
}
