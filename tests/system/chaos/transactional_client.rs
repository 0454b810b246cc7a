//! A client that reads with `read_committed` and writes in transactions while faults go on. After an error it begins another life,
//! like a process that is started again: with a new producer of the same transactional id, and at its committed positions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kafka_protocol::messages as m;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use strandline_client::{
    ClientError, ClientOptions, Cluster, CommittedOffset, Consumer, ConsumerOptions, GroupMetadata,
    OffsetReset, Producer, ProducerOptions, committed,
};
use strandline_wire::batch::RecordToWrite;
use strandline_wire::text;

use crate::direct::{Direct, EARLIEST, LATEST};
use crate::workload::Notes;
use crate::{RECOVERY, secured};

/// Shorter than some faults, so that the coordinator aborts transactions, too.
const TRANSACTION_TIMEOUT_MS: i32 = 10_000;
/// A life that waits longer for one step ends.
const PATIENCE: Duration = Duration::from_secs(20);
/// A broker that does not answer for so long is paused or cut off.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A broker answers the requests of a connection in order: a fetch that waits for records holds up the transaction.
const FETCH_WAIT: Duration = Duration::from_millis(20);
pub const PAUSE: Duration = Duration::from_millis(100);

/// The offset of the next record to read, by partition.
pub type Positions = BTreeMap<i32, i64>;

pub struct TransactionalClient {
    cluster: Arc<Cluster>,
    /// The transactional id, and the group that holds the positions.
    name: String,
    /// `None`: the protocol that the cluster has finalized.
    transaction_version: Option<i16>,
    /// The topic that is read.
    topic: &'static str,
    partitions: Vec<i32>,
}

impl TransactionalClient {
    /// A client that is called `{kind}-{number}` and reads these partitions of `topic`.
    pub fn new(
        bootstrap: &str,
        (kind, number): (&str, i32),
        topic: &'static str,
        partitions: Vec<i32>,
    ) -> Self {
        Self {
            cluster: connect(bootstrap),
            name: format!("{kind}-{number}"),
            // Half of the clients add partitions by requests of their own, as clients before KIP-890 do.
            transaction_version: (number % 2 == 0).then_some(1),
            topic,
            partitions,
        }
    }

