//! The loop of a fetch: looks at partitions, reads them, and waits for news while there is too little.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use strandline_node::limits::quotas::QuotaKind;
use strandline_node::runtime::clock::monotonic;
use strandline_replica::partition::{Partition, ReplicaFetch, WaitingFollower};
use strandline_types::{BrokerEpoch, BrokerId, LeaderEpoch};
use strandline_wire::ErrorCode;
use strandline_wire::fetch::FetchRequest;
use tokio::time::Instant;

use super::available::available;
use super::local::read_local;
use super::plan::start;
use super::reader::Reader;
use super::reading::Reading;
use super::remote::{RemoteReads, read_remote};
use super::response_budget::{ResponseBudget, response_limit};
use super::throttle::{hold_up_throttled, pay_throttle};
use crate::Call;
use crate::fetch_session::FetchContext;

/// How long the first records of a response wait for memory. Clients wait longer for a response.
const MEMORY_WAIT: Duration = Duration::from_secs(10);
/// The same for a follower, which suspects a leader whose response is 400 ms late.
const FOLLOWER_MEMORY_WAIT: Duration = Duration::from_millis(200);

/// The time until which the first records of a response wait for memory, if the client waits until
/// `deadline` for records.
fn memory_deadline(reader: &Reader, deadline: Instant, now: Instant) -> Instant {
    let wait = match reader {
        Reader::Consumer { .. } => MEMORY_WAIT,
        Reader::Follower { .. } => FOLLOWER_MEMORY_WAIT,
    };
    deadline.max(now + wait)
}

/// Waits until enough records are available, a partition has an error, or the deadline has passed,
/// and then reads. A follower's wait also ends when it sends a request after the one of this
/// `number`, because it then has partitions that its session lacks.
pub(super) async fn collect(
    call: &Call,
    request: &FetchRequest,
    context: &FetchContext,
    reader: &Reader,
    number: u64,
) -> Vec<Reading> {
    let mut deadline = Instant::now() + Duration::from_millis(request.max_wait_ms.max(0) as u64);
    let limit = response_limit(call, request);
    let min_bytes = usize::try_from(request.min_bytes).unwrap_or(0).min(limit);
    let watch = context.watch();
    let is_follower = matches!(reader, Reader::Follower { .. });
    if let Reader::Follower { id, broker_epoch } = reader {
        watch.fetched(WaitingFollower {
            id: *id,
            broker_epoch: *broker_epoch,
            at: monotonic(),
        });
    }
    // In the order of the session. A second reading of a partition replaces the first one.
    let mut all: BTreeMap<u64, Reading> = BTreeMap::new();
    // The last partition that was looked at, if there are more behind it.
    let mut behind = None;
    let mut remote = RemoteReads::default();
    let mut has_remote = false;
    loop {
        let (mut readings, more_are_left) = look(call, context, reader, behind.take());
        if let Reader::Follower { id, broker_epoch } = reader {
            note_positions(&readings, *id, *broker_epoch).await;
        }
        let held_up = hold_up_throttled(call, &mut readings, reader);
        {
            let mut session = context.session();
            for reading in &readings {
                session.settle(reading.visit.slot, reading.may_have_more(reader));
            }
        }
        if !has_remote && readings.iter().any(|reading| reading.remote) {
            has_remote = true;
            deadline =
                deadline.max(Instant::now() + call.services.node.hot().remote_fetch_max_wait);
        }
        let last = readings.last().map(|reading| reading.visit.order);
        all.extend(readings.into_iter().map(|r| (r.visit.order, r)));
        let may_wait = !context.is_empty()
            && Instant::now() < deadline
            && !call.services.node.stopping.is_cancelled();
        let seen: Vec<&Reading> = all.values().collect();
        let has_news = seen.iter().any(|reading| reading.is_complete());
        let found = available(&seen, reader, limit, min_bytes).await;
        // Remote records may have arrived for any partition.
        if more_are_left && !has_news && (has_remote || found < min_bytes.max(1)) {
            behind = last;
            continue;
        }
        if has_news || !may_wait || found >= min_bytes {
            let mut readings: Vec<Reading> = std::mem::take(&mut all).into_values().collect();
            if !is_follower
                && !call
                    .services
                    .quotas
                    .debt(QuotaKind::Fetch, call.spender())
                    .is_zero()
            {
                return readings;
            }
            if has_remote
                && !has_news
                && let Some(linger) = linger(&readings, reader, limit)
            {
                tokio::time::sleep(linger).await;
            }
            let for_memory = memory_deadline(reader, deadline, Instant::now());
            let mut budget = ResponseBudget::new(call, request, reader, for_memory);
            // Either tier could fill every response.
            let is_remote_first = has_remote && rand::random();
            if is_remote_first {
                read_remote(call, &mut readings, reader, &mut budget, &mut remote).await;
            }
            read_local(call, &mut readings, reader, &mut budget).await;
            pay_throttle(call, &readings);
            if !is_remote_first {
                read_remote(call, &mut readings, reader, &mut budget, &mut remote).await;
            }
            let done = !may_wait
                || Instant::now() >= deadline
                || budget.is_truncated()
                || !budget.is_empty()
                || min_bytes == 0 && !has_remote
                || readings.iter().any(Reading::is_complete);
            if done {
                return readings;
            }
            // The records have not arrived, or were gone before they were read.
            all.extend(readings.into_iter().map(|r| (r.visit.order, r)));
        }
        let until = held_up.map_or(deadline, |wait| deadline.min(Instant::now() + wait));
        tokio::select! {
            // At the deadline, the next pass responds with the records that are available.
            _ = tokio::time::timeout_at(until, watch.woken()) => {}
            () = remote.arrival() => {}
            () = call.peer.more_than(number), if is_follower => deadline = Instant::now(),
            // The broker's stop also ends the wait.
            () = call.services.node.stopping.cancelled() => {}
        }
    }
}

