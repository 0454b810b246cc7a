//! One share partition on its leader, for one leader epoch. Requests change it under a lock. Its
//! task loads it, keeps one write to the share coordinator in flight, and expires its locks.
//! `dead_letters` runs in the same task.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use strandline_coordinator::Reservation;
use strandline_coordinator::share::{
    DeliveryConfig, ShareCommand, ShareKey, SharePartition, StateCommand, Ticket,
};
use strandline_node::runtime::clock::monotonic;
use strandline_replica::partition::Partition;
use strandline_types::sync::Mutex;
use strandline_types::{LeaderEpoch, MonotonicMs, Offset};
use strandline_wire::ErrorCode;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

use super::lineage::lineage;
use super::{ShareService, dead_letters};

/// The time between checks that the broker still leads and that the share partition is still used.
const CHECK_INTERVAL_MS: i64 = 5000;
/// An idle share partition leaves the memory when no request has used it for this long.
const UNUSED_MS: i64 = 60_000;
const RETRY: Duration = Duration::from_millis(200);

pub struct LedShare {
    pub(super) key: ShareKey,
    pub leader_epoch: LeaderEpoch,
    state: Mutex<State>,
    /// Wakes the task.
    work: Notify,
    /// Wakes fetches: an earlier record is available, or the share partition is closed.
    deliverable: Arc<Notify>,
    /// Wakes acknowledgements and dead letters.
    pub(super) written: Notify,
    /// The last attempt to write dead letters has failed.
    pub(super) is_blocked: AtomicBool,
}

struct State {
    /// `None` during the load.
    partition: Option<SharePartition>,
    closed: Option<ErrorCode>,
    used_at: MonotonicMs,
}

impl LedShare {
    /// The error of a share partition whose state must be read again.
    pub const STALE: ErrorCode = ErrorCode::FencedStateEpoch;
    /// The error after an administrator's change. The group is empty, so a waiting fetch has no
    /// member.
    pub const RESET: ErrorCode = ErrorCode::UnknownMemberId;
    pub const LOADING: ErrorCode = ErrorCode::CoordinatorLoadInProgress;

    pub(super) fn new(key: ShareKey, leader_epoch: LeaderEpoch) -> Self {
        Self {
            key,
            leader_epoch,
            state: Mutex::new(State {
                partition: None,
                closed: None,
                used_at: monotonic(),
            }),
            work: Notify::new(),
            deliverable: Arc::default(),
            written: Notify::new(),
            is_blocked: AtomicBool::new(false),
        }
    }

    /// Runs a request's step, and wakes the waiters that the change concerns.
    pub fn change<T>(
        &self,
        config: &DeliveryConfig,
        step: impl FnOnce(&mut SharePartition) -> T,
    ) -> Result<T, ErrorCode> {
        let mut state = self.state.lock();
        state.used_at = monotonic();
        self.step(&mut state, config, step)
    }

    /// Resolves at the next change after this call that may give a fetch something to do.
    pub fn deliverable(&self) -> OwnedNotified {
        self.deliverable.clone().notified_owned()
    }

    /// Waits until the share coordinator has the change. The caller sets the deadline.
    pub async fn durable(&self, ticket: Ticket) -> Result<(), ErrorCode> {
        loop {
            let written = self.written.notified();
            {
                let state = self.state.lock();
                let share = state.partition.as_ref();
                if share.is_some_and(|share| share.is_durable(ticket)) {
                    return Ok(());
                }
                state.closed.map_or(Ok(()), Err)?;
            }
            written.await;
        }
    }

    /// Makes the next fetch read the stored state, if that loses nothing. Below level 4, a leader
    /// is not notified of an administrator's change.
    pub fn close_if_idle(&self) {
        let mut state = self.state.lock();
        let share = state.partition.as_ref();
        if share.is_some_and(SharePartition::is_idle) {
            self.close_locked(&mut state, Self::STALE);
        }
    }

    pub(super) fn inspect<T>(
        &self,
        look: impl FnOnce(&SharePartition) -> T,
    ) -> Result<T, ErrorCode> {
        let state = self.state.lock();
        state.closed.map_or(Ok(()), Err)?;
        state.partition.as_ref().map(look).ok_or(Self::LOADING)
    }

    pub(super) fn is_open_in(&self, leader_epoch: LeaderEpoch) -> bool {
        self.leader_epoch == leader_epoch && self.state.lock().closed.is_none()
    }

    pub(super) fn close(&self, error: ErrorCode) {
        self.close_locked(&mut self.state.lock(), error);
    }

