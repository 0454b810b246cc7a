//! The delivery state of one group on one partition, in the memory of the partition's leader.
//!
//! A change applies at once and is never undone. Each one raises the version, and the caller writes the
//! changed offsets to the share coordinator until a write succeeds. A response that confirms a change
//! waits for its [`Ticket`]. No record is acquired while writes fail.
//!
//! Crash consistency: locks are in no record. The next leader delivers every record again whose
//! acknowledgement was not written, with the delivery count of its last written release.

use std::ops::Range;
use std::sync::Arc;

use strandline_types::{MonotonicMs, Offset};
use strandline_wire::share_state::WriteState;

use super::ranges::Ranges;
use super::state::{NO_START, ShareSnapshot, Stored};
use crate::memory::Reservation;

/// The memory for one run of offsets.
const RUN_BYTES: usize = 96;
/// Offsets without a record wait this long for a write that they can share.
const GAP_DELAY_MS: i64 = 1000;

/// The settings of a group that concern delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryConfig {
    pub lock_duration_ms: i32,
    pub delivery_limit: i16,
    /// Records from the start offset on that may be in flight.
    pub max_locks: i32,
    pub allows_renewal: bool,
}

/// A version of the state, which is durable once it or a later one is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    Acquired {
        member_id: Arc<str>,
        count: i16,
        expires_at: MonotonicMs,
    },
    Available(i16),
    /// The record waits for its dead letter. The stored state does not have the cause.
    Archiving {
        count: i16,
        is_rejected: bool,
    },
    Complete,
    /// The offset has nothing to deliver.
    Gap,
}

impl Delivery {
    /// The state after a release, an expired lock or the end of the member's session.
    pub(super) fn released(count: i16, config: &DeliveryConfig) -> Self {
        if count < config.delivery_limit {
            return Self::Available(count);
        }
        Self::Archiving {
            count,
            is_rejected: false,
        }
    }

    /// The deliveries so far of an offset that is available. An offset without a state has had none.
    pub(super) fn available(state: Option<&Self>) -> Option<i16> {
        match state {
            None => Some(0),
            Some(Self::Available(count)) => Some(*count),
            Some(_) => None,
        }
    }

    fn loaded(stored: Stored) -> Self {
        match stored {
            Stored::Available(count) => Self::Available(count),
            Stored::Archiving(count) => Self::Archiving {
                count,
                is_rejected: false,
            },
            Stored::Complete => Self::Complete,
        }
    }

    fn stored(&self) -> Stored {
        match *self {
            Self::Acquired { count, .. } => Stored::Available(count - 1),
            Self::Available(count) => Stored::Available(count),
            Self::Archiving { count, .. } => Stored::Archiving(count),
            Self::Complete | Self::Gap => Stored::Complete,
        }
    }
}

#[derive(Debug)]
pub struct SharePartition {
    state_epoch: i32,
    leader_epoch: i32,
    pub(super) start_offset: Offset,
    pub(super) deliveries: Ranges<Delivery>,
    /// No lock expires earlier.
    next_expiry: Option<MonotonicMs>,
    version: Ticket,
    written: Ticket,
    /// The changed offsets, each with the version that has the change.
    unwritten: Vec<(Ticket, Range<Offset>)>,
    /// New gaps raise the version at this time, unless another change does so earlier.
    gaps_due: Option<MonotonicMs>,
    pub(super) keeps_dead_letters: bool,
    /// The version that chose the start offset. Until it is written, the next leader would choose anew.
    started: Ticket,
    has_failed: bool,
    memory: Reservation,
}

