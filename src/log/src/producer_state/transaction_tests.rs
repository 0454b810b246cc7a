//! Transactions of one partition: the last stable offset, markers, verifications.

use strandline_wire::batch::{
    BatchHeader, BatchOrigin, EndTransactionMarker, TransactionResult, ValidatedBatch,
};

use super::crowd::{CROWDED_EXPIRATION_MS, CROWDED_PRODUCERS, KEPT_PRODUCERS};
use super::*;

const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;
const ABORT: EndTransactionMarker = marker(TransactionResult::Abort, 0);
const COMMIT: EndTransactionMarker = marker(TransactionResult::Commit, 0);

const fn marker(result: TransactionResult, coordinator_epoch: i32) -> EndTransactionMarker {
    EndTransactionMarker {
        result,
        coordinator_epoch,
    }
}

fn data(producer_id: i64, epoch: i16, sequence: i32, offset: Offset) -> BatchHeader {
    BatchHeader {
        base_offset: offset,
        batch_length: 100,
        partition_leader_epoch: 0,
        crc: 0,
        attributes: TRANSACTIONAL,
        last_offset_delta: 0,
        base_timestamp: 0,
        max_timestamp: offset,
        producer_id,
        producer_epoch: epoch,
        base_sequence: sequence,
        record_count: 1,
    }
}

fn end(producer_id: i64, epoch: i16, offset: Offset) -> BatchHeader {
    BatchHeader {
        attributes: TRANSACTIONAL | CONTROL,
        ..data(producer_id, epoch, -1, offset)
    }
}

#[test]
fn the_last_stable_offset_waits_for_the_oldest_transaction_and_for_its_marker_to_be_committed() {
    let mut state = ProducerState::default();
    assert_eq!(state.first_unstable_offset(100), None);
    state.update(&data(1, 0, 0, 10), None);
    state.update(&data(2, 0, 0, 11), None);
    state.update(&data(1, 0, 1, 12), None);
    assert_eq!(state.first_unstable_offset(13), Some(10));
    assert_eq!(state.update(&end(1, 0, 13), Some(&COMMIT)), None);
    assert_eq!(
        state.first_unstable_offset(13),
        Some(10),
        "the marker may be lost"
    );
    assert_eq!(state.first_unstable_offset(14), Some(11));
    let aborted = state.update(&end(2, 0, 14), Some(&ABORT));
    let expected = AbortedTransaction {
        producer_id: 2,
        first_offset: 11,
        last_offset: 14,
        last_stable_offset: 15,
    };
    assert_eq!(aborted, Some(expected));
    state.committed(15);
    assert_eq!(state.first_unstable_offset(15), None);
    assert_eq!(state.update(&end(2, 0, 15), Some(&ABORT)), None, "no data");
    assert_eq!(state.first_unstable_offset(15), None);
}

#[test]
fn open_transactions_come_back_from_a_snapshot_and_are_never_taken_back_by_guess() {
    let mut state = ProducerState::default();
    state.update(&data(1, 3, 0, 10), None);
    state.update(&end(2, 3, 11), Some(&COMMIT));
    assert!(!state.clone().take_back(11), "the marker changed something");
    let read = decode_snapshot(&state.encode()).unwrap();
    assert_eq!(read.first_unstable_offset(50), Some(10));
    assert!(read.has_open_transaction(1, 3) && !read.has_open_transaction(1, 4));
    assert_eq!(read.encode(), state.encode());
    assert!(!read.clone().take_back(50));
}

