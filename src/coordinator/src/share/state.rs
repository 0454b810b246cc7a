//! The durable state of one share partition: Kafka's ShareSnapshot record in `__share_group_state`.
//!
//! Every record is a whole snapshot, so the topic can be compacted (ADR 65).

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
/// The start offset of a partition that no member has read yet.
pub(super) const NO_START: Offset = -1;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareKey {
    pub group: String,
    pub partition: TopicIdPartition,
}

flexible! {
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

/// The stored state of an offset. The order is that of progress: a merge keeps the greater value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stored {
    Available(i16),
    Acknowledged(i16),
    Archived(i16),
}

impl Stored {
    /// An unknown state counts as available, so that its records are not lost.
    pub fn of(batch: &StateBatch) -> (Range<Offset>, Self) {
        let state = match batch.delivery_state {
            2 => Self::Acknowledged,
            4 => Self::Archived,
            _ => Self::Available,
        };
        (
            batch.first_offset..batch.last_offset.saturating_add(1),
            state(batch.delivery_count.max(0)),
        )
    }

    pub fn batch(self, offsets: Range<Offset>) -> StateBatch {
        let (delivery_state, delivery_count) = match self {
            Self::Available(count) => (0, count),
            Self::Acknowledged(count) => (2, count),
            Self::Archived(count) => (4, count),
        };
        StateBatch {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            delivery_state,
            delivery_count,
        }
    }

    pub fn is_terminal(self) -> bool {
        !matches!(self, Self::Available(_))
    }
}

impl ShareKey {
    pub(super) fn encode(&self, snapshot: Option<&ShareSnapshot>) -> (Bytes, Option<Bytes>) {
        let mut key = Writer::with_capacity(64);
        key.i16(SNAPSHOT_KEY);
        key.string(self.group.as_bytes(), false);
        key.uuid(self.partition.topic_id.0);
        key.i32(self.partition.partition);
        (key.split(), snapshot.map(encode_value))
    }

    pub(super) fn decode(
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<(Self, Option<ShareSnapshot>), RecordDecodeError> {
        let mut key = Reader::new(key.clone());
        let kind = key.i16()?;
        if kind != SNAPSHOT_KEY {
            return Err(RecordDecodeError::ForeignKey(kind));
        }
        let group = key_text(&mut key)?;
        let partition = TopicIdPartition {
            topic_id: TopicId(key.uuid()?),
            partition: key.i32()?,
        };
        Ok((Self { group, partition }, decode_value(value)?))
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
        let complete = states.iter().filter(|(_, stored)| stored.is_terminal());
        let complete = complete
            .map(|(run, _)| run.end.saturating_sub(run.start))
            .fold(0, i64::saturating_add);
        self.delivery_complete_count = complete.try_into().unwrap_or(i32::MAX);
        self.batches = states
            .iter()
            .map(|(offsets, stored)| stored.batch(offsets))
            .collect();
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
