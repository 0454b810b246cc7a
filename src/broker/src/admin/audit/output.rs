//! Writes lines of the audit log to standard output, a file or a topic.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use strandline_node::runtime::clock::now_ms;
use strandline_wire::batch::{BatchBuilder, RecordToWrite};
use strandline_wire::compression::Compression;
use strandline_wire::{ApiKey, ErrorCode, text};

use strandline_api::Services;
use strandline_node::security::AuditTarget;

const PRODUCE: (ApiKey, i16) = (ApiKey::Produce, 9);
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(10);

/// After an error, and if the caller stops waiting, the lines may have been written or not.
pub(super) async fn write(
    broker: &Services,
    target: &AuditTarget,
    lines: Vec<Bytes>,
) -> io::Result<()> {
    let joined = || [lines.join(&b'\n'), vec![b'\n']].concat();
    match target.clone() {
        AuditTarget::Topic(name) => produce(broker, &name, lines).await,
        AuditTarget::Output => {
            let bytes = joined();
            tokio::task::spawn_blocking(move || io::stdout().write_all(&bytes)).await?
        }
        AuditTarget::File(path) => {
            let bytes = joined();
            tokio::task::spawn_blocking(move || append(&path, &bytes)).await?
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
async fn produce(broker: &Services, name: &str, lines: Vec<Bytes>) -> io::Result<()> {
    let refused = |code: ErrorCode| io::Error::other(format!("topic {name}: {}", code.message()));
    if broker.node.quorum.image().topic(name).is_none() {
        let created = broker.topics.create_automatically(name).await;
        created.map_err(refused)?;
    }
    let id = broker.node.id();
    let place = broker.node.quorum.image().topic(name).and_then(|topic| {
        let index = id.checked_rem(topic.partitions.len() as i32)?;
        Some((index, topic.partitions.get(&index)?.leader?))
    });
    let (index, leader) = place.ok_or_else(|| refused(ErrorCode::LeaderNotAvailable))?;
    let mut batch = BatchBuilder::new(Compression::Lz4);
    let mut record = RecordToWrite {
        timestamp: now_ms(),
        key: Some(id.to_string().into()),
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
    let asking = broker
        .connections
        .call(leader, PRODUCE, &request, PRODUCE_TIMEOUT);
    let answer: m::ProduceResponse = asking.await.map_err(io::Error::other)?;
    let mut partitions = answer.responses.iter().flat_map(|t| &t.partition_responses);
    let first = partitions.next();
    match first.and_then(|p| ErrorCode::from_code(p.error_code)) {
        Some(ErrorCode::None) => Ok(()),
        code => Err(refused(code.unwrap_or(ErrorCode::UnknownServerError))),
    }
}
