//! `CreateTopics`, `DeleteTopics`, `CreatePartitions`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use strandline_metadata::config::keys;
use strandline_metadata::config::{describe_topic, topic_defs};
use strandline_metadata::controller::{Command, NewTopic, Refusal};
use strandline_node::limits::quotas::QuotaKind;
use strandline_security::authorizer::Resource;
use strandline_types::acl::AclOperation;
use strandline_types::{BrokerId, TopicId};
use strandline_wire::ErrorCode;
use uuid::Uuid;

use super::deletion;
use super::failure::{Failure, WithError, invalid_request};
use super::internal_topics::{Act, refuse};
use super::message::AnswerRoom;
use super::{Call, text, times_named};

pub async fn create_topics(
    call: &Call,
    request: m::CreateTopicsRequest,
) -> m::CreateTopicsResponse {
    let times = times_named(request.topics.iter().map(|t| t.name.clone()));
    let mut results = Vec::new();
    let mut mutations = MutationQuota::of(call);
    let mut seen = BTreeSet::new();
    let mut room = AnswerRoom::of(call);
    for topic in request.topics {
        if !seen.insert(topic.name.to_string()) {
            continue;
        }
        let name = topic.name.clone();
        let created = if times.get(&name).is_some_and(|n| *n > 1) {
            invalid_request("Duplicate topic name.")
        } else if let Err(failure) = mutations.check(STRICT_CREATE) {
            Err(failure)
        } else {
            create_one(call, topic, request.validate_only).await
        };
        let mut result = created.unwrap_or_else(|failure| failed_topic(name, failure));
        if !request.validate_only && result.error_code == ErrorCode::None.code() {
            mutations.count(result.num_partitions);
        }
        if call.version >= SHOWS_CONFIGS && !room.fits(&result) {
            // The topic is there; only its settings are not shown.
            let hidden = ErrorCode::InvalidRequest.code();
            result = result
                .with_topic_config_error_code(hidden)
                .with_configs(Some(Vec::new()));
        }
        results.push(result);
    }
    call.services.wait_until_applied().await;
    m::CreateTopicsResponse::default()
        .with_throttle_time_ms(mutations.throttle_ms())
        .with_topics(results)
}

/// From this version on, the answer shows the settings of a topic.
const SHOWS_CONFIGS: i16 = 5;
/// From these versions on, clients know the error of an exceeded quota; older ones are served and wait afterwards.
const STRICT_CREATE: i16 = 6;
const STRICT_DELETE: i16 = 5;
const STRICT_CREATE_PARTITIONS: i16 = 3;

/// `controller_mutation_rate` of the client that asks (KIP-599).
struct MutationQuota<'a> {
    call: &'a Call,
    wait: Duration,
}

impl<'a> MutationQuota<'a> {
    fn of(call: &'a Call) -> Self {
        let mut quota = Self {
            call,
            wait: Duration::ZERO,
        };
        quota.count(0);
        quota
    }

    /// Fails if the client has exceeded its quota, from version `strict_since` on.
    fn check(&self, strict_since: i16) -> Result<(), Failure> {
        if self.call.version < strict_since || self.wait.is_zero() {
            return Ok(());
        }
        let reason = "The throttling quota has been exceeded.";
        Err((ErrorCode::ThrottlingQuotaExceeded, reason.into()))
    }

    fn count(&mut self, partitions: i32) {
        let quotas = &self.call.services.quotas;
        let amount = partitions.max(0) as usize;
        self.wait = quotas.spend(QuotaKind::Mutation, self.call.spender(), amount);
    }

    /// How long the client is to wait; it is not read from before.
    fn throttle_ms(&self) -> i32 {
        self.call.peer.mute(self.wait);
        self.wait.as_millis() as i32
    }
}

pub(crate) fn failed_topic(name: m::TopicName, (code, reason): Failure) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(name)
        .with_error_code(code.code())
        .with_error_message(Some(text(reason)))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}

async fn create_one(
    call: &Call,
    topic: m::create_topics_request::CreatableTopic,
    validate_only: bool,
) -> Result<CreatableTopicResult, Failure> {
    let name = topic.name;
    refuse(&call.image(), &name, Act::Create)?;
    let mut configs = BTreeMap::new();
    for config in topic.configs {
        let Some(value) = config.value else {
            let reason = format!(
                "Null value not supported for topic configs: {}",
                config.name.as_str()
            );
            return Err((ErrorCode::InvalidConfig, reason));
        };
        configs.insert(config.name.to_string(), value.to_string());
    }
    let mut assignments = BTreeMap::new();
    let mut twice = None;
    for given in topic.assignments {
        let index = given.partition_index;
        let replicas = broker_ids(&given.broker_ids);
        if assignments.insert(index, replicas).is_some() {
            twice.get_or_insert(index);
        }
    }
    let new = NewTopic {
        name: name.to_string(),
        id: TopicId(Uuid::new_v4()),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments,
        configs,
    };
    // A partition that is assigned twice is the last of Kafka's objections.
    let only_checked = validate_only || twice.is_some();
    let command = Command::CreateTopic(new);
    let image = call.submit(command, only_checked).await?.image;
    if let Some(index) = twice {
        let reason = format!("Found multiple manual partition assignments for partition {index}");
        return Err((ErrorCode::InvalidReplicaAssignment, reason));
    }
    let Some(created) = image.topic(&name) else {
        let reason = "The topic was deleted meanwhile.";
        return Err((ErrorCode::UnknownTopicOrPartition, reason.into()));
    };
    let broker = call.services.node.config();
    let overrides = image.topic_configs(&name);
    let shown = topic_defs().filter(|d| !d.internal).map(|def| {
        let entry = describe_topic(def, overrides, &broker);
        CreatableTopicConfigs::default()
            .with_name(text(def.name.clone()))
            .with_value(entry.value.map(text))
            .with_config_source(entry.source as i8)
            .with_is_sensitive(def.sensitive)
    });
    let replication_factor = created
        .partitions
        .values()
        .next()
        .map_or(-1, |p| p.replicas.len() as i16);
    Ok(CreatableTopicResult::default()
        .with_name(name)
        .with_topic_id(created.id.0)
        .with_error_message(None)
        .with_num_partitions(created.partitions.len() as i32)
        .with_replication_factor(replication_factor)
        .with_configs(Some(shown.collect())))
}

