//! The share partitions of one partition of `__share_group_state`.
//!
//! A key has one record in flight, and its further commands wait. So a new leader reads every write
//! that was confirmed to the old one, and every later write of the old one is fenced.
//!
//! Crash consistency: the state in memory has only committed records. A failed record may be in the
//! log all the same, so the key's next command writes the state again, even if it changes nothing.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use strandline_types::Now;
use strandline_wire::ErrorCode;
use strandline_wire::flexible::Field;
use strandline_wire::share_state::{InitializeState, WriteState};

use super::state::{NO_START, ShareKey, ShareSnapshot};
use crate::memory::{GroupMemory, Share};
use crate::outcome::Token;
use crate::record::RecordDecodeError;

/// Commands that may wait for one key.
const MAX_WAITING: usize = 16;
/// Twice the batches that a leader's window can have.
const MAX_BATCHES: usize = 1 << 16;
const KEY_BYTES: usize = 300;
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

#[derive(Debug)]
pub struct StateAppend {
    key: ShareKey,
    /// `None` is a tombstone.
    snapshot: Option<ShareSnapshot>,
    reply: (Token, StateResult),
}

impl StateAppend {
    /// The key and the value.
    pub fn log_record(&self) -> (Bytes, Option<Bytes>) {
        self.key.encode(self.snapshot.as_ref())
    }
}

#[derive(Debug, Default)]
pub struct ShareOutcome {
    pub replies: Vec<(Token, StateResult)>,
    pub appends: Vec<StateAppend>,
}

#[derive(Debug, Default)]
struct Entry {
    snapshot: Option<ShareSnapshot>,
    is_appending: bool,
    has_failed: bool,
    waiting: VecDeque<(Token, StateCommand)>,
}

#[derive(Debug)]
pub struct ShareCoordinator {
    entries: BTreeMap<ShareKey, Entry>,
    bytes: usize,
    share: Share,
}

impl ShareCoordinator {
    pub fn new(memory: Arc<GroupMemory>) -> Self {
        Self {
            entries: BTreeMap::new(),
            bytes: 0,
            share: Share::none(memory),
        }
    }

    /// Replays one record of the log.
    pub fn load(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<(), RecordDecodeError> {
        let (key, snapshot) = ShareKey::decode(key, value)?;
        self.store(&key, snapshot);
        self.drop_nothing(&key);
        Ok(())
    }

    pub fn execute(
        &mut self,
        token: Token,
        key: ShareKey,
        command: StateCommand,
        now: Now,
    ) -> ShareOutcome {
        let mut out = ShareOutcome::default();
        let is_valid =
            (1..=i16::MAX as usize).contains(&key.group.len()) && key.partition.partition >= 0;
        let entry = self.entries.entry(key.clone()).or_default();
        if !is_valid {
            out.replies.push((token, Err(ErrorCode::InvalidRequest)));
        } else if entry.waiting.len() >= MAX_WAITING {
            out.replies
                .push((token, Err(ErrorCode::CoordinatorNotAvailable)));
        } else {
            entry.waiting.push_back((token, command));
        }
        self.serve(&key, now, &mut out);
        out
    }

    pub fn committed(&mut self, append: StateAppend, now: Now) -> ShareOutcome {
        let mut out = ShareOutcome {
            replies: vec![append.reply],
            appends: Vec::new(),
        };
        let entry = self.store(&append.key, append.snapshot);
        (entry.is_appending, entry.has_failed) = (false, false);
        self.serve(&append.key, now, &mut out);
        out
    }

    pub fn failed(&mut self, append: StateAppend, error: ErrorCode) -> ShareOutcome {
        let entry = self.entries.entry(append.key).or_default();
        (entry.is_appending, entry.has_failed) = (false, true);
        let waiting = entry.waiting.drain(..).map(|(token, _)| token);
        let replies = [append.reply.0]
            .into_iter()
            .chain(waiting)
            .map(|token| (token, Err(error)));
        ShareOutcome {
            replies: replies.collect(),
            appends: Vec::new(),
        }
    }

    /// The committed state of every share partition.
    pub fn states(&self) -> impl Iterator<Item = (&ShareKey, &ShareSnapshot)> {
        self.entries
            .iter()
            .filter_map(|(key, entry)| Some((key, entry.snapshot.as_ref()?)))
    }

    /// Runs the waiting commands of a key, until one needs a record.
    fn serve(&mut self, key: &ShareKey, now: Now, out: &mut ShareOutcome) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        while !entry.is_appending
            && let Some((token, command)) = entry.waiting.pop_front()
        {
            let before = entry.snapshot.as_ref();
            let mut after = match next_state(before, &command) {
                Ok(Some(_))
                    if before.is_none()
                        && !self
                            .share
                            .memory()
                            .has_room_for(KEY_BYTES + key.group.len()) =>
                {
                    Err(ErrorCode::CoordinatorNotAvailable)
                }
                after => after,
            };
            let result = after
                .as_ref()
                .map(|after| shown(after.as_ref(), &command))
                .map_err(|code| *code);
            let must_rewrite = entry.has_failed && !matches!(command, StateCommand::Summary);
            match &mut after {
                Ok(snapshot) if snapshot.as_ref() != before || must_rewrite => {
                    if let Some(snapshot) = snapshot {
                        snapshot.snapshot_epoch =
                            before.map_or(0, |before| before.snapshot_epoch.wrapping_add(1));
                        (snapshot.create_timestamp_ms, snapshot.write_timestamp_ms) =
                            (now.wall_ms, now.wall_ms);
                    }
                    entry.is_appending = true;
                    out.appends.push(StateAppend {
                        key: key.clone(),
                        snapshot: snapshot.take(),
                        reply: (token, result),
                    });
                }
                _ => out.replies.push((token, result)),
            }
        }
        self.drop_nothing(key);
    }

    fn store(&mut self, key: &ShareKey, snapshot: Option<ShareSnapshot>) -> &mut Entry {
        let entry = self.entries.entry(key.clone()).or_default();
        let bytes = |snapshot: &ShareSnapshot| KEY_BYTES + key.group.len() + snapshot.heap_bytes();
        self.bytes = self
            .bytes
            .saturating_sub(entry.snapshot.as_ref().map_or(0, bytes))
            + snapshot.as_ref().map_or(0, bytes);
        self.share.set(self.bytes);
        entry.snapshot = snapshot;
        entry
    }

    fn drop_nothing(&mut self, key: &ShareKey) {
        let is_nothing =
            |entry: &Entry| entry.snapshot.is_none() && !entry.is_appending && !entry.has_failed;
        if self.entries.get(key).is_some_and(is_nothing) {
            self.entries.remove(key);
        }
    }
}

fn next_state(
    before: Option<&ShareSnapshot>,
    command: &StateCommand,
) -> Result<Option<ShareSnapshot>, ErrorCode> {
    let led = |leader_epoch: i32| {
        let mut state = before.ok_or(ErrorCode::InvalidRequest)?.clone();
        if leader_epoch != ANY_EPOCH && leader_epoch < state.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        state.leader_epoch = state.leader_epoch.max(leader_epoch);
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

fn shown(state: Option<&ShareSnapshot>, command: &StateCommand) -> ShareSnapshot {
    match (state, command) {
        (None, _) => ShareSnapshot::default(),
        (Some(state), StateCommand::Read { .. }) => state.clone(),
        (Some(state), _) => ShareSnapshot {
            batches: Vec::new(),
            ..*state
        },
    }
}
