//! The share coordinator: fencing, merges, and appends that fail.

use strandline_types::{EpochStart, LeaderEpoch};

use super::*;

fn write(
    state_epoch: i32,
    leader_epoch: i32,
    start_offset: Offset,
    batches: &[StateBatch],
) -> StateCommand {
    StateCommand::Write(WriteState {
        state_epoch,
        leader_epoch,
        start_offset,
        batches: batches.to_vec(),
        ..WriteState::default()
    })
}

/// Runs a command on a coordinator that has just loaded the log.
fn run(log: &mut Log, command: StateCommand) -> StateResult {
    run_on(&mut replayed(log), log, command)
}

fn run_on(
    coordinator: &mut ShareCoordinator,
    log: &mut Log,
    command: impl Into<ShareCommand>,
) -> StateResult {
    let mut outcome = coordinator.execute(0, key(), command, at(0));
    if let Some(append) = outcome.appends.pop() {
        assert!(outcome.replies.is_empty());
        log.extend(append.log_records());
        outcome = coordinator.committed(append, at(0));
    }
    outcome.replies.pop().unwrap().1
}

#[test]
fn old_leaders_and_old_state_epochs_are_fenced() {
    let log = &mut Log::new();
    assert_eq!(
        run(log, write(1, 0, 5, &[])),
        Err(ErrorCode::InvalidRequest)
    );
    run(log, initialize(1, -1)).unwrap();
    run(log, StateCommand::Read { leader_epoch: 3 }).unwrap();
    assert_eq!(
        run(log, write(1, 2, 5, &[])),
        Err(ErrorCode::FencedLeaderEpoch)
    );
    assert_eq!(
        run(log, StateCommand::Read { leader_epoch: 2 }),
        Err(ErrorCode::FencedLeaderEpoch)
    );
    run(log, write(1, 3, 50, &[])).unwrap();
    run(log, initialize(2, 7)).unwrap();
    assert_eq!(
        run(log, write(1, 3, 60, &[])),
        Err(ErrorCode::FencedStateEpoch)
    );
    assert_eq!(run(log, initialize(1, 0)), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(run(log, StateCommand::Summary).unwrap().start_offset, 7);
    run(log, StateCommand::Delete).unwrap();
    assert_eq!(replayed(log).states().count(), 0);
}

#[test]
fn a_late_write_or_initialization_undoes_nothing() {
    let log = &mut Log::new();
    run(log, initialize(1, 0)).unwrap();
    run(
        log,
        write(
            1,
            0,
            10,
            &[state_batch(10..12, 0, 2), state_batch(12..20, 2, 1)],
        ),
    )
    .unwrap();
    let records = log.len();
    for late in [
        write(1, 0, 5, &[state_batch(5..20, 0, 1)]),
        initialize(1, 0),
        initialize(9, -1),
    ] {
        run(log, late).unwrap();
    }
    let state = run(log, StateCommand::Read { leader_epoch: 0 }).unwrap();
    assert_eq!(
        state.batches,
        [state_batch(10..12, 0, 2), state_batch(12..20, 4, 0)]
    );
    assert_eq!(
        (state.start_offset, state.lag(25), log.len()),
        (10, Some(7), records)
    );
}

#[test]
fn a_read_waits_for_the_write_in_flight_and_overwrites_one_that_failed() {
    let log = &mut Log::new();
    run(log, initialize(1, 0)).unwrap();
    let mut coordinator = replayed(log);
    let read = StateCommand::Read { leader_epoch: 0 };
    let append = coordinator
        .execute(1, key(), write(1, 0, 9, &[]), at(0))
        .appends
        .remove(0);
    assert!(
        coordinator
            .execute(2, key(), read.clone(), at(0))
            .replies
            .is_empty()
    );
    let error = ErrorCode::CoordinatorNotAvailable;
    assert_eq!(
        coordinator.failed(append, error).replies,
        [(1, Err(error)), (2, Err(error))]
    );
    assert_eq!(coordinator.execute(3, key(), read, at(0)).appends.len(), 1);
}

#[test]
fn new_state_needs_memory() {
    let mut coordinator = ShareCoordinator::new(Arc::new(GroupMemory::new(10)));
    let outcome = coordinator.execute(0, key(), initialize(1, 0), at(0));
    assert_eq!(
        outcome.replies,
        [(0, Err(ErrorCode::CoordinatorNotAvailable))]
    );
}

#[test]
fn a_write_costs_the_same_in_a_wide_window_and_a_deletion_leaves_no_record() {
    for runs in [100, 1000] {
        let log = &mut Log::new();
        let mut coordinator = replayed(log);
        coordinator.limit_updates(500);
        run_on(&mut coordinator, log, initialize(1, 0)).unwrap();
        for offset in (0..runs).map(|run| 2 * run + 1) {
            let command = write(1, 0, 0, &[state_batch(offset..offset + 1, 2, 1)]);
            run_on(&mut coordinator, log, command).unwrap();
        }
        let bytes = log
            .iter()
            .map(|(key, value)| key.len() + value.as_ref().unwrap().len());
        let each = bytes.sum::<usize>() as i64 / runs;
        assert!(each < 100, "{each} bytes for each of {runs} writes");
        assert!(replayed(log).states().eq(coordinator.states()));

        run(log, StateCommand::Delete).unwrap();
        let compacted: BTreeMap<_, _> = log.drain(..).collect();
        assert!(compacted.len() > 16 && compacted.values().all(Option::is_none));
    }
}

#[test]
fn an_offset_that_no_leader_has_confirmed_moves_back_only_from_beyond_the_log_end() {
    for (start_offset, expected) in [(70, 70), (200, 80)] {
        let log = &mut Log::new();
        run(log, initialize(1, start_offset)).unwrap();
        let epochs = [(0, 0), (1, 10), (2, 80), (3, 100)].map(|(epoch, start_offset)| EpochStart {
            epoch: LeaderEpoch(epoch),
            start_offset,
        });
        let read = run_on(
            &mut replayed(log),
            log,
            ShareCommand::read(2, epochs.into()),
        );
        assert_eq!(read.unwrap().start_offset, expected);
    }
}
