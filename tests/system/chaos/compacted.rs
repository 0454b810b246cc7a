//! A compacted topic with small segments that is written while faults go on and the cleaner runs. At the end a full read gives, for
//! each key, a suffix of its history that ends in its last acknowledged value: the cleaner loses no newest value, and
//! brings back no older one and no deleted key.
//!
//! Each producer has keys of its own, so that the order of a key's history is the order of the producer's sequences. The
//! sequence of an update is in a header, because the value of a deletion is null.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rdkafka::message::{BorrowedMessage, Header, Headers, Message, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};

use crate::RECOVERY;
use crate::direct::Direct;
use crate::transactional::read_committed;
use crate::workload::{self, Notes};

pub const TOPIC: &str = "compacted";
pub const PARTITIONS: i32 = 1;
/// Of each producer.
const KEYS: u64 = 20;
/// One update of so many deletes its key.
const DELETED_ONE_IN: u64 = 11;
/// The header that carries the sequence.
const SEQUENCE: &str = "sequence";
const PADDING: usize = 300;
const PACE: Duration = Duration::from_millis(8);
/// Between two full reads. The cleaner works once a second.
const PAUSE: Duration = Duration::from_secs(1);

/// An update of a key, as its producer knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Update {
    sequence: u64,
    deletes: bool,
    /// Without an acknowledgement the update may be in the log or not.
    acknowledged: bool,
}

/// The updates of a history by key.
#[derive(Default)]
pub struct Updates(Mutex<BTreeMap<String, Vec<Update>>>);

impl Updates {
    /// The number of updates.
    pub fn count(&self) -> usize {
        let updates = self.0.lock().expect("no holder panics");
        updates.values().map(Vec::len).sum()
    }

    fn note(&self, key: String, update: Update) {
        let mut updates = self.0.lock().expect("no holder panics");
        updates.entry(key).or_default().push(update);
    }
}

/// Updates keys until the history stops.
pub async fn update(
    addresses: Vec<String>,
    bootstrap: String,
    notes: Arc<Notes>,
    updates: Arc<Updates>,
) {
    let never = i64::MAX.to_string();
    let configs = [
        ("cleanup.policy", "compact"),
        ("min.insync.replicas", "2"),
        ("internal.segment.bytes", "65536"),
        ("min.cleanable.dirty.ratio", "0.01"),
        // Deletions are removed while the history runs.
        ("delete.retention.ms", "3000"),
        ("message.timestamp.after.max.ms", never.as_str()),
    ];
    let mut direct = Direct::new(addresses);
    while direct
        .create_topic(TOPIC, PARTITIONS, &configs)
        .await
        .is_err()
    {
        if notes.stopped() {
            return;
        }
        tokio::time::sleep(PACE).await;
    }
    let mut number = 0;
    while !notes.stopped() {
        live(&bootstrap, number, &notes, &updates).await;
        number += 1;
    }
}

/// Updates the keys of one producer, up to its first error.
async fn live(bootstrap: &str, number: u32, notes: &Notes, updates: &Arc<Updates>) {
    let producer: FutureProducer = workload::config(bootstrap)
        .set("enable.idempotence", "true")
        .set("acks", "all")
        .set("linger.ms", "2")
        .set("retry.backoff.ms", "20")
        .set("message.timeout.ms", "600000")
        .create()
        .expect("a producer can be made");
    let failed = Arc::new(AtomicBool::new(false));
    let mut sending = tokio::task::JoinSet::new();
    let padding = "x".repeat(PADDING);
    let mut sequence = 0u64;
    while !notes.stopped() && !failed.load(Ordering::Acquire) {
        let key = format!("{number}-{}", sequence * 7 % KEYS);
        let deletes = sequence % DELETED_ONE_IN == DELETED_ONE_IN - 1;
        let text = sequence.to_string();
        let header = Header {
            key: SEQUENCE,
            value: Some(&text),
        };
        let mut record = FutureRecord::<String, String>::to(TOPIC)
            .key(&key)
            .partition(0)
            .headers(OwnedHeaders::new().insert(header));
        if !deletes {
            record = record.payload(&padding);
        }
        // After a full queue or a fatal error, another producer continues with keys of its own.
        let Ok(delivery) = producer.send_result(record) else {
            break;
        };
        let (updates, failed) = (updates.clone(), failed.clone());
        sending.spawn(async move {
            let acknowledged = matches!(delivery.await, Ok(Ok(_)));
            if !acknowledged {
                failed.store(true, Ordering::Release);
            }
            let update = Update {
                sequence,
                deletes,
                acknowledged,
            };
            updates.note(key, update);
        });
        sequence += 1;
        tokio::time::sleep(PACE).await;
    }
    while sending.join_next().await.is_some() {}
}

