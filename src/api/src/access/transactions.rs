//! Requests of transactional producers, of their coordinators, and of administrators.

use kafka_protocol::messages as m;
use kafka_protocol::messages::add_partitions_to_txn_response::AddPartitionsToTxnResult;
use strandline_types::acl::AclOperation::{Alter, ClusterAction, Read, Write};
use strandline_wire::ErrorCode;

use super::{CLUSTER, Guarded, Rights, TRANSACTIONAL_ID, Verdict, take_refused};
use crate::transactions::{commit_result, marker_results, refuse_partitions, topic_result};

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
        refused.map_or(Verdict::Granted, Verdict::refused)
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

/// The error of a client that may not commit offsets of a group in a transaction.
fn commit_error(rights: &Rights, transactional_id: &str, group: &str) -> Option<ErrorCode> {
    if !rights.transactional_id(Write, transactional_id) {
        return Some(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    (!rights.group(Read, group)).then_some(ErrorCode::GroupAuthorizationFailed)
}

impl Guarded for m::AddOffsetsToTxnRequest {
    type Response = m::AddOffsetsToTxnResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let error = commit_error(rights, &self.transactional_id, &self.group_id);
        Verdict::unless(error, |code| {
            Self::Response::default().with_error_code(code.code())
        })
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
            marker_results(self, || ErrorCode::ClusterAuthorizationFailed)
        })
    }
}

impl Guarded for m::TxnOffsetCommitRequest {
    type Response = m::TxnOffsetCommitResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        if let Some(code) = commit_error(rights, &self.transactional_id, &self.group_id) {
            let topics = self.topics.iter().map(|t| commit_result(t, || code));
            return Verdict::refused(Self::Response::default().with_topics(topics.collect()));
        }
        let refused = take_refused(&mut self.topics, |topic| rights.topic(Read, &topic.name));
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            let refusal = |topic| commit_result(topic, || ErrorCode::TopicAuthorizationFailed);
            response.topics.extend(refused.iter().map(refusal));
        })
    }
}
