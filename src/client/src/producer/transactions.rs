//! Transactions of a producer (KIP-98, KIP-890): the calls, and the requests behind them.
//!
//! Two protocols exist, and the cluster's finalized `transaction.version` chooses one for each transaction:
//!
//! | | below 2 | from 2 on |
//! |---|---|---|
//! | a partition's first batch | `AddPartitionsToTxn` 3, then Produce 11 | Produce 12: the broker adds the partition |
//! | offsets of a group | `AddOffsetsToTxn`, then `TxnOffsetCommit` 4 | `TxnOffsetCommit` 5 |
//! | end | `EndTxn` 4; the epoch stays | `EndTxn` 5 answers with the next producer id and epoch |
//!
//! A call that begins or ends transactions can be dropped and made again: `transaction_state.rs` knows which request is not
//! confirmed. After a dropped `send_offsets_to_transaction`, abort: the offsets may be missing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use kafka_protocol::messages as m;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::protocol::Request;
use strandline_wire::batch::TransactionResult;
use strandline_wire::{ErrorCode, StrBytes, text};

use super::batch::Outgoing;
use super::numbering::Identity;
use super::transaction_state::{TransactionPhase, TransactionState};
use super::{Producer, Shared};
use crate::cluster::CoordinatorType;
use crate::error::{ClientError, check};
use crate::offsets::{CommittedOffset, Key};

const FEATURE: &str = "transaction.version";

/// The newest version of each request that may be sent under a `transaction.version`.
struct Versions {
    produce: i16,
    end_transaction: i16,
    offset_commit: i16,
}

/// Below `transaction.version` 2.
const EXPLICIT: Versions = Versions {
    produce: 11,
    end_transaction: 4,
    offset_commit: 4,
};
/// Produce 13 names topics by id, which this producer does not know.
const IMPLICIT: Versions = Versions {
    produce: 12,
    end_transaction: 5,
    offset_commit: 5,
};
/// Version 4 is for brokers.
const ADD_PARTITIONS: i16 = 3;
const ADD_OFFSETS: i16 = 4;
const INIT_PRODUCER_ID: i16 = 5;

/// A consumer as a member of its group, for the offsets of a transaction. The group refuses offsets of a former member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    pub group_id: String,
    /// −1 for a consumer without a group membership.
    pub generation: i32,
    /// Empty for a consumer without a group membership.
    pub member_id: String,
    /// `group.instance.id`
    pub instance_id: Option<String>,
}

impl Producer {
    /// Takes over the transactional id: ends the transaction of an earlier producer with the same id, and fences that
    /// producer. Must be called once, before the first transaction.
    pub async fn init_transactions(&self) -> Result<(), ClientError> {
        let shared = &self.shared;
        shared.transaction(|state| state.check_uninitialized())?;
        let identity = shared.init_producer_id(None).await?;
        let version = shared
            .cluster
            .retrying(|| shared.transaction_version())
            .await?;
        shared.transaction(|state| {
            state.set_version(version);
            state.make_ready(identity);
            Ok(())
        })
    }

    /// Records that are sent from now on belong to one transaction.
    pub fn begin_transaction(&self) -> Result<(), ClientError> {
        self.shared.transaction(TransactionState::begin)
    }

    /// Commits offsets of a consumer group with the transaction: those of the records that the next `poll` would return.
    pub async fn send_offsets_to_transaction(
        &self,
        offsets: Vec<(Key, CommittedOffset)>,
        group: GroupMetadata,
    ) -> Result<(), ClientError> {
        self.shared.transaction(|state| state.check_open())?;
        if offsets.is_empty() {
            return Ok(());
        }
        let sent = self.shared.send_offsets(&offsets, &group).await;
        if let Err(error) = &sent {
            // A commit without these offsets would deliver the records twice.
            self.shared.note(|state| state.fail_part(error));
        }
        sent
    }

    /// Sends what is still in the buffer, and commits. If a record could not be written, nothing is committed, and
    /// `abort_transaction` must follow.
    pub async fn commit_transaction(&self) -> Result<(), ClientError> {
        self.end_transaction(TransactionResult::Commit).await
    }

    /// Drops what is still in the buffer, and aborts.
    pub async fn abort_transaction(&self) -> Result<(), ClientError> {
        self.end_transaction(TransactionResult::Abort).await
    }