    fn close_locked(&self, state: &mut State, error: ErrorCode) {
        state.closed.get_or_insert(error);
        self.work.notify_one();
        self.deliverable.notify_waiters();
        self.written.notify_waiters();
    }

    fn step<T>(
        &self,
        state: &mut State,
        config: &DeliveryConfig,
        step: impl FnOnce(&mut SharePartition) -> T,
    ) -> Result<T, ErrorCode> {
        state.closed.map_or(Ok(()), Err)?;
        let share = state.partition.as_mut().ok_or(Self::LOADING)?;
        let next = share.next_fetch_offset(config);
        let ticket = share.ticket();
        let expiry = share.next_expiry();
        let result = step(share);
        if (ticket, expiry) != (share.ticket(), share.next_expiry()) {
            self.work.notify_one();
        }
        let after = share.next_fetch_offset(config);
        if after.is_some_and(|after| next.is_none_or(|before| after < before)) {
            self.deliverable.notify_waiters();
        }
        Ok(result)
    }
}

pub(super) async fn run(
    service: Arc<ShareService>,
    led: Arc<LedShare>,
    partition: Arc<Partition>,
    memory: Reservation,
) {
    let serving = serve(&service, &led, &partition, memory);
    let served = service.stop.run_until_cancelled(serving).await;
    let error = match served {
        Some(Err(error)) if error != ErrorCode::FencedLeaderEpoch => error,
        _ => ErrorCode::NotLeaderOrFollower,
    };
    tracing::debug!(group = led.key.group, partition = %partition.topic_partition, %error, "a share partition is closed");
    led.close(error);
    service.forget(&led);
}

/// Returns when the broker does not lead the partition any more, or with the reason to close.
async fn serve(
    service: &ShareService,
    led: &LedShare,
    partition: &Arc<Partition>,
    memory: Reservation,
) -> Result<(), ErrorCode> {
    let leader_epoch = led.leader_epoch.0;
    let quorum = &service.states.node.quorum;
    let epochs = lineage(&quorum.image(), partition, led.leader_epoch);
    let read = ShareCommand::read(leader_epoch, epochs);
    let stored = service.states.execute(&led.key, read).await?;
    let mut share = SharePartition::new(&stored, leader_epoch, memory);
    share.keep_dead_records();
    led.state.lock().partition = Some(share);
    led.deliverable.notify_waiters();
    tokio::select! {
        served = write_changes(service, led, partition) => served,
        failed = dead_letters::write_all(service, led, partition) => failed,
    }
}

async fn write_changes(
    service: &ShareService,
    led: &LedShare,
    partition: &Partition,
) -> Result<(), ErrorCode> {
    while partition.is_leader()
        && !partition.is_offline()
        && partition.leader_epoch() == led.leader_epoch
    {
        let config = service.delivery_config(&led.key.group);
        let now = monotonic();
        let (write, expiry) = led.step(&mut led.state.lock(), &config, |share| {
            share.expire_locks(&config, now);
            let dead = share.dead_records(&config);
            if !dead.is_empty() && dead_letters::topic_of(service, &led.key, partition).is_none() {
                share.archive_below(&dead, Offset::MAX);
            }
            (share.pending_write(), share.next_expiry())
        })?;
        let Some((ticket, write)) = write else {
            if now.ms_since(led.state.lock().used_at) > UNUSED_MS {
                led.close_if_idle();
            }
            let wait_ms = expiry.map_or(CHECK_INTERVAL_MS, |at| {
                at.ms_since(now).min(CHECK_INTERVAL_MS)
            });
            let wait = Duration::from_millis(wait_ms as u64);
            let _ = tokio::time::timeout(wait, led.work.notified()).await;
            continue;
        };
        let write = StateCommand::Write(write);
        match service.states.execute(&led.key, write).await {
            Ok(_) => {
                led.step(&mut led.state.lock(), &config, |share| {
                    share.write_succeeded(ticket);
                })?;
                led.written.notify_waiters();
            }
            Err(ErrorCode::FencedLeaderEpoch) => break,
            // An administrator has replaced or deleted the state.
            Err(ErrorCode::FencedStateEpoch | ErrorCode::InvalidRequest) => {
                return Err(LedShare::STALE);
            }
            Err(_) => {
                led.step(&mut led.state.lock(), &config, SharePartition::write_failed)?;
                tokio::time::sleep(RETRY).await;
            }
        }
    }
    Ok(())
}
