//! Transactions that read from some lists and append to others while faults go on. `lists.rs` describes the promises of Kafka that
//! are checked. A list is a partition of one topic.
//!
//! A transaction appends a few values, reads, and appends again. If a broker shows the first values too early, the other
//! appenders find them, because these read at the same time.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::message::{BorrowedMessage, Message};
use strandline_client::Producer;

use crate::RECOVERY;
use crate::copies::Fate;
use crate::lists::{Id, Lists, NEVER, Read, Transaction, Value};
use crate::transactional::read_committed;
use crate::transactional_client::{
    PAUSE, Positions, TransactionalClient, create_topic, hanging, in_time, send,
};
use crate::workload::Notes;

pub const TOPIC: &str = "lists";
pub const PARTITIONS: i32 = 3;
/// Small, so that these few bytes come to the cold tier, too.
const SEGMENT_BYTES: u32 = 16384;
pub const APPENDERS: i32 = 3;
/// Before the reads of a transaction, and behind them.
const MOST_VALUES: i32 = 2;
/// One transaction of so many is aborted on purpose.
const ABORTED_ONE_IN: i32 = 4;
/// Between transactions of one appender.
const PACE: Duration = Duration::from_millis(50);

/// Creates the lists; gives up when the history is over.
pub async fn create_lists(addresses: Vec<String>, notes: &Notes) {
    create_topic(addresses, TOPIC, PARTITIONS, SEGMENT_BYTES, notes).await;
}

/// Reads and appends until the history stops. At the end no transaction of this appender is open.
pub async fn append(bootstrap: String, appender: i32, notes: Arc<Notes>, lists: Arc<Lists>) {
    let (name, input) = (("appender", appender), (0..PARTITIONS).collect());
    let client = TransactionalClient::new(&bootstrap, name, TOPIC, input);
    let mut next = Id {
        appender,
        number: 0,
    };
    while !notes.stopped() {
        if let Ok((producer, positions)) = client.begin().await {
            lists.settle(appender, &positions);
            live(&client, &producer, positions, &mut next, &notes, &lists).await;
        }
        tokio::time::sleep(PACE).await;
    }
    if let Some(positions) = client.end(&notes).await {
        lists.settle(appender, &positions);
    }
}

/// Transactions of one producer, up to its first error.
async fn live(
    client: &TransactionalClient,
    producer: &Producer,
    mut positions: Positions,
    next: &mut Id,
    notes: &Notes,
    lists: &Lists,
) {
    while !notes.stopped() {
        let mut transaction = Transaction {
            id: *next,
            appends: Vec::new(),
            reads: Vec::new(),
            // Until a commit is sent.
            fate: Fate::Aborted,
            ends: NEVER,
        };
        next.number += 1;
        let ended = transact(client, producer, &mut positions, &mut transaction, lists).await;
        lists.note(transaction);
        if ended.is_err() {
            return;
        }
        tokio::time::sleep(PACE).await;
    }
}

/// One transaction; its fate is right after an error, too.
async fn transact(
    client: &TransactionalClient,
    producer: &Producer,
    positions: &mut Positions,
    transaction: &mut Transaction,
    lists: &Lists,
) -> Result<(), String> {
    producer.begin_transaction().map_err(|e| e.to_string())?;
    append_some(producer, transaction).await?;
    let flushing = async {
        producer.flush().await;
        Ok(())
    };
    in_time(flushing).await?;
    for (partition, position) in positions.iter_mut() {
        if rand::random() {
            let values = read(client, *partition, *position).await?;
            if !values.is_empty() {
                let found = Read {
                    partition: *partition,
                    from: *position,
                    values,
                    moment: lists.moment(),
                };
                *position = found.end();
                transaction.reads.push(found);
            }
        }
    }
    append_some(producer, transaction).await?;
    let reads = transaction.reads.iter();
    let reached: Positions = reads.map(|r| (r.partition, r.end())).collect();
    if !reached.is_empty() {
        client.send_positions(producer, &reached).await?;
    }
    if transaction.id.number % ABORTED_ONE_IN == ABORTED_ONE_IN - 1 {
        return in_time(producer.abort_transaction()).await;
    }
    transaction.ends = lists.moment();
    transaction.fate = Fate::Unknown;
    in_time(producer.commit_transaction()).await?;
    transaction.fate = Fate::Committed;
    Ok(())
}

/// Appends one value or a few to any lists.
async fn append_some(producer: &Producer, transaction: &mut Transaction) -> Result<(), String> {
    for _ in 0..rand::random_range(1..=MOST_VALUES) {
        let partition = rand::random_range(0..PARTITIONS);
        let value = Value {
            transaction: transaction.id,
            position: transaction.appends.len() as i32,
        };
        transaction.appends.push(partition);
        send(producer, TOPIC, partition, value.to_string()).await?;
    }
    Ok(())
}

/// The values behind a position. A reader of its own has none that were fetched earlier.
async fn read(
    client: &TransactionalClient,
    partition: i32,
    position: i64,
) -> Result<Vec<(i64, Value)>, String> {
    let mut reader = client.reader(partition, position);
    let found = in_time(reader.poll(PAUSE)).await?;
    let values = found.iter().map(|consumed| {
        let text = consumed.record.value.as_deref().unwrap_or_default();
        (consumed.record.offset, Value::parse(text))
    });
    Ok(values.collect())
}

/// Reads all lists when everything is healed and all appenders have ended.
pub async fn check_at_the_end(bootstrap: String, lists: &Lists) -> Result<Vec<String>, String> {
    if let Some(complaint) = hanging(&bootstrap, TOPIC, PARTITIONS).await {
        return Ok(vec![complaint]);
    }
    let reading = tokio::task::spawn_blocking(move || {
        read_committed(&bootstrap, TOPIC, PARTITIONS, RECOVERY, parse)
    });
    let log = reading.await.map_err(|e| e.to_string())??;
    Ok(lists.check(&log.into_iter().collect()))
}

fn parse(message: &BorrowedMessage<'_>) -> ((i32, i64), Value) {
    let place = (message.partition(), message.offset());
    (place, Value::parse(message.payload().unwrap_or_default()))
}