/// Markers beside what the partition knows of producer 1, whose last epoch is 5.
#[test]
fn markers_are_taken_by_the_rules_of_their_version() {
    let mut open = ProducerState::default();
    open.update(&data(1, 5, 0, 10), None);
    let mut closed = open.clone();
    closed.update(&end(1, 5, 11), Some(&marker(TransactionResult::Commit, 7)));
    let code = |state: &ProducerState, version, epoch, coordinator| {
        let marker = marker(TransactionResult::Abort, coordinator);
        let checked = state.check_marker(&end(1, epoch, 20), &marker, version);
        checked.map_or_else(|error| error.code(), |()| ErrorCode::None)
    };
    let stale = ErrorCode::InvalidProducerEpoch;
    for version in [0, 1] {
        assert_eq!(code(&open, version, 4, 7), stale);
        assert_eq!(code(&open, version, 5, 7), ErrorCode::None);
        assert_eq!(code(&closed, version, 5, 7), ErrorCode::None);
    }
    assert_eq!(
        code(&open, 2, 5, 7),
        stale,
        "the next transaction has begun"
    );
    assert_eq!(code(&open, 2, 6, 7), ErrorCode::None);
    assert_eq!(code(&closed, 2, 5, 7), ErrorCode::None, "sent again");
    assert_eq!(code(&closed, 2, 4, 7), stale);
    let fenced = ErrorCode::TransactionCoordinatorFenced;
    assert_eq!(code(&closed, 2, 6, 6), fenced);
    assert_eq!(code(&closed, 0, 6, 6), fenced);
    assert_eq!(code(&ProducerState::default(), 2, 0, 0), ErrorCode::None);
}

#[test]
fn a_batch_that_was_verified_for_a_transaction_that_has_ended_is_refused() {
    let producers = ProducerState::default();
    let mut verifications = Verifications::default();
    let first = data(1, 0, 0, 0);
    let check = |verifications: &Verifications, header: &BatchHeader, origin| {
        let checked = verifications.check(header, origin, &producers);
        checked.map_or_else(|error| error.code(), |()| ErrorCode::None)
    };
    let refused = ErrorCode::InvalidTxnState;
    assert_eq!(check(&verifications, &first, BatchOrigin::Plain), refused);
    let number = verifications.begin(&first, false);
    assert_eq!(
        verifications.begin(&first, false),
        number,
        "the same question"
    );
    let verified = BatchOrigin::Verified(number);
    assert_eq!(check(&verifications, &first, verified), ErrorCode::None);
    let later = data(1, 0, 1, 0);
    let out_of_order = ErrorCode::OutOfOrderSequenceNumber;
    assert_eq!(check(&verifications, &later, verified), out_of_order);
    let old_rules = BatchOrigin::Marker {
        transaction_version: 0,
    };
    verifications.appended(&end(1, 0, 5), old_rules);
    assert_eq!(check(&verifications, &first, verified), refused);
    let next = verifications.begin(&first, false);
    assert_ne!(next, number);
    assert_eq!(
        check(&verifications, &first, verified),
        refused,
        "another one"
    );
}

#[test]
fn a_sequence_continues_behind_a_marker_whose_batches_were_deleted() {
    let mut replicated = ProducerState::default();
    replicated.update(&end(1, 3, 10), Some(&COMMIT));
    let restarted = decode_snapshot(&replicated.encode()).unwrap();
    for producers in [replicated, restarted] {
        let is_taken = |epoch, sequence, adds, deleted| {
            let mut verifications = Verifications::default();
            let mut batch = ValidatedBatch::new(bytes::Bytes::new(), data(1, epoch, sequence, 11));
            batch.origin = BatchOrigin::Verified(verifications.begin(&batch.header, adds));
            verifications
                .check_batch(&producers, &batch, deleted)
                .is_ok()
        };
        assert!(is_taken(3, 4, false, true));
        assert!(!is_taken(3, 4, false, false), "the log has every batch");
        assert!(!is_taken(3, 4, true, true), "the marker began the epoch");
        assert!(!is_taken(4, 4, false, true), "a new epoch");
        assert!(!is_taken(2, 4, false, true), "a fenced epoch");
        assert!(is_taken(3, 0, true, true));
    }
}

/// KAFKA-18575: the marker of one transaction arrives when the next one is being added.
#[test]
fn the_marker_of_a_transaction_leaves_the_verification_of_the_next_one() {
    let mut verifications = Verifications::default();
    let next = data(1, 6, 0, 0);
    let number = verifications.begin(&next, true);
    let new_rules = BatchOrigin::Marker {
        transaction_version: 2,
    };
    verifications.appended(&end(1, 6, 5), new_rules);
    let mut producers = ProducerState::default();
    producers.update(&end(1, 6, 5), Some(&COMMIT));
    let verified = BatchOrigin::Verified(number);
    assert_eq!(verifications.check(&next, verified, &producers), Ok(()));
    verifications.appended(&next, verified);
    assert!(verifications.check(&next, verified, &producers).is_err());
}