/// A response costs time for each partition, so a large fetch of only remote records lets more of them arrive.
fn linger(readings: &[Reading], reader: &Reader, limit: usize) -> Option<Duration> {
    let is_large = readings.len() >= 100 && limit >= 8 << 20;
    (is_large
        && readings
            .iter()
            .all(|reading| reading.remote || !reading.may_have_more(reader)))
    .then(|| Duration::from_micros(10 * readings.len().min(2000) as u64))
}

/// Looks at partitions that may have news; returns whether more of them are left.
fn look(
    call: &Call,
    context: &FetchContext,
    reader: &Reader,
    behind: Option<u64>,
) -> (Vec<Reading>, bool) {
    let mut session = context.session();
    let (visits, more_are_left) = session.visits(behind);
    let mut watch = |slot: u32, partition: &Arc<Partition>| session.watch(slot, partition);
    let readings = visits
        .into_iter()
        .map(|visit| start(call, visit, reader, &mut watch))
        .collect();
    (readings, more_are_left)
}

/// Reports a follower's positions to the owners. The position of a log that has diverged from this one does not count.
async fn note_positions(readings: &[Reading], id: BrokerId, broker_epoch: BrokerEpoch) {
    let now = monotonic();
    for reading in readings {
        let parted = reading.response.diverging_epoch.is_some();
        let Some(partition) = &reading.partition else {
            continue;
        };
        if reading.response.error != ErrorCode::None || parted {
            continue;
        }
        let fetch = ReplicaFetch {
            replica: id,
            broker_epoch,
            leader_epoch: LeaderEpoch(reading.visit.request.current_leader_epoch),
            offset: reading.visit.request.fetch_offset,
            log_start_offset: reading.visit.request.log_start_offset,
        };
        partition.note_replica_fetch(fetch, now).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_gets_its_response_before_it_suspects_its_leader() {
        let follower = Reader::Follower {
            id: BrokerId(2),
            broker_epoch: BrokerEpoch(1),
        };
        let consumer = Reader::Consumer {
            isolation_level: 0,
            rack: None,
            from_followers: false,
        };
        let now = Instant::now();
        for (reader, max_wait_ms, waits_ms) in [
            (&follower, 0, 200),
            (&follower, 500, 500),
            (&consumer, 0, 10_000),
            (&consumer, 500, 10_000),
            (&consumer, 30_000, 30_000),
        ] {
            let until = memory_deadline(reader, now + Duration::from_millis(max_wait_ms), now);
            assert_eq!(
                until - now,
                Duration::from_millis(waits_ms),
                "{max_wait_ms}"
            );
        }
    }
}
