//! The checker of lists finds each anomaly, and accepts the cycles that Kafka allows.

use super::*;

fn id(appender: i32, number: i32) -> Id {
    Id { appender, number }
}

fn value(appender: i32, number: i32, position: i32) -> Value {
    Value {
        transaction: id(appender, number),
        position,
    }
}

fn read(partition: i32, values: &[(i64, Value)], moment: u64) -> Read {
    Read {
        partition,
        from: 0,
        values: values.to_vec(),
        moment,
    }
}

fn committed(id: Id, appends: &[i32], reads: Vec<Read>, ends: u64) -> Transaction {
    Transaction {
        id,
        appends: appends.to_vec(),
        reads,
        fate: Fate::Committed,
        ends,
    }
}

/// Two transactions that append to two lists in opposite order, the second of which has found only one part of the first;
/// then one that is aborted, and one that has read both.
fn good() -> (Vec<Transaction>, Log) {
    let first = read(0, &[(0, value(0, 0, 0))], 15);
    let both = read(1, &[(0, value(1, 0, 0)), (1, value(0, 0, 1))], 30);
    let mut aborted = committed(id(0, 1), &[0], Vec::new(), NEVER);
    aborted.fate = Fate::Aborted;
    let transactions = vec![
        committed(id(0, 0), &[0, 1], Vec::new(), 10),
        committed(id(1, 0), &[1, 0], vec![first], 20),
        aborted,
        committed(id(0, 2), &[1], vec![both], 40),
    ];
    let log = Log::from([
        ((0, 0), value(0, 0, 0)),
        ((0, 2), value(1, 0, 1)),
        ((1, 0), value(1, 0, 0)),
        ((1, 1), value(0, 0, 1)),
        ((1, 5), value(0, 2, 0)),
    ]);
    (transactions, log)
}

fn is_found(transactions: &[Transaction], log: &Log, expected: &str) {
    let found = anomalies(transactions, log);
    let is_there = found.iter().any(|f| f.starts_with(expected));
    assert!(is_there, "{expected}: {found:#?}");
}

#[test]
fn lists_with_the_cycles_that_kafka_allows_have_no_anomaly() {
    let (transactions, log) = good();
    assert_eq!(anomalies(&transactions, &log), Vec::<String>::new());
}

#[test]
fn an_aborted_value_is_found_at_the_end_and_in_passing() {
    let (mut transactions, mut log) = good();
    let aborted = value(0, 1, 0);
    transactions[3].reads.push(read(0, &[(1, aborted)], 31));
    is_found(
        &transactions,
        &log,
        "G1a: transaction 0:2 read value 0:1:0 in lists-0 at offset 1; at the end it is gone",
    );
    log.insert((0, 7), aborted);
    is_found(
        &transactions,
        &log,
        "G1a: Aborted transaction 0:1 appended 1 values; of these, readers find [0 (lists-0, offset 7)]",
    );
}

#[test]
fn a_part_of_a_transaction_and_a_lost_transaction_are_found() {
    let (transactions, mut log) = good();
    log.remove(&(0, 0));
    is_found(
        &transactions,
        &log,
        "G1b: Committed transaction 0:0 appended 2 values; of these, readers find [1 (lists-1, offset 1)]",
    );
    log.remove(&(1, 1));
    is_found(&transactions, &log, "lost: Committed transaction 0:0");
}

#[test]
fn a_value_that_is_read_before_its_transaction_commits_is_found() {
    let (mut transactions, log) = good();
    transactions[1].reads[0].moment = 9;
    is_found(
        &transactions,
        &log,
        "G1b: 0:0 is read by 1:0 in lists-0 at offset 0, before 0:0 was asked to commit",
    );
}

#[test]
fn two_transactions_that_read_each_other_are_a_cycle() {
    let (mut transactions, log) = good();
    let other = read(1, &[(0, value(1, 0, 0))], 9);
    transactions[0].reads.push(other);
    is_found(
        &transactions,
        &log,
        "G1c: a cycle of transactions: 1:0 is read by 0:0 in lists-1 at offset 0; \
         0:0 is read by 1:0 in lists-0 at offset 0",
    );
}