/// A repeated marker is accepted where nothing is open, even when its producer is an epoch further on.
#[test]
fn a_late_marker_leaves_the_verification_of_a_later_epoch() {
    let mut verifications = Verifications::default();
    let number = verifications.begin(&data(1, 7, 0, 0), true);
    for transaction_version in [0, 2] {
        let late = BatchOrigin::Marker {
            transaction_version,
        };
        verifications.appended(&end(1, 6, 5), late);
    }
    let verified = BatchOrigin::Verified(number);
    let checked = verifications.check(&data(1, 7, 0, 0), verified, &ProducerState::default());
    assert_eq!(checked, Ok(()));
}

#[test]
fn a_producer_does_not_expire_within_its_transaction_and_its_marker_counts_as_a_write() {
    let mut state = ProducerState::default();
    state.update(&data(1, 0, 0, 10), None);
    for now in [0, 5000] {
        state.expire(MonotonicMs::new(now), 1000);
    }
    assert!(state.has_open_transaction(1, 0));
    state.update(&end(1, 0, 11), Some(&COMMIT));
    state.expire(MonotonicMs::new(5001), 1000);
    assert_eq!(state.len(), 1);
    state.expire(MonotonicMs::new(7000), 1000);
    assert!(state.is_empty());
}

const DAY_MS: i64 = 24 * 3600 * 1000;

fn idempotent(producer_id: i64, sequence: i32) -> BatchHeader {
    BatchHeader {
        attributes: 0,
        ..data(producer_id, 0, sequence, 0)
    }
}

/// An idempotent producer, one with an open transaction, and from the id 10 on `ended` others.
fn crowd(ended: usize) -> ProducerState {
    let mut state = ProducerState::default();
    state.update(&idempotent(1, 0), None);
    state.update(&data(2, 0, 0, 1), None);
    for id in (10..).take(ended) {
        state.update(&data(id, 0, 0, 2 * id), None);
        state.update(&end(id, 0, 2 * id + 1), Some(&COMMIT));
    }
    state
}

#[test]
fn a_crowded_partition_soon_forgets_the_oldest_producers_whose_transactions_have_ended() {
    for (ended, forgotten) in [(10, 0), (CROWDED_PRODUCERS, 0), (CROWDED_PRODUCERS + 7, 7)] {
        let mut state = crowd(ended);
        for ms in [0, CROWDED_EXPIRATION_MS] {
            state.expire(MonotonicMs::new(ms), DAY_MS);
            assert_eq!(state.len(), ended + 2);
        }
        state.expire(MonotonicMs::new(CROWDED_EXPIRATION_MS + 1), DAY_MS);
        let mut kept: Vec<_> = state.active().map(|p| p.producer_id).collect();
        kept.sort_unstable();
        let newest = (10..).take(ended).skip(forgotten);
        assert_eq!(kept, [1, 2].into_iter().chain(newest).collect::<Vec<i64>>());
    }
}

#[test]
fn a_producer_that_a_crowded_partition_has_forgotten_continues_its_sequence_after_a_restart() {
    let mut running = crowd(CROWDED_PRODUCERS + 1);
    for ms in [0, CROWDED_EXPIRATION_MS + 1] {
        running.expire(MonotonicMs::new(ms), DAY_MS);
    }
    let restarted = decode_snapshot(&running.encode()).unwrap();
    for mut producers in [running, restarted] {
        assert!(!producers.knows(10));
        let next = |producers: &ProducerState| {
            let mut verifications = Verifications::default();
            let mut batch = ValidatedBatch::new(bytes::Bytes::new(), data(10, 0, 1, 9001));
            batch.origin = BatchOrigin::Verified(verifications.begin(&batch.header, false));
            verifications.check_batch(producers, &batch, false)
        };
        assert_eq!(next(&producers), Ok(()));
        // A transaction without records in this partition.
        producers.update(&end(10, 0, 9000), Some(&ABORT));
        assert_eq!(next(&producers), Ok(()));
        let second = producers.check(&idempotent(3, 1), false);
        assert!(second.is_err(), "no idempotent producer has expired");
    }
}

