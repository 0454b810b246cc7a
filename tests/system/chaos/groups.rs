//! A consumer group of KIP-848 (librdkafka) and a share group read the tiered, the transactional and the compacted topic while faults
//! go on. Members leave and join all the time. A streams group reads the tiered topic.
//!
//! Each group gets every record that is in the log at the end, unchanged, and no record of an aborted transaction. The share group gets
//! no record again whose acceptance was confirmed.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::{BorrowedMessage, Message};
use strandline_client::{ClientError, ShareConsumer};
use strandline_wire::share::AcknowledgeType;

use crate::direct::Direct;
use crate::streams::{Observer, StreamsMember};
use crate::transactional::read_committed;
use crate::transactional_client::connect;
use crate::{RECOVERY, compacted, transactional, workload};

const TOPICS: [(&str, i32); 3] = [
    (workload::TOPIC, workload::PARTITIONS),
    (transactional::TOPIC, transactional::PARTITIONS),
    (compacted::TOPIC, compacted::PARTITIONS),
];
const SHARE_GROUP: &str = "shared";
const GROUP_RESOURCE: i8 = 32;
/// A member of each group is replaced after each of these times.
const LIFETIMES: [Duration; 2] = [Duration::from_secs(7), Duration::from_secs(19)];
const PAUSE: Duration = Duration::from_millis(100);

/// Topic, partition and offset.
type Position = (String, i32, i64);
/// The hash of each record's value.
type Records = HashMap<Position, u64>;

#[derive(Default)]
struct Seen {
    consumed: Records,
    shared: Records,
    streamed: Records,
    streams_offsets: HashMap<i32, i64>,
    confirmed_at: HashMap<Position, Instant>,
    complaints: Vec<String>,
}

#[derive(Default)]
struct Shared {
    seen: Mutex<Seen>,
    stop: AtomicBool,
}

/// The members stop when this is dropped.
#[derive(Default)]
pub struct Groups(Arc<Shared>);

impl Drop for Groups {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::Release);
    }
}

impl Groups {
    pub fn begin(&self, addresses: &[String], bootstrap: &str) {
        for lifetime in LIFETIMES {
            let (shared, at) = (self.0.clone(), bootstrap.to_owned());
            std::thread::spawn(move || {
                while shared.runs() {
                    shared.consume(&at, Instant::now() + lifetime);
                }
            });
            let (shared, at, nodes) = (self.0.clone(), bootstrap.to_owned(), addresses.to_vec());
            tokio::spawn(async move {
                while shared.runs() {
                    let member = StreamsMember::new(nodes.clone(), &at);
                    if member
                        .run(Instant::now() + lifetime, &*shared)
                        .await
                        .is_err()
                    {
                        tokio::time::sleep(PAUSE).await;
                    }
                }
            });
            let (shared, at, addresses) =
                (self.0.clone(), bootstrap.to_owned(), addresses.to_vec());
            tokio::spawn(async move {
                shared.configure(addresses).await;
                while shared.runs() {
                    if shared.share(&at, Instant::now() + lifetime).await.is_err() {
                        tokio::time::sleep(PAUSE).await;
                    }
                }
            });
        }
    }

    /// Waits until all groups have the whole log. Returns the complaints, and the numbers of records that the groups have read.
    pub async fn check_at_the_end(
        &self,
        bootstrap: String,
    ) -> Result<(Vec<String>, [usize; 3]), String> {
        let began = Instant::now();
        loop {
            // The log is read each time, because the cleaner may remove a record before a group gets to it.
            let at = bootstrap.clone();
            let read = move || {
                TOPICS
                    .iter()
                    .map(|(topic, partitions)| {
                        read_committed(&at, topic, *partitions, RECOVERY, entry)
                    })
                    .collect()
            };
            let logs: Result<Vec<_>, String> = tokio::task::spawn_blocking(read)
                .await
                .map_err(|e| e.to_string())?;
            let (log, seen): (Records, _) = (logs?.into_iter().flatten().collect(), self.0.seen());
            let mut tiered = log.clone();
            tiered.retain(|(topic, _, _), _| topic == workload::TOPIC);
            let differences = [
                difference("streams", &seen.streamed, &tiered),
                difference("consumer", &seen.consumed, &log),
                difference("share", &seen.shared, &log),
            ];
            if began.elapsed() > RECOVERY || differences.iter().all(Option::is_none) {
                self.0.stop.store(true, Ordering::Release);
                let complaints = differences
                    .into_iter()
                    .flatten()
                    .chain(seen.complaints.iter().take(10).cloned());
                return Ok((
                    complaints.collect(),
                    [&seen.consumed, &seen.shared, &seen.streamed].map(Records::len),
                ));
            }
        }
    }
}

