//! Reads a mirror and its source as a consumer, and compares their records. One pass covers both
//! isolation levels: `read_committed` also delivers the aborted records, with their list.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use serde::{Deserialize, Serialize};
use strandline_client::{AbortedTransactions, check};
use strandline_metadata::TopicImage;
use strandline_metadata::config::TopicConfig;
use strandline_metadata::link::Mirror;
use strandline_replica::BrokerConnections;
use strandline_types::{BrokerId, Offset, TopicPartition};
use strandline_wire::batch::{Records, TimestampType, split_batches, verify_crc};
use strandline_wire::special_timestamp::{EARLIEST, LATEST};
use strandline_wire::{ApiKey, text};

use crate::comparison::{Comparison, Item, Unmatched};
use crate::slot::lag_limit_ms;
use crate::source::{REQUEST_TIMEOUT, Source, SourceMetadata, describe};
use crate::status::Progress;
use crate::sync::{SourceEnds, mirrors, partitions_of};
use crate::{LinkError, Links};

const CONCURRENT_PARTITIONS: usize = 4;
const FETCH_BYTES: i32 = 1 << 20;
/// The newest version that names topics.
const FETCH_VERSION: i16 = 12;
/// After so many empty responses, no record follows.
const EMPTY_FETCHES: usize = 10;
/// In the error of a forwarded fetch whose response is too large for a request between brokers.
const TOO_LARGE: &str = "bytes exceeds the limit";

/// Sends a fetch of this version to a broker, in the name of the operator.
pub type LocalFetch<'a> = dyn Fn(BrokerId, i16, m::FetchRequest) -> BoxFuture<'a, Result<m::FetchResponse, String>>
    + Send
    + Sync
    + 'a;

#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VerifiedTopic {
    pub topic: String,
    /// The records that both sides have, and that are equal.
    pub equal_records: u64,
    /// The source has these, but the mirror does not, or they are in an open transaction.
    pub uncompared_offsets: i64,
    /// The first difference of each partition, or the reason why it was not compared.
    pub faults: Vec<String>,
}

type Fetch<'a> =
    dyn Fn(m::FetchRequest) -> BoxFuture<'a, Result<m::FetchResponse, String>> + Send + Sync + 'a;

struct Reader<'a> {
    fetch: &'a Fetch<'a>,
    /// For the reader of a mirror. The source's batches tell where an unreadable batch ends.
    source: Option<&'a Fetch<'a>>,
    /// The batches that were too large to be read, in order.
    skipped: Vec<Range<Offset>>,
    partition: &'a TopicPartition,
    offsets: Range<Offset>,
    items: VecDeque<Item>,
    /// The fetched batches cover the offsets below this one.
    covered_end_offset: Offset,
}

struct Verification<'a> {
    source: &'a Source,
    local: &'a LocalFetch<'a>,
    connections: &'a BrokerConnections,
    metadata: SourceMetadata,
    progress: Progress,
    starts: SourceEnds,
    ends: SourceEnds,
    /// By the mirror's own `cleanup.policy`.
    is_compacted: bool,
}

