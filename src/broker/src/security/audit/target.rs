//! The place that `strandline.audit.log` names.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use strandline_metadata::config::BrokerConfig;
use strandline_types::{is_internal_topic, validate_topic_name};
use strandline_wire::batch::{BatchBuilder, RecordToWrite};
use strandline_wire::compression::Compression;
use strandline_wire::{ApiKey, ErrorCode, text};

use crate::clock::now_ms;
use crate::context::BrokerContext;
use crate::settings::SettingsError;

const KEY: &str = "strandline.audit.log";
const PRODUCE: (ApiKey, i16) = (ApiKey::Produce, 9);
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) enum Target {
    /// `stdout`
    Output,
    File(PathBuf),
    /// `topic:NAME`
    Topic(String),
}

impl Target {
    pub fn of(config: &BrokerConfig) -> Result<Option<Self>, SettingsError> {
        let value = config.get(KEY).unwrap_or_default();
        Ok(match (value.as_str(), value.strip_prefix("topic:")) {
            ("", _) => None,
            ("stdout", _) => Some(Self::Output),
            (path, None) => Some(Self::File(path.into())),
            (_, Some(name)) if validate_topic_name(name).is_ok() && !is_internal_topic(name) => {
                Some(Self::Topic(name.into()))
            }
            (_, Some(name)) => {
                return Err(SettingsError::Property {
                    property: KEY.into(),
                    reason: format!("{name:?} is not the name of an ordinary topic"),
                });
            }
        })
    }

    pub fn is_topic(&self, name: &str) -> bool {
        matches!(self, Self::Topic(own) if own == name)
    }

    /// After an error, and if the caller stops waiting, the lines may have been written or not.
    pub async fn write(&self, context: &BrokerContext, lines: Vec<Bytes>) -> io::Result<()> {
        let joined = || [lines.join(&b'\n'), vec![b'\n']].concat();
        match self.clone() {
            Self::Topic(name) => produce(context, &name, lines).await,
            Self::Output => {
                let bytes = joined();
                tokio::task::spawn_blocking(move || io::stdout().write_all(&bytes)).await?
            }
            Self::File(path) => {
                let bytes = joined();
                tokio::task::spawn_blocking(move || append(&path, &bytes)).await?
            }
        }
    }
}

/// Opens the file each time, so that it can be rotated.
fn append(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.create(true).append(true).mode(0o640).open(path)?;
    let length = file.metadata()?.len();
    file.write_all(bytes).inspect_err(|_| {
        // A full disk must not leave half of a line.
        let _ = file.set_len(length);
    })
}

/// Produces as this broker's principal, on the listener between brokers. The lines of one broker go to one partition, with its id as their key.
async fn produce(context: &BrokerContext, name: &str, lines: Vec<Bytes>) -> io::Result<()> {
    let refused = |code: ErrorCode| io::Error::other(format!("topic {name}: {}", code.message()));
    if context.quorum.image().topic(name).is_none() {
        context.create_automatically(name).await.map_err(refused)?;
    }
    let place = context.quorum.image().topic(name).and_then(|topic| {
        let index = context
            .node_id()
            .checked_rem(topic.partitions.len() as i32)?;
        Some((index, topic.partitions.get(&index)?.leader?))
    });
    let (index, leader) = place.ok_or_else(|| refused(ErrorCode::LeaderNotAvailable))?;
    let mut batch = BatchBuilder::new(Compression::Lz4);
    let mut record = RecordToWrite {
        timestamp: now_ms(),
        key: Some(context.node_id().to_string().into()),
        ..RecordToWrite::default()
    };
    for line in lines {
        record.value = Some(line);
        batch.push(&record);
    }
    let partition = PartitionProduceData::default()
        .with_index(index)
        .with_records(Some(batch.build()));
    let topic = TopicProduceData::default()
        .with_name(m::TopicName(text(name)))
        .with_partition_data(vec![partition]);
    let request = m::ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(PRODUCE_TIMEOUT.as_millis() as i32)
        .with_topic_data(vec![topic]);
    let asking = (context.links).call(context, leader, PRODUCE, &request, PRODUCE_TIMEOUT);
    let answer: m::ProduceResponse = asking.await.map_err(io::Error::other)?;
    let mut partitions = answer.responses.iter().flat_map(|t| &t.partition_responses);
    match partitions
        .next()
        .and_then(|p| ErrorCode::from_code(p.error_code))
    {
        Some(ErrorCode::None) => Ok(()),
        code => Err(refused(code.unwrap_or(ErrorCode::UnknownServerError))),
    }
}
