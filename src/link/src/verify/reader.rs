//! Reads a range of one side's records as hashes, and walks through both sides in step.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_client::{AbortedTransactions, check};
use strandline_types::{BrokerId, Offset, TopicPartition};
use strandline_wire::batch::{Records, TimestampType, split_batches, verify_crc};
use strandline_wire::{ErrorCode, text};

use crate::comparison::{Comparison, Item, Unmatched};
use crate::round::MAX_THROTTLE;
use crate::source::describe;

const FETCH_BYTES: i32 = 1 << 20;
/// After so many empty responses, no record follows.
const EMPTY_FETCHES: usize = 10;
/// Kafka never sends a batch that is larger than its quota allows in a whole window.
const THROTTLED_TIMEOUT: Duration = Duration::from_secs(120);
/// In the error of a forwarded fetch whose response is too large for a request between brokers.
pub(super) const TOO_LARGE: &str = "bytes exceeds the limit";

pub(super) type Fetch<'a> =
    dyn Fn(m::FetchRequest) -> BoxFuture<'a, Result<m::FetchResponse, String>> + Send + Sync + 'a;

pub(super) struct Reader<'a> {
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
    /// The fetch offset is out of range.
    is_rejected: bool,
}

#[derive(Debug, PartialEq)]
pub(super) struct Pass {
    pub equal_records: u64,
    /// The keys whose last record is on one side only.
    pub unmatched: Unmatched,
    /// Retention has overtaken the comparison at this offset.
    pub expired_at: Option<Offset>,
}

/// Adds the offsets that it passes to `read_offsets`.
pub(super) async fn compare<'a>(
    source: &mut Reader<'a>,
    mirror: &mut Reader<'a>,
    mut comparison: Comparison,
    read_offsets: &AtomicI64,
) -> Result<Pass, String> {
    let mut next = source.offsets.start;
    loop {
        if source.items.is_empty() || mirror.items.is_empty() {
            let before = source.covered_end_offset;
            let (theirs, own) = tokio::join!(source.fill(), mirror.fill());
            theirs
                .map_err(|problem| format!("the source: {problem}"))
                .and(own)?;
            read_offsets.fetch_add(source.covered_end_offset - before, Ordering::Relaxed);
        }
        let expired_at = (source.is_rejected || mirror.is_rejected).then_some(next);
        let fronts = [&source, &mirror].map(|reader| reader.items.front().map(|item| item.offset));
        let Some(offset) = fronts
            .into_iter()
            .flatten()
            .min()
            .filter(|_| expired_at.is_none())
        else {
            let end_offset = expired_at.unwrap_or(source.covered_end_offset);
            let (equal_records, unmatched) = comparison.finish(end_offset)?;
            return Ok(Pass {
                equal_records,
                unmatched,
                expired_at,
            });
        };
        next = offset + 1;
        let [theirs, own] = [&mut *source, &mut *mirror]
            .map(|reader| reader.items.pop_front_if(|item| item.offset == offset));
        match theirs {
            Some(item) if own.is_none() && mirror.has_skipped(offset) => comparison.pass(&item),
            theirs => comparison.add(theirs, own)?,
        }
    }
}

impl<'a> Reader<'a> {
    pub fn new(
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
            is_rejected: false,
        }
    }

    fn has_skipped(&self, offset: Offset) -> bool {
        let position = self.skipped.partition_point(|run| run.end <= offset);
        let run = self.skipped.get(position);
        run.is_some_and(|run| run.contains(&offset))
    }

    pub fn skipped_end(&self) -> Offset {
        self.skipped.last().map_or(0, |last| last.end)
    }

    pub fn skipped_offsets(&self) -> i64 {
        self.skipped.iter().map(|run| run.end - run.start).sum()
    }

    pub fn omission(&self, leader: BrokerId) -> Option<String> {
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

    pub async fn forget_keys(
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
        let mut progressed = Instant::now();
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
            tokio::time::sleep(throttled.min(MAX_THROTTLE)).await;
            let mut partitions = response.responses.iter().flat_map(|t| &t.partitions);
            if partitions.any(|data| data.error_code == ErrorCode::OffsetOutOfRange.code()) {
                self.is_rejected = true;
                self.offsets.start = self.offsets.end;
                break;
            }
            let data = partition_data(response)?;
            let offsets = self.offsets.clone();
            let decoded = tokio::task::spawn_blocking(move || decode(data, offsets)).await;
            let (items, next) = decoded.map_err(|error| error.to_string())??;
            empty_fetches += usize::from(next == self.offsets.start && throttled.is_zero());
            if next != self.offsets.start {
                progressed = Instant::now();
            } else if progressed.elapsed()
                > THROTTLED_TIMEOUT.saturating_add(throttled.saturating_mul(2))
            {
                return Err(format!("a quota lets no batch through at offset {next}"));
            }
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
        let compared = compare(
            &mut source,
            &mut mirror,
            Comparison::new(0),
            &AtomicI64::new(0),
        )
        .await;
        let compared = compared.unwrap();
        assert_eq!((compared.equal_records, compared.unmatched.len()), (6, 0));
        let omission = mirror.omission(BrokerId(7)).unwrap();
        assert!(omission.starts_with("2 offset(s) between 2 and 3 were not compared"));
    }
}
