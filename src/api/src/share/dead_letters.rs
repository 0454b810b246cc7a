//! Writes the dead letters of a share partition to the leader of the dead-letter topic (KIP-1191).
//!
//! No client takes part, so two rules replace a producer's ACLs. A client that names a group's
//! dead-letter topic must be allowed to write to it. Records are copied only while every reader of
//! that topic may read their source.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use strandline_coordinator_runtime::share::{DeadLetterWriter, DeadLetters};
use strandline_metadata::ConfigResource;
use strandline_metadata::config::dead_letters::{
    COPY_KEY, TOPIC_ENABLE_KEY, TOPIC_NAME_KEY, is_enabled,
};
use strandline_metadata::config::{TopicConfig, keys};
use strandline_metadata::controller::Command;
use strandline_node::runtime::clock::now_ms;
use strandline_replica::peer::PeerRequest;
use strandline_types::acl::AclOperation;
use strandline_types::{Offset, Piece, TopicIdPartition};
use strandline_wire::produce::{ProducePartition, TopicKey};
use strandline_wire::{ApiKey, ErrorCode};
use tokio::time::Instant;

use super::dead_letter_batch::DeadLetterBatch;
use super::reading::{REMOTE_BYTES, ReadRequest, into_bytes, read_now};
use crate::codec_threads::in_turn;
use crate::failure::Failure;
use crate::fetch::reader_id;
use crate::look_up::topic_key;
use crate::produce::append_durably;
use crate::{Call, Services};

const APPEND_TIMEOUT: Duration = Duration::from_secs(30);
/// Any version that allows Zstandard.
const PRODUCE_VERSION: i16 = 12;

/// Brokers have no right to produce, and this request reaches only dead-letter topics.
#[derive(Encode, Decode)]
pub struct AppendDeadLetters {
    #[n(0)]
    partition: TopicIdPartition,
    #[n(1)]
    batch: ByteVec,
}

impl PeerRequest for AppendDeadLetters {
    const KIND: u16 = 5;
    const MAX_BYTES: usize = 64 << 20;
    type Response = ();
}

impl AppendDeadLetters {
    pub async fn serve(self, services: Arc<Services>) -> Result<(), String> {
        let call = Call::of_broker(services, ApiKey::Produce, PRODUCE_VERSION);
        let image = call.image();
        let topic = image
            .topic_by_id(self.partition.topic_id)
            .ok_or("The topic does not exist.")?;
        if !is_enabled(image.topic_configs(&topic.name)) {
            return Err(format!("The topic lacks {TOPIC_ENABLE_KEY}=true."));
        }
        let partition = ProducePartition {
            index: self.partition.partition,
            records: Vec::from(self.batch).into(),
        };
        let topic = TopicKey::Id(topic.id.0);
        let response =
            append_durably(&call, &topic, partition, Instant::now() + APPEND_TIMEOUT).await;
        match response.error {
            ErrorCode::None => Ok(()),
            error => Err(format!(
                "{error:?}: {}",
                response.error_message.as_deref().unwrap_or(error.message())
            )),
        }
    }
}

impl DeadLetterWriter for Services {
    fn write(self: Arc<Self>, letters: DeadLetters) -> BoxFuture<'static, Result<Offset, String>> {
        Box::pin(async move { write(&Call::of_broker(self, ApiKey::ShareFetch, 0), letters).await })
    }
}