#[test]
fn a_cycle_leads_through_the_order_of_an_appender() {
    let (mut transactions, log) = good();
    // The aborted transaction reads in the place of its successor.
    transactions[2].reads = std::mem::take(&mut transactions[3].reads);
    let mut early = read(1, &[(5, value(0, 2, 0))], 18);
    early.from = 2;
    transactions[1].reads.push(early);
    is_found(
        &transactions,
        &log,
        "G1c: a cycle of transactions: 0:2 is read by 1:0 in lists-1 at offset 5; \
         1:0 is read by 0:1 in lists-1 at offset 0; 0:1 precedes 0:2",
    );
}

#[test]
fn a_transaction_that_reads_its_own_value_is_a_cycle() {
    let (mut transactions, log) = good();
    let own = read(0, &[(0, value(0, 0, 0))], 9);
    transactions[0].reads.push(own);
    is_found(
        &transactions,
        &log,
        "G1c: a cycle of transactions: 0:0 is read by 0:0 in lists-0 at offset 0",
    );
}

#[test]
fn a_missed_value_is_found() {
    let (mut transactions, log) = good();
    transactions[3].reads[0].values.remove(0);
    is_found(
        &transactions,
        &log,
        "missed: transaction 0:2 read lists-1 from offset 0 to 2 without value 1:0:0 at offset 0",
    );
}

#[test]
fn transactions_of_one_appender_in_the_wrong_order_are_found() {
    let (transactions, mut log) = good();
    log.insert((1, 1), value(0, 2, 0));
    log.insert((1, 5), value(0, 0, 1));
    is_found(
        &transactions,
        &log,
        "G0: lists-1 has value 0:2:0 at offset 1 and value 0:0:1 at offset 5",
    );
}

#[test]
fn a_transaction_without_an_answer_may_be_there_or_not_but_not_in_part() {
    let (mut transactions, mut log) = good();
    transactions[1].fate = Fate::Unknown;
    assert_eq!(anomalies(&transactions, &log), Vec::<String>::new());
    log.remove(&(0, 2));
    is_found(&transactions, &log, "G1b: Unknown transaction 1:0");
    log.remove(&(1, 0));
    // The reader that has found a value of it is not there.
    transactions[3].reads[0] = read(0, &[(0, value(0, 0, 0))], 30);
    assert_eq!(anomalies(&transactions, &log), Vec::<String>::new());
}

#[test]
fn committed_positions_decide_what_an_unanswered_commit_did_and_must_be_right() {
    let lists = Lists::default();
    let note = |number: i32, partition: i32, offset: i64, fate: Fate| {
        let found = read(partition, &[(offset, value(1, 0, 0))], 0);
        let mut transaction = committed(id(0, number), &[0], vec![found], 1);
        transaction.fate = fate;
        lists.note(transaction);
    };
    let settle = |first: i64, second: i64| {
        lists.settle(0, &Positions::from([(0, first), (1, second)]));
        lists.history.lock().unwrap().complaints.len()
    };
    assert_eq!(settle(0, 0), 0);
    note(0, 0, 2, Fate::Committed);
    note(1, 1, 4, Fate::Unknown);
    assert_eq!(settle(3, 5), 0, "committed");
    note(2, 0, 7, Fate::Unknown);
    assert_eq!(settle(3, 5), 0, "aborted");
    let counts = Counts {
        committed: 2,
        aborted: 1,
        unknown: 2,
    };
    assert_eq!(lists.count(), (counts, 3));
    assert_eq!(settle(8, 5), 1, "a position of an aborted transaction");
    assert_eq!(settle(3, 0), 2, "a position is lost");
}

#[test]
fn a_value_is_read_as_it_was_written() {
    let written = value(2, 17, 3);
    assert_eq!(Value::parse(written.to_string().as_bytes()), written);
    assert_eq!(Value::parse(b"else"), value(-1, -1, -1));
}