impl SharePartition {
    /// `stored` is the result of a read in `leader_epoch`.
    pub fn new(stored: &ShareSnapshot, leader_epoch: i32, memory: Reservation) -> Self {
        let mut deliveries = Ranges::default();
        for (offsets, state) in stored.batches.iter().map(Stored::of) {
            deliveries.set(offsets, Delivery::loaded(state));
        }
        let mut partition = Self {
            state_epoch: stored.state_epoch,
            leader_epoch,
            start_offset: stored.start_offset,
            deliveries,
            next_expiry: None,
            version: Ticket::default(),
            written: Ticket::default(),
            unwritten: Vec::new(),
            gaps_due: None,
            keeps_dead_letters: false,
            started: Ticket::default(),
            has_failed: false,
            memory,
        };
        partition.advance_start();
        partition
    }

    /// Whether the caller must apply `share.auto.offset.reset`, with [`Self::start_at`].
    pub fn needs_start(&self) -> bool {
        self.start_offset <= NO_START
    }

    /// Only the first call counts.
    pub fn start_at(&mut self, offset: Offset) {
        if self.needs_start() {
            self.start_offset = offset;
            self.changed();
            self.started = self.version;
        }
    }

    /// Drops the records that retention or DeleteRecords has removed. A dead letter is still due.
    pub fn follow_log_start(&mut self, log_start_offset: Offset) {
        let skip = |delivery: Option<&Delivery>| {
            let stored = delivery.map_or(Stored::Available(0), Delivery::stored);
            matches!(stored, Stored::Available(_)).then_some(Delivery::Gap)
        };
        if !self.needs_start() && self.update(self.start_offset..log_start_offset, skip) {
            self.changed();
        }
    }

    /// The first offset that a member could acquire now. The log may not have it yet.
    pub fn next_fetch_offset(&self, config: &DeliveryConfig) -> Option<Offset> {
        if !self.may_deliver() {
            return None;
        }
        let mut runs = self.deliveries.runs(self.start_offset..Offset::MAX);
        let found = runs.find(|(run, state)| {
            Delivery::available(*state)
                .is_some_and(|count| count > 0 || run.start < self.window_end(config))
        });
        found.map(|(run, _)| run.start)
    }

    /// Releases the records of a member whose session has ended.
    pub fn release_member(&mut self, member: &str, config: &DeliveryConfig) {
        self.release_where(config, |holder, _| holder == member);
    }

    /// When [`Self::expire_locks`] is due.
    pub fn next_expiry(&self) -> Option<MonotonicMs> {
        self.next_expiry.into_iter().chain(self.gaps_due).min()
    }

    pub fn expire_locks(&mut self, config: &DeliveryConfig, now: MonotonicMs) {
        if self.gaps_due.is_some_and(|at| at <= now) {
            self.changed();
        }
        if self.next_expiry.is_some_and(|at| at <= now) {
            self.release_where(config, |_, expires_at| expires_at <= now);
            let locks = self
                .deliveries
                .iter()
                .filter_map(|(_, delivery)| match delivery {
                    Delivery::Acquired { expires_at, .. } => Some(*expires_at),
                    _ => None,
                });
            self.next_expiry = locks.min();
        }
    }

    /// The changes since the last write that succeeded.
    pub fn pending_write(&self) -> Option<(Ticket, WriteState)> {
        if self.is_durable(self.version) {
            return None;
        }
        let mut changes = Ranges::default();
        let changed = self.unwritten.iter().map(|(_, offsets)| offsets.clone());
        for (offsets, delivery) in changed.flat_map(|offsets| self.deliveries.runs(offsets)) {
            let stored = delivery.map(Delivery::stored);
            if let Some(stored) = stored.filter(|stored| *stored != Stored::Available(0)) {
                changes.set(offsets, stored);
            }
        }
        let write = WriteState {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            batches: Stored::batches(&changes),
            ..WriteState::default()
        };
        Some((self.version, write))
    }

    pub fn write_succeeded(&mut self, ticket: Ticket) {
        self.written = self.written.max(ticket);
        self.unwritten.retain(|(version, _)| *version > ticket);
        self.has_failed = false;
    }

    pub fn write_failed(&mut self) {
        self.has_failed = true;
    }