    /// The calls that are possible now; `None` without a transactional id.
    pub fn transaction_phase(&self) -> Option<TransactionPhase> {
        let accumulator = self.shared.accumulator.lock();
        accumulator
            .transaction
            .as_ref()
            .map(TransactionState::phase)
    }

    async fn end_transaction(&self, result: TransactionResult) -> Result<(), ClientError> {
        let shared = &self.shared;
        shared.transaction(|state| state.begin_end(result))?;
        self.flush().await;
        let (identity, has_started) = shared.transaction(|state| {
            state.check_ending(result)?;
            Ok((state.identity(), state.has_started()))
        })?;
        let mut identity = identity.ok_or_else(|| shared.missing_identity())?;
        let mut is_fresh = false;
        if has_started {
            if let Some(next) = shared.end(identity, result).await? {
                (identity, is_fresh) = (next, true);
            }
            if shared.transaction(|state| Ok(state.needs_epoch()))? {
                identity = shared.init_producer_id(Some(identity)).await?;
                is_fresh = true;
            }
        }
        // The cluster may have been upgraded, or the level lowered, since the transaction began.
        let version = shared.transaction_version().await.ok();
        if is_fresh {
            shared.accumulator.lock().restart_sequences();
        }
        shared.transaction(|state| {
            if let Some(version) = version {
                state.set_version(version);
            }
            state.make_ready(identity);
            Ok(())
        })
    }
}

impl Shared {
    fn transactional_id(&self) -> StrBytes {
        text(self.options.transactional_id.as_deref().unwrap_or_default())
    }

    fn missing_identity(&self) -> ClientError {
        ClientError::Broker {
            what: self.transactional_id().to_string(),
            code: ErrorCode::InvalidTxnState,
            message: Some("The producer has no producer id yet".into()),
        }
    }

    /// Reads or changes the state of the transaction.
    fn transaction<T>(
        &self,
        step: impl FnOnce(&mut TransactionState) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        match &mut self.accumulator.lock().transaction {
            Some(state) => step(state),
            None => Err(ClientError::Broker {
                what: "transaction".into(),
                code: ErrorCode::InvalidTxnState,
                message: Some(
                    "Cannot use transactional methods without enabling transactions by setting the transactional.id configuration property"
                        .into(),
                ),
            }),
        }
    }

    fn note(&self, step: impl FnOnce(&mut TransactionState)) {
        if let Some(state) = &mut self.accumulator.lock().transaction {
            step(state);
        }
    }

