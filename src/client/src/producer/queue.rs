//! One partition's batches, in order, and the sequences that they get.
//!
//! Nothing overtakes: a batch that has to be sent again goes to the front and travels alone until it is through.

use std::collections::VecDeque;
use std::time::Instant;

use strandline_wire::ErrorCode;
use strandline_wire::batch::RecordToWrite;

use super::batch::Batch;
use super::numbering::Numbering;
use super::options::ProducerOptions;
use crate::error::ClientError;

#[derive(Default)]
pub(super) struct Queue {
    batches: VecDeque<Batch>,
    in_flight: usize,
    pub numbering: Numbering,
}

/// When the first batch of a queue can be sent.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    Empty,
    Ready,
    /// An answer has to come before; the sender looks again then.
    AfterAnswer,
    /// The first batch may be ready at this moment.
    At(Instant),
}

impl Queue {
    /// Puts a record into the last batch; returns whether a batch begins with the record.
    pub fn append(
        &mut self,
        options: &ProducerOptions,
        record: &RecordToWrite,
        token: u64,
        bytes: usize,
        now: Instant,
    ) -> bool {
        let batch_bytes = options.batch_bytes.max(1);
        let open = self
            .batches
            .back_mut()
            .filter(|b| !b.sent && b.bytes + bytes <= batch_bytes);
        if let Some(batch) = open {
            batch.push(record, token, bytes);
            return false;
        }
        let mut batch = Batch::new(options.compression, now);
        batch.push(record, token, bytes);
        self.batches.push_back(batch);
        true
    }

    /// Whether the first batch can be sent; `flushing` does not wait for more records.
    pub fn readiness(&self, options: &ProducerOptions, flushing: bool, now: Instant) -> Readiness {
        let Some(first) = self.batches.front() else {
            return Readiness::Empty;
        };
        let full = self.batches.len() > 1 || first.bytes >= options.batch_bytes;
        let due = first.since + options.linger;
        let alone = first.sent || self.numbering.must_renew();
        // A leader recognizes the last five batches of a producer, whichever leader got them. Were more under way, also to an
        // earlier leader, the first of them could be written twice.
        let most = if alone { 1 } else { options.max_in_flight };
        if self.in_flight >= most {
            return Readiness::AfterAnswer;
        }
        if first.not_before > now {
            return Readiness::At(first.not_before);
        }
        if !full && !flushing && due > now && !first.sent {
            return Readiness::At(due);
        }
        Readiness::Ready
    }

    /// Takes the first batch for a request if `fits` says so of its bytes.
    pub fn take_first_if(&mut self, fits: impl FnOnce(usize) -> bool) -> Option<Batch> {
        let batch = self.batches.pop_front_if(|batch| fits(batch.bytes))?;
        self.in_flight += 1;
        Some(batch)
    }

    /// Takes the batches that `goes` chooses, in order.
    pub fn take_all(&mut self, goes: impl Fn(&Batch) -> bool) -> Vec<Batch> {
        let (taken, kept): (Vec<Batch>, Vec<Batch>) = self.batches.drain(..).partition(goes);
        self.batches = kept.into();
        taken
    }

    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Handles the answer of a batch. Returns a batch that was written or has failed for good, with its result; another one is
    /// queued again.
    pub fn settle(
        &mut self,
        options: &ProducerOptions,
        max_retries: u32,
        mut batch: Batch,
        result: Result<i64, ClientError>,
        now: Instant,
    ) -> Option<(Batch, Result<i64, ClientError>)> {
        self.in_flight -= 1;
        let code = result.as_ref().err().and_then(ClientError::code);
        let numbered = batch.is_numbered();
        let result = match code {
            // An earlier attempt has written the batch.
            Some(ErrorCode::DuplicateSequenceNumber) => Ok(-1),
            _ => result,
        };
        let misnumbered = matches!(
            code,
            Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId)
        );
        let expired = now.saturating_duration_since(batch.since) > options.delivery_timeout
            || batch.retries >= max_retries;
        // A transaction cannot go on with a sequence missing, and has one identity for all its batches.
        let renews = options.transactional_id.is_none();
        let may_follow = renews || self.in_flight > 0 || self.has_before(&batch);
        match result {
            // An earlier batch is not written yet: this batch is sent again behind it.
            Err(error)
                if !expired
                    && (error.is_retriable()
                        || misnumbered && numbered && batch.sent && may_follow) =>
            {
                if misnumbered && self.in_flight == 0 && renews {
                    self.numbering.renew();
                }
                batch.not_before = now + options.backoff(code);
                batch.sent = true;
                batch.retries += 1;
                self.queue_again(batch);
                None
            }
            result => {
                if result.is_err() && numbered && renews {
                    // Its numbers are missing now: those behind it need others.
                    self.numbering.renew();
                }
                Some((batch, result))
            }
        }
    }

    /// A batch with a lower sequence waits to be sent again.
    fn has_before(&self, batch: &Batch) -> bool {
        let sequence = batch.builder.base_sequence;
        let mut waiting = self.batches.iter();
        waiting.any(|b| b.is_numbered() && b.builder.base_sequence < sequence)
    }

    /// Puts a batch back, by its sequence, before all that were never sent.
    fn queue_again(&mut self, batch: Batch) {
        // A batch that failed before it had a sequence comes behind those that have one.
        let place = |b: &Batch| b.is_numbered().then_some(b.builder.base_sequence);
        let sequence = place(&batch).unwrap_or(i32::MAX);
        let behind = |b: &Batch| !b.sent || place(b).unwrap_or(i32::MAX) > sequence;
        let at = self.batches.iter().position(behind);
        self.batches.insert(at.unwrap_or(self.batches.len()), batch);
    }

    /// Takes the first batch if it has waited for longer than `delivery.timeout.ms`.
    pub fn take_expired(&mut self, options: &ProducerOptions, now: Instant) -> Option<Batch> {
        let limit = options.delivery_timeout;
        let expired = |b: &mut Batch| now.saturating_duration_since(b.since) > limit;
        let batch = self.batches.pop_front_if(expired)?;
        if batch.sent && batch.is_numbered() && options.transactional_id.is_none() {
            self.numbering.renew();
        }
        Some(batch)
    }
}