pub(crate) fn broker_ids(ids: &[m::BrokerId]) -> Vec<BrokerId> {
    ids.iter().map(|id| BrokerId(id.0)).collect()
}

pub async fn delete_topics(
    call: &Call,
    request: m::DeleteTopicsRequest,
) -> m::DeleteTopicsResponse {
    let (named, mut results) = deletion::named(request);
    let enabled = call.services.node.config().is_on(keys::DELETE_TOPIC_ENABLE);
    let mut mutations = MutationQuota::of(call);
    let rights = call.rights.as_ref();
    let deletes_all = rights.is_none_or(|r| r.sees(AclOperation::Delete, Resource::CLUSTER));
    for (name, id) in named {
        let image = call.image();
        let found = match &name {
            Some(name) => image.topic(name),
            None => image
                .topic_by_id(TopicId(id))
                .filter(|topic| deletes_all || call.sees_topic(&topic.name)),
        };
        let answer = DeletableTopicResult::default();
        let Some(topic) = found else {
            let (code, reason) = match name {
                Some(_) => (ErrorCode::UnknownTopicOrPartition, Refusal::UnknownTopic),
                None => (ErrorCode::UnknownTopicId, Refusal::UnknownTopicId),
            };
            let answer = answer.with_name(name).with_topic_id(id);
            results.push(answer.with_failure((code, reason.to_string())));
            continue;
        };
        let deleting = async {
            if !enabled {
                let reason = "Topic deletion is disabled.";
                return Err((ErrorCode::TopicDeletionDisabled, reason.into()));
            }
            mutations.check(STRICT_DELETE)?;
            refuse(&call.image(), &topic.name, Act::Delete)?;
            call.submit(Command::DeleteTopic(topic.id), false).await?;
            mutations.count(topic.partitions.len() as i32);
            Ok(())
        };
        let answer = answer
            .with_name(Some(m::TopicName(text(topic.name.to_string()))))
            .with_topic_id(topic.id.0);
        results.push(answer.with_outcome(deleting.await));
    }
    call.services.wait_until_applied().await;
    m::DeleteTopicsResponse::default()
        .with_throttle_time_ms(mutations.throttle_ms())
        .with_responses(results)
}

pub async fn create_partitions(
    call: &Call,
    request: m::CreatePartitionsRequest,
) -> m::CreatePartitionsResponse {
    let mut results = Vec::new();
    let mut mutations = MutationQuota::of(call);
    let times = times_named(request.topics.iter().map(|t| t.name.clone()));
    for name in times.iter().filter(|(_, n)| **n > 1).map(|(name, _)| name) {
        let refused = CreatePartitionsTopicResult::default().with_name(name.clone());
        results.push(refused.with_outcome(invalid_request("Duplicate topic name.")));
    }
    let once = |name: &m::TopicName| times.get(name).is_none_or(|n| *n == 1);
    for topic in request.topics.into_iter().filter(|t| once(&t.name)) {
        let image = call.image();
        let known = image.topic(&topic.name).map_or(0, |t| t.partitions.len());
        let assignments = topic
            .assignments
            .map(|given| given.iter().map(|a| broker_ids(&a.broker_ids)).collect());
        let command = Command::CreatePartitions {
            topic: topic.name.to_string(),
            count: topic.count,
            assignments,
        };
        let creating = async {
            mutations.check(STRICT_CREATE_PARTITIONS)?;
            refuse(&call.image(), &topic.name, Act::AddPartitions)?;
            call.submit(command, request.validate_only).await?;
            if !request.validate_only {
                mutations.count(topic.count - known as i32);
            }
            Ok(())
        };
        let answer = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
        results.push(match creating.await {
            // Kafka has no text for a topic that is not there.
            Err((code @ ErrorCode::UnknownTopicOrPartition, _)) => answer.with_error(code, None),
            outcome => answer.with_outcome(outcome),
        });
    }
    call.services.wait_until_applied().await;
    m::CreatePartitionsResponse::default()
        .with_throttle_time_ms(mutations.throttle_ms())
        .with_results(results)
}
