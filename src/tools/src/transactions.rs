//! `kafka-transactions`: the transactions that coordinators know, the producers that partitions know, and the hanging
//! transactions in between (KIP-664).
//!
//! A transaction hangs if a partition waits for a marker that no coordinator is going to write. `hanging.rs` finds them.

mod hanging;

use std::collections::BTreeMap;
use std::ffi::OsString;

use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::ProducerState;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use strandline_client::{ClientError, Cluster, CoordinatorType, Key, check};
use strandline_wire::{ErrorCode, text};

use crate::command::{Connect, Failure, Outcome, parse, partition_name};
use crate::table::tabbed;
use crate::time::now_ms;

#[derive(clap::Parser)]
pub(crate) struct Options {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Lists the transactional ids of all coordinators.
    List {
        /// Only transactions that have been open for more than so many milliseconds; all, if negative.
        #[arg(long, allow_negative_numbers = true)]
        duration_filter: Option<i64>,
        /// Only transactional ids that match this regular expression as a whole.
        #[arg(long)]
        transactional_id_pattern: Option<String>,
    },
    /// Shows the transaction of a transactional id.
    Describe {
        /// The transactional id.
        #[arg(long)]
        transactional_id: String,
    },
    /// Shows the producers that a partition knows.
    DescribeProducers {
        /// Ask this broker instead of the partition's leader.
        #[arg(long)]
        broker_id: Option<i32>,
        /// The topic.
        #[arg(long)]
        topic: String,
        /// The partition.
        #[arg(long)]
        partition: i32,
    },
    /// Aborts a hanging transaction in one partition.
    Abort(Abort),
    /// Finds hanging transactions.
    FindHanging(hanging::Search),
    /// Aborts the open transaction of a transactional id, and fences its producer.
    #[command(name = "forceTerminateTransaction")]
    ForceTerminate {
        /// The transactional id.
        #[arg(long = "transactionalId")]
        transactional_id: String,
    },
}

#[derive(clap::Args)]
struct Abort {
    /// The topic.
    #[arg(long)]
    topic: String,
    /// The partition.
    #[arg(long)]
    partition: i32,
    /// The first offset of the transaction; brokers from Kafka 3.0 on need nothing else.
    #[arg(long)]
    start_offset: Option<i64>,
    /// The producer id, for older brokers.
    #[arg(long)]
    producer_id: Option<i64>,
    /// The producer epoch, for older brokers.
    #[arg(long)]
    producer_epoch: Option<i16>,
    /// The coordinator epoch, for older brokers.
    #[arg(long, allow_negative_numbers = true)]
    coordinator_epoch: Option<i32>,
}

pub async fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let options: Options = parse(tool, arguments)?;
    let cluster = options.connect.cluster("adminclient-1")?;
    match options.command {
        Command::List {
            duration_filter,
            transactional_id_pattern,
        } => {
            let mut request = m::ListTransactionsRequest::default()
                .with_transactional_id_pattern(transactional_id_pattern.map(text));
            if let Some(duration) = duration_filter {
                request.duration_filter = duration;
            }
            list(&cluster, &request).await
        }
        Command::Describe { transactional_id } => describe(&cluster, &transactional_id).await,
        Command::DescribeProducers {
            broker_id,
            topic,
            partition,
        } => show_producers(&cluster, broker_id, &(topic.into(), partition)).await,
        Command::Abort(abort) => abort.run(&cluster).await,
        Command::FindHanging(search) => search.run(&cluster).await,
        Command::ForceTerminate { transactional_id } => {
            force_terminate(&cluster, &transactional_id).await
        }
    }
}

/// A failure in the words of Kafka's tool.
fn failed(attempt: &str, error: &ClientError) -> Failure {
    let reason = error.reason();
    Failure::stderr(format!(
        "{attempt}: {reason}. Enable debug logging for additional detail."
    ))
}

/// The name of a transaction's state, as Kafka's client knows it.
fn state_name(state: &str) -> &str {
    match state {
        "Ongoing" | "PrepareAbort" | "PrepareCommit" | "CompleteAbort" | "CompleteCommit"
        | "Empty" | "PrepareEpochFence" => state,
        _ => "Unknown",
    }
}

/// The transactions that each broker coordinates and that match the request, by broker.
async fn listed(
    cluster: &Cluster,
    request: &m::ListTransactionsRequest,
) -> Result<BTreeMap<i32, m::ListTransactionsResponse>, ClientError> {
    cluster.metadata(Some(&[])).await?;
    let mut found = BTreeMap::new();
    for broker in cluster.nodes().into_keys() {
        let asking = || async {
            let answer = cluster.call_broker(broker, request).await?;
            let message = text(format!(
                "ListTransactions request sent to broker {broker} failed with an unexpected exception"
            ));
            check("transactions", answer.error_code, Some(&message))?;
            Ok(answer)
        };
        found.insert(broker, cluster.retrying(asking).await?);
    }
    Ok(found)
}