#[test]
fn a_crowd_expires_although_its_snapshot_has_no_offsets() {
    let mut state = ProducerState::default();
    for id in (0..).take(CROWDED_PRODUCERS + 7) {
        state.update(&data(id, 0, 0, 2 * id), None);
        state.update(&end(id, 1, 2 * id + 1), Some(&COMMIT));
    }
    let mut state = decode_snapshot(&state.encode()).unwrap();
    for ms in [0, CROWDED_EXPIRATION_MS + 1] {
        state.expire(MonotonicMs::new(ms), DAY_MS);
    }
    assert_eq!(state.len(), CROWDED_PRODUCERS);
}

/// A batch whose offset and timestamp are its producer's id.
fn single(id: i64) -> BatchHeader {
    BatchHeader {
        base_offset: id,
        max_timestamp: id,
        ..idempotent(id, 0)
    }
}

/// Producer 1 has two batches, 2 has an open transaction, and from 10 on each has one batch.
fn idempotent_crowd(count: usize) -> ProducerState {
    let mut state = crowd(0);
    state.update(&idempotent(1, 1), None);
    for id in (10..).take(count) {
        state.update(&single(id), None);
    }
    state
}

#[test]
fn only_idle_producers_expire_early_and_they_continue() {
    let mut state = idempotent_crowd(100);
    let at = MonotonicMs::new;
    state.expire(at(0), DAY_MS);
    state.expire_idle(at(CROWDED_EXPIRATION_MS));
    assert_eq!(state.len(), 102);
    for state in [&decode_snapshot(&state.encode()).unwrap(), &state] {
        assert!(state.check(&idempotent(3, 1), false).is_err(), "ADR 12");
    }
    for id in 200..250 {
        state.update(&single(id), None);
    }
    state.expire(at(CROWDED_EXPIRATION_MS + 1), DAY_MS);
    assert_eq!(state.len(), 152, "memory is not short");
    state.expire_idle(at(CROWDED_EXPIRATION_MS + 1));
    assert_eq!(state.len(), 52);
    assert!((200..250).all(|id| state.knows(id)));
    state.expire_idle(at(DAY_MS));
    assert_eq!(state.len(), KEPT_PRODUCERS + 1);
    assert!(state.has_open_transaction(2, 0) && !state.knows(10));
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("0.snapshot");
    state.write_snapshot(&path).unwrap();
    let mut foreign = ProducerState::default();
    foreign.note_foreign();
    for state in [load_snapshot(&path).unwrap().unwrap(), foreign, state] {
        assert_eq!(state.check(&idempotent(10, 1), false), Ok(()));
    }
}

#[test]
fn no_producer_expires_early_during_an_outage_or_right_after_it() {
    let mut state = idempotent_crowd(100);
    let at = MonotonicMs::new;
    state.expire(at(0), DAY_MS);
    state.note_outage(at(4 * CROWDED_EXPIRATION_MS));
    state.expire_idle(at(5 * CROWDED_EXPIRATION_MS));
    assert_eq!(state.len(), 102);
    state.expire_idle(at(5 * CROWDED_EXPIRATION_MS + 1));
    assert_eq!(state.len(), KEPT_PRODUCERS + 1);
}

#[test]
fn a_follower_forgets_only_the_producers_that_its_leader_has_had_and_lacks() {
    let mut state = idempotent_crowd(100);
    let later = BatchHeader {
        base_offset: 5000,
        ..single(500)
    };
    state.update(&later, None);
    state.forget_unknown(&[20, 30, 900], 5000);
    let mut ids: Vec<_> = state.active().map(|one| one.producer_id).collect();
    ids.sort_unstable();
    assert_eq!(ids, [2, 20, 30, 500], "2 has an open transaction");
    assert_eq!(state.check(&idempotent(10, 1), false), Ok(()));
}

#[test]
fn invented_producer_ids_displace_the_oldest_verifications() {
    let mut verifications = Verifications::default();
    let ids = (0..).take(3 * CROWDED_PRODUCERS);
    let begun: Vec<_> = ids
        .map(|id| (id, verifications.begin(&data(id, 0, 0, 0), true)))
        .collect();
    for (age, (id, number)) in begun.into_iter().rev().enumerate() {
        let is_forgotten = verifications.is_forgotten(BatchOrigin::Verified(number));
        assert_eq!(is_forgotten, age >= CROWDED_PRODUCERS);
        assert_ne!(is_forgotten, verifications.adds(id));
    }
}
