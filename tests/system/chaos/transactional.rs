//! Consume, transform, produce (KIP-98) while faults go on. Each copier reads one partition of the topic that all clients
//! share. A transaction writes the offsets of some of its records to every partition of an output topic, and commits
//! the copier's position with them. A quarter of the transactions is aborted on purpose.
//!
//! After a commit without an answer, the copier's next life looks at its committed position: that tells the outcome,
//! and the output must agree. The reader at the end is librdkafka, which shares no code with the broker.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{Offset, TopicPartitionList};
use strandline_client::Producer;

use crate::RECOVERY;
use crate::copies::{Attempt, Copied, Copies, Fate};
use crate::transactional_client::{
    PAUSE, Positions, TransactionalClient, create_topic, hanging, in_time, send,
};
use crate::workload::{self, Notes};

pub const TOPIC: &str = "copied";
pub const PARTITIONS: i32 = 3;
const SEGMENT_BYTES: u32 = 65536;
/// One for each partition of the input.
pub const COPIERS: i32 = workload::PARTITIONS;
/// Input records of one transaction.
const LARGEST: usize = 16;
/// One transaction of so many is aborted on purpose.
const ABORTED_ONE_IN: u32 = 4;

/// Creates the output topic; gives up when the history is over.
pub async fn create_output(addresses: Vec<String>, notes: &Notes) {
    create_topic(addresses, TOPIC, PARTITIONS, SEGMENT_BYTES, notes).await;
}

/// Copies one partition until the history stops. At the end no transaction of this copier is open.
pub async fn copy(bootstrap: String, copier: i32, notes: Arc<Notes>, copies: Arc<Copies>) {
    let (name, input) = (("copier", copier), vec![copier]);
    let client = TransactionalClient::new(&bootstrap, name, workload::TOPIC, input);
    let mut next = 0;
    while !notes.stopped() {
        if let Ok((producer, positions)) = client.begin().await {
            let position = positions[&copier];
            copies.settle(copier, position);
            live(
                &client, &producer, copier, position, &mut next, &notes, &copies,
            )
            .await;
        }
        tokio::time::sleep(PAUSE).await;
    }
    if let Some(positions) = client.end(&notes).await {
        copies.settle(copier, positions[&copier]);
    }
}

/// Transactions of one producer, up to its first error.
async fn live(
    client: &TransactionalClient,
    producer: &Producer,
    copier: i32,
    position: i64,
    next: &mut u32,
    notes: &Notes,
    copies: &Copies,
) {
    let mut consumer = client.reader(copier, position);
    let mut waiting = VecDeque::new();
    while !notes.stopped() {
        if waiting.is_empty() {
            let Ok(records) = in_time(consumer.poll(PAUSE)).await else {
                return;
            };
            waiting.extend(records.iter().map(|r| r.record.offset));
            continue;
        }
        let mut attempt = Attempt {
            copier,
            id: *next,
            numbers: waiting.iter().take(LARGEST).copied().collect(),
            // Until a commit is sent.
            fate: Fate::Aborted,
        };
        *next += 1;
        let ended = transact(client, producer, &mut attempt).await;
        if attempt.fate == Fate::Committed {
            waiting.drain(..attempt.numbers.len());
        }
        copies.note(attempt);
        if ended.is_err() {
            return;
        }
    }
}

/// One transaction; its fate is right after an error, too.
async fn transact(
    client: &TransactionalClient,
    producer: &Producer,
    attempt: &mut Attempt,
) -> Result<(), String> {
    let copier = attempt.copier;
    producer.begin_transaction().map_err(|e| e.to_string())?;
    for number in &attempt.numbers {
        let value = format!("{copier}:{}:{number}", attempt.id);
        for partition in 0..PARTITIONS {
            send(producer, TOPIC, partition, value.clone()).await?;
        }
    }
    let position = attempt.numbers.last().map_or(0, |last| last + 1);
    let positions = Positions::from([(copier, position)]);
    client.send_positions(producer, &positions).await?;
    if attempt.id % ABORTED_ONE_IN == ABORTED_ONE_IN - 1 {
        return in_time(producer.abort_transaction()).await;
    }
    attempt.fate = Fate::Unknown;
    in_time(producer.commit_transaction()).await?;
    attempt.fate = Fate::Committed;
    Ok(())
}

/// Reads the output when everything is healed and all copiers have ended.
pub async fn check_at_the_end(bootstrap: String, copies: &Copies) -> Result<Vec<String>, String> {
    if let Some(complaint) = hanging(&bootstrap, TOPIC, PARTITIONS).await {
        return Ok(vec![complaint]);
    }
    let reading = tokio::task::spawn_blocking(move || {
        read_committed(&bootstrap, TOPIC, PARTITIONS, RECOVERY, parse)
    });
    let log = reading.await.map_err(|e| e.to_string())??;
    Ok(copies.check(&log))
}

/// Every record that a `read_committed` reader finds up to the end of each partition, in the order of each. Blocks.
pub fn read_committed<T>(
    bootstrap: &str,
    topic: &str,
    partitions: i32,
    limit: Duration,
    parse: impl Fn(&BorrowedMessage<'_>) -> T,
) -> Result<Vec<T>, String> {
    let consumer: BaseConsumer = workload::config(bootstrap)
        .set("group.id", "unused")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("isolation.level", "read_committed")
        .set("check.crcs", "true")
        .set("auto.offset.reset", "error")
        .create()
        .map_err(|e| e.to_string())?;
    let mut all = TopicPartitionList::new();
    for partition in 0..partitions {
        let added = all.add_partition_offset(topic, partition, Offset::Beginning);
        added.map_err(|e| e.to_string())?;
    }
    consumer.assign(&all).map_err(|e| e.to_string())?;
    let (began, mut found, mut ended) = (Instant::now(), Vec::new(), BTreeSet::new());
    while ended.len() < partitions as usize {
        if began.elapsed() > limit {
            return Err(format!("{topic}: only {ended:?} read within {limit:?}"));
        }
        match consumer.poll(Duration::from_millis(200)) {
            Some(Ok(message)) => found.push(parse(&message)),
            Some(Err(KafkaError::PartitionEOF(partition))) => {
                ended.insert(partition);
            }
            _ => {}
        }
    }
    Ok(found)
}

fn parse(message: &BorrowedMessage<'_>) -> Copied {
    let text = message.payload().and_then(|p| std::str::from_utf8(p).ok());
    let mut words = text.unwrap_or_default().split(':');
    let mut number = || words.next().and_then(|w| w.parse::<i64>().ok());
    Copied {
        partition: message.partition(),
        copier: number().and_then(|n| n.try_into().ok()).unwrap_or(-1),
        attempt: number().and_then(|n| n.try_into().ok()).unwrap_or(u32::MAX),
        number: number().unwrap_or(-1),
    }
}