async fn list(cluster: &Cluster, request: &m::ListTransactionsRequest) -> Outcome {
    let found = listed(cluster, request).await;
    let found = found.map_err(|e| failed("Failed to list transactions", &e))?;
    let mut rows = Vec::new();
    for (broker, answer) in &found {
        for transaction in &answer.transaction_states {
            rows.push(vec![
                transaction.transactional_id.to_string(),
                broker.to_string(),
                transaction.producer_id.0.to_string(),
                state_name(&transaction.transaction_state).to_owned(),
            ]);
        }
    }
    let headers = [
        "TransactionalId",
        "Coordinator",
        "ProducerId",
        "TransactionState",
    ];
    print!("{}", tabbed(&headers, &rows));
    Ok(())
}

/// The transaction of a transactional id.
async fn described(cluster: &Cluster, id: &str) -> Result<TransactionState, ClientError> {
    let ids = vec![m::TransactionalId(text(id))];
    let request = m::DescribeTransactionsRequest::default().with_transactional_ids(ids);
    let code = |answer: &m::DescribeTransactionsResponse| {
        let state = answer.transaction_states.first();
        state.map_or(0, |state| state.error_code)
    };
    let place = (CoordinatorType::Transaction, id);
    let answer = cluster.call_coordinator_of(place, &request, code).await?;
    let state = answer.transaction_states.into_iter().next();
    let state = state.ok_or_else(|| ClientError::Decode {
        address: id.to_owned(),
        reason: "the transactional id is missing in the response".into(),
    })?;
    let why = match ErrorCode::from_code(state.error_code) {
        Some(ErrorCode::TransactionalIdAuthorizationFailed) => "due to authorization failure",
        Some(ErrorCode::TransactionalIdNotFound) => "because the ID could not be found",
        _ => "due to unexpected error",
    };
    let message = text(format!(
        "DescribeTransactions request for transactionalId `{id}` failed {why}"
    ));
    check(id, state.error_code, Some(&message))?;
    Ok(state)
}

async fn describe(cluster: &Cluster, id: &str) -> Outcome {
    let describing = async {
        let state = described(cluster, id).await?;
        let coordinator = cluster
            .coordinator_of(CoordinatorType::Transaction, id)
            .await?;
        Ok::<_, ClientError>((state, coordinator))
    };
    let (state, coordinator) = describing.await.map_err(|e| {
        let attempt = format!("Failed to describe transaction state of transactional-id `{id}`");
        failed(&attempt, &e)
    })?;
    let began = Some(state.transaction_start_time_ms).filter(|ms| *ms >= 0);
    let or_none = |ms: Option<i64>| ms.map_or_else(|| "None".to_owned(), |ms| ms.to_string());
    let partitions = state.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| partition_name(&topic.topic, *partition))
    });
    let row = vec![
        coordinator.to_string(),
        id.to_owned(),
        state.producer_id.0.to_string(),
        state.producer_epoch.to_string(),
        state_name(&state.transaction_state).to_owned(),
        state.transaction_timeout_ms.to_string(),
        or_none(began),
        or_none(began.map(|ms| now_ms() - ms)),
        partitions.collect::<Vec<String>>().join(","),
    ];
    let headers = [
        "CoordinatorId",
        "TransactionalId",
        "ProducerId",
        "ProducerEpoch",
        "TransactionState",
        "TransactionTimeoutMs",
        "CurrentTransactionStartTimeMs",
        "TransactionDurationMs",
        "TopicPartitions",
    ];
    print!("{}", tabbed(&headers, &[row]));
    Ok(())
}

/// The leaders of partitions. A partition without one is an error that passes.
async fn leaders(
    cluster: &Cluster,
    partitions: &[Key],
) -> Result<BTreeMap<i32, Vec<Key>>, ClientError> {
    let mut names: Vec<String> = partitions.iter().map(|(t, _)| t.to_string()).collect();
    names.sort_unstable();
    names.dedup();
    let metadata = cluster.metadata(Some(&names)).await?;
    let mut known = BTreeMap::new();
    for topic in &metadata.topics {
        let name = topic.name.as_ref().map_or("", |name| name.as_str());
        check(name, topic.error_code, None)?;
        for partition in &topic.partitions {
            known.insert((name, partition.partition_index), partition.leader_id.0);
        }
    }
    let mut by_leader: BTreeMap<i32, Vec<Key>> = BTreeMap::new();
    for key in partitions {
        let what = partition_name(&key.0, key.1);
        match known.get(&(&*key.0, key.1)) {
            Some(leader) if *leader >= 0 => by_leader.entry(*leader).or_default().push(key.clone()),
            Some(_) => check(&what, ErrorCode::LeaderNotAvailable.code(), None)?,
            None => check(&what, ErrorCode::UnknownTopicOrPartition.code(), None)?,
        }
    }
    Ok(by_leader)
}