impl Links {
    pub async fn verify(
        &self,
        name: &str,
        only: Option<&str>,
        local: &LocalFetch<'static>,
    ) -> Result<Vec<VerifiedTopic>, LinkError> {
        let source = Source::open(&self.node, &*self.link(name)?)
            .await
            .map_err(LinkError::Invalid)?;
        let image = self.image();
        let mut mirrors = mirrors(&image, name);
        mirrors.retain(|(_, topic)| only.is_none_or(|only| *topic.name == *only));
        mirrors.sort_by_key(|(_, topic)| &topic.name);
        if mirrors.is_empty() {
            return Err(LinkError::Invalid(format!(
                "link {name} has no such mirror"
            )));
        }
        let mut verified = Vec::new();
        for (mirror, topic) in mirrors {
            // In this order, the source's ends cannot be below the mirror's.
            let progress = self.gather_progress(name).await;
            let metadata = source
                .metadata(Some(&[topic.name.to_string()]))
                .await
                .map_err(LinkError::Source)?;
            let config =
                TopicConfig::resolve(image.topic_configs(&topic.name), &self.node.config());
            let verification = Verification {
                is_compacted: config.cleanup_policy.compact,
                starts: source
                    .topic_offsets(&metadata, &[&topic.name], EARLIEST)
                    .await,
                ends: source
                    .topic_offsets(&metadata, &[&topic.name], LATEST)
                    .await,
                source: &source,
                local: &|broker, version, request| local(broker, version, request),
                connections: &self.connections,
                metadata,
                progress,
            };
            verified.push(verification.topic(mirror, topic).await);
        }
        Ok(verified)
    }
}

impl Verification<'_> {
    async fn topic(&self, mirror: &Mirror, topic: &TopicImage) -> VerifiedTopic {
        let mut verified = VerifiedTopic {
            topic: topic.name.to_string(),
            ..VerifiedTopic::default()
        };
        if self
            .metadata
            .topic(&topic.name)
            .is_ok_and(|found| found.partitions.len() > topic.partitions.len())
        {
            verified
                .faults
                .push("the source has more partitions".into());
        }
        let comparisons = partitions_of(topic).map(|name| async move {
            let compared = self.partition(mirror, topic, &name).await;
            (name, compared)
        });
        let mut comparisons =
            stream::iter(comparisons.collect::<Vec<_>>()).buffered(CONCURRENT_PARTITIONS);
        while let Some((name, compared)) = comparisons.next().await {
            let fault = match compared {
                Ok((equal, uncompared, omission)) => {
                    verified.equal_records += equal;
                    verified.uncompared_offsets =
                        verified.uncompared_offsets.saturating_add(uncompared);
                    omission
                }
                Err(fault) => Some(fault),
            };
            let named = fault.map(|fault| format!("{name}: {fault}"));
            verified.faults.extend(named);
        }
        verified
    }

    /// A response that is too large to be forwarded proves that the operator may read the mirror, so
    /// the broker then fetches in its own name. The broker needs its own right to read.
    async fn fetch_mirror(
        &self,
        leader: BrokerId,
        request: m::FetchRequest,
    ) -> Result<m::FetchResponse, String> {
        let too_large = match (self.local)(leader, FETCH_VERSION, request.clone()).await {
            Err(problem) if problem.contains(TOO_LARGE) => problem,
            forwarded => return forwarded,
        };
        let api = (ApiKey::Fetch, FETCH_VERSION);
        let direct = self
            .connections
            .call(leader, api, &request, REQUEST_TIMEOUT);
        let has_records = |response: &m::FetchResponse| {
            let mut partitions = response.responses.iter().flat_map(|t| &t.partitions);
            partitions.any(|data| data.records.as_ref().is_some_and(|all| !all.is_empty()))
        };
        direct.await.ok().filter(has_records).ok_or(too_large)
    }

    /// Returns the numbers of equal records and of uncompared offsets, and the fault about skipped batches.
    async fn partition(
        &self,
        mirror: &Mirror,
        topic: &TopicImage,
        name: &TopicPartition,
    ) -> Result<(u64, i64, Option<String>), String> {
        self.metadata
            .topic(&topic.name)?
            .replaces(mirror)
            .map_or(Ok(()), Err)?;
        let silent = "the source's leader does not respond";
        let theirs = self.metadata.leader(name).ok_or(silent)?.broker;
        let (&start, &end) = self
            .starts
            .get(name)
            .zip(self.ends.get(name))
            .ok_or(silent)?;
        let leader = topic
            .partitions
            .get(&name.partition)
            .and_then(|state| state.leader);
        let (leader, own) = leader
            .zip(self.progress.get(name))
            .ok_or("the mirror has no leader")?;
        let copied_end = if mirror.is_read_only() {
            own.last_stable_offset
        } else {
            let promoted_at = mirror.end_offsets.get(name.partition as usize);
            *promoted_at.ok_or("after a failover, the end of the copy is unknown")?
        };
        if end < copied_end {
            return Err(format!(
                "the source ends at offset {end}, and the mirror at {copied_end}"
            ));
        }
        let offsets = start.max(own.log_start_offset).min(copied_end)..copied_end;
        let fetch_mirror: &Fetch = &move |request| Box::pin(self.fetch_mirror(leader, request));
        let fetch_source: &Fetch = &move |request| {
            Box::pin(async move {
                let channel = self.source.cluster.broker(theirs).await.map_err(describe)?;
                let version = channel.version_of::<m::FetchRequest>().map_err(describe)?;
                channel
                    .call_version(&request, version.min(FETCH_VERSION), REQUEST_TIMEOUT)
                    .await
                    .map_err(describe)
            })
        };
        let mut source_reader = Reader::new(fetch_source, None, name, offsets.clone());
        let mut mirror_reader =
            Reader::new(fetch_mirror, Some(fetch_source), name, offsets.clone());
        let comparison = if self.is_compacted || lag_limit_ms(mirror).is_some() {
            Comparison::of_compacted()
        } else {
            Comparison::new(offsets.start)
        };
        let (equal, mut unmatched) =
            compare(&mut source_reader, &mut mirror_reader, comparison).await?;
        let compared = (copied_end - start.max(offsets.start)).max(0)
            - unmatched.len() as i64
            - mirror_reader.skipped_offsets();
        if !unmatched.is_empty() {
            // A later record of the same key lets one side compact earlier.
            let leaders = self
                .metadata
                .leader(name)
                .map(|leader| (name.clone(), leader));
            let end = *self
                .source
                .offsets(leaders, LATEST)
                .await
                .get(name)
                .ok_or(silent)?;
            source_reader
                .forget_keys(copied_end..end, &mut unmatched)
                .await?;
            mirror_reader
                .forget_keys(copied_end..own.high_watermark, &mut unmatched)
                .await?;
        }
        // A skipped batch may have the last value of any earlier key.
        let skipped_end = mirror_reader.skipped.last().map_or(0, |last| last.end);
        let known = unmatched.values().filter(|offset| **offset >= skipped_end);
        match known.min() {
            Some(offset) => Err(format!(
                "the last value of the key at offset {offset} differs"
            )),
            None => Ok((
                equal,
                end.saturating_sub(start) - compared,
                mirror_reader.omission(leader),
            )),
        }
    }
}

