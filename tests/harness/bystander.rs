//! An application that does nothing wrong, and must keep working whatever other clients do.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use strandline_client::{
    ClientError, ClientOptions, Cluster, Consumer, ConsumerOptions, OffsetReset, Producer,
    ProducerOptions,
};
use strandline_wire::batch::RecordToWrite;
use tokio::time::error::Elapsed;

use crate::PATIENCE;

/// Larger than the allowance of a connection, so that the records need shared memory.
const RECORD_BYTES: usize = 50_000;
/// Records that each of the two producers writes in one round.
const RECORDS: u64 = 3;

/// A producer with `acks=all`, a transactional producer and a consumer in a group, each with its own
/// connections, on a topic of their own. The broker must be able to create the transaction log.
pub struct Bystander {
    topic: String,
    producer: Producer,
    transactional: Producer,
    consumer: Consumer,
    failures: Arc<Mutex<Vec<String>>>,
    written: u64,
}

impl Bystander {
    /// Connects, creates a new topic, group and transactional id, and does one round of work.
    pub async fn start(bootstrap: &str) -> Self {
        Self::start_with(bootstrap, ClientOptions::default()).await
    }

    /// The same for a secured listener.
    pub async fn start_with(bootstrap: &str, mut options: ClientOptions) -> Self {
        static BYSTANDERS: AtomicU64 = AtomicU64::new(0);
        let name = format!("bystander-{}", BYSTANDERS.fetch_add(1, Ordering::Relaxed));
        options.client_id.clone_from(&name);
        let connect = || Cluster::new(bootstrap, options.clone());
        in_time("create its topic", connect().create_topic(&name, 1, &[])).await;
        let failures = Arc::<Mutex<Vec<String>>>::default();
        let producer = |transactional_id| {
            let options = ProducerOptions {
                transactional_id,
                linger: Duration::ZERO,
                ..ProducerOptions::default()
            };
            let failures = failures.clone();
            Producer::new(connect(), options, move |delivery| {
                let failure = delivery.result.err().map(|error| error.to_string());
                failures.lock().expect("no holder panics").extend(failure);
            })
        };
        let options = ConsumerOptions {
            reset: OffsetReset::Earliest,
            read_committed: true,
            auto_commit: None,
            ..ConsumerOptions::default()
        };
        let mut bystander = Self {
            producer: producer(None),
            transactional: producer(Some(name.clone())),
            consumer: Consumer::subscribe(connect(), &name, std::slice::from_ref(&name), options),
            topic: name,
            failures,
            written: 0,
        };
        let initializing = bystander.transactional.init_transactions();
        in_time("get its producer id", initializing).await;
        bystander.work().await;
        bystander
    }

    /// Also the name of its group and its transactional id.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Writes records with and without a transaction, reads exactly these, and commits its offset.
    /// Panics if a step fails or does not end.
    pub async fn work(&mut self) {
        let first = self.written;
        self.written += 2 * RECORDS;
        in_time("produce", self.produce(&self.producer, first)).await;
        in_time("commit a transaction", async {
            self.transactional.begin_transaction()?;
            self.produce(&self.transactional, first + RECORDS).await?;
            self.transactional.commit_transaction().await
        })
        .await;
        let failures = self.failures.lock().expect("no holder panics").clone();
        assert!(failures.is_empty(), "the bystander's records: {failures:?}");
        let expected: Vec<_> = (first..self.written).map(value_of).collect();
        let mut values = Vec::new();
        in_time("consume", async {
            while values.len() < expected.len() {
                let polled = self.consumer.poll(Duration::from_millis(500)).await?;
                values.extend(polled.into_iter().filter_map(|one| one.record.value));
            }
            Ok(())
        })
        .await;
        assert!(values == expected, "the bystander has read other records");
        in_time("commit its offset", self.consumer.commit()).await;
    }

    async fn produce(&self, producer: &Producer, first: u64) -> Result<(), ClientError> {
        for number in first..first + RECORDS {
            let record = RecordToWrite {
                value: Some(value_of(number)),
                ..RecordToWrite::default()
            };
            producer.send(&self.topic, Some(0), &record, number).await?;
        }
        producer.flush().await;
        Ok(())
    }
}

fn value_of(number: u64) -> Bytes {
    number.to_be_bytes().repeat(RECORD_BYTES / 8).into()
}

async fn in_time(step: &str, work: impl Future<Output = Result<(), ClientError>>) {
    match tokio::time::timeout(PATIENCE, work).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => panic!("the bystander cannot {step}: {error}"),
        Err(Elapsed { .. }) => panic!("the bystander cannot {step} within {PATIENCE:?}"),
    }
}
