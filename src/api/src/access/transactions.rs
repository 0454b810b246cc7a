//! Requests of transactional producers, of their coordinators, and of administrators.

use kafka_protocol::messages as m;
use kafka_protocol::messages::add_partitions_to_txn_response::AddPartitionsToTxnResult;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response as txn_offset_commit;
use kafka_protocol::messages::write_txn_markers_response as write_txn_markers;
use strandline_types::acl::AclOperation::{Alter, ClusterAction, Read, Write};
use strandline_wire::ErrorCode;

use super::{CLUSTER, GROUP, Guarded, Rights, TOPIC, TRANSACTIONAL_ID, Verdict, take_refused};
use crate::transactions::{refuse_partitions, topic_result};

/// From this version on, brokers ask for their producers.
const OF_BROKERS: i16 = 4;

impl Guarded for m::AddPartitionsToTxnRequest {
    type Response = m::AddPartitionsToTxnResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        if rights.version >= OF_BROKERS {
            return Verdict::of(rights.cluster(ClusterAction), || {
                Self::Response::default()
                    .with_error_code(CLUSTER)
                    .with_results_by_transaction(refused_transactions(self))
            });
        }
        let id = &self.v3_and_below_transactional_id;
        let topics = &self.v3_and_below_topics;
        let refused = if rights.transactional_id(Write, id) {
            refuse_partitions(topics, |topic| {
                let is_allowed = rights.topic(Write, &topic.name);
                let refusal = (!is_allowed).then_some(ErrorCode::TopicAuthorizationFailed);
                vec![refusal; topic.partitions.len()]
            })
        } else {
            let code = ErrorCode::TransactionalIdAuthorizationFailed;
            Some(
                refuse_partitions(topics, |topic| vec![Some(code); topic.partitions.len()])
                    .unwrap_or_default(),
            )
        };
        match refused {
            Some(refused) => Verdict::Refused(Box::new(refused)),
            None => Verdict::Granted,
        }
    }
}

fn refused_transactions(request: &m::AddPartitionsToTxnRequest) -> Vec<AddPartitionsToTxnResult> {
    let transactions = request.transactions.iter().map(|transaction| {
        let topics = transaction.topics.iter();
        let topics =
            topics.map(|topic| topic_result(topic, || ErrorCode::ClusterAuthorizationFailed));
        AddPartitionsToTxnResult::default()
            .with_transactional_id(transaction.transactional_id.clone())
            .with_topic_results(topics.collect())
    });
    transactions.collect()
}

impl Guarded for m::AddOffsetsToTxnRequest {
    type Response = m::AddOffsetsToTxnResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let code = if !rights.transactional_id(Write, &self.transactional_id) {
            TRANSACTIONAL_ID
        } else if !rights.group(Read, &self.group_id) {
            GROUP
        } else {
            return Verdict::Granted;
        };
        Verdict::of(false, || Self::Response::default().with_error_code(code))
    }
}

impl Guarded for m::EndTxnRequest {
    type Response = m::EndTxnResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let is_allowed = rights.transactional_id(Write, &self.transactional_id);
        Verdict::of(is_allowed, || {
            Self::Response::default().with_error_code(TRANSACTIONAL_ID)
        })
    }
}

/// Kafka asks for either right on the cluster.
impl Guarded for m::WriteTxnMarkersRequest {
    type Response = m::WriteTxnMarkersResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        // The markers of brokers are neither changes nor denials for the audit log.
        let is_allowed = rights.cluster_suffices(ClusterAction) || rights.cluster(Alter);
        Verdict::of(is_allowed, || {
            let markers = self.markers.iter().map(|marker| {
                let topics = marker.topics.iter().map(|topic| {
                    let partitions = topic.partition_indexes.iter().map(|index| {
                        write_txn_markers::WritableTxnMarkerPartitionResult::default()
                            .with_partition_index(*index)
                            .with_error_code(CLUSTER)
                    });
                    write_txn_markers::WritableTxnMarkerTopicResult::default()
                        .with_name(topic.name.clone())
                        .with_partitions(partitions.collect())
                });
                write_txn_markers::WritableTxnMarkerResult::default()
                    .with_producer_id(marker.producer_id)
                    .with_topics(topics.collect())
            });
            Self::Response::default().with_markers(markers.collect())
        })
    }
}

fn refused_commit(
    topic: TxnOffsetCommitRequestTopic,
    code: i16,
) -> txn_offset_commit::TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        txn_offset_commit::TxnOffsetCommitResponsePartition::default()
            .with_partition_index(partition.partition_index)
            .with_error_code(code)
    });
    txn_offset_commit::TxnOffsetCommitResponseTopic::default()
        .with_partitions(partitions.collect())
        .with_name(topic.name)
}

impl Guarded for m::TxnOffsetCommitRequest {
    type Response = m::TxnOffsetCommitResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let code = if !rights.transactional_id(Write, &self.transactional_id) {
            Some(TRANSACTIONAL_ID)
        } else if !rights.group(Read, &self.group_id) {
            Some(GROUP)
        } else {
            None
        };
        if let Some(code) = code {
            let topics = std::mem::take(&mut self.topics).into_iter();
            let topics = topics.map(|topic| refused_commit(topic, code)).collect();
            return Verdict::of(false, || Self::Response::default().with_topics(topics));
        }
        let refused = take_refused(&mut self.topics, |topic| rights.topic(Read, &topic.name));
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            let refused = refused.into_iter();
            let refused = refused.map(|topic| refused_commit(topic, TOPIC));
            response.topics.extend(refused);
        })
    }
}