    /// The version of each request that the open transaction allows.
    fn versions(&self) -> &'static Versions {
        match &self.accumulator.lock().transaction {
            Some(state) if !state.is_implicit() => &EXPLICIT,
            _ => &IMPLICIT,
        }
    }

    /// The newest version of Produce that may carry this producer's batches.
    pub(super) fn produce_version(&self) -> i16 {
        self.versions().produce
    }

    /// A request with batches leaves, which may start the transaction.
    pub(super) fn note_write(&self) {
        self.note(TransactionState::note_attempt);
    }

    /// The producer id and epoch of all batches, where the producer is transactional.
    pub(super) fn transactional_identity(&self) -> Option<Identity> {
        let accumulator = self.accumulator.lock();
        accumulator.transaction.as_ref()?.identity()
    }

    /// The cluster's finalized level, unless the options force one.
    async fn transaction_version(&self) -> Result<i16, ClientError> {
        if let Some(forced) = self.options.transaction_version {
            return Ok(forced);
        }
        let id = self.transactional_id();
        let cluster = &self.cluster;
        let broker = cluster
            .coordinator_of(CoordinatorType::Transaction, &id)
            .await?;
        Ok(cluster.broker(broker).await?.finalized_level(FEATURE))
    }

    /// Asks for a producer id and epoch; for the next epoch, where this producer has one already (KIP-360).
    async fn init_producer_id(&self, current: Option<Identity>) -> Result<Identity, ClientError> {
        let (producer_id, epoch) = current.map_or((-1, -1), |i| (i.producer_id, i.epoch));
        let id = self.transactional_id();
        let request = m::InitProducerIdRequest::default()
            .with_transactional_id(Some(m::TransactionalId(id)))
            .with_transaction_timeout_ms(self.options.transaction_timeout_ms)
            .with_producer_id(m::ProducerId(producer_id))
            .with_producer_epoch(epoch);
        let code = |answer: &m::InitProducerIdResponse| answer.error_code;
        let answer = self
            .ask_transaction_coordinator(&request, INIT_PRODUCER_ID, code)
            .await?;
        Ok(Identity {
            producer_id: answer.producer_id.0,
            epoch: answer.producer_epoch,
        })
    }

    /// Ends the open transaction; gives the identity of the next one where the coordinator chooses that.
    async fn end(
        &self,
        identity: Identity,
        result: TransactionResult,
    ) -> Result<Option<Identity>, ClientError> {
        let request = m::EndTxnRequest::default()
            .with_transactional_id(m::TransactionalId(self.transactional_id()))
            .with_producer_id(m::ProducerId(identity.producer_id))
            .with_producer_epoch(identity.epoch)
            .with_committed(result == TransactionResult::Commit);
        let version = self.versions().end_transaction;
        // Below version 5, a coordinator that never heard of the transaction refuses to abort it.
        let may_be_unknown = version < IMPLICIT.end_transaction
            && result == TransactionResult::Abort
            && self.transaction(|state| Ok(state.may_be_unknown()))?;
        let code = move |answer: &m::EndTxnResponse| match answer.error_code {
            code if may_be_unknown && code == ErrorCode::InvalidTxnState.code() => 0,
            code => code,
        };
        let answer = self
            .ask_transaction_coordinator(&request, version, code)
            .await?;
        Ok((answer.producer_id.0 >= 0).then_some(Identity {
            producer_id: answer.producer_id.0,
            epoch: answer.producer_epoch,
        }))
    }

    /// Adds the partitions of these requests to the transaction, where the brokers do not do that. One attempt: the batches
    /// are queued again after an error that passes.
    pub(super) async fn add_partitions(&self, requests: &[Outgoing]) -> Result<(), ClientError> {
        let missing: BTreeSet<Key> = {
            let accumulator = self.accumulator.lock();
            let Some(state) = &accumulator.transaction else {
                return Ok(());
            };
            let batches = requests.iter().flat_map(|request| &request.batches);
            let partitions = batches.map(|sending| (sending.topic.clone(), sending.partition));
            partitions.filter(|key| state.lacks(key)).collect()
        };
        if missing.is_empty() {
            return Ok(());
        }
        let identity = self.transactional_identity();
        let identity = identity.ok_or_else(|| self.missing_identity())?;
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in &missing {
            topics.entry(topic).or_default().push(*partition);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            AddPartitionsToTxnTopic::default()
                .with_name(m::TopicName(text(name)))
                .with_partitions(partitions)
        });
        let id = self.transactional_id();
        let request = m::AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(m::TransactionalId(id.clone()))
            .with_v3_and_below_producer_id(m::ProducerId(identity.producer_id))
            .with_v3_and_below_producer_epoch(identity.epoch)
            .with_v3_and_below_topics(topics.collect());
        self.note(TransactionState::note_attempt);
        let place = (CoordinatorType::Transaction, &*id);
        let answered = self.attempt(place, &request, ADD_PARTITIONS, refused_partition);
        match answered.await {
            Ok(_) => {
                self.note(|state| state.note_added(missing));
                Ok(())
            }
            Err(error) => {
                self.note(|state| state.fail_request(&error));
                Err(error)
            }
        }
    }

    async fn send_offsets(
        &self,
        offsets: &[(Key, CommittedOffset)],
        group: &GroupMetadata,
    ) -> Result<(), ClientError> {
        let identity = self.transactional_identity();
        let identity = identity.ok_or_else(|| self.missing_identity())?;
        let transactional_id = m::TransactionalId(self.transactional_id());
        let group_id = m::GroupId(text(&group.group_id));
        let is_implicit = self.transaction(|state| {
            state.note_attempt();
            Ok(state.is_implicit())
        })?;
        if !is_implicit {
            let request = m::AddOffsetsToTxnRequest::default()
                .with_transactional_id(transactional_id.clone())
                .with_producer_id(m::ProducerId(identity.producer_id))
                .with_producer_epoch(identity.epoch)
                .with_group_id(group_id.clone());
            let code = |answer: &m::AddOffsetsToTxnResponse| answer.error_code;
            self.ask_transaction_coordinator(&request, ADD_OFFSETS, code)
                .await?;
            self.note(|state| state.note_added([]));
        }
        let request = m::TxnOffsetCommitRequest::default()
            .with_transactional_id(transactional_id)
            .with_group_id(group_id)
            .with_producer_id(m::ProducerId(identity.producer_id))
            .with_producer_epoch(identity.epoch)
            .with_generation_id(group.generation)
            .with_member_id(text(&group.member_id))
            .with_group_instance_id(group.instance_id.as_deref().map(text))
            .with_topics(offset_topics(offsets));
        let code = |answer: &m::TxnOffsetCommitResponse| {
            let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
            first_refusal(partitions.map(|p| p.error_code))
        };
        let place = (CoordinatorType::Group, &*group.group_id);
        let version = self.versions().offset_commit;
        self.ask(place, &request, version, code).await?;
        Ok(())
    }

    /// Asks the coordinator of the transactional id, and notes a refusal in the state.
    async fn ask_transaction_coordinator<R: Request>(
        &self,
        request: &R,
        newest: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let id = self.transactional_id();
        let place = (CoordinatorType::Transaction, &*id);
        let answered = self.ask(place, request, newest, code).await;
        if let Err(error) = &answered {
            self.note(|state| state.fail_request(error));
        }
        answered
    }

    /// Asks a coordinator, again after errors that pass, for `max.block.ms`. `code` finds the error in an answer.
    async fn ask<R: Request>(
        &self,
        place: (CoordinatorType, &str),
        request: &R,
        newest: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let began = Instant::now();
        loop {
            match self.attempt(place, request, newest, &code).await {
                Err(error) if error.is_retriable() && began.elapsed() < self.options.max_block => {
                    tokio::time::sleep(self.options.backoff(error.code())).await;
                }
                done => return done,
            }
        }
    }

    async fn attempt<R: Request>(
        &self,
        (kind, key): (CoordinatorType, &str),
        request: &R,
        newest: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let cluster = &self.cluster;
        let broker = cluster.coordinator_of(kind, key).await?;
        let calling = async {
            let channel = cluster.broker(broker).await.map_err(replaced)?;
            let version = channel.version_of::<R>()?.min(newest);
            let limit = cluster.options.request_timeout;
            let answer = channel.call_version(request, version, limit).await?;
            check(key, code(&answer), None)?;
            Ok::<_, ClientError>(answer)
        };
        let answered = calling.await;
        if let Err(error) = &answered
            && error.code() != Some(ErrorCode::ConcurrentTransactions)
        {
            cluster.forget_coordinator_of(kind, key);
        }
        answered
    }
}

