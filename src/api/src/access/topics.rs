//! Requests about topics: each topic is allowed or refused by itself.

use kafka_protocol::messages as m;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::delete_records_response as delete_records;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::describe_producers_response as describe_producers;
use kafka_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic;
use kafka_protocol::messages::list_offsets_response as list_offsets;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::offset_for_leader_epoch_response as leader_epochs;
use strandline_security::authorizer::Resource;
use strandline_types::TopicId;
use strandline_types::acl::AclOperation::{
    Alter, ClusterAction, Create, Delete, Describe, DescribeConfigs, Read,
};
use strandline_wire::ErrorCode;
use uuid::Uuid;

use super::{Guarded, Rights, TOPIC, Verdict, each_part, take_refused};
use crate::failure::WithError;
use crate::topics::failed_topic;
use crate::{operations, text};

/// Lists of topics with partitions: the list, the name of a topic, the operation, the refusal of one topic, and optionally a rule that grants all.
macro_rules! topics {
    ($($request:ident => $response:ident: $list:ident, $name:ident, $rule:expr, $refused:expr $(, $all:expr)?;)*) => {$(
        impl Guarded for m::$request {
            type Response = m::$response;

            fn guard(&mut self, rights: &Rights) -> Verdict<m::$response> {
                $(
                    let grants_all: fn(&Self, &Rights) -> bool = $all;
                    if grants_all(self, rights) {
                        return Verdict::Granted;
                    }
                )?
                let rule: fn(&Rights, &str) -> bool = $rule;
                let refused = take_refused(&mut self.$list, |topic| rule(rights, &topic.$name));
                // To some requests, no topic means every topic.
                if self.$list.is_empty() && !refused.is_empty() {
                    let topics = refused.into_iter().map($refused).collect();
                    return Verdict::refused(m::$response::default().with_topics(topics));
                }
                Verdict::without(refused, |response: &mut Self::Response, refused| {
                    response.topics.extend(refused.into_iter().map($refused));
                })
            }
        }
    )*};
}

topics! {
    // Brokers ask how far a replica is cleaned, and where a leader's local log begins.
    ListOffsetsRequest => ListOffsetsResponse: topics, name,
        |rights, topic| rights.topic(Describe, topic),
        |topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                list_offsets::ListOffsetsPartitionResponse::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(TOPIC)
            });
            list_offsets::ListOffsetsTopicResponse::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        },
        |request, rights| request.replica_id.0 >= 0 && rights.sees(ClusterAction, Resource::CLUSTER);
    OffsetForLeaderEpochRequest => OffsetForLeaderEpochResponse: topics, topic,
        |rights, topic| {
            rights.sees(ClusterAction, Resource::CLUSTER) || rights.topic(Describe, topic)
        },
        |topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                leader_epochs::EpochEndOffset::default()
                    .with_partition(partition.partition)
                    .with_error_code(TOPIC)
                    .with_leader_epoch(-1)
                    .with_end_offset(-1)
            });
            leader_epochs::OffsetForLeaderTopicResult::default()
                .with_partitions(partitions.collect())
                .with_topic(topic.topic)
        };
    DeleteRecordsRequest => DeleteRecordsResponse: topics, name,
        |rights, topic| rights.topic(Delete, topic),
        |topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                delete_records::DeleteRecordsPartitionResult::default()
                    .with_partition_index(partition.partition_index)
                    .with_low_watermark(-1)
                    .with_error_code(TOPIC)
            });
            delete_records::DeleteRecordsTopicResult::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        };
    DescribeProducersRequest => DescribeProducersResponse: topics, name,
        |rights, topic| rights.topic(Read, topic),
        |topic| {
            let partitions = topic.partition_indexes.iter().map(|partition| {
                describe_producers::PartitionResponse::default()
                    .with_partition_index(*partition)
                    .with_error_code(TOPIC)
                    .with_error_message(Some(text(
                        ErrorCode::TopicAuthorizationFailed.message(),
                    )))
            });
            describe_producers::TopicResponse::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        };
    // Without names, the handler lists the topics that the client may know of.
    DescribeTopicPartitionsRequest => DescribeTopicPartitionsResponse: topics, name,
        |rights, topic| rights.topic(Describe, topic),
        |topic| {
            DescribeTopicPartitionsResponseTopic::default()
                .with_error_code(TOPIC)
                .with_name(Some(topic.name))
                .with_topic_authorized_operations(operations::NOT_ASKED)
        };
}