/// The producers that partitions know: on their leaders, or on one broker.
async fn producers(
    cluster: &Cluster,
    broker: Option<i32>,
    partitions: &[Key],
) -> Result<Vec<(Key, ProducerState)>, ClientError> {
    let Some(broker) = broker else {
        let asking = || async {
            let mut found = Vec::new();
            for (leader, partitions) in leaders(cluster, partitions).await? {
                found.extend(producers_on(cluster, leader, &partitions).await?);
            }
            Ok(found)
        };
        return cluster.retrying(asking).await;
    };
    // Another attempt would not turn this broker into a replica.
    producers_on(cluster, broker, partitions).await
}

async fn producers_on(
    cluster: &Cluster,
    broker: i32,
    partitions: &[Key],
) -> Result<Vec<(Key, ProducerState)>, ClientError> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(*partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        TopicRequest::default()
            .with_name(m::TopicName(text(name)))
            .with_partition_indexes(partitions)
    });
    let request = m::DescribeProducersRequest::default().with_topics(topics.collect());
    let answer = cluster.call_broker(broker, &request).await?;
    let mut found = Vec::new();
    for topic in answer.topics {
        for partition in topic.partitions {
            let what = partition_name(&topic.name, partition.partition_index);
            let why = match ErrorCode::from_code(partition.error_code) {
                Some(ErrorCode::TopicAuthorizationFailed) => format!(
                    "due to authorization failure on topic `{}`",
                    topic.name.as_str()
                ),
                Some(ErrorCode::NotLeaderOrFollower) => format!("on brokerId {broker}"),
                _ => "due to unexpected error".to_owned(),
            };
            let message = text(format!(
                "Failed to describe active producers for partition {what} {why}"
            ));
            check(&what, partition.error_code, Some(&message))?;
            let key: Key = (topic.name.as_str().into(), partition.partition_index);
            let states = partition.active_producers.into_iter();
            found.extend(states.map(|state| (key.clone(), state)));
        }
    }
    Ok(found)
}

async fn show_producers(cluster: &Cluster, broker: Option<i32>, key: &Key) -> Outcome {
    let found = producers(cluster, broker, std::slice::from_ref(key)).await;
    let found = found.map_err(|e| {
        let what = partition_name(&key.0, key.1);
        let on = broker.map_or_else(|| "leader".to_owned(), |id| format!("broker {id}"));
        let attempt = format!("Failed to describe producers for partition {what} on {on}");
        failed(&attempt, &e)
    })?;
    let rows = found.iter().map(|(_, state)| {
        let start = match state.current_txn_start_offset {
            offset if offset < 0 => "None".to_owned(),
            offset => offset.to_string(),
        };
        vec![
            state.producer_id.0.to_string(),
            state.producer_epoch.to_string(),
            state.coordinator_epoch.max(-1).to_string(),
            state.last_sequence.to_string(),
            state.last_timestamp.to_string(),
            start,
        ]
    });
    let headers = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    print!("{}", tabbed(&headers, &rows.collect::<Vec<_>>()));
    Ok(())
}

impl Abort {
    async fn run(&self, cluster: &Cluster) -> Outcome {
        let key: Key = (self.topic.as_str().into(), self.partition);
        let marker = self.marker(cluster, &key).await?;
        let what = format!(
            "AbortTransactionSpec(topicPartition={}, producerId={}, producerEpoch={}, coordinatorEpoch={})",
            partition_name(&key.0, key.1),
            marker.producer_id.0,
            marker.producer_epoch,
            marker.coordinator_epoch
        );
        let written = write(cluster, &key, marker, &what).await;
        written.map_err(|e| failed(&format!("Failed to abort transaction {what}"), &e))
    }

