//! One request of every API, with the rights that it needs.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as m;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, Request};
use strandline_client::Connection;
use strandline_tests::{commit_of, produce_of, topic_name, unlimited_fetch};
use strandline_types::acl::{AclOperation, ResourceType};
use strandline_wire::share_state::{self as state, StateRequest};
use strandline_wire::{ApiId, ApiKey, share, streams, text};

/// Codes of refusals: topic, group, cluster, transactional id.
const REFUSALS: [&str; 4] = ["29", "30", "31", "53"];

/// A request that was encoded before.
pub(super) struct Encoded(pub Bytes);

impl Encodable for Encoded {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, _: i16) -> anyhow::Result<()> {
        buf.put_slice(&self.0);
        Ok(())
    }

    fn compute_size(&self, _: i16) -> anyhow::Result<usize> {
        Ok(self.0.len())
    }
}

/// An answer as it came.
pub(super) struct Raw(pub Bytes);

impl Decodable for Raw {
    fn decode<B: ByteBuf>(buf: &mut B, _: i16) -> anyhow::Result<Self> {
        let length = buf.remaining();
        Ok(Self(buf.get_bytes(length)))
    }
}

/// The answer to a client without rights.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Withheld {
    /// An error of authorization.
    Refused,
    /// A list without the resource.
    LeftOut,
}

pub(super) type Right = (ResourceType, AclOperation);

