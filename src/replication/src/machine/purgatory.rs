//! The requests of one replica that wait for an offset.

use std::collections::VecDeque;

use strandline_types::Offset;

use super::{Effect, Rejection, RequiredAcks};

#[derive(Debug)]
pub(super) struct Purgatory<W> {
    /// These wait for the high watermark, and complete in the order of their appends.
    pub produced: VecDeque<(Offset, RequiredAcks, W)>,
    /// These wait until the follower's log is durable.
    pub replicated: Vec<(Offset, W)>,
    /// These wait for the low watermark, after which no election brings a deleted record back.
    pub deleted: Vec<(Offset, W)>,
}

impl<W> Purgatory<W> {
    pub fn new() -> Self {
        Self {
            produced: VecDeque::new(),
            replicated: Vec::new(),
            deleted: Vec::new(),
        }
    }

    pub fn commit(
        &mut self,
        high_watermark: Offset,
        has_min_isr: bool,
        effects: &mut Vec<Effect<W>>,
    ) {
        while let Some((_, acks, waiter)) = self
            .produced
            .pop_front_if(|(end, ..)| *end <= high_watermark)
        {
            let result = if has_min_isr || acks != RequiredAcks::All {
                Ok(high_watermark)
            } else {
                Err(Rejection::NotEnoughReplicasAfterAppend)
            };
            effects.push(Effect::Complete(waiter, result));
        }
    }

    pub fn reject(&mut self, rejection: Rejection, effects: &mut Vec<Effect<W>>) {
        let produced = self
            .produced
            .drain(..)
            .map(|(end, _, waiter)| (end, waiter));
        let all = produced
            .chain(self.replicated.drain(..))
            .chain(self.deleted.drain(..));
        effects.extend(all.map(|(_, waiter)| Effect::Complete(waiter, Err(rejection))));
    }
}

pub(super) fn complete_up_to<W>(
    waiters: &mut Vec<(Offset, W)>,
    offset: Offset,
    effects: &mut Vec<Effect<W>>,
) {
    let reached = waiters.extract_if(.., |(awaited, _)| *awaited <= offset);
    effects.extend(reached.map(|(_, waiter)| Effect::Complete(waiter, Ok(offset))));
}
