//! Requests to the transaction coordinator and the group coordinator. Each is retried until it has a definite result.

use std::collections::HashMap;

use anyhow::Result;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{self as m, GroupId, ProducerId, TransactionalId};
use kafka_protocol::protocol::Request;
use strandline_wire::batch::TransactionResult;
use strandline_wire::streams::{StreamsGroupHeartbeatRequest, Subtopology, Topology};
use strandline_wire::text;

use super::{Client, check, only, topic_name};
use crate::layout::{TOPICS, partition_of};
use crate::model::TopicId;

pub(super) const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
/// The only member of a worker's consumer group.
const MEMBER: &str = "member";

/// The transaction protocol: the client adds partitions itself (KIP-98), or the broker does and every transaction has
/// its own producer epoch (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    V1,
    V2,
}

/// The state of an idempotent or transactional producer.
#[derive(Debug)]
pub struct Session {
    pub transactional_id: Option<String>,
    pub protocol: Protocol,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub next_sequences: HashMap<TopicId, i32>,
}

impl Session {
    fn name(&self) -> &str {
        self.transactional_id.as_deref().unwrap_or_default()
    }

    fn wire_name(&self) -> TransactionalId {
        TransactionalId(text(self.name()))
    }
}

impl Client<'_> {
    /// Starts a producer. With a transactional id, this aborts the open transaction of the previous producer.
    pub fn init_producer(
        &mut self,
        transactional_id: Option<&str>,
        protocol: Protocol,
        timeout_ms: i32,
    ) -> Result<Session> {
        let request = m::InitProducerIdRequest::default()
            .with_transactional_id(transactional_id.map(|id| TransactionalId(text(id))))
            .with_transaction_timeout_ms(timeout_ms);
        self.retry("InitProducerId", |client| {
            let response = match transactional_id {
                Some(id) => client.call_coordinator(TRANSACTION, id, 4, &request)?,
                None => client.call_any(4, &request)?,
            };
            check(response.error_code)?;
            Ok(Session {
                transactional_id: transactional_id.map(str::to_owned),
                protocol,
                producer_id: response.producer_id.0,
                producer_epoch: response.producer_epoch,
                next_sequences: HashMap::new(),
            })
        })
    }

    pub fn add_partition(&mut self, session: &Session, topic: TopicId) -> Result<()> {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition_of(topic)]);
        let request = m::AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(session.wire_name())
            .with_v3_and_below_producer_id(ProducerId(session.producer_id))
            .with_v3_and_below_producer_epoch(session.producer_epoch)
            .with_v3_and_below_topics(vec![topic]);
        self.retry("AddPartitionsToTxn", |client| {
            let response = client.call_coordinator(TRANSACTION, session.name(), 3, &request)?;
            let topic = only(response.results_by_topic_v3_and_below)?;
            check(only(topic.results_by_partition)?.partition_error_code)
        })
    }

    pub fn end_transaction(
        &mut self,
        session: &mut Session,
        result: TransactionResult,
    ) -> Result<()> {
        let request = m::EndTxnRequest::default()
            .with_transactional_id(session.wire_name())
            .with_producer_id(ProducerId(session.producer_id))
            .with_producer_epoch(session.producer_epoch)
            .with_committed(result == TransactionResult::Commit);
        let version = match session.protocol {
            Protocol::V1 => 4,
            Protocol::V2 => 5,
        };
        let response = self.retry(&format!("EndTxn({result:?}) of {session:?}"), |client| {
            let response =
                client.call_coordinator(TRANSACTION, session.name(), version, &request)?;
            check(response.error_code).map(|()| response)
        })?;
        if session.protocol == Protocol::V2 {
            session.producer_id = response.producer_id.0;
            session.producer_epoch = response.producer_epoch;
            session.next_sequences.clear();
        }
        Ok(())
    }

    /// Joins a consumer group (KIP-848) anew, subscribed to one topic. Returns the member epoch.
    pub fn join_consumer_group(&mut self, group: &str, topic: TopicId) -> Result<i32> {
        let request = m::ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_member_id(text(MEMBER))
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(vec![topic_name(topic)]))
            .with_topic_partitions(Some(Vec::new()));
        self.retry("ConsumerGroupHeartbeat", |client| {
            let response = client.call_coordinator(GROUP, group, 1, &request)?;
            check(response.error_code).map(|()| response.member_epoch)
        })
    }

    /// Joins a streams group anew, whose topology reads every topic. Returns the member epoch.
    pub fn join_streams_group(&mut self, group: &str) -> Result<i32> {
        let source_topics = (0..TOPICS)
            .map(|topic| topic_name(topic).to_string())
            .collect();
        let subtopologies = vec![Subtopology {
            id: "0".into(),
            source_topics,
            ..Subtopology::default()
        }];
        let request = StreamsGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: MEMBER.into(),
            process_id: Some(MEMBER.into()),
            rebalance_timeout_ms: 60_000,
            topology: Some(Topology {
                epoch: 0,
                subtopologies,
            }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..StreamsGroupHeartbeatRequest::default()
        };
        self.retry("StreamsGroupHeartbeat", |client| {
            let response = client.call_coordinator(GROUP, group, 0, &request)?;
            check(response.error_code).map(|()| response.member_epoch)
        })
    }

    /// Commits as the member of a consumer group or a streams group, or without an epoch as an administrator.
    pub fn commit_offset(
        &mut self,
        group: &str,
        member_epoch: Option<i32>,
        topic: TopicId,
        offset: i64,
    ) -> Result<()> {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(partition_of(topic))
            .with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition]);
        let request = m::OffsetCommitRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_member_id(text(member_epoch.map_or("", |_| MEMBER)))
            .with_generation_id_or_member_epoch(member_epoch.unwrap_or(-1))
            .with_topics(vec![topic]);
        let version = member_epoch.map_or(8, |_| 9);
        self.retry("OffsetCommit", |client| {
            let response = client.call_coordinator(GROUP, group, version, &request)?;
            check(only(only(response.topics)?.partitions)?.error_code)
        })
    }

    pub fn commit_offset_in_transaction(
        &mut self,
        session: &Session,
        group: &str,
        topic: TopicId,
        offset: i64,
    ) -> Result<()> {
        let version = match session.protocol {
            Protocol::V1 => self.add_offsets(session, group).map(|()| 4)?,
            Protocol::V2 => 5,
        };
        let partition = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(partition_of(topic))
            .with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition]);
        let request = m::TxnOffsetCommitRequest::default()
            .with_transactional_id(session.wire_name())
            .with_group_id(GroupId(text(group)))
            .with_producer_id(ProducerId(session.producer_id))
            .with_producer_epoch(session.producer_epoch)
            .with_topics(vec![topic]);
        self.retry(&format!("TxnOffsetCommit of {session:?}"), |client| {
            let response = client.call_coordinator(GROUP, group, version, &request)?;
            check(only(only(response.topics)?.partitions)?.error_code)
        })
    }

    /// The committed offset once no transaction has one pending; −1 if there is none.
    pub fn committed_offset(&mut self, group: &str, topic: TopicId) -> Result<i64> {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partition_indexes(vec![partition_of(topic)]);
        let request = m::OffsetFetchRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(Some(vec![topic]))
            .with_require_stable(true);
        self.retry(&format!("OffsetFetch of {group}"), |client| {
            let response = client.call_coordinator(GROUP, group, 7, &request)?;
            check(response.error_code)?;
            let partition = only(only(response.topics)?.partitions)?;
            check(partition.error_code).map(|()| partition.committed_offset)
        })
    }

    fn add_offsets(&mut self, session: &Session, group: &str) -> Result<()> {
        let request = m::AddOffsetsToTxnRequest::default()
            .with_transactional_id(session.wire_name())
            .with_producer_id(ProducerId(session.producer_id))
            .with_producer_epoch(session.producer_epoch)
            .with_group_id(GroupId(text(group)));
        self.retry("AddOffsetsToTxn", |client| {
            let response = client.call_coordinator(TRANSACTION, session.name(), 3, &request)?;
            check(response.error_code)
        })
    }

    pub(super) fn call_coordinator<R: Request>(
        &mut self,
        key_type: i8,
        key: &str,
        version: i16,
        request: &R,
    ) -> Result<R::Response> {
        let cache_key = (key_type, key.to_owned());
        if !self.coordinators.contains_key(&cache_key) {
            let find = m::FindCoordinatorRequest::default()
                .with_key(text(key))
                .with_key_type(key_type);
            let found = self.call_any(3, &find)?;
            check(found.error_code)?;
            self.coordinators.insert(cache_key.clone(), found.node_id.0);
        }
        self.call(self.coordinators[&cache_key], version, request)
    }
}
