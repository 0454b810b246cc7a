//! A leader verifies that its partition is in a transaction before it appends the transaction's
//! first batch. Since `transaction.version` 2, the same request adds the partition (KIP-890).

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use strandline_coordinator::Producer;
use strandline_coordinator::transaction::{ClientVersion, Reply};
use strandline_metadata::config::keys;
use strandline_net::Backoff;
use strandline_replica::Freshness;
use strandline_types::TopicPartition;
use strandline_wire::{ApiKey, ErrorCode, text};
use tokio::time::Instant;

use super::TransactionService;
use super::find_coordinator::{find_coordinator, local_coordinator_partition};
use crate::runtime::freshness_of;

/// The version of `AddPartitionsToTxn` between brokers.
const VERSION: i16 = 5;
/// A coordinator responds when its record is committed.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Markers are written within a few milliseconds, mostly.
const FIRST_PAUSE: Duration = Duration::from_millis(1);

/// The request to verify the partitions of one transaction.
#[derive(Clone, Debug)]
pub struct VerificationRequest {
    pub transactional_id: String,
    pub producer: Producer,
    pub partitions: Vec<TopicPartition>,
    /// Partitions that are not in the transaction are added.
    pub adds: bool,
}

/// Sends the request to the coordinator, on this broker or another. The response has one code for
/// each partition, or one for all.
///
/// A producer may begin its next transaction while the markers of the last one are in flight. The
/// request is then retried for a moment (`add.partitions.to.txn.retry.backoff.*`), because the
/// client would wait longer.
pub async fn verify_transaction(
    service: &TransactionService,
    request: VerificationRequest,
) -> Result<Vec<ErrorCode>, ErrorCode> {
    let config = service.node.config();
    let time = |key| {
        let ms = config.number_of(key);
        Duration::from_millis(u64::try_from(ms).unwrap_or(0))
    };
    let longest = time(keys::ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MS);
    let most = time(keys::ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MAX_MS);
    let until = Instant::now() + most;
    let mut backoff = Backoff::new(FIRST_PAUSE, longest);
    loop {
        let pause = backoff.next_pause();
        let codes = verify_once(service, request.clone()).await;
        let is_busy = match &codes {
            Err(code) => *code == ErrorCode::ConcurrentTransactions,
            Ok(codes) => codes.contains(&ErrorCode::ConcurrentTransactions),
        };
        if !request.adds || !is_busy || Instant::now() + pause > until {
            return codes;
        }
        tokio::time::sleep(pause).await;
    }
}

async fn verify_once(
    service: &TransactionService,
    request: VerificationRequest,
) -> Result<Vec<ErrorCode>, ErrorCode> {
    let (partition, leader) = find_coordinator(&service.node, &request.transactional_id)?;
    let leader = leader.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    if leader.0 == service.node.id() {
        // The coordinator's disk may hang, and the requests behind the produce wait too.
        let verifying = tokio::time::timeout(TIMEOUT, verify_locally(service, partition, request));
        return verifying
            .await
            .map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    }
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for tp in &request.partitions {
        topics.entry(&tp.topic).or_default().push(tp.partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        AddPartitionsToTxnTopic::default()
            .with_name(m::TopicName(text(name)))
            .with_partitions(partitions)
    });
    let id = m::TransactionalId(text(request.transactional_id.as_str()));
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(id)
        .with_producer_id(m::ProducerId(request.producer.id))
        .with_producer_epoch(request.producer.epoch)
        .with_verify_only(!request.adds)
        .with_topics(topics.collect());
    let message = m::AddPartitionsToTxnRequest::default().with_transactions(vec![transaction]);
    let api = (ApiKey::AddPartitionsToTxn, VERSION);
    let calling = service.connections.call(leader, api, &message, TIMEOUT);
    let response: m::AddPartitionsToTxnResponse = calling.await.map_err(|error| {
        tracing::debug!(%leader, %error, "a transaction's coordinator cannot be reached");
        ErrorCode::NetworkException
    })?;
    let code = |code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
    if response.error_code != 0 {
        return Err(code(response.error_code));
    }
    let results = response.results_by_transaction.iter();
    let topics = results.flat_map(|result| &result.topic_results);
    let found: BTreeMap<(&str, i32), ErrorCode> = topics
        .flat_map(|topic| {
            let partitions = topic.results_by_partition.iter();
            partitions.map(|p| ((topic.name.as_str(), p.partition_index), p))
        })
        .map(|(at, p)| (at, code(p.partition_error_code)))
        .collect();
    let requested = request.partitions.iter();
    let each = requested.map(|tp| found.get(&(&*tp.topic, tp.partition)).copied());
    Ok(each
        .map(|code| code.unwrap_or(ErrorCode::UnknownServerError))
        .collect())
}

/// Serves a request at the coordinator of `partition`, which must run on this broker.
pub async fn verify_locally(
    service: &TransactionService,
    partition: i32,
    request: VerificationRequest,
) -> Result<Vec<ErrorCode>, ErrorCode> {
    let VerificationRequest {
        transactional_id: id,
        producer,
        partitions,
        adds,
    } = request;
    if !adds {
        let verify = move |machine: &super::TransactionMachine| {
            machine.state.verify(&id, producer, &partitions)
        };
        let freshness = |codes: &Result<Vec<ErrorCode>, ErrorCode>| match codes {
            Ok(codes) if codes.iter().all(|code| *code == ErrorCode::None) => Freshness::Leased,
            Ok(_) => Freshness::Now,
            Err(code) => freshness_of(*code),
        };
        return service
            .running
            .query_with(partition, verify, freshness)
            .await?;
    }
    // A partition that a coordinator does not know counts as deleted, and gets no marker. The
    // leader's metadata may be ahead.
    let image = service.node.quorum.image();
    let exists = |tp: &TopicPartition| {
        image
            .topic(&tp.topic)
            .is_some_and(|topic| topic.partitions.contains_key(&tp.partition))
    };
    if !partitions.iter().all(exists) {
        let codes = partitions.iter().map(|tp| {
            if exists(tp) {
                ErrorCode::OperationNotAttempted
            } else {
                ErrorCode::UnknownTopicOrPartition
            }
        });
        return Ok(codes.collect());
    }
    // Checked afterwards: the next coordinator is elected later, so it knows the partitions, too.
    local_coordinator_partition(&service.node, &id)?;
    let count = partitions.len();
    let added = service.ask(partition, move |state, token, now| {
        let version = ClientVersion::V2;
        state.add_partitions(token, &id, producer, partitions, version, now)
    });
    match added.await? {
        Reply::AddPartitions(ErrorCode::None) => Ok(vec![ErrorCode::None; count]),
        Reply::AddPartitions(error) => Err(error),
        _ => Err(ErrorCode::UnknownServerError),
    }
}
