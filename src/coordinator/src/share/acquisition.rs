//! A member acquires available records among the batches that were read from the log.
//!
//! A record that keeps failing is delivered with ever fewer others, and alone on its last attempt.
//! So one bad record does not take its neighbours to the delivery limit.

use std::ops::Range;
use std::sync::Arc;

use strandline_types::{MonotonicMs, Offset};
use strandline_wire::share::AcquiredRecords;

use super::partition::{Delivery, DeliveryConfig, SharePartition};

/// Offsets by which the end of a batch may exceed the window. This bounds the size of the state.
const MAX_OVERSHOOT: i64 = 20_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchSpan {
    pub offsets: Range<Offset>,
    /// False for a control batch, an empty one, and an aborted one under `read_committed`.
    pub is_deliverable: bool,
}

/// All batches of the log within `offsets`. An offset outside of every batch has no record.
#[derive(Clone, Debug, Default)]
pub struct ReadBatches {
    pub offsets: Range<Offset>,
    pub batches: Vec<BatchSpan>,
}

#[derive(Clone, Copy, Debug)]
pub enum AcquireLimit {
    /// The last batch is acquired whole.
    Soft(i64),
    Strict(i64),
}

impl SharePartition {
    pub fn acquire(
        &mut self,
        member_id: &Arc<str>,
        read: &ReadBatches,
        limit: AcquireLimit,
        config: &DeliveryConfig,
        now: MonotonicMs,
    ) -> Vec<AcquiredRecords> {
        let mut acquired: Vec<AcquiredRecords> = Vec::new();
        if !self.may_deliver() {
            return acquired;
        }
        let (AcquireLimit::Soft(mut left) | AcquireLimit::Strict(mut left)) = limit;
        let mut at = read.offsets.start;
        for batch in read.batches.iter().filter(|batch| batch.is_deliverable) {
            self.skip(at..batch.offsets.start, now);
            at = at.max(batch.offsets.start).max(self.start_offset);
            while at < batch.offsets.end {
                let (end, state) = self.deliveries.run_at(at);
                let (first, available) = (at, Delivery::available(state));
                at = end.min(batch.offsets.end);
                let Some(count) = available else { continue };
                let room = if count > 0 {
                    i64::MAX
                } else {
                    self.window_end(config) - first
                };
                let isolated = isolated_records(count, batch, config);
                if left <= 0 || isolated.is_some() && !acquired.is_empty() {
                    return acquired;
                } else if room <= 0 {
                    continue;
                }
                let most = match limit {
                    AcquireLimit::Soft(_) => room.saturating_add(MAX_OVERSHOOT),
                    AcquireLimit::Strict(_) => room.min(left),
                };
                let end = first + (at - first).min(most).min(isolated.unwrap_or(i64::MAX));
                let delivery_count = count.saturating_add(1);
                let lock = self.lock(member_id, config, now);
                self.deliveries.set(first..end, lock(delivery_count));
                match acquired.last_mut() {
                    Some(last)
                        if last.last_offset + 1 == first
                            && last.delivery_count == delivery_count =>
                    {
                        last.last_offset = end - 1;
                    }
                    _ => acquired.push(AcquiredRecords {
                        first_offset: first,
                        last_offset: end - 1,
                        delivery_count,
                    }),
                }
                left = if isolated.is_some() {
                    0
                } else {
                    left - (end - first)
                };
            }
            if at >= self.window_end(config) && self.deliveries.end().is_none_or(|end| end <= at) {
                return acquired;
            }
        }
        self.skip(at..read.offsets.end, now);
        acquired
    }

    /// Whether [`Self::acquire`] would give a record its last attempt. The caller must then deliver
    /// that record alone.
    pub fn offers_last_attempt(&self, read: &ReadBatches, config: &DeliveryConfig) -> bool {
        let batches = read.batches.iter().filter(|batch| batch.is_deliverable);
        let from = read.offsets.start.max(self.start_offset);
        let offsets = batches.map(|batch| batch.offsets.start.max(from)..batch.offsets.end);
        let mut runs = offsets.flat_map(|offsets| self.deliveries.runs(offsets));
        let first = runs.find_map(|(run, state)| {
            Delivery::available(state)
                .filter(|count| *count > 0 || run.start < self.window_end(config))
        });
        self.may_deliver() && first.is_some_and(|count| is_last_attempt(count, config))
    }
}

fn is_last_attempt(count: i16, config: &DeliveryConfig) -> bool {
    count > 0 && count >= config.delivery_limit.saturating_sub(1)
}

/// The most records of a batch that are delivered together after `count` deliveries; `None` for all.
fn isolated_records(count: i16, batch: &BatchSpan, config: &DeliveryConfig) -> Option<i64> {
    if is_last_attempt(count, config) {
        return Some(1);
    }
    let limit = config.delivery_limit;
    let halvings = u32::try_from(count - (limit - limit / 2).max(2)).ok()? + 1;
    let half = (batch.offsets.end - batch.offsets.start)
        .checked_shr(halvings)
        .unwrap_or(0);
    Some(half.max(1))
}