/// Returns the number of equal records, and the keys whose last record is on one side only.
async fn compare<'a>(
    source: &mut Reader<'a>,
    mirror: &mut Reader<'a>,
    mut comparison: Comparison,
) -> Result<(u64, Unmatched), String> {
    loop {
        if source.items.is_empty() || mirror.items.is_empty() {
            let (theirs, own) = tokio::join!(source.fill(), mirror.fill());
            theirs
                .map_err(|problem| format!("the source: {problem}"))
                .and(own)?;
        }
        let fronts = [&source, &mirror].map(|reader| reader.items.front().map(|item| item.offset));
        let Some(offset) = fronts.into_iter().flatten().min() else {
            return comparison.finish(source.covered_end_offset);
        };
        let [theirs, own] = [&mut *source, &mut *mirror]
            .map(|reader| reader.items.pop_front_if(|item| item.offset == offset));
        match theirs {
            Some(item) if own.is_none() && mirror.has_skipped(offset) => comparison.pass(&item),
            theirs => comparison.add(theirs, own)?,
        }
    }
}

impl<'a> Reader<'a> {
    fn new(
        fetch: &'a Fetch<'a>,
        source: Option<&'a Fetch<'a>>,
        partition: &'a TopicPartition,
        offsets: Range<Offset>,
    ) -> Self {
        Self {
            fetch,
            source,
            skipped: Vec::new(),
            partition,
            covered_end_offset: offsets.start,
            offsets,
            items: VecDeque::new(),
        }
    }

