//! The application whose latency is measured: a producer, a consumer in a group and a transactional
//! producer, each with its own connection. Any error or timeout is a failed request, and ends that
//! client.

use std::cell::RefCell;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use strandline_tests::{commit_of, frame, produce_of, topic_name};
use strandline_wire::batch::{BatchBuilder, RecordToWrite};
use strandline_wire::compression::Compression;
use strandline_wire::{ApiKey, ErrorCode, text};
use tokio::time::{Instant, sleep, sleep_until};

use super::broker::Broker;
use super::connection::{PRODUCE, REQUEST_TIMEOUT, RawConnection, end_offset, fetch_of, succeeded};
use crate::Failure;

const TOPIC: &str = "bystander";
const TRANSACTION_TOPIC: &str = "bystander-transactions";
/// Larger than the allowance of a connection and than an append to a write buffer, so that the
/// records need shared memory and a shared thread.
const RECORD_BYTES: usize = 40_000;
const PRODUCE_INTERVAL: Duration = Duration::from_millis(10);
const TRANSACTION_INTERVAL: Duration = Duration::from_millis(20);
const JOIN_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Samples {
    pub produce: Vec<Duration>,
    /// From the start of the produce request to the consumer.
    pub consume: Vec<Duration>,
    pub transaction: Vec<Duration>,
    pub failures: Vec<String>,
}

/// A long wait also delays the requests that were due meanwhile. Without their samples, a stall of
/// any length would be one sample, which the 99th percentile ignores.
fn record(samples: &mut Vec<Duration>, latency: Duration, interval: Duration) {
    let delayed = |latency: &Duration| latency.checked_sub(interval).filter(|l| *l >= interval);
    samples.extend(std::iter::successors(Some(latency), delayed));
}

pub struct Bystander {
    producer: RawConnection,
    consumer: RawConnection,
    member: RawConnection,
    transactions: Transactions,
}

impl Bystander {
    /// Returns when both coordinators have served the bystander.
    pub async fn connect(broker: &Broker) -> Result<Self, Failure> {
        broker.create_topic(TOPIC).await?;
        broker.create_topic(TRANSACTION_TOPIC).await?;
        let mut member = broker.plaintext.connect().await?;
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let identity = loop {
            match wait_for_coordinators(&mut member).await {
                Ok(identity) => break identity,
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => sleep(Duration::from_millis(50)).await,
            }
        };
        let transactions = Transactions {
            connection: broker.plaintext.connect().await?,
            identity,
            sequence: 0,
            value: vec![b'x'; RECORD_BYTES].into(),
        };
        Ok(Self {
            producer: broker.plaintext.connect().await?,
            consumer: broker.plaintext.connect().await?,
            member,
            transactions,
        })
    }

    /// Works until `end`, and adds the latencies of the requests that were in flight after `begin`.
    pub async fn work(mut self, begin: Instant, end: Instant, samples: &mut Samples) {
        // The start of each offset's produce request.
        let sent = RefCell::new(Vec::new());
        let note = |samples: &mut Vec<Duration>, began: Instant, interval| {
            if Instant::now() >= begin {
                record(samples, began.elapsed(), interval);
            }
        };
        let producing = async {
            let request = frame(ApiKey::Produce, PRODUCE, &produce_of(TOPIC, RECORD_BYTES));
            while Instant::now() < end {
                let began = Instant::now();
                sent.borrow_mut().push(began);
                self.producer.produce(&request).await?;
                note(&mut samples.produce, began, PRODUCE_INTERVAL);
                sleep_until(began + PRODUCE_INTERVAL).await;
            }
            Ok::<_, Failure>(())
        };
        let consuming = async {
            let mut offset = 0;
            while Instant::now() < end || offset < sent.borrow().len() {
                let request = fetch_of(TOPIC, offset as i64, 1 << 20);
                let response = self.consumer.fetch(&request).await?;
                let next = end_offset(&response, offset as i64)? as usize;
                for began in sent.borrow().get(offset..next).ok_or("unsent records")? {
                    note(&mut samples.consume, *began, PRODUCE_INTERVAL);
                }
                if next == offset && Instant::now() > end + REQUEST_TIMEOUT {
                    return Err(format!("offset {offset} has not arrived").into());
                }
                offset = next;
            }
            Ok::<_, Failure>(())
        };
        let transacting = async {
            while Instant::now() < end {
                let began = Instant::now();
                self.transactions.commit_one().await?;
                note(&mut samples.transaction, began, TRANSACTION_INTERVAL);
                sleep_until(began + TRANSACTION_INTERVAL).await;
            }
            Ok::<_, Failure>(())
        };
        let joining = async {
            while Instant::now() < end {
                rejoin(&mut self.member).await?;
                sleep_until(end.min(Instant::now() + JOIN_INTERVAL)).await;
            }
            Ok::<_, Failure>(())
        };
        let ends = tokio::join!(producing, consuming, transacting, joining);
        let clients = ["producer", "consumer", "transaction", "group member"];
        for (client, end) in clients.into_iter().zip(<[_; 4]>::from(ends)) {
            let failure = end.err().map(|error| format!("{client}: {error}"));
            samples.failures.extend(failure);
        }
    }
}