/// Reads the topic when everything is healed and its producer has ended; also gives the number of records that are left.
pub async fn check_at_the_end(
    bootstrap: String,
    updates: &Updates,
) -> Result<(Vec<String>, usize), String> {
    let mut histories = updates.0.lock().expect("no holder panics").clone();
    for history in histories.values_mut() {
        // Deliveries are noted in any order.
        history.sort_by_key(|update| update.sequence);
    }
    let (written, began) = (updates.count(), Instant::now());
    let mut before = Vec::new();
    loop {
        let at = bootstrap.clone();
        let reading = tokio::task::spawn_blocking(move || {
            read_committed(&at, TOPIC, PARTITIONS, RECOVERY, parse)
        });
        let found = reading.await.map_err(|e| e.to_string())??;
        // A reading that the cleaner overtakes may miss values in the middle that a later reading does not expect.
        let is_settled = found == before && found.len() * 2 < written;
        if is_settled || began.elapsed() > RECOVERY {
            let mut complaints = anomalies(&histories, &found);
            if found.len() * 2 >= written {
                complaints.push(format!(
                    "{TOPIC}: {} of {written} records are left after {RECOVERY:?}",
                    found.len()
                ));
            }
            return Ok((complaints, found.len()));
        }
        before = found;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Key and sequence.
fn parse(message: &BorrowedMessage<'_>) -> (String, u64) {
    let key = String::from_utf8_lossy(message.key().unwrap_or_default()).into_owned();
    let headers = message.headers();
    let header = headers.and_then(|all| all.iter().find(|h| h.key == SEQUENCE));
    let text = header.and_then(|h| h.value).unwrap_or_default();
    let sequence = std::str::from_utf8(text).ok().and_then(|t| t.parse().ok());
    (key, sequence.unwrap_or(u64::MAX))
}

/// The violations in a full read, in words.
fn anomalies(histories: &BTreeMap<String, Vec<Update>>, log: &[(String, u64)]) -> Vec<String> {
    let mut left: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for (key, sequence) in log {
        left.entry(key).or_default().push(*sequence);
    }
    let known: BTreeSet<&str> = histories.keys().map(String::as_str).collect();
    let unknown = left.keys().filter(|key| !known.contains(*key));
    let mut found: Vec<String> = unknown
        .map(|key| format!("{TOPIC}: nobody wrote {key}"))
        .collect();
    for (key, history) in histories {
        let of_key = left.get(key.as_str()).map_or(&[][..], Vec::as_slice);
        if let Some(complaint) = complaint(history, of_key) {
            found.push(format!("{TOPIC}, key {key}: {complaint}"));
        }
    }
    let all = found.len();
    found.truncate(10);
    if all > found.len() {
        found.push(format!("{all} keys of {TOPIC} are wrong"));
    }
    found
}

/// `history` is all of a key in order, `found` the sequences that are left in the log.
fn complaint(history: &[Update], found: &[u64]) -> Option<String> {
    let Some(first) = found.first() else {
        // After its last acknowledged value, a key is gone only if it was deleted.
        let last = history.iter().rposition(|update| update.acknowledged)?;
        let is_deleted = history.iter().skip(last).any(|update| update.deletes);
        return (!is_deleted).then(|| format!("{:?} is lost", history.get(last)));
    };
    let must_be_there = |update: &&Update| update.sequence >= *first && update.acknowledged;
    let written = |sequence: &u64| history.iter().any(|update| update.sequence == *sequence);
    let suffix: BTreeSet<u64> = history
        .iter()
        .filter(must_be_there)
        .map(|update| update.sequence)
        .chain(found.iter().copied().filter(written))
        .collect();
    let wanted: Vec<u64> = suffix.into_iter().collect();
    (wanted != found).then(|| format!("{found:?} are left instead of {wanted:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sequences 0 to 4, of which 2 deletes and 4 was not acknowledged.
    fn history() -> Vec<Update> {
        let update = |sequence| Update {
            sequence,
            deletes: sequence == 2,
            acknowledged: sequence != 4,
        };
        (0..5).map(update).collect()
    }

    #[test]
    fn a_suffix_that_ends_in_the_last_acknowledged_value_is_right() {
        for found in [&[3][..], &[3, 4], &[2, 3], &[0, 1, 2, 3, 4], &[4]] {
            assert_eq!(complaint(&history(), found), None, "{found:?}");
        }
    }

    #[test]
    fn every_other_reading_is_wrong() {
        let wrong = [&[][..], &[2], &[1, 3], &[2, 4], &[3, 2], &[3, 3], &[3, 7]];
        for found in wrong {
            assert!(complaint(&history(), found).is_some(), "{found:?}");
        }
    }

    #[test]
    fn a_deleted_key_may_be_gone_and_does_not_come_back() {
        let mut history = history();
        history.truncate(3);
        assert_eq!(complaint(&history, &[]), None);
        assert_eq!(complaint(&history, &[2]), None);
        assert!(complaint(&history, &[1]).is_some());
    }

    #[test]
    fn a_key_that_nobody_wrote_is_found() {
        let histories = BTreeMap::from([("a".to_owned(), history())]);
        let log = [("a".to_owned(), 3), ("b".to_owned(), 0)];
        assert_eq!(anomalies(&histories, &log).len(), 1);
    }
}