    fn has_skipped(&self, offset: Offset) -> bool {
        let position = self.skipped.partition_point(|run| run.end <= offset);
        let run = self.skipped.get(position);
        run.is_some_and(|run| run.contains(&offset))
    }

    fn skipped_offsets(&self) -> i64 {
        self.skipped.iter().map(|run| run.end - run.start).sum()
    }

    fn omission(&self, leader: BrokerId) -> Option<String> {
        Some(format!(
            "{} offset(s) between {} and {} were not compared, because their batches are too large to be forwarded \
             (above 64 MiB), and this broker could not fetch them itself; run the command on broker {leader}",
            self.skipped_offsets(),
            self.skipped.first()?.start,
            self.skipped.last()?.end - 1,
        ))
    }

    /// Passes the batch at the fetch offset. The source has the same batch, or a gap in its place.
    async fn skip(&mut self, source: &Fetch<'a>) -> Result<(), String> {
        let start = self.offsets.start;
        let response = source(self.request()).await?;
        let records = partition_data(response)?.records.unwrap_or_default();
        let mut headers = split_batches(&records).flatten().map(|(_, header)| header);
        let end = match headers.find(|header| header.end_offset() > start) {
            Some(header) if header.base_offset > start => header.base_offset,
            Some(header) => header.end_offset(),
            None => self.offsets.end,
        };
        self.offsets.start = end.min(self.offsets.end);
        self.skipped.push(start..self.offsets.start);
        Ok(())
    }

    fn request(&self) -> m::FetchRequest {
        let partition = FetchPartition::default()
            .with_partition(self.partition.partition)
            .with_fetch_offset(self.offsets.start)
            .with_partition_max_bytes(FETCH_BYTES);
        let topic = FetchTopic::default()
            .with_topic(m::TopicName(text(&*self.partition.topic)))
            .with_partitions(vec![partition]);
        m::FetchRequest::default()
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_max_bytes(FETCH_BYTES)
            .with_isolation_level(1)
            .with_topics(vec![topic])
    }

    async fn forget_keys(
        &mut self,
        offsets: Range<Offset>,
        keys: &mut Unmatched,
    ) -> Result<(), String> {
        self.offsets = offsets;
        while !self.offsets.is_empty() && !keys.is_empty() {
            self.fill().await?;
            for item in self.items.drain(..) {
                keys.remove(&item.key);
            }
        }
        Ok(())
    }

    /// Leaves no item only at the end.
    async fn fill(&mut self) -> Result<(), String> {
        let mut empty_fetches = 0;
        while self.items.is_empty() && !self.offsets.is_empty() && empty_fetches < EMPTY_FETCHES {
            let response = match ((self.fetch)(self.request()).await, self.source) {
                (Err(problem), Some(source)) if problem.contains(TOO_LARGE) => {
                    let skipped = self.skip(source).await;
                    skipped.map_err(|problem| format!("the source: {problem}"))?;
                    continue;
                }
                (response, _) => response?,
            };
            let throttled =
                Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
            tokio::time::sleep(throttled.min(REQUEST_TIMEOUT)).await;
            let data = partition_data(response)?;
            let offsets = self.offsets.clone();
            let decoded = tokio::task::spawn_blocking(move || decode(data, offsets)).await;
            let (items, next) = decoded.map_err(|error| error.to_string())??;
            empty_fetches += usize::from(next == self.offsets.start && throttled.is_zero());
            self.items = items;
            self.offsets.start = next;
            self.covered_end_offset = next.min(self.offsets.end);
        }
        if empty_fetches == EMPTY_FETCHES {
            self.offsets.start = self.offsets.end;
        }
        Ok(())
    }
}