    /// The marker that ends the transaction: its producer is given, or found by the offset that the transaction begins at.
    async fn marker(&self, cluster: &Cluster, key: &Key) -> Result<WritableTxnMarker, Failure> {
        let missing = |name: &str| Failure::stderr(format!("Missing required argument --{name}"));
        let (producer_id, epoch, coordinator_epoch) = match (self.start_offset, self.producer_id) {
            (None, None) => {
                return Err(Failure::stderr(
                    "The transaction to abort must be identified either with --start-offset (for brokers on 3.0 or above) or with --producer-id, --producer-epoch, and --coordinator-epoch (for older brokers)",
                ));
            }
            (None, Some(producer_id)) => {
                let epoch = self.producer_epoch;
                let epoch = epoch.ok_or_else(|| missing("producer-epoch"))?;
                let coordinator_epoch = self.coordinator_epoch;
                let coordinator_epoch =
                    coordinator_epoch.ok_or_else(|| missing("coordinator-epoch"))?;
                (producer_id, epoch, coordinator_epoch)
            }
            (Some(start), _) => {
                let what = partition_name(&key.0, key.1);
                let found = producers(cluster, None, std::slice::from_ref(key)).await;
                let found = found.map_err(|e| {
                    let attempt = format!("Failed to validate producer state for partition {what}");
                    failed(&attempt, &e)
                })?;
                let mut states = found.into_iter().map(|(_, state)| state);
                let open =
                    states.find(|state| start >= 0 && state.current_txn_start_offset == start);
                let open = open.ok_or_else(|| {
                    Failure::stderr(format!(
                        "Could not find any open transactions starting at offset {start} on partition {what}"
                    ))
                })?;
                let epoch = open.producer_epoch as i16;
                (open.producer_id.0, epoch, open.coordinator_epoch)
            }
        };
        let topic = WritableTxnMarkerTopic::default()
            .with_name(m::TopicName(text(&*key.0)))
            .with_partition_indexes(vec![key.1]);
        // No coordinator has written to a partition whose coordinator epoch is −1: 0 is not above the epoch of any.
        Ok(WritableTxnMarker::default()
            .with_producer_id(m::ProducerId(producer_id))
            .with_producer_epoch(epoch)
            .with_coordinator_epoch(coordinator_epoch.max(0))
            .with_transaction_result(false)
            .with_topics(vec![topic]))
    }
}

/// Writes a marker to the leader of a partition.
async fn write(
    cluster: &Cluster,
    key: &Key,
    marker: WritableTxnMarker,
    what: &str,
) -> Result<(), ClientError> {
    let coordinator_epoch = marker.coordinator_epoch;
    let request = m::WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let writing = || async {
        for leader in leaders(cluster, std::slice::from_ref(key))
            .await?
            .into_keys()
        {
            let answer = cluster.call_broker(leader, &request).await?;
            let topics = answer.markers.iter().flat_map(|marker| &marker.topics);
            let written = topics.flat_map(|topic| &topic.partitions).next();
            let code = written.map(|partition| partition.error_code);
            let code = code.unwrap_or(ErrorCode::UnknownServerError.code());
            let why = match ErrorCode::from_code(code) {
                Some(ErrorCode::ClusterAuthorizationFailed) => {
                    "due to cluster authorization error".to_owned()
                }
                Some(ErrorCode::InvalidProducerEpoch) => "due an invalid producer epoch".to_owned(),
                Some(ErrorCode::TransactionCoordinatorFenced) => format!(
                    "since the provided coordinator epoch {coordinator_epoch} has been fenced by the active coordinator"
                ),
                other => {
                    let code = other.unwrap_or(ErrorCode::UnknownServerError);
                    format!("due to unexpected error: {}", code.message())
                }
            };
            let message = text(format!("WriteTxnMarkers request with {what} failed {why}"));
            check(what, code, Some(&message))?;
        }
        Ok(())
    };
    cluster.retrying(writing).await
}

async fn force_terminate(cluster: &Cluster, id: &str) -> Outcome {
    // The time-out concerns no transaction: this producer begins none.
    let timeout_ms = cluster.options.request_timeout.as_millis() as i32;
    let request = m::InitProducerIdRequest::default()
        .with_transactional_id(Some(m::TransactionalId(text(id))))
        .with_transaction_timeout_ms(timeout_ms)
        .with_producer_id(m::ProducerId(-1))
        .with_producer_epoch(-1);
    let code = |answer: &m::InitProducerIdResponse| answer.error_code;
    let fencing = || async {
        let place = (CoordinatorType::Transaction, id);
        let answer = cluster.call_coordinator_of(place, &request, code).await?;
        // The transaction is being aborted where another request is refused as concurrent.
        check(id, answer.error_code, None)
    };
    let fenced = cluster.retrying(fencing).await;
    fenced.map_err(|e| {
        failed(
            &format!("Failed to force terminate transactionalId `{id}`"),
            &e,
        )
    })
}
