//! Administrative requests.

use std::path::Path;

use anyhow::{Context, Result};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{self as m, BrokerId};
use strandline_wire::{ErrorCode, text};

use super::{Client, REQUEST_TIMEOUT_MS, check, only, tolerate, topic_name};
use super::{Unavailable, error_code};
use crate::cluster::NodeId;
use crate::layout::partition_of;
use crate::model::TopicId;
use crate::settings::{INHERITED, TopicSettings};
use crate::violation::Rule;

const DELETE_CONFIG: i8 = 1;
pub(super) const TOPIC_RESOURCE: i8 = 2;

fn broker_ids(nodes: &[NodeId]) -> Vec<BrokerId> {
    nodes.iter().copied().map(BrokerId).collect()
}

impl Client<'_> {
    pub fn create_topic(
        &mut self,
        topic: TopicId,
        replicas: &[NodeId],
        settings: &TopicSettings,
    ) -> Result<()> {
        let entries = settings.entries().into_iter();
        let own = entries.filter(|(_, value)| value != INHERITED);
        let configs = own.map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        });
        let assignment =
            CreatableReplicaAssignment::default().with_broker_ids(broker_ids(replicas));
        let topic = CreatableTopic::default()
            .with_name(topic_name(topic))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![assignment])
            .with_configs(configs.collect());
        let request = m::CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(REQUEST_TIMEOUT_MS);
        let created = self.retry("CreateTopics", |client| {
            let result = only(client.call_any(5, &request)?.topics)?;
            check(result.error_code).with_context(|| format!("{:?}", result.error_message))
        });
        tolerate(created, &[ErrorCode::TopicAlreadyExists]).map(drop)
    }

    pub fn create_partition(&mut self, log: TopicId, replicas: &[NodeId]) -> Result<()> {
        let assignment =
            CreatePartitionsAssignment::default().with_broker_ids(broker_ids(replicas));
        let topic = CreatePartitionsTopic::default()
            .with_name(topic_name(log))
            .with_count(partition_of(log) + 1)
            .with_assignments(Some(vec![assignment]));
        let request = m::CreatePartitionsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(REQUEST_TIMEOUT_MS);
        let created = self.retry("CreatePartitions", |client| {
            match check(only(client.call_any(3, &request)?.results)?.error_code) {
                // All of these replicas are down.
                Err(error) if error_code(&error) == Some(ErrorCode::InvalidReplicaAssignment) => {
                    Err(Unavailable(error.to_string()).into())
                }
                result => result,
            }
        });
        // The response to an earlier attempt may have been lost.
        tolerate(created, &[ErrorCode::InvalidPartitions]).map(drop)
    }

    /// Waits until the stopped node is fenced.
    pub fn unregister(&mut self, node: NodeId) -> Result<()> {
        let request = m::UnregisterBrokerRequest::default().with_broker_id(BrokerId(node));
        self.retry("UnregisterBroker", |client| {
            let result = check(client.call_any(0, &request)?.error_code);
            tolerate(result, &[ErrorCode::BrokerIdNotRegistered])
                .map_err(|error| Unavailable(error.to_string()))?;
            Ok(())
        })
    }

    /// Has the internal topic of this type of coordinator created.
    pub fn await_coordinator(&mut self, key_type: i8, key: &str) -> Result<()> {
        let request = m::FindCoordinatorRequest::default()
            .with_key_type(key_type)
            .with_key(text(key));
        self.retry("FindCoordinator", |client| {
            check(client.call_any(3, &request)?.error_code)
        })
    }

    pub fn configure_topic(&mut self, topic: TopicId, settings: &TopicSettings) -> Result<()> {
        let configs = settings.entries().into_iter().map(|(name, value)| {
            let config = AlterableConfig::default().with_name(text(name));
            if value == INHERITED {
                config.with_config_operation(DELETE_CONFIG).with_value(None)
            } else {
                config.with_value(Some(text(value)))
            }
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(topic_name(topic).0)
            .with_configs(configs.collect());
        let request = m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        self.retry("IncrementalAlterConfigs", |client| {
            let result = only(client.call_any(1, &request)?.responses)?;
            check(result.error_code).with_context(|| format!("{:?}", result.error_message))
        })
    }

    pub fn delete_records(&mut self, topic: TopicId, offset: i64) -> Result<()> {
        let wanted = DeleteRecordsTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![
                DeleteRecordsPartition::default()
                    .with_partition_index(partition_of(topic))
                    .with_offset(offset),
            ]);
        let request = m::DeleteRecordsRequest::default()
            .with_topics(vec![wanted])
            .with_timeout_ms(REQUEST_TIMEOUT_MS);
        self.retry(&format!("DeleteRecords({offset}) of t{topic}"), |client| {
            let (leader, _) = client.leader(topic)?;
            let response = client.call(leader, 2, &request)?;
            check(only(only(response.topics)?.partitions)?.error_code)
        })
    }

    /// Starts a reassignment, or replaces the one in progress.
    pub fn reassign(&mut self, topic: TopicId, replicas: &[NodeId]) -> Result<()> {
        let partition = ReassignablePartition::default()
            .with_partition_index(partition_of(topic))
            .with_replicas(Some(broker_ids(replicas)));
        let topic = ReassignableTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition]);
        let request = m::AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(REQUEST_TIMEOUT_MS)
            .with_topics(vec![topic]);
        self.retry("AlterPartitionReassignments", |client| {
            let response = client.call_any(0, &request)?;
            check(response.error_code)?;
            let result = only(only(response.responses)?.partitions)?;
            check(result.error_code).with_context(|| format!("{:?}", result.error_message))
        })
    }

    /// One attempt to elect the preferred leader.
    pub fn elect(&mut self, topic: TopicId) -> Result<()> {
        let partitions = TopicPartitions::default()
            .with_topic(topic_name(topic))
            .with_partitions(vec![partition_of(topic)]);
        let request = m::ElectLeadersRequest::default()
            .with_topic_partitions(Some(vec![partitions]))
            .with_timeout_ms(REQUEST_TIMEOUT_MS);
        let response = self.call_any(2, &request)?;
        check(response.error_code)?;
        let result = only(only(response.replica_election_results)?.partition_result)?;
        tolerate(check(result.error_code), &[ErrorCode::ElectionNotNeeded]).map(drop)
    }

    /// One attempt to start moving a replica to another log directory.
    pub fn move_replica(&mut self, node: NodeId, topic: TopicId, log_dir: &Path) -> Result<()> {
        let topic = AlterReplicaLogDirTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition_of(topic)]);
        let target = AlterReplicaLogDir::default()
            .with_path(text(log_dir.to_string_lossy()))
            .with_topics(vec![topic]);
        let request = m::AlterReplicaLogDirsRequest::default().with_dirs(vec![target]);
        let response = self.call(node, 2, &request)?;
        check(only(only(response.results)?.partitions)?.error_code)
    }

    /// Fails if the node reports an error for one of its log directories.
    pub fn check_log_dirs(&mut self, node: NodeId) -> Result<()> {
        let request = m::DescribeLogDirsRequest::default().with_topics(None);
        let response = self.retry("DescribeLogDirs", |client| client.call(node, 3, &request))?;
        check(response.error_code)?;
        match response.results.iter().find(|dir| dir.error_code != 0) {
            Some(dir) => {
                let detail = format!("{} has error {}", dir.log_dir, dir.error_code);
                Err(Rule::BrokerFailure.broken(detail).into())
            }
            None => Ok(()),
        }
    }
}
