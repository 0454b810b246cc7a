//! Tests of sequences, epochs, expiry and the snapshot file.

use super::*;

fn header(epoch: i16, sequence: i32, records: i32, offset: i64) -> BatchHeader {
    BatchHeader {
        base_offset: offset,
        batch_length: 100,
        partition_leader_epoch: 0,
        crc: 0,
        attributes: 0,
        last_offset_delta: records - 1,
        base_timestamp: 0,
        max_timestamp: offset,
        producer_id: 7,
        producer_epoch: epoch,
        base_sequence: sequence,
        record_count: records,
    }
}

#[test]
fn the_last_five_batches_are_duplicates_and_a_gap_is_out_of_order() {
    let mut state = ProducerState::default();
    for i in 0..6 {
        let next = header(0, i * 10, 10, i64::from(i) * 10);
        state.check(&next, false).unwrap();
        state.update(&next, None);
    }
    for i in 1..6 {
        assert_eq!(
            state.check(&header(0, i * 10, 10, 999), false),
            Err(SequenceError::Duplicate {
                base_offset: i64::from(i) * 10,
                timestamp_ms: i64::from(i) * 10
            })
        );
    }
    let out_of_order = |h| {
        matches!(
            state.check(&h, false),
            Err(SequenceError::OutOfOrder { .. })
        )
    };
    assert!(
        out_of_order(header(0, 0, 10, 0)),
        "the sixth last is forgotten"
    );
    assert!(out_of_order(header(0, 70, 10, 0)));
    assert!(
        out_of_order(header(0, 50, 5, 0)),
        "a partial overlap is no duplicate"
    );
    assert!(state.check(&header(0, 60, 1, 0), false).is_ok());
}

#[test]
fn what_is_taken_back_was_never_there_unless_more_than_is_known_goes() {
    let written = |batches: i32| {
        let mut state = ProducerState::default();
        for i in 0..batches {
            state.update(&header(0, i, 1, i64::from(i)), None);
        }
        state
    };
    for (batches, left, known) in [
        (3, 2, true),
        (3, 0, true),
        (6, 1, true),
        (20, 15, true),
        (20, 14, false),
    ] {
        let mut state = written(batches);
        assert_eq!(
            state.take_back(i64::from(left)),
            known,
            "{left} of {batches}"
        );
        if known {
            assert!(state.active().eq(written(left).active()));
            assert_eq!(state.check(&header(0, left, 1, 0), false), Ok(()));
        }
    }
    let mut of_an_epoch = written(1);
    of_an_epoch.update(&header(1, 0, 1, 1), None);
    assert!(!of_an_epoch.take_back(1), "the epoch before is not known");
    let mut read = decode_snapshot(&written(3).encode()).unwrap();
    assert!(read.clone().take_back(1));
    assert!(!read.take_back(0), "a snapshot may lack earlier batches");
}

#[test]
fn a_snapshot_has_the_last_five_batches_of_the_producers_that_have_written_last() {
    let batch = |producer_id: i64, sequence: i32| BatchHeader {
        producer_id,
        ..header(0, sequence, 1, producer_id * 10 + i64::from(sequence))
    };
    let mut state = ProducerState::default();
    for producer_id in 0..1001 {
        for sequence in 0..8 {
            state.update(&batch(producer_id, sequence), None);
        }
    }
    let bytes = state.encode();
    let read = decode_snapshot(&bytes).unwrap();
    assert_eq!(read.encode(), bytes);
    for (producer_id, recognised) in [(0, 7..8), (1, 3..8), (1000, 3..8)] {
        for sequence in 0..8 {
            let retry = batch(producer_id, sequence);
            let duplicate = Err(SequenceError::Duplicate {
                base_offset: retry.base_offset,
                timestamp_ms: retry.max_timestamp,
            });
            let is_duplicate = read.check(&retry, false) == duplicate;
            assert_eq!(is_duplicate, recognised.contains(&sequence), "{retry:?}");
        }
    }
    for (log_bytes, recent) in [(0, 16), (8 << 20, 128), (1 << 30, 1000)] {
        let entries = (state.encode_for_segment(log_bytes).len() - 10) / 46;
        assert_eq!(entries, 1001 + 5 * recent);
    }
    // Kafka and older releases keep the last entry of each producer.
    let last_sequences: HashMap<_, _> = bytes[10..]
        .chunks(46)
        .map(|entry| (&entry[..8], &entry[10..14]))
        .collect();
    assert_eq!(last_sequences.len(), 1001);
    assert!(last_sequences.values().all(|s| **s == 7_i32.to_be_bytes()));
}