async fn wait_for_coordinators(
    connection: &mut RawConnection,
) -> Result<m::InitProducerIdResponse, Failure> {
    for key_type in [0, 1] {
        let request = m::FindCoordinatorRequest::default()
            .with_key(text(TOPIC))
            .with_key_type(key_type);
        let found: m::FindCoordinatorResponse = connection
            .call(ApiKey::FindCoordinator, 2, &request)
            .await?;
        succeeded("FindCoordinator", found.error_code)?;
    }
    rejoin(connection).await?;
    let identity = connection.init_producer(TOPIC).await?;
    succeeded("InitProducerId", identity.error_code)?;
    Ok(identity)
}

/// Joins the group as a new member, commits an offset, and leaves.
async fn rejoin(connection: &mut RawConnection) -> Result<(), Failure> {
    let group = m::GroupId(text(TOPIC));
    let protocol = JoinGroupRequestProtocol::default().with_name(text("range"));
    let request = m::JoinGroupRequest::default()
        .with_group_id(group.clone())
        .with_session_timeout_ms(45_000)
        .with_rebalance_timeout_ms(1000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    let joined: m::JoinGroupResponse = connection.call(ApiKey::JoinGroup, 3, &request).await?;
    succeeded("JoinGroup", joined.error_code)?;
    let request = m::SyncGroupRequest::default()
        .with_group_id(group.clone())
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id.clone());
    let synced: m::SyncGroupResponse = connection.call(ApiKey::SyncGroup, 2, &request).await?;
    succeeded("SyncGroup", synced.error_code)?;
    let request = commit_of(TOPIC, TOPIC, 0)
        .with_generation_id_or_member_epoch(joined.generation_id)
        .with_member_id(joined.member_id.clone());
    let committed: m::OffsetCommitResponse =
        connection.call(ApiKey::OffsetCommit, 7, &request).await?;
    let mut partitions = committed.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.try_for_each(|partition| succeeded("OffsetCommit", partition.error_code))?;
    let request = m::LeaveGroupRequest::default()
        .with_group_id(group)
        .with_member_id(joined.member_id);
    let left: m::LeaveGroupResponse = connection.call(ApiKey::LeaveGroup, 2, &request).await?;
    succeeded("LeaveGroup", left.error_code)
}

struct Transactions {
    connection: RawConnection,
    identity: m::InitProducerIdResponse,
    sequence: i32,
    value: Bytes,
}

impl Transactions {
    /// Commits a transaction of one record.
    async fn commit_one(&mut self) -> Result<(), Failure> {
        let id = m::TransactionalId(text(TOPIC));
        self.add_partition(&id).await?;
        let mut batch = BatchBuilder::new(Compression::None);
        batch.producer_id = self.identity.producer_id.0;
        batch.producer_epoch = self.identity.producer_epoch;
        batch.base_sequence = self.sequence;
        batch.is_transactional = true;
        batch.push(&RecordToWrite {
            value: Some(self.value.clone()),
            ..RecordToWrite::default()
        });
        self.sequence += 1;
        let mut request = produce_of(TRANSACTION_TOPIC, 0).with_transactional_id(Some(id.clone()));
        request.topic_data[0].partition_data[0].records = Some(batch.build());
        let request = frame(ApiKey::Produce, PRODUCE, &request);
        self.connection.produce(&request).await?;
        let request = m::EndTxnRequest::default()
            .with_transactional_id(id)
            .with_producer_id(self.identity.producer_id)
            .with_producer_epoch(self.identity.producer_epoch)
            .with_committed(true);
        let ended: m::EndTxnResponse = self.connection.call(ApiKey::EndTxn, 2, &request).await?;
        succeeded("EndTxn", ended.error_code)
    }

    /// The protocol makes a client retry while the markers of its last transaction are written.
    async fn add_partition(&mut self, id: &m::TransactionalId) -> Result<(), Failure> {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(topic_name(TRANSACTION_TOPIC))
            .with_partitions(vec![0]);
        let request = m::AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id.clone())
            .with_v3_and_below_producer_id(self.identity.producer_id)
            .with_v3_and_below_producer_epoch(self.identity.producer_epoch)
            .with_v3_and_below_topics(vec![topic]);
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let calling = self
                .connection
                .call(ApiKey::AddPartitionsToTxn, 2, &request);
            let added: m::AddPartitionsToTxnResponse = calling.await?;
            let topics = added.results_by_topic_v3_and_below.iter();
            let mut partitions = topics.flat_map(|topic| &topic.results_by_partition);
            let code = partitions.next().ok_or("no result")?.partition_error_code;
            if code != ErrorCode::ConcurrentTransactions.code() || Instant::now() > deadline {
                return succeeded("AddPartitionsToTxn", code);
            }
            sleep(Duration::from_millis(1)).await;
        }
    }
}