fn partition_data(response: m::FetchResponse) -> Result<PartitionData, String> {
    let mut partitions = response.responses.into_iter().flat_map(|t| t.partitions);
    let data = partitions.next().unwrap_or_default();
    check("Fetch", response.error_code.max(data.error_code), None).map_err(describe)?;
    Ok(data)
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Also returns the next fetch offset. Blocks.
fn decode(data: PartitionData, offsets: Range<Offset>) -> Result<(VecDeque<Item>, Offset), String> {
    let mut aborted = AbortedTransactions::default();
    aborted.learn(&data.aborted_transactions.unwrap_or_default());
    let bytes = data.records.unwrap_or_default();
    let mut items = VecDeque::new();
    let mut next = offsets.start;
    for found in split_batches(&bytes) {
        let corrupt = |error: &dyn std::fmt::Display| {
            format!("the batch at offset {next} is corrupt: {error}")
        };
        let (at, header) = found.map_err(|e| corrupt(&e))?;
        let batch = bytes.get(at..at + header.size()).unwrap_or_default();
        verify_crc(&header, batch).map_err(|e| corrupt(&e))?;
        let open = || Records::new(header, batch).map_err(|e| corrupt(&e));
        let mut records = open()?;
        let is_visible = !aborted.hides(&header, &mut records) && !header.is_control();
        if header.is_control() {
            records = open()?;
        }
        let append_time = (header.timestamp_type() == TimestampType::LogAppendTime)
            .then_some(header.max_timestamp);
        while let Some(record) = records.next_view().map_err(|e| corrupt(&e))? {
            let headers: Vec<_> = record.headers().collect();
            items.extend(offsets.contains(&record.offset).then(|| Item {
                offset: record.offset,
                key: record.key.map(hash),
                content: hash((
                    append_time.unwrap_or(record.timestamp),
                    record.value,
                    headers,
                )),
                is_visible,
                is_tombstone: record.value.is_none(),
            }));
        }
        next = next.max(header.end_offset());
    }
    Ok((items, next))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_response::FetchableTopicResponse;
    use strandline_replica::peer::PeerError;
    use strandline_wire::batch::{BatchBuilder, RecordToWrite};
    use strandline_wire::compression::Compression;

    use super::*;

    /// Each batch has two records.
    fn respond(request: &m::FetchRequest, is_mirror: bool) -> Result<m::FetchResponse, String> {
        let base_offset = request.topics[0].partitions[0].fetch_offset / 2 * 2;
        if is_mirror && base_offset == 2 {
            return Err(PeerError::TooLarge(2, 1).to_string());
        }
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&RecordToWrite::default());
        builder.push(&RecordToWrite::default());
        let mut batch = builder.build().to_vec();
        batch[..8].copy_from_slice(&base_offset.to_be_bytes());
        let data = PartitionData::default().with_records(Some(batch.into()));
        let topic = FetchableTopicResponse::default().with_partitions(vec![data]);
        Ok(m::FetchResponse::default().with_responses(vec![topic]))
    }

    #[tokio::test]
    async fn an_unreadable_large_batch_is_named_and_the_rest_is_compared() {
        let name = TopicPartition::new("t", 0);
        let theirs: &Fetch = &|request| Box::pin(async move { respond(&request, false) });
        let own: &Fetch = &|request| Box::pin(async move { respond(&request, true) });
        let mut source = Reader::new(theirs, None, &name, 0..8);
        let mut mirror = Reader::new(own, Some(theirs), &name, 0..8);
        let compared = compare(&mut source, &mut mirror, Comparison::new(0)).await;
        assert_eq!(compared, Ok((6, Unmatched::new())));
        let omission = mirror.omission(BrokerId(7)).unwrap();
        assert!(omission.starts_with("2 offset(s) between 2 and 3 were not compared"));
    }
}