/// A topic that is made has its settings in the answer, if the client may describe them.
impl Guarded for m::CreateTopicsRequest {
    type Response = m::CreateTopicsResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let creates_all = rights.cluster_suffices(Create);
        let refused = take_refused(&mut self.topics, |topic| {
            creates_all || rights.topic(Create, &topic.name)
        });
        let rights = rights.clone();
        Verdict::Partly(Box::new(move |response| {
            for created in &mut response.topics {
                let shown = created.error_code != ErrorCode::None.code()
                    || rights.sees(DescribeConfigs, Resource::topic(&created.name));
                if !shown {
                    created.topic_config_error_code = TOPIC;
                    created.configs = Some(Vec::new());
                    created.num_partitions = -1;
                    created.replication_factor = -1;
                }
            }
            let refused = refused.into_iter().map(|topic| {
                let reason = "Authorization failed.".into();
                failed_topic(topic.name, (ErrorCode::TopicAuthorizationFailed, reason))
            });
            response.topics.extend(refused);
        }))
    }
}

each_part! {
    m::CreatePartitionsRequest[topics] => m::CreatePartitionsResponse[results]:
        |rights, topic| rights.topic(Alter, &topic.name),
        |topic| {
            CreatePartitionsTopicResult::default()
                .with_name(topic.name)
                .with_error(ErrorCode::TopicAuthorizationFailed, None)
        };
}

/// Topics by name, or by id.
impl Guarded for m::DeleteTopicsRequest {
    type Response = m::DeleteTopicsResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        if rights.cluster_suffices(Delete) {
            return Verdict::Granted;
        }
        let refused = |name, id| {
            DeletableTopicResult::default()
                .with_name(name)
                .with_topic_id(id)
                .with_error_code(TOPIC)
                .with_error_message(Some(text("Topic authorization failed.")))
        };
        let by_name = take_refused(&mut self.topic_names, |name| rights.topic(Delete, name));
        let by_name = by_name
            .into_iter()
            .map(|name| refused(Some(name), Uuid::nil()));
        let mut answers: Vec<_> = by_name.collect();
        self.topics.retain(|topic| {
            let name = match &topic.name {
                Some(name) if rights.topic(Delete, name) => return true,
                None if rights.passes_id(Delete, topic.topic_id) => return true,
                Some(name) => Some(name.clone()),
                None => {
                    let found = rights.image.topic_by_id(TopicId(topic.topic_id));
                    found.map(|found| m::TopicName(text(found.name.to_string())))
                }
            };
            answers.push(refused(name, topic.topic_id));
            false
        });
        Verdict::without(answers, |response: &mut Self::Response, refused| {
            response.responses.extend(refused);
        })
    }
}

/// Topics that do not exist may be created by this request, which needs a right of its own.
impl Guarded for m::MetadataRequest {
    type Response = m::MetadataResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        // The handler lists the topics that the client may know of.
        let Some(topics) = self.topics.as_mut().filter(|topics| !topics.is_empty()) else {
            return Verdict::Granted;
        };
        let may_create =
            rights.auto_creates_topics && (rights.version < 4 || self.allow_auto_topic_creation);
        let creates_all = rights.sees(Create, Resource::CLUSTER);
        let refused = take_refused(topics, |topic| {
            let image = &rights.image;
            if !topic.topic_id.is_nil() {
                return rights.passes_id(Describe, topic.topic_id);
            }
            let Some(name) = &topic.name else { return true };
            let is_new = || may_create && image.topic(name).is_none();
            rights.topic(Describe, name) && (!is_new() || creates_all || rights.topic(Create, name))
        });
        // To version 0, no names are all names.
        let nothing_is_left = topics.is_empty();
        Verdict::without(refused, move |response: &mut Self::Response, refused| {
            if nothing_is_left {
                response.topics.clear();
            }
            let refused = refused.into_iter().map(|topic| {
                MetadataResponseTopic::default()
                    .with_error_code(TOPIC)
                    .with_name(topic.name)
                    .with_topic_authorized_operations(operations::NOT_ASKED)
            });
            response.topics.extend(refused);
        })
    }
}