pub(super) struct Row {
    pub key: ApiId,
    pub version: i16,
    /// The least rights that Kafka asks for.
    pub needs: &'static [Right],
    pub withheld: Withheld,
    pub request: fn(&'static str) -> Bytes,
    show: fn(Bytes, i16) -> String,
}

/// The API of a request, and the function that decodes and prints its response.
fn api_of<R: Request<Response: Debug>>(
    _: fn(&'static str) -> R,
) -> (ApiId, fn(Bytes, i16) -> String) {
    let show = |mut bytes: Bytes, version| {
        format!("{:?}", R::Response::decode(&mut bytes, version).unwrap())
    };
    (ApiId::from_code(R::KEY).unwrap(), show)
}

macro_rules! rows {
    ($($key:ident $version:literal [$($resource:ident $operation:ident),*] $withheld:ident |$name:pat_param| $request:expr;)*) => {
        vec![$({let (key, show) = api_of(|$name| $request);
        assert_eq!(format!("{key:?}"), stringify!($key));
        Row {
            key,
            show,
            version: $version,
            needs: &[$((ResourceType::$resource, AclOperation::$operation)),*],
            withheld: Withheld::$withheld,
            request: |$name| {
                let mut bytes = BytesMut::new();
                $request.encode(&mut bytes, $version).unwrap();
                bytes.freeze()
            },
        }},)*]
    };
}

/// APIs that everybody may ask. Delegation tokens have owners, whose rights are in `tokens.rs`.
pub(super) const OPEN: [ApiKey; 10] = [
    ApiKey::GetTelemetrySubscriptions,
    ApiKey::PushTelemetry,
    ApiKey::CreateDelegationToken,
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
    ApiKey::DescribeDelegationToken,
    ApiKey::SaslHandshake,
    ApiKey::ApiVersions,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeCluster,
];

fn group(name: &'static str) -> m::GroupId {
    m::GroupId(text(name))
}

fn transactional_id(name: &'static str) -> m::TransactionalId {
    m::TransactionalId(text(name))
}

fn state_request<P: Default>(name: &str) -> StateRequest<P> {
    let topics = vec![share::TopicData {
        topic_id: uuid::Uuid::from_u128(7),
        partitions: vec![P::default()],
    }];
    StateRequest {
        group_id: name.into(),
        topics,
    }
}

pub(super) fn rows() -> Vec<Row> {
    rows! {
        Produce 9 [Topic Write] Refused |name| produce_of(name, 10);
        Fetch 12 [Topic Read] Refused |name| unlimited_fetch(name, 0);
        ListOffsets 7 [Topic Describe] Refused |name| {
            let partition = m::list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
            let topic = m::list_offsets_request::ListOffsetsTopic::default()
                .with_name(topic_name(name))
                .with_partitions(vec![partition]);
            m::ListOffsetsRequest::default().with_topics(vec![topic])
        };
        Metadata 9 [Topic Describe] Refused |name| {
            let topic = m::metadata_request::MetadataRequestTopic::default()
                .with_name(Some(topic_name(name)));
            m::MetadataRequest::default()
                .with_topics(Some(vec![topic]))
                .with_allow_auto_topic_creation(false)
        };
        OffsetCommit 8 [Group Read, Topic Read] Refused |name| commit_of(name, name, 1);
        OffsetFetch 7 [Group Describe] Refused |name| m::OffsetFetchRequest::default().with_group_id(group(name)).with_topics(None);
        FindCoordinator 4 [Group Describe] Refused |name| {
            m::FindCoordinatorRequest::default().with_coordinator_keys(vec![text(name)])
        };
        JoinGroup 7 [Group Read] Refused |name| {
            m::JoinGroupRequest::default()
                .with_group_id(group(name))
                .with_session_timeout_ms(10_000)
                .with_rebalance_timeout_ms(10_000)
                .with_protocol_type(text("consumer"))
        };
        Heartbeat 4 [Group Read] Refused |name| m::HeartbeatRequest::default().with_group_id(group(name));
        LeaveGroup 5 [Group Read] Refused |name| m::LeaveGroupRequest::default().with_group_id(group(name));
        SyncGroup 5 [Group Read] Refused |name| m::SyncGroupRequest::default().with_group_id(group(name));
        DescribeGroups 5 [Group Describe] Refused |name| m::DescribeGroupsRequest::default().with_groups(vec![group(name)]);
        ConsumerGroupHeartbeat 1 [Group Read, Topic Describe] Refused |name| {
            m::ConsumerGroupHeartbeatRequest::default()
                .with_group_id(group(name))
                .with_subscribed_topic_names(Some(vec![topic_name(name)]))
        };
        ConsumerGroupDescribe 1 [Group Describe] Refused |name| m::ConsumerGroupDescribeRequest::default().with_group_ids(vec![group(name)]);
        ShareGroupHeartbeat 1 [Group Read, Topic Describe] Refused |name| {
            m::ShareGroupHeartbeatRequest::default()
                .with_group_id(group(name))
                .with_subscribed_topic_names(Some(vec![topic_name(name)]))
        };
        ShareGroupDescribe 1 [Group Describe] Refused |name| m::ShareGroupDescribeRequest::default().with_group_ids(vec![group(name)]);
        ShareFetch 2 [Group Read] Refused |name| share::ShareFetchRequest { group_id: Some(name.into()), ..Default::default() };
        ShareAcknowledge 2 [Group Read] Refused |name| share::ShareAcknowledgeRequest { group_id: Some(name.into()), ..Default::default() };
        InitializeShareGroupState 0 [Cluster ClusterAction] Refused |name| state_request::<state::InitializeState>(name);
        ReadShareGroupState 0 [Cluster ClusterAction] Refused |name| state_request::<state::ReadState>(name);
        WriteShareGroupState 1 [Cluster ClusterAction] Refused |name| state_request::<state::WriteState>(name);
        DeleteShareGroupState 0 [Cluster ClusterAction] Refused |name| state_request::<state::DeleteState>(name);
        ReadShareGroupStateSummary 1 [Cluster ClusterAction] Refused |name| state_request::<state::ReadSummary>(name);
        DescribeShareGroupOffsets 1 [Group Describe, Topic Describe] Refused |name| {
            let topics = Some(vec![share::RequestedTopic { name: name.into(), partitions: vec![0] }]);
            share::DescribeShareGroupOffsetsRequest { groups: vec![share::RequestedOffsets { group_id: name.into(), topics }] }
        };
        AlterShareGroupOffsets 0 [Group Read] Refused |name| m::AlterShareGroupOffsetsRequest::default().with_group_id(group(name));
        DeleteShareGroupOffsets 0 [Group Delete] Refused |name| m::DeleteShareGroupOffsetsRequest::default().with_group_id(group(name));
        StreamsGroupHeartbeat 0 [Group Read, Topic Describe] Refused |name| {
            let subtopologies = vec![streams::Subtopology { source_topics: vec![name.into()], ..Default::default() }];
            let topology = Some(streams::Topology { epoch: 0, subtopologies });
            streams::StreamsGroupHeartbeatRequest { group_id: name.into(), topology, ..Default::default() }
        };
        StreamsGroupDescribe 0 [Group Describe] Refused |name| {
            streams::StreamsGroupDescribeRequest { group_ids: vec![name.into()], ..Default::default() }
        };
        ListGroups 4 [Group Describe] LeftOut |_| m::ListGroupsRequest::default();
        CreateTopics 7 [Topic Create] Refused |name| {
            let topic = m::create_topics_request::CreatableTopic::default()
                .with_name(topic_name(name))
                .with_num_partitions(1)
                .with_replication_factor(1);
            m::CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000)
        };
        DeleteTopics 5 [Topic Delete] Refused |name| m::DeleteTopicsRequest::default().with_topic_names(vec![topic_name(name)]);
        DeleteRecords 2 [Topic Delete] Refused |name| {
            let partition = m::delete_records_request::DeleteRecordsPartition::default();
            let topic = m::delete_records_request::DeleteRecordsTopic::default()
                .with_name(topic_name(name))
                .with_partitions(vec![partition]);
            m::DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000)
        };
        InitProducerId 4 [Cluster IdempotentWrite] Refused |_| {
            m::InitProducerIdRequest::default().with_transactional_id(None)
        };
        OffsetForLeaderEpoch 4 [Topic Describe] Refused |name| {
            let partition = m::offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
            let topic = m::offset_for_leader_epoch_request::OffsetForLeaderTopic::default()
                .with_topic(topic_name(name))
                .with_partitions(vec![partition]);
            m::OffsetForLeaderEpochRequest::default().with_topics(vec![topic])
        };
        AddPartitionsToTxn 3 [TransactionalId Write, Topic Write] Refused |name| {
            let topic = m::add_partitions_to_txn_request::AddPartitionsToTxnTopic::default()
                .with_name(topic_name(name))
                .with_partitions(vec![0]);
            m::AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(transactional_id(name))
                .with_v3_and_below_topics(vec![topic])
        };
        AddOffsetsToTxn 3 [TransactionalId Write, Group Read] Refused |name| {
            m::AddOffsetsToTxnRequest::default()
                .with_transactional_id(transactional_id(name))
                .with_group_id(group(name))
        };
        EndTxn 3 [TransactionalId Write] Refused |name| {
            m::EndTxnRequest::default().with_transactional_id(transactional_id(name))
        };
        WriteTxnMarkers 1 [Cluster ClusterAction] Refused |name| {
            let topic = m::write_txn_markers_request::WritableTxnMarkerTopic::default()
                .with_name(topic_name(name))
                .with_partition_indexes(vec![0]);
            let marker = m::write_txn_markers_request::WritableTxnMarker::default()
                .with_topics(vec![topic]);
            m::WriteTxnMarkersRequest::default().with_markers(vec![marker])
        };
        TxnOffsetCommit 3 [TransactionalId Write, Group Read, Topic Read] Refused |name| {
            let partition = m::txn_offset_commit_request::TxnOffsetCommitRequestPartition::default();
            let topic = m::txn_offset_commit_request::TxnOffsetCommitRequestTopic::default()
                .with_name(topic_name(name))
                .with_partitions(vec![partition]);
            m::TxnOffsetCommitRequest::default()
                .with_topics(vec![topic])
                .with_transactional_id(transactional_id(name))
                .with_group_id(group(name))
        };
        DescribeAcls 3 [Cluster Describe] Refused |_| {
            m::DescribeAclsRequest::default()
                .with_resource_type_filter(1)
                .with_pattern_type_filter(1)
                .with_operation(1)
                .with_permission_type(1)
        };
        CreateAcls 3 [Cluster Alter] Refused |name| {
            let creation = m::create_acls_request::AclCreation::default()
                .with_resource_type(2)
                .with_resource_name(text(name))
                .with_resource_pattern_type(3)
                .with_principal(text("User:nobody"))
                .with_host(text("*"))
                .with_operation(3)
                .with_permission_type(3);
            m::CreateAclsRequest::default().with_creations(vec![creation])
        };
        DeleteAcls 3 [Cluster Alter] Refused |name| {
            let filter = m::delete_acls_request::DeleteAclsFilter::default()
                .with_resource_type_filter(2)
                .with_resource_name_filter(Some(text(name)))
                .with_pattern_type_filter(3)
                .with_operation(1)
                .with_permission_type(1);
            m::DeleteAclsRequest::default().with_filters(vec![filter])
        };
        DescribeConfigs 4 [Topic DescribeConfigs] Refused |name| {
            let resource = m::describe_configs_request::DescribeConfigsResource::default()
                .with_resource_type(2)
                .with_resource_name(text(name));
            m::DescribeConfigsRequest::default().with_resources(vec![resource])
        };
        AlterConfigs 2 [Topic AlterConfigs] Refused |name| {
            let resource = m::alter_configs_request::AlterConfigsResource::default()
                .with_resource_type(2)
                .with_resource_name(text(name));
            m::AlterConfigsRequest::default().with_resources(vec![resource])
        };
        AlterReplicaLogDirs 2 [Cluster Alter] Refused |name| {
            let topic = m::alter_replica_log_dirs_request::AlterReplicaLogDirTopic::default()
                .with_name(topic_name(name))
                .with_partitions(vec![0]);
            let dir = m::alter_replica_log_dirs_request::AlterReplicaLogDir::default()
                .with_path(text("/nowhere"))
                .with_topics(vec![topic]);
            m::AlterReplicaLogDirsRequest::default().with_dirs(vec![dir])
        };
        DescribeLogDirs 4 [Cluster Describe] Refused |_| m::DescribeLogDirsRequest::default().with_topics(None);
        CreatePartitions 3 [Topic Alter] Refused |name| {
            let topic = m::create_partitions_request::CreatePartitionsTopic::default()
                .with_name(topic_name(name))
                .with_count(2)
                .with_assignments(None);
            m::CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000)
        };
        DeleteGroups 2 [Group Delete] Refused |name| m::DeleteGroupsRequest::default().with_groups_names(vec![group(name)]);
        ElectLeaders 2 [Cluster Alter] Refused |_| m::ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(1000);
        IncrementalAlterConfigs 1 [Topic AlterConfigs] Refused |name| {
            let resource = m::incremental_alter_configs_request::AlterConfigsResource::default()
                .with_resource_type(2)
                .with_resource_name(text(name));
            m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
        };
        AlterPartitionReassignments 0 [Cluster Alter] Refused |name| {
            let partition = m::alter_partition_reassignments_request::ReassignablePartition::default()
                .with_replicas(None);
            let topic = m::alter_partition_reassignments_request::ReassignableTopic::default()
                .with_name(topic_name(name))
                .with_partitions(vec![partition]);
            m::AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000)
        };
        ListPartitionReassignments 0 [Cluster Describe] Refused |_| {
            m::ListPartitionReassignmentsRequest::default().with_topics(None).with_timeout_ms(1000)
        };
        OffsetDelete 0 [Group Delete] Refused |name| m::OffsetDeleteRequest::default().with_group_id(group(name));
        DescribeClientQuotas 1 [Cluster DescribeConfigs] Refused |_| m::DescribeClientQuotasRequest::default();
        AlterClientQuotas 1 [Cluster AlterConfigs] Refused |name| {
            let entity = m::alter_client_quotas_request::EntityData::default()
                .with_entity_type(text("user"))
                .with_entity_name(Some(text(name)));
            let op = m::alter_client_quotas_request::OpData::default()
                .with_key(text("producer_byte_rate"))
                .with_value(1e9);
            let entry = m::alter_client_quotas_request::EntryData::default()
                .with_entity(vec![entity])
                .with_ops(vec![op]);
            m::AlterClientQuotasRequest::default().with_entries(vec![entry])
        };
        DescribeUserScramCredentials 0 [Cluster Describe] Refused |_| {
            m::DescribeUserScramCredentialsRequest::default().with_users(None)
        };
        AlterUserScramCredentials 0 [Cluster Alter] Refused |name| {
            let deletion = m::alter_user_scram_credentials_request::ScramCredentialDeletion::default()
                .with_name(text(name))
                .with_mechanism(1);
            m::AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion])
        };
        DescribeQuorum 2 [Cluster Describe] Refused |_| {
            let partition = m::describe_quorum_request::PartitionData::default();
            let topic = m::describe_quorum_request::TopicData::default()
                .with_topic_name(topic_name("__cluster_metadata"))
                .with_partitions(vec![partition]);
            m::DescribeQuorumRequest::default().with_topics(vec![topic])
        };
        UpdateFeatures 1 [Cluster Alter] Refused |_| m::UpdateFeaturesRequest::default().with_timeout_ms(1000);
        DescribeProducers 0 [Topic Read] Refused |name| {
            let topic = m::describe_producers_request::TopicRequest::default()
                .with_name(topic_name(name))
                .with_partition_indexes(vec![0]);
            m::DescribeProducersRequest::default().with_topics(vec![topic])
        };
        UnregisterBroker 0 [Cluster Alter] Refused |_| m::UnregisterBrokerRequest::default().with_broker_id(m::BrokerId(77));
        DescribeTransactions 0 [TransactionalId Describe] Refused |name| {
            m::DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional_id(name)])
        };
        ListTransactions 0 [TransactionalId Describe] LeftOut |_| m::ListTransactionsRequest::default();
        ListConfigResources 1 [Cluster DescribeConfigs] Refused |_| m::ListConfigResourcesRequest::default();
        DescribeTopicPartitions 0 [Topic Describe] Refused |name| {
            let topic = m::describe_topic_partitions_request::TopicRequest::default().with_name(topic_name(name));
            m::DescribeTopicPartitionsRequest::default()
                .with_topics(vec![topic])
                .with_response_partition_limit(10)
        };
        AddRaftVoter 0 [Cluster Alter] Refused |_| m::AddRaftVoterRequest::default().with_voter_id(77).with_timeout_ms(1000);
        RemoveRaftVoter 0 [Cluster Alter] Refused |_| m::RemoveRaftVoterRequest::default().with_voter_id(77);
    }
}

pub(super) async fn ask(connection: &mut Connection, row: &Row, name: &'static str) -> Bytes {
    let request = Encoded((row.request)(name));
    let answer: Result<Raw, _> = connection.call_api(row.key, row.version, &request).await;
    answer
        .unwrap_or_else(|error| panic!("{:?}: {error}", row.key))
        .0
}

pub(super) fn shown(row: &Row, answer: &Bytes) -> String {
    (row.show)(answer.clone(), row.version)
}

pub(super) fn is_refused(shown: &str) -> bool {
    // A topic that was created may have its settings withheld.
    let shown = shown.replace("topic_config_error_code", "");
    REFUSALS
        .iter()
        .any(|code| shown.contains(&format!("error_code: {code},")))
}