impl Shared {
    fn runs(&self) -> bool {
        !self.stop.load(Ordering::Acquire)
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("no holder panics")
    }

    fn consume(&self, bootstrap: &str, until: Instant) {
        let consumer: BaseConsumer = workload::config(bootstrap)
            .set("group.id", "consumers")
            .set("group.protocol", "consumer")
            .set("isolation.level", "read_committed")
            .set("auto.offset.reset", "earliest")
            .set("auto.commit.interval.ms", "500")
            // A consumer that is dropped polls further records, and would commit them unseen.
            .set("enable.auto.offset.store", "false")
            .create()
            .expect("a consumer can be made");
        consumer
            .subscribe(&TOPICS.map(|(topic, _)| topic))
            .expect("the names are valid");
        while self.runs() && Instant::now() < until {
            if let Some(Ok(message)) = consumer.poll(PAUSE) {
                self.seen().consumed.extend([entry(&message)]);
                // This fails for a partition that is revoked, whose record is then read again.
                let _ = consumer.store_offset_from_message(&message);
            }
        }
    }

    /// Every broker has the settings before a member starts.
    async fn configure(&self, addresses: Vec<String>) {
        let configs = [
            ("share.auto.offset.reset", "earliest"),
            ("share.isolation.level", "read_committed"),
        ];
        for address in addresses {
            let mut direct = Direct::new(vec![address]);
            while self.runs()
                && direct
                    .configure_resource(GROUP_RESOURCE, SHARE_GROUP, &configs)
                    .await
                    .is_err()
            {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    async fn share(&self, bootstrap: &str, until: Instant) -> Result<(), ClientError> {
        let (id, topics) = (
            uuid::Uuid::new_v4().to_string(),
            TOPICS.map(|(topic, _)| topic.to_owned()),
        );
        let mut member = ShareConsumer::new(connect(bootstrap), SHARE_GROUP, id, &topics);
        while self.runs() && Instant::now() < until {
            let (polled_at, mut positions) = (Instant::now(), Vec::new());
            for acquired in member.poll(200, PAUSE).await? {
                let (consumed, mut seen) = (&acquired.consumed, self.seen());
                let position = (
                    consumed.topic.to_string(),
                    consumed.partition,
                    consumed.record.offset,
                );
                if seen
                    .confirmed_at
                    .get(&position)
                    .is_some_and(|at| *at < polled_at)
                {
                    seen.complaints.push(format!(
                        "{position:?} was delivered after its acceptance was confirmed"
                    ));
                }
                seen.shared
                    .insert(position.clone(), hash(consumed.record.value.as_deref()));
                member.acknowledge(&acquired, AcknowledgeType::Accept);
                positions.push(position);
            }
            member.commit().await?;
            let now = Instant::now();
            self.seen()
                .confirmed_at
                .extend(positions.into_iter().map(|position| (position, now)));
        }
        member.close().await
    }
}

impl Observer for Shared {
    fn read(&self, partition: i32, offset: i64, value: &str) {
        let position = (workload::TOPIC.to_owned(), partition, offset);
        self.seen()
            .streamed
            .insert(position, hash(Some(value.as_bytes())));
    }

    fn confirmed(&self, partition: i32) -> i64 {
        self.seen()
            .streams_offsets
            .get(&partition)
            .copied()
            .unwrap_or(0)
    }

    fn confirm(&self, partition: i32, offset: i64) {
        let mut seen = self.seen();
        let highest = seen.streams_offsets.entry(partition).or_default();
        *highest = offset.max(*highest);
    }

    fn complain(&self, complaint: String) {
        self.seen().complaints.push(complaint);
    }
}

fn hash(value: Option<&[u8]>) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn entry(message: &BorrowedMessage<'_>) -> (Position, u64) {
    (
        (
            message.topic().to_owned(),
            message.partition(),
            message.offset(),
        ),
        hash(message.payload()),
    )
}

/// Only the compacted topic may have lost records that a group has read.
fn difference(group: &str, read: &Records, log: &Records) -> Option<String> {
    let missed = log
        .iter()
        .filter(|(position, value)| read.get(*position) != Some(value));
    let extra = read
        .iter()
        .filter(|(position, _)| position.0 != compacted::TOPIC && !log.contains_key(*position));
    let counts = (missed.clone().count(), extra.clone().count());
    let (missed, extra) = (
        missed.map(|(at, _)| at).min(),
        extra.map(|(at, _)| at).min(),
    );
    (counts != (0, 0)).then(|| format!("the {group} group has missed {} records from {missed:?} on, and has read {} that the log lacks from {extra:?} on", counts.0, counts.1))
}
