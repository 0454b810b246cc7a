//! The durable state of one share partition in `__share_group_state`: Kafka's ShareSnapshot record,
//! and the updates that follow it (ADR 65).
//!
//! An update has its position behind the snapshot in its key. So compaction keeps every update of
//! the last snapshot, and removes an older one when its position is used again.

use std::ops::Range;

use bytes::Bytes;
use strandline_types::{Offset, TopicId, TopicIdPartition};
use strandline_wire::flexible;
use strandline_wire::primitive::{Reader, Writer};
use strandline_wire::share_state::StateBatch;

use super::ranges::Ranges;
use crate::record::RecordDecodeError;
use crate::value::{decode_value, encode_value, key_text};

const SNAPSHOT_KEY: i16 = 0;
const UPDATE_KEY: i16 = 10_000;
/// The start offset of a partition that no member has read yet.
pub(super) const NO_START: Offset = -1;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareKey {
    pub group: String,
    pub partition: TopicIdPartition,
}

flexible! {
    #[derive(serde::Serialize)]
    pub struct ShareSnapshot {
        snapshot_epoch: i32,
        state_epoch: i32,
        leader_epoch: i32,
        /// Delivery is complete for all records below.
        start_offset: i64 = NO_START,
        create_timestamp_ms: i64,
        write_timestamp_ms: i64,
        /// Sorted and disjoint. An offset in no batch is available.
        batches: Vec<StateBatch>,
        @tag 0 delivery_complete_count: i32 = -1,
    }
}

flexible! {
    /// Progress since the last record of the key.
    #[derive(serde::Serialize)]
    pub struct ShareUpdate {
        start_offset: i64,
        batches: Vec<StateBatch>,
    }
}

/// `None` is a tombstone. An update has its position behind the snapshot.
#[derive(Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub enum StateRecord {
    Snapshot(Option<ShareSnapshot>),
    Update(i16, Option<ShareUpdate>),
}

/// The stored state of an offset. The order is that of progress: a merge keeps the greater value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stored {
    Available(i16),
    /// The record waits for its dead letter.
    Archiving(i16),
    /// Accepted or archived. Nothing depends on which, and one state makes neighbours one run.
    Complete,
}

impl Stored {
    /// An unknown state counts as available, so that its records are not lost.
    pub fn of(batch: &StateBatch) -> (Range<Offset>, Self) {
        let count = batch.delivery_count.max(0);
        let state = match batch.delivery_state {
            2 | 4 => Self::Complete,
            3 => Self::Archiving(count),
            _ => Self::Available(count),
        };
        (
            batch.first_offset..batch.last_offset.saturating_add(1),
            state,
        )
    }

    pub fn batch(self, offsets: Range<Offset>) -> StateBatch {
        let (delivery_state, delivery_count) = match self {
            Self::Available(count) => (0, count),
            Self::Archiving(count) => (3, count),
            Self::Complete => (4, 0),
        };
        StateBatch {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            delivery_state,
            delivery_count,
        }
    }

    pub fn batches(states: &Ranges<Self>) -> Vec<StateBatch> {
        let runs = states.iter();
        runs.map(|(offsets, stored)| stored.batch(offsets))
            .collect()
    }
}

impl ShareKey {
    pub(super) fn encode(&self, record: &StateRecord) -> (Bytes, Option<Bytes>) {
        let (kind, position, value) = match record {
            StateRecord::Snapshot(value) => (SNAPSHOT_KEY, None, value.as_ref().map(encode_value)),
            StateRecord::Update(position, value) => (
                UPDATE_KEY,
                Some(*position),
                value.as_ref().map(encode_value),
            ),
        };
        let mut key = Writer::with_capacity(64);
        key.i16(kind);
        key.string(self.group.as_bytes(), false);
        key.uuid(self.partition.topic_id.0);
        key.i32(self.partition.partition);
        if let Some(position) = position {
            key.i16(position);
        }
        (key.split(), value)
    }

    pub fn decode(
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<(Self, StateRecord), RecordDecodeError> {
        let mut key = Reader::new(key.clone());
        let kind = key.i16()?;
        if ![SNAPSHOT_KEY, UPDATE_KEY].contains(&kind) {
            return Err(RecordDecodeError::ForeignKey(kind));
        }
        let group = key_text(&mut key)?;
        let partition = TopicIdPartition {
            topic_id: TopicId(key.uuid()?),
            partition: key.i32()?,
        };
        let record = if kind == SNAPSHOT_KEY {
            StateRecord::Snapshot(decode_value(value)?)
        } else {
            StateRecord::Update(key.i16()?, decode_value(value)?)
        };
        Ok((Self { group, partition }, record))
    }
}

impl ShareSnapshot {
    /// Adds a leader's progress. The result does not depend on the order or the repetition of merges.
    pub(super) fn merge(&mut self, start_offset: Offset, batches: &[StateBatch]) {
        let mut states = Ranges::default();
        for (offsets, stored) in self.batches.iter().chain(batches).map(Stored::of) {
            states.update(offsets, |known| (known < Some(&stored)).then_some(stored));
        }
        self.start_offset = self.start_offset.max(start_offset);
        states.remove_below(self.start_offset);
        let complete = states
            .iter()
            .filter(|(_, stored)| **stored == Stored::Complete);
        let complete = complete
            .map(|(run, _)| run.end.saturating_sub(run.start))
            .fold(0, i64::saturating_add);
        self.delivery_complete_count = complete.try_into().unwrap_or(i32::MAX);
        self.batches = Stored::batches(&states);
    }

    /// Whether a record waits for its dead letter.
    pub fn has_dead_records(&self) -> bool {
        let mut states = self.batches.iter().map(Stored::of);
        states.any(|(_, stored)| matches!(stored, Stored::Archiving(_)))
    }

    /// Forgets the progress from `offset` on.
    pub(super) fn truncate(&mut self, offset: Offset) {
        if self.start_offset <= NO_START {
            return;
        }
        self.start_offset = self.start_offset.min(offset.max(0));
        self.batches.retain(|batch| batch.first_offset < offset);
        if let Some(last) = self.batches.last_mut() {
            last.last_offset = last.last_offset.min(offset - 1);
        }
        self.merge(NO_START, &[]);
    }

    /// Whether the offsets are known to refer to the log of `leader_epoch`: a read or a write has
    /// followed the initialization. Release 0.1.2 gave every snapshot two equal timestamps.
    pub(super) fn has_leader(&self) -> bool {
        self.write_timestamp_ms != self.create_timestamp_ms
    }

    /// As [`Self::lag`], for a log in which the epochs after `leader_epoch` begin at `epoch_end_offset`.
    /// The group has seen none of their records, whatever offsets an unclean election gave them.
    pub fn lag_in_later_epoch(&self, end_offset: Offset, epoch_end_offset: Offset) -> Option<i64> {
        let has_start = epoch_end_offset > self.start_offset;
        let unseen = end_offset.saturating_sub(epoch_end_offset);
        let least = unseen.saturating_add(has_start.into());
        let lag = self.lag(end_offset)?;
        Some(if end_offset > self.start_offset.min(epoch_end_offset) {
            lag.max(least)
        } else {
            lag
        })
    }

    /// The offsets below `end_offset` whose delivery is not complete; `None` before the first read.
    pub fn lag(&self, end_offset: Offset) -> Option<i64> {
        let complete = i64::from(self.delivery_complete_count.max(0));
        (self.start_offset >= 0).then(|| {
            end_offset
                .saturating_sub(self.start_offset)
                .saturating_sub(complete)
                .max(0)
        })
    }
}