    /// A producer that has ended the transactions of earlier lives, and the positions that these have committed.
    pub async fn begin(&self) -> Result<(Producer, Positions), String> {
        let options = ProducerOptions {
            transactional_id: Some(self.name.clone()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            transaction_version: self.transaction_version,
            ..ProducerOptions::default()
        };
        let producer = Producer::new(self.cluster.clone(), options, |_| {});
        in_time(producer.init_transactions()).await?;
        let topic: Arc<str> = self.topic.into();
        let asked = BTreeMap::from([(topic.clone(), self.partitions.clone())]);
        let found = in_time(committed(&self.cluster, &self.name, Some(&asked))).await?;
        let position = |partition: &i32| {
            let committed = found.get(&(topic.clone(), *partition));
            (*partition, committed.map_or(0, |c| c.offset))
        };
        Ok((producer, self.partitions.iter().map(position).collect()))
    }

    /// Ends the last transaction after the history has stopped, and gives the committed positions.
    pub async fn end(&self, notes: &Notes) -> Option<Positions> {
        let stopped = Instant::now();
        loop {
            match self.begin().await {
                Ok((_, positions)) => return Some(positions),
                Err(error) if stopped.elapsed() > RECOVERY => {
                    let mut complaints = notes.complaints.lock().expect("no holder panics");
                    complaints.push(format!("{} can begin no more: {error}", self.name));
                    return None;
                }
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Reads a partition from this offset on.
    pub fn reader(&self, partition: i32, position: i64) -> Consumer {
        let options = ConsumerOptions {
            reset: OffsetReset::None,
            read_committed: true,
            max_wait: FETCH_WAIT,
            ..ConsumerOptions::default()
        };
        let (cluster, from) = (self.cluster.clone(), Some(position));
        Consumer::assign(cluster, self.topic, partition, from, EARLIEST, options)
    }

    /// Adds positions to the open transaction.
    pub async fn send_positions(
        &self,
        producer: &Producer,
        positions: &Positions,
    ) -> Result<(), String> {
        let topic: Arc<str> = self.topic.into();
        let offsets = positions.iter().map(|(partition, offset)| {
            let committed = CommittedOffset {
                offset: *offset,
                leader_epoch: -1,
                metadata: String::new(),
            };
            ((topic.clone(), *partition), committed)
        });
        let group = GroupMetadata {
            group_id: self.name.clone(),
            generation: -1,
            member_id: String::new(),
            instance_id: None,
        };
        in_time(producer.send_offsets_to_transaction(offsets.collect(), group)).await
    }
}

pub fn connect(bootstrap: &str) -> Arc<Cluster> {
    let options = ClientOptions {
        client_id: "chaos-transactions".into(),
        request_timeout: REQUEST_TIMEOUT,
        security: secured::security(),
        ..ClientOptions::default()
    };
    Cluster::new(bootstrap, options)
}

pub async fn in_time<T>(step: impl Future<Output = Result<T, ClientError>>) -> Result<T, String> {
    match tokio::time::timeout(PATIENCE, step).await {
        Ok(done) => done.map_err(|e| e.to_string()),
        Err(_) => Err(format!("nothing within {PATIENCE:?}")),
    }
}

/// Adds a record to the open transaction.
pub async fn send(
    producer: &Producer,
    topic: &str,
    partition: i32,
    value: String,
) -> Result<(), String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let record = RecordToWrite {
        // A broker forgets producers whose newest timestamp is old.
        timestamp: now.map_or(0, |now| i64::try_from(now.as_millis()).unwrap_or(0)),
        key: None,
        value: Some(value.into()),
        headers: Vec::new(),
    };
    in_time(producer.send(topic, Some(partition), &record, 0)).await
}

/// Creates a topic that transactions write to; gives up when the history is over.
pub async fn create_topic(
    addresses: Vec<String>,
    topic: &str,
    partitions: i32,
    segment_bytes: u32,
    notes: &Notes,
) {
    let never = i64::MAX.to_string();
    let (segment, local) = (segment_bytes.to_string(), (2 * segment_bytes).to_string());
    let configs = [
        ("min.insync.replicas", "2"),
        ("internal.segment.bytes", segment.as_str()),
        // The wall clocks of brokers are set back.
        ("message.timestamp.after.max.ms", never.as_str()),
        // Aborted transactions are hidden in the cold tier, too.
        ("remote.storage.enable", "true"),
        ("local.retention.bytes", local.as_str()),
        ("retention.ms", "-1"),
    ];
    let mut direct = Direct::new(addresses);
    while !notes.stopped() {
        let created = direct.create_topic(topic, partitions, &configs).await;
        if created.is_ok() {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits until no transaction is open in a topic; a complaint if one stays open.
pub async fn hanging(bootstrap: &str, topic: &str, partitions: i32) -> Option<String> {
    let cluster = connect(bootstrap);
    let began = Instant::now();
    for partition in 0..partitions {
        loop {
            let stable = last_offset(&cluster, topic, partition, 1).await;
            let end = last_offset(&cluster, topic, partition, 0).await;
            if stable.is_ok() && stable == end {
                break;
            }
            if began.elapsed() > RECOVERY {
                return Some(format!(
                    "a transaction hangs: {topic}-{partition} is stable up to {stable:?} and ends at {end:?}"
                ));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    None
}

/// Where a reader of this isolation level finds the end.
async fn last_offset(
    cluster: &Cluster,
    topic: &str,
    partition: i32,
    isolation: i8,
) -> Result<i64, String> {
    let asking = async {
        let metadata = cluster.metadata(Some(&[topic.to_owned()])).await?;
        let partitions = metadata.topics.iter().flat_map(|t| &t.partitions);
        let led = partitions.filter(|p| p.partition_index == partition);
        let leader = led.map(|p| p.leader_id.0).next().unwrap_or(-1);
        let asked = ListOffsetsPartition::default()
            .with_partition_index(partition)
            .with_current_leader_epoch(-1)
            .with_timestamp(LATEST);
        let topic = ListOffsetsTopic::default()
            .with_name(m::TopicName(text(topic)))
            .with_partitions(vec![asked]);
        let request = m::ListOffsetsRequest::default()
            .with_replica_id(m::BrokerId(-1))
            .with_isolation_level(isolation)
            .with_topics(vec![topic]);
        cluster.call_broker(leader, &request).await
    };
    let answer = in_time(asking).await?;
    let answered = answer.topics.iter().flat_map(|t| &t.partitions).next();
    match answered {
        Some(found) if found.error_code == 0 => Ok(found.offset),
        other => Err(format!("{other:?}")),
    }
}
