//! Chooses the streams that lose their downloaded records, when no waiting turn can be granted.

use std::cmp::Reverse;

use super::candidate::pausable_bytes;
use super::{
    ABANDONED_MS, Candidate, PATIENCE_MS, PAUSED_MS, Reader, Scheduler, Shares, Stream, StreamId,
};

/// A reader has this long to get back within its share, if another one lacks memory.
const GRACE_MS: u64 = 5_000;
/// A reader without memory waits this long before its own paused streams lose theirs. The other
/// members of a share group may be about to fetch them.
const OWN_PATIENCE_MS: u64 = 200;

/// The claims of the waiting readers.
#[derive(Clone, Copy, Default)]
struct Pressure {
    /// A reader has had no memory for [`PATIENCE_MS`].
    is_overdue: bool,
    /// A reader waits for memory within its share.
    is_unfair: bool,
}

impl Pressure {
    fn of<'a>(waiting: impl Iterator<Item = &'a Candidate>, now_ms: u64) -> Self {
        waiting.fold(Self::default(), |so_far, one| Self {
            is_overdue: so_far.is_overdue
                || one
                    .stalled_ms
                    .is_some_and(|since| now_ms >= since + PATIENCE_MS),
            is_unfair: so_far.is_unfair || one.is_entitled,
        })
    }

    fn revokes(self, stream: &Stream, reader: &Reader, now_ms: u64) -> bool {
        let is_excess = reader.exceeded_ms.is_some_and(|since| {
            self.is_overdue && stream.has_delivered
                || self.is_unfair
                    && now_ms >= since + GRACE_MS
                    && (stream.has_delivered || reader.held_bytes > stream.held_bytes)
        });
        let paused_ms = if self.is_overdue && (stream.has_delivered || !stream.is_awaited) {
            PAUSED_MS
        } else {
            ABANDONED_MS
        };
        is_excess || now_ms >= stream.asked_ms + paused_ms
    }
}

impl Scheduler {
    pub(super) fn victims(
        &self,
        waiting: &[Candidate],
        shares: &Shares,
        now_ms: u64,
    ) -> Vec<StreamId> {
        waiting
            .iter()
            .find_map(|one| self.own_victims(one, shares, now_ms))
            .unwrap_or_else(|| Vec::from_iter(self.victim(waiting, shares, now_ms)))
    }

    /// A reader whose paused streams fill its share would wait for itself. The largest of them
    /// free enough memory for many turns at once.
    fn own_victims(&self, one: &Candidate, shares: &Shares, now_ms: u64) -> Option<Vec<StreamId>> {
        let reader = self.readers.get(&one.reader)?;
        let share_bytes = shares.reader_bytes(reader.tenant);
        if now_ms < one.stalled_ms? + OWN_PATIENCE_MS
            || reader.paused_bytes <= pausable_bytes(share_bytes)
        {
            return None;
        }
        // A reader that has left a partition before its first records may only be impatient.
        let is_victim = |stream: &Stream| {
            stream.reader == one.reader
                && stream.held_bytes > 0
                && reader.has_paused(stream)
                && (stream.has_delivered || stream.demand.ahead_bytes > 0)
        };
        let mut paused: Vec<_> = self
            .streams
            .iter()
            .filter(|(_, one)| is_victim(one))
            .collect();
        paused.sort_by_key(|(_, stream)| Reverse(stream.held_bytes));
        let mut victims = Vec::new();
        let mut freed_bytes = 0;
        for (id, stream) in paused {
            if freed_bytes >= share_bytes - pausable_bytes(share_bytes) {
                break;
            }
            freed_bytes += stream.held_bytes;
            victims.push(*id);
        }
        (!victims.is_empty()).then_some(victims)
    }

    /// A stream whose reader waits for its first records keeps its memory, however slow the store is.
    fn victim(&self, waiting: &[Candidate], shares: &Shares, now_ms: u64) -> Option<StreamId> {
        let of_all = Pressure::of(waiting.iter(), now_ms);
        let of_modest = Pressure::of(waiting.iter().filter(|one| !one.is_crowding), now_ms);
        let holding = self
            .streams
            .iter()
            .filter(|(_, stream)| stream.held_bytes > 0);
        let victims = holding.clone().filter_map(|(id, stream)| {
            let reader = self.readers.get(&stream.reader)?;
            let is_crowding = shares.is_crowding(reader.tenant);
            let pressure = if is_crowding { of_all } else { of_modest };
            pressure.revokes(stream, reader, now_ms).then_some((
                !is_crowding,
                stream.asked_ms,
                stream.held_bytes,
                *id,
            ))
        });
        if let Some((.., id)) = victims.min() {
            return Some(id);
        }
        // Records whose readers have not come for them keep half of the memory. The oldest stay,
        // so that readers with long pauses still advance.
        let unclaimed = holding.filter(|(_, stream)| now_ms >= stream.asked_ms + PAUSED_MS);
        let (newest, stream) = unclaimed.clone().max_by_key(|(_, stream)| {
            let reader = self.readers.get(&stream.reader);
            (
                reader.map(|reader| shares.is_crowding(reader.tenant)),
                stream.asked_ms,
            )
        })?;
        let bytes: u64 = unclaimed.map(|(_, stream)| stream.held_bytes).sum();
        (of_modest.is_overdue && bytes - stream.held_bytes >= self.budget_bytes / 2)
            .then_some(*newest)
    }
}
