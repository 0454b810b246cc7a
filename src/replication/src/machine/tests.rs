//! Orders of events that the simulation does not reach.

use strandline_types::BrokerEpoch;

use super::*;
use crate::Replica;

const LOG: LogState = LogState {
    start_offset: 9,
    end_offset: 20,
    flushed_offset: 10,
    high_watermark: 10,
    truncations: 0,
    is_offline: false,
    min_insync_replicas: 1,
    has_eligible_replicas: false,
    flush_messages: 1,
    flush_ms: i64::MAX,
    flush_until: 0,
};

type Machine = ReplicaMachine<&'static str>;

fn lead(epoch: i32) -> Event<&'static str> {
    let isr = vec![BrokerId(1), BrokerId(2)];
    let replica = |id: &BrokerId| Replica {
        id: *id,
        broker_epoch: BrokerEpoch(1),
        is_eligible: true,
    };
    Event::Lead(Leadership {
        leader_epoch: LeaderEpoch(epoch),
        partition_epoch: epoch,
        replicas: isr.iter().map(replica).collect(),
        isr,
        recovering: false,
    })
}

fn step(machine: &mut Machine, event: Event<&'static str>) -> Vec<Effect<&'static str>> {
    machine.handle(event, &LOG, MonotonicMs::new(0))
}

fn leader(is_internal: bool) -> Machine {
    let mut machine = Machine::new(BrokerId(1), is_internal, MonotonicMs::new(0));
    step(&mut machine, lead(1));
    machine
}

fn begin_flush(machine: &mut Machine) -> Flush {
    match step(machine, Event::Changed).first() {
        Some(Effect::Flush(flush)) => *flush,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_deletion_completes_when_the_low_watermark_reaches_it() {
    let machine = &mut leader(false);
    for (offset, waiter) in [(5, "early"), (9, "late")] {
        assert_eq!(step(machine, Event::Deleted { offset, waiter }), []);
    }
    let fetch = |log_start_offset| {
        Event::FollowerFetched(FollowerFetch {
            follower: BrokerId(2),
            broker_epoch: BrokerEpoch(1),
            leader_epoch: LeaderEpoch(1),
            fetch_offset: 10,
            log_start_offset,
        })
    };
    assert_eq!(step(machine, fetch(4)), []);
    assert_eq!(step(machine, fetch(7)), [Effect::Complete("early", Ok(7))]);
    assert_eq!(
        step(machine, Event::Follow(LeaderEpoch(2))),
        [Effect::Complete("late", Err(Rejection::NotLeader))]
    );
}

#[test]
fn only_the_appends_of_clients_outlast_an_epoch_and_only_into_the_next() {
    for (is_internal, next_epoch, rejected) in [(false, 2, 0), (false, 3, 1), (true, 2, 1)] {
        let machine = &mut leader(is_internal);
        step(
            machine,
            Event::Appended {
                end_offset: 20,
                acks: RequiredAcks::All,
                waiter: "batch",
            },
        );
        assert_eq!(step(machine, lead(next_epoch)).len(), rejected);
    }
}

#[test]
fn a_flush_in_the_directory_before_a_move_has_no_effect() {
    for result in [FlushResult::Durable, FlushResult::Failed] {
        let machine = &mut leader(false);
        let old = begin_flush(machine);
        step(machine, Event::Moved);
        let new = begin_flush(machine);
        assert_eq!(step(machine, Event::Flushed(old, result)), []);
        assert_eq!(
            step(machine, Event::Flushed(new, FlushResult::Durable))[0],
            Effect::MarkFlushed(20)
        );
    }
}

#[test]
fn a_flush_from_before_a_truncation_is_repeated() {
    let machine = &mut leader(false);
    let flushed = Event::Flushed(begin_flush(machine), FlushResult::Durable);
    let log = LogState {
        truncations: 1,
        ..LOG
    };
    let effects = machine.handle(flushed, &log, MonotonicMs::new(0));
    assert!(
        matches!(
            effects[..],
            [
                Effect::Flush(_),
                Effect::AdvanceHighWatermark(10),
                Effect::Publish
            ]
        ),
        "{effects:?}"
    );
}

const FLUSHED: LogState = LogState {
    flushed_offset: 20,
    ..LOG
};
const TIMEOUTS: Timeouts = Timeouts {
    max_lag_ms: 30_000,
    max_silence_ms: None,
};

/// Runs an idle leader from deadline to deadline, until 10 minutes have passed. `last_poll` gives
/// the follower's last fetch at a time, or `None` if its session lacks the partition. Returns the
/// number of timers, and the time at which the leader shrinks the ISR.
fn idle_leader(last_poll: impl Fn(i64) -> Option<i64>) -> (usize, Option<i64>) {
    let machine = &mut leader(false);
    let start = MonotonicMs::new(0);
    let fetch = FollowerFetch {
        follower: BrokerId(2),
        broker_epoch: BrokerEpoch(1),
        leader_epoch: LeaderEpoch(1),
        fetch_offset: 20,
        log_start_offset: 9,
    };
    let _ = machine.handle(Event::FollowerFetched(fetch), &FLUSHED, start);
    let mut now = start;
    let mut timers = 0;
    while now.ms_since(start) < 600_000 {
        timers += 1;
        let poll = last_poll(now.ms_since(start)).map(|at| FollowerPoll {
            follower: BrokerId(2),
            broker_epoch: BrokerEpoch(1),
            at: MonotonicMs::new(at),
        });
        let polls = Event::FollowersPolled(poll.into_iter().collect());
        assert_eq!(machine.handle(polls, &FLUSHED, now), []);
        match &machine.handle(Event::Timer(TIMEOUTS), &FLUSHED, now)[..] {
            [] => now = machine.deadline(TIMEOUTS, &FLUSHED, now).unwrap(),
            [Effect::AlterPartition(_)] => return (timers, Some(now.ms_since(start))),
            other => panic!("{other:?}"),
        }
    }
    (timers, None)
}

#[test]
fn an_idle_leader_has_two_timers_in_each_lag_time() {
    assert_eq!(idle_leader(Some), (40, None));
}

#[test]
fn a_silent_follower_leaves_the_isr_of_an_idle_leader_after_the_lag_time() {
    assert_eq!(idle_leader(|now| Some(now.min(100_000))).1, Some(130_001));
    let session_expires = |now: i64| (now < 110_000).then_some(now.min(90_000));
    assert_eq!(idle_leader(session_expires).1, Some(120_001));
}

#[test]
fn a_follower_that_drops_the_partition_has_at_least_the_lag_time() {
    for dropped in [90_001, 100_000, 105_000] {
        let (_, shrunk) = idle_leader(|now| (now < dropped).then_some(now));
        let waited = shrunk.unwrap() - dropped;
        assert!((30_000..=45_001).contains(&waited), "{waited}");
    }
    let reconnects = |now| (now != 105_000).then_some(now);
    assert_eq!(idle_leader(reconnects).1, None);
}

#[test]
fn a_follower_has_a_deadline_only_for_flush_ms() {
    let start = MonotonicMs::new(0);
    let machine = &mut Machine::new(BrokerId(1), false, start);
    assert_eq!(machine.deadline(TIMEOUTS, &FLUSHED, start), None);
    let log = LogState {
        flush_messages: i64::MAX,
        flush_ms: 500,
        ..LOG
    };
    let due = machine.deadline(TIMEOUTS, &log, start).unwrap();
    assert_eq!(due, MonotonicMs::new(500));
    let mut timer = |now| machine.handle(Event::Timer(TIMEOUTS), &log, now);
    assert_eq!(timer(due.plus_ms(-1)), []);
    assert!(matches!(timer(due)[0], Effect::Flush(_)));
}