#[test]
fn a_new_epoch_begins_at_zero_and_an_old_one_is_fenced() {
    let mut state = ProducerState::default();
    state.update(&header(3, 5, 1, 0), None);
    assert!(matches!(
        state.check(&header(4, 6, 1, 0), false),
        Err(SequenceError::OutOfOrder { .. })
    ));
    assert!(state.check(&header(4, 0, 1, 0), false).is_ok());
    let stale = state.check(&header(2, 6, 1, 0), false).unwrap_err();
    assert_eq!(stale.code(), ErrorCode::InvalidProducerEpoch);
}

#[test]
fn an_unknown_producer_begins_at_zero_unless_it_may_have_been_forgotten() {
    let mut state = ProducerState::default();
    let later = header(0, 6, 1, 0);
    assert!(matches!(
        state.check(&later, false),
        Err(SequenceError::OutOfOrder { expected: 0, .. })
    ));
    assert!(state.check(&header(0, 0, 1, 0), false).is_ok());
    assert!(
        state.check(&later, true).is_ok(),
        "retention took its records"
    );
    let mut silent = header(0, 0, 1, 0);
    silent.producer_id = 8;
    state.update(&silent, None);
    state.expire(MonotonicMs::new(1), 100);
    state.expire(MonotonicMs::new(102), 100);
    assert!(state.check(&later, false).is_ok(), "somebody was forgotten");
}

#[test]
fn a_producer_is_forgotten_when_it_was_silent_for_long_enough_whatever_its_timestamps() {
    let at = MonotonicMs::new;
    // The timestamps of records from 1970, from nowhere, and from a clock that is a century ahead.
    for timestamp in [0, -1, 5_000_000_000_000] {
        let mut state = ProducerState::default();
        let mut first = header(0, 0, 1, 0);
        first.max_timestamp = timestamp;
        state.update(&first, None);
        for looked_at in [1_000, 1_050, 1_100] {
            state.expire(at(looked_at), 100);
            assert_eq!(state.len(), 1, "timestamp {timestamp}, at {looked_at}");
        }
        let mut second = header(0, 1, 1, 1);
        second.max_timestamp = timestamp;
        state.update(&second, None);
        for (looked_at, known) in [(1_150, 1), (1_250, 1), (1_251, 0)] {
            state.expire(at(looked_at), 100);
            assert_eq!(state.len(), known, "timestamp {timestamp}, at {looked_at}");
        }
    }
}

#[test]
fn sequences_wrap_from_the_largest_int_to_zero() {
    let mut state = ProducerState::default();
    state.update(&header(0, i32::MAX - 1, 4, 0), None);
    assert!(state.check(&header(0, 2, 1, 4), false).is_ok());
    assert!(matches!(
        state.check(&header(0, i32::MAX - 1, 4, 4), false),
        Err(SequenceError::Duplicate { base_offset: 0, .. })
    ));
}

#[test]
fn a_snapshot_comes_back_and_a_flipped_bit_makes_it_absent() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("1.snapshot");
    let mut state = ProducerState::default();
    state.update(&header(0, 0, 10, 0), None);
    state.write_snapshot(&path).unwrap();
    assert_eq!(read_snapshot(&path).unwrap().encode(), state.encode());
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[20] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    assert_eq!(read_snapshot(&path), None);
}
