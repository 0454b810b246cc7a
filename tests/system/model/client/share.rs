//! The requests of the run's share group.

use anyhow::{Context, Result};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{self as m, GroupId};
use strandline_wire::batch::{Records, split_batches, verify_crc};
use strandline_wire::share::{
    AcknowledgeType, AcknowledgementBatch, DescribeShareGroupOffsetsRequest, FetchedPartition,
    OPENING_EPOCH, PartitionAcknowledgements, RequestedOffsets, RequestedTopic,
    ShareAcknowledgeRequest, ShareFetchRequest, TopicData,
};
use strandline_wire::text;
use uuid::Uuid;

use super::coordinators::GROUP;
use super::dead_letters::DEAD_LETTERS;
use super::fetch::{payload, record_id};
use super::{Client, Unavailable, check, only, topic_name};
use crate::cluster::NodeId;
use crate::layout::{TOPICS, partition_of};
use crate::model::{Delivered, TopicId};
use crate::violation::Rule;

const SHARE_GROUP: &str = "share";
const GROUP_RESOURCE: i8 = 32;
const VERSION: i16 = 2;

/// A member's share session for one topic. An error ends it.
pub struct ShareSession {
    member: String,
    topic_id: Uuid,
    partition: i32,
    leader: NodeId,
    next_epoch: i32,
}

/// An acquired offset. Compaction may have removed its record.
pub struct Acquisition {
    pub offset: i64,
    pub delivery_count: i16,
    pub record: Option<Delivered>,
}

impl ShareSession {
    fn use_epoch(&mut self) -> i32 {
        self.next_epoch += 1;
        self.next_epoch - 1
    }

    fn topics(
        &self,
        acknowledgements: &[(i64, AcknowledgeType)],
    ) -> Vec<TopicData<PartitionAcknowledgements>> {
        let batches = acknowledgements
            .iter()
            .map(|&(offset, kind)| AcknowledgementBatch {
                first_offset: offset,
                last_offset: offset,
                acknowledge_types: vec![kind as i8],
            });
        let partitions = vec![PartitionAcknowledgements {
            partition: self.partition,
            batches: batches.collect(),
        }];
        vec![TopicData {
            topic_id: self.topic_id,
            partitions,
        }]
    }
}

impl Client<'_> {
    pub fn configure_share_group(&mut self) -> Result<()> {
        self.create_dead_letter_topic()?;
        let configs = [
            ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
            ("errors.deadletterqueue.copy.record.enable", "true"),
            ("share.auto.offset.reset", "earliest"),
            ("share.isolation.level", "read_committed"),
        ];
        let configs = configs.map(|(name, value)| {
            AlterableConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(GROUP_RESOURCE)
            .with_resource_name(text(SHARE_GROUP))
            .with_configs(configs.into());
        let request = m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        // A node responds once it has applied the change.
        for node in self.run.cluster.nodes() {
            self.retry("IncrementalAlterConfigs", |client| {
                check(only(client.call(node, 1, &request)?.responses)?.error_code)
            })?;
        }
        Ok(())
    }

    /// Joins, subscribed to every topic, and prepares a session with the leader of one.
    pub fn join_share_group(&mut self, member: &str, topic: TopicId) -> Result<ShareSession> {
        let request = m::ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(SHARE_GROUP)))
            .with_member_id(text(member))
            .with_subscribed_topic_names(Some((0..TOPICS).map(topic_name).collect()));
        let topic_id = self.topic_uuid(topic)?;
        self.retry("ShareGroupHeartbeat", |client| {
            check(
                client
                    .call_coordinator(GROUP, SHARE_GROUP, 1, &request)?
                    .error_code,
            )?;
            client.describe(topic)?;
            Ok(ShareSession {
                member: member.to_owned(),
                topic_id,
                partition: partition_of(topic),
                leader: client.leader(topic)?.0,
                next_epoch: OPENING_EPOCH,
            })
        })
    }

    /// One attempt.
    pub fn share_fetch(
        &mut self,
        session: &mut ShareSession,
        max_records: i32,
        acquire_mode: i8,
    ) -> Result<Vec<Acquisition>> {
        let request = ShareFetchRequest {
            group_id: Some(SHARE_GROUP.into()),
            member_id: Some(session.member.clone()),
            session_epoch: session.use_epoch(),
            max_wait_ms: 50,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records,
            acquire_mode,
            topics: session.topics(&[]),
            ..ShareFetchRequest::default()
        };
        let response = self.call(session.leader, VERSION, &request)?;
        check(response.error_code)?;
        let Some(partition) = response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next()
        else {
            return Ok(Vec::new());
        };
        // Only a partition whose state cannot be read has a message.
        if let Some(message) = partition.error_message {
            return Err(Unavailable(message).into());
        }
        check(partition.error_code)?;
        decode(&partition).map_err(|error| {
            Rule::WrongRecord
                .broken(format!("a ShareFetch response is corrupt: {error:#}"))
                .into()
        })
    }

    /// One attempt.
    pub fn share_acknowledge(
        &mut self,
        session: &mut ShareSession,
        acknowledgements: &[(i64, AcknowledgeType)],
    ) -> Result<()> {
        let request = ShareAcknowledgeRequest {
            group_id: Some(SHARE_GROUP.into()),
            member_id: Some(session.member.clone()),
            session_epoch: session.use_epoch(),
            is_renew_ack: acknowledgements
                .iter()
                .any(|(_, kind)| *kind == AcknowledgeType::Renew),
            topics: session.topics(acknowledgements),
        };
        let response = self.call(session.leader, VERSION, &request)?;
        check(response.error_code)?;
        check(only(only(response.topics)?.partitions)?.error_code)
    }

    /// The stored start offset; −1 before the first fetch.
    pub fn share_start_offset(&mut self, topic: TopicId) -> Result<i64> {
        let topics = Some(vec![RequestedTopic {
            name: topic_name(topic).to_string(),
            partitions: vec![partition_of(topic)],
        }]);
        let request = DescribeShareGroupOffsetsRequest {
            groups: vec![RequestedOffsets {
                group_id: SHARE_GROUP.into(),
                topics,
            }],
        };
        self.retry("DescribeShareGroupOffsets", |client| {
            let group = only(
                client
                    .call_coordinator(GROUP, SHARE_GROUP, 1, &request)?
                    .groups,
            )?;
            check(group.error_code)?;
            let partition = only(only(group.topics)?.partitions)?;
            check(partition.error_code).map(|()| partition.start_offset)
        })
    }
}

fn decode(partition: &FetchedPartition) -> Result<Vec<Acquisition>> {
    let each = partition.acquired.iter().flat_map(|run| {
        (run.first_offset..=run.last_offset).map(|offset| Acquisition {
            offset,
            delivery_count: run.delivery_count,
            record: None,
        })
    });
    let (mut acquired, bytes) = (
        each.collect::<Vec<_>>(),
        partition.records.clone().unwrap_or_default(),
    );
    for batch in split_batches(&bytes) {
        let (position, header) = batch?;
        let batch = &bytes[position..position + header.size()];
        verify_crc(&header, batch).context("a batch")?;
        let mut records = Records::new(header, batch)?;
        while let Some(record) = records.next_record()? {
            if let Ok(at) = acquired.binary_search_by_key(&record.offset, |each| each.offset) {
                acquired[at].record = Some(Delivered {
                    offset: record.offset,
                    id: record_id(&record)?,
                    payload: payload(record),
                });
            }
        }
    }
    Ok(acquired)
}