async fn write(call: &Call, letters: DeadLetters) -> Result<Offset, String> {
    let services = &call.services;
    prepare_topic(call, &letters).await?;
    let image = call.image();
    let topic = image
        .topic(&letters.topic.name)
        .ok_or("The topic does not exist.")?;
    let index = letters
        .source
        .id()
        .partition
        .checked_rem(topic.partitions.len() as i32);
    let partition = TopicIdPartition {
        topic_id: topic.id,
        partition: index.unwrap_or_default(),
    };
    let leader = image.partition(partition).and_then(|found| found.leader);
    let leader = leader.ok_or_else(|| {
        format!(
            "Partition {} of the topic has no leader.",
            partition.partition
        )
    })?;
    let config = TopicConfig::resolve(image.topic_configs(&topic.name), &services.node.config());
    let (log, end_offset) = if letters.topic.copies_records {
        read_source(call, &letters).await?
    } else {
        (Bytes::new().into(), Offset::MAX)
    };
    let source = letters.source.clone();
    let leader_epoch = letters.leader_epoch;
    let build = move || {
        let batch = DeadLetterBatch {
            group: &letters.group,
            source: &letters.source.topic_partition,
            max_bytes: config.max_message_bytes.max(0) as usize,
            timestamp_ms: now_ms(),
            copies_records: letters.topic.copies_records,
        };
        let log = into_bytes(log).map_err(|error| format!("The record cannot be read: {error}"))?;
        batch.build(&letters.records, &log, end_offset)
    };
    let built = in_turn(&services.memory.codecs, build).await;
    let (batch, end_offset) = built.map_err(|error| error.to_string())??;
    // The log of a follower may have been truncated.
    if !source.is_leader() || source.leader_epoch() != leader_epoch {
        return Err("The source partition has another leader.".into());
    }
    let request = AppendDeadLetters {
        partition,
        batch: Vec::from(batch).into(),
    };
    let appended = services
        .connections
        .request(leader, &request, APPEND_TIMEOUT)
        .await;
    appended.map_err(|error| format!("Broker {leader}: {error}"))?;
    Ok(end_offset)
}

/// Checks the topic's name and readers, and creates the topic if that is allowed.
async fn prepare_topic(call: &Call, letters: &DeadLetters) -> Result<(), String> {
    let services = &call.services;
    let name = &letters.topic.name;
    let source = &letters.source.topic_partition.topic;
    let broker = services.node.config();
    letters.topic.check_name(&broker)?;
    if letters.topic.copies_records
        && let Some(authorizer) = services.authorization.current()
        && let Some((principal, host)) = authorizer.further_reader(name, source)
    {
        return Err(format!(
            "{principal} on host {host} may read {name} but not {source}. Change the ACLs, or set {COPY_KEY}=false."
        ));
    }
    let creates = keys::ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE;
    if call.image().topic(name).is_some() {
        Ok(())
    } else if broker.is_on(creates) {
        let created = services.topics.create_dead_letter_topic(name).await;
        created.map_err(|error| format!("The topic cannot be created: {}", error.message()))
    } else {
        Err(format!(
            "The topic does not exist. Create it with {TOPIC_ENABLE_KEY}=true, or set {creates}."
        ))
    }
}

/// The batches from the first dead record on, and the offset below which none is missing.
async fn read_source(call: &Call, letters: &DeadLetters) -> Result<(Piece, Offset), String> {
    let first = letters.records.first().map_or(0, |run| run.offsets.start);
    let end = letters.records.last().map_or(0, |run| run.offsets.end);
    let view = letters.source.view();
    if first < view.log_start_offset {
        return Ok((Bytes::new().into(), view.log_start_offset));
    } else if first >= view.high_watermark {
        return Err("The record is not committed on this leader yet.".into());
    }
    let request = ReadRequest {
        offsets: first..view.high_watermark,
        max_records: end - first,
        max_bytes: REMOTE_BYTES,
        is_first: true,
        is_read_committed: false,
        remote_reader: reader_id((&letters.group, &letters.topic.name)),
    };
    let read = read_now(call, &letters.source, request).await;
    let read = read.map_err(|reason| format!("The record cannot be read: {reason}"))?;
    let end_offset = read.batches.offsets.end;
    Ok((read.into_records(), end_offset))
}

/// Checks that the client may write to the dead-letter topic that it gives a group.
pub fn check_dead_letter_topic(call: &Call, command: &Command) -> Result<(), Failure> {
    let name = match command {
        Command::AlterConfigs {
            resource: ConfigResource::Group(_),
            changes,
        } => changes
            .iter()
            .find(|change| change.key == TOPIC_NAME_KEY)
            .and_then(|change| change.value.as_ref()),
        Command::ReplaceConfigs {
            resource: ConfigResource::Group(_),
            configs,
        } => configs.get(TOPIC_NAME_KEY),
        _ => None,
    };
    let Some(name) = name.map(|name| name.trim()).filter(|name| !name.is_empty()) else {
        return Ok(());
    };
    let allowed = call.authorize(AclOperation::Write, &topic_key(name));
    allowed.map_err(|code| {
        (
            code,
            format!("{TOPIC_NAME_KEY} needs Write on the topic {name}."),
        )
    })
}