    /// The ticket of all changes so far.
    pub fn ticket(&self) -> Ticket {
        self.version
    }

    pub fn is_durable(&self, ticket: Ticket) -> bool {
        ticket <= self.written
    }

    /// Whether the share coordinator has all of the state, so that it may be dropped and read again.
    pub fn is_idle(&self) -> bool {
        let mut deliveries = self.deliveries.iter();
        self.is_durable(self.version)
            && self.gaps_due.is_none()
            && !deliveries.any(|(_, delivery)| {
                matches!(
                    delivery,
                    Delivery::Acquired { .. } | Delivery::Archiving { .. }
                )
            })
    }

    pub(super) fn may_deliver(&self) -> bool {
        !self.needs_start() && !self.has_failed && self.is_durable(self.started)
    }

    pub(super) fn window_end(&self, config: &DeliveryConfig) -> Offset {
        self.start_offset.saturating_add(config.max_locks.into())
    }

    /// Locks offsets for a member, or renews its lock.
    pub(super) fn lock(
        &mut self,
        member_id: &Arc<str>,
        config: &DeliveryConfig,
        now: MonotonicMs,
    ) -> impl Fn(i16) -> Delivery + use<> {
        let (member_id, expires_at) = (
            member_id.clone(),
            now.plus_ms(config.lock_duration_ms.into()),
        );
        self.next_expiry = Some(self.next_expiry.map_or(expires_at, |at| at.min(expires_at)));
        move |count| Delivery::Acquired {
            member_id: member_id.clone(),
            count,
            expires_at,
        }
    }

    /// Changes the states of offsets for the next version. Returns whether there was a change.
    pub(super) fn update(
        &mut self,
        offsets: Range<Offset>,
        change: impl Fn(Option<&Delivery>) -> Option<Delivery>,
    ) -> bool {
        let keeps_dead_letters = self.keeps_dead_letters;
        let change = |delivery: Option<&Delivery>| match change(delivery)? {
            Delivery::Archiving { .. } if !keeps_dead_letters => Some(Delivery::Complete),
            changed => Some(changed),
        };
        let offsets = offsets.start.max(self.start_offset)..offsets.end;
        let changed = self.deliveries.update(offsets, change);
        let next = Ticket(self.version.0 + 1);
        self.unwritten
            .extend(changed.iter().map(|run| (next, run.clone())));
        !changed.is_empty()
    }

    /// Completes offsets that have nothing to deliver. A member that holds one acknowledges it itself.
    pub(super) fn skip(&mut self, offsets: Range<Offset>, now: MonotonicMs) {
        let skip = |state: Option<&Delivery>| Delivery::available(state).map(|_| Delivery::Gap);
        if self.update(offsets, skip) {
            self.gaps_due.get_or_insert(now.plus_ms(GAP_DELAY_MS));
            self.advance_start();
        }
    }

    /// Notes a change that must be written.
    pub(super) fn changed(&mut self) {
        self.version.0 += 1;
        self.gaps_due = None;
        self.advance_start();
    }

    fn advance_start(&mut self) {
        while let (end, Some(Delivery::Complete | Delivery::Gap)) =
            self.deliveries.run_at(self.start_offset)
        {
            self.start_offset = end;
        }
        self.deliveries.remove_below(self.start_offset);
        self.memory
            .set_further(self.deliveries.iter().len() * RUN_BYTES);
    }

    fn release_where(
        &mut self,
        config: &DeliveryConfig,
        is_meant: impl Fn(&str, MonotonicMs) -> bool,
    ) {
        let release = |delivery: Option<&Delivery>| match delivery? {
            Delivery::Acquired {
                member_id,
                count,
                expires_at,
            } if is_meant(member_id, *expires_at) => Some(Delivery::released(*count, config)),
            _ => None,
        };
        if self.update(self.start_offset..Offset::MAX, release) {
            self.changed();
        }
    }
}