/// Another broker becomes the coordinator soon, where the coordinator has left the metadata.
fn replaced(error: ClientError) -> ClientError {
    match error {
        ClientError::Broker {
            what,
            code: ErrorCode::BrokerNotAvailable,
            message,
        } => ClientError::Broker {
            what,
            code: ErrorCode::CoordinatorNotAvailable,
            message,
        },
        other => other,
    }
}

/// The refusal that explains the others: partitions beside a refused one were not attempted.
fn first_refusal(codes: impl Iterator<Item = i16>) -> i16 {
    let mut found = 0;
    for code in codes.filter(|code| *code != 0) {
        if code != ErrorCode::OperationNotAttempted.code() {
            return code;
        }
        found = code;
    }
    found
}

fn refused_partition(answer: &m::AddPartitionsToTxnResponse) -> i16 {
    let topics = answer.results_by_topic_v3_and_below.iter();
    let partitions = topics.flat_map(|topic| &topic.results_by_partition);
    first_refusal(partitions.map(|p| p.partition_error_code))
}

fn offset_topics(offsets: &[(Key, CommittedOffset)]) -> Vec<TxnOffsetCommitRequestTopic> {
    let mut topics: BTreeMap<&str, Vec<TxnOffsetCommitRequestPartition>> = BTreeMap::new();
    for ((topic, partition), committed) in offsets {
        let partition = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(*partition)
            .with_committed_offset(committed.offset)
            .with_committed_leader_epoch(committed.leader_epoch)
            .with_committed_metadata(Some(text(&committed.metadata)));
        topics.entry(topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        TxnOffsetCommitRequestTopic::default()
            .with_name(m::TopicName(text(name)))
            .with_partitions(partitions)
    });
    topics.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_is_named_and_not_its_consequence_for_other_partitions() {
        for (codes, refusal) in [
            (vec![], 0),
            (vec![0, 0], 0),
            (vec![0, 55], 55),
            (vec![55, 29, 55], 29),
            (vec![51, 3], 51),
        ] {
            assert_eq!(first_refusal(codes.iter().copied()), refusal, "{codes:?}");
        }
    }
}
