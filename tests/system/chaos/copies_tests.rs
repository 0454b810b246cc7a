//! The checker of transactions finds each anomaly.

use super::*;

fn attempt(id: u32, numbers: std::ops::Range<i64>, fate: Fate) -> Attempt {
    Attempt {
        copier: 1,
        id,
        numbers: numbers.collect(),
        fate,
    }
}

/// Two transactions are committed; the one between them is aborted and holds the numbers of the second.
fn good() -> (Vec<Attempt>, Vec<Copied>) {
    let attempts = vec![
        attempt(0, 0..2, Fate::Committed),
        attempt(1, 2..4, Fate::Aborted),
        attempt(2, 2..4, Fate::Committed),
    ];
    let mut log = Vec::new();
    for partition in 0..PARTITIONS {
        for (attempt, number) in [(0, 0), (0, 1), (2, 2), (2, 3)] {
            log.push(Copied {
                partition,
                copier: 1,
                attempt,
                number,
            });
        }
    }
    (attempts, log)
}

fn is_found(attempts: &[Attempt], log: &[Copied], what: &str) {
    let found = anomalies(attempts, log);
    assert!(found.iter().any(|f| f.contains(what)), "{what}: {found:?}");
}

#[test]
fn a_correct_output_has_no_anomaly() {
    let (attempts, log) = good();
    assert_eq!(anomalies(&attempts, &log), Vec::<String>::new());
}

#[test]
fn a_torn_transaction_is_found() {
    let (attempts, mut log) = good();
    log.remove(5);
    is_found(
        &attempts,
        &log,
        "Committed transaction 0 of copier 1: number 1",
    );
}

#[test]
fn a_lost_transaction_is_found() {
    let (attempts, mut log) = good();
    log.retain(|copied| copied.attempt != 2);
    is_found(&attempts, &log, "Committed transaction 2");
}

#[test]
fn an_aborted_record_that_is_seen_is_found() {
    let (attempts, mut log) = good();
    log.push(Copied {
        partition: 2,
        copier: 1,
        attempt: 1,
        number: 2,
    });
    is_found(&attempts, &log, "Aborted transaction 1");
}

#[test]
fn a_doubled_record_is_found() {
    let (attempts, mut log) = good();
    log.insert(1, log[0]);
    is_found(&attempts, &log, "doubled");
}

#[test]
fn a_position_that_was_committed_without_its_records_is_found() {
    let (mut attempts, mut log) = good();
    attempts[2].numbers = vec![3];
    log.retain(|copied| copied.number != 2);
    is_found(&attempts, &log, "commits 3 in the place of 2");
}

#[test]
fn a_transaction_without_an_answer_may_be_there_or_not_but_not_in_part() {
    let (mut attempts, mut log) = good();
    attempts[2].fate = Fate::Unknown;
    assert_eq!(anomalies(&attempts, &log), Vec::<String>::new());
    log.pop();
    is_found(&attempts, &log, "Unknown transaction 2");
    log.retain(|copied| copied.attempt != 2);
    assert_eq!(anomalies(&attempts, &log), Vec::<String>::new());
}

#[test]
fn the_committed_position_decides_what_an_unanswered_commit_did() {
    let copies = Copies::default();
    copies.note(attempt(0, 0..2, Fate::Unknown));
    copies.settle(1, 2);
    copies.note(attempt(1, 2..4, Fate::Unknown));
    copies.settle(1, 2);
    let counts = Counts {
        committed: 1,
        aborted: 1,
        unknown: 2,
    };
    assert_eq!(copies.count(), counts);
}
