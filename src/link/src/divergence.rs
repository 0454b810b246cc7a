//! Finds the offset from which a diverged partition of a mirror must be copied again (ADR 82).
//!
//! A binary search finds the end of the last batch that both sides have. The copy begins lower where
//! the diverged records may have changed earlier ones:
//!
//! | mirror | effect of the diverged records | start of the copy |
//! |---|---|---|
//! | compacted | The log cleaner of any replica may have removed the values that they replace. | the start of the source |
//! | tiered or compacted | Remote segments and the log cleaner rely on how each transaction has ended. | the start of the transactions that the source has not committed, or that the mirror has aborted |
//!
//! Consumers of a compacted mirror keep their offsets if every replica has the diverged records in
//! its active segment, which is never cleaned, and the leader has copied them from the source itself.
//! Otherwise they may have missed a value, and go back.
//!
//! The mirror keeps the batches that the source has expired, although nothing can prove them equal.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use strandline_client::{Channel, check};
use strandline_log::decode_transaction_index;
use strandline_replica::partition::Partition;
use strandline_replica::peer::PeerRequest;
use strandline_types::{BrokerId, LeaderEpoch, Offset, TopicId, TopicIdPartition, TopicPartition};
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, split_batches, verify_crc};
use strandline_wire::special_timestamp::{EARLIEST, LATEST};
use strandline_wire::text;

use crate::copier::{Rules, is_placeholder, is_same, rewrite};
use crate::slot::lag_limit_ms;
use crate::source::{REQUEST_TIMEOUT, Source, SourceLeader, describe};
use crate::{LinkError, Links};

/// A response has at least one whole batch.
const FETCH_BYTES: i32 = 64 << 10;
/// The newest version that names topics.
const FETCH_VERSION: i16 = 12;
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
/// A source with a quota sends empty responses.
const MAX_EMPTY_FETCHES: usize = 10;
/// The batches of a compacted source that one step of the search tries, if the mirror lacks them.
const MAX_REMOVED_BATCHES: usize = 16;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(300);

/// For the leader of a mirror's partition: its log, and the first batch that ends after an offset.
#[derive(Encode, Decode)]
#[doc(hidden)]
pub struct MirrorBatchRequest {
    #[n(0)]
    topic: String,
    #[n(1)]
    topic_id: TopicId,
    #[n(2)]
    partition: i32,
    #[n(3)]
    offset: Option<Offset>,
    /// A follower responds too.
    #[n(4)]
    is_for_any_replica: bool,
}

#[derive(Encode, Decode)]
#[doc(hidden)]
pub struct MirrorLog {
    #[n(0)]
    log_start_offset: Offset,
    #[n(1)]
    log_end_offset: Offset,
    /// Now or earlier.
    #[n(2)]
    is_compacted: bool,
    /// Empty if the log has no such batch.
    #[n(3)]
    header: ByteVec,
    /// The lowest start of the aborted transactions that are open behind the offset.
    #[n(4)]
    first_aborted_offset: Option<Offset>,
    #[n(5)]
    active_base_offset: Offset,
}

#[derive(Default)]
struct MirrorRead {
    batches: Vec<Bytes>,
    /// From the first record to the marker, for at least the aborted transactions at the offset.
    aborted: Vec<Range<Offset>>,
}

/// `None` if the list of a remote segment is corrupt.
fn aborted_offsets(list: &[u8]) -> Option<Vec<Range<Offset>>> {
    let aborted = decode_transaction_index(list)?.into_iter();
    Some(
        aborted
            .map(|one| one.first_offset..one.last_offset)
            .collect(),
    )
}

impl PeerRequest for MirrorBatchRequest {
    const KIND: u16 = 15;
    type Response = MirrorLog;
}

impl MirrorBatchRequest {
    #[doc(hidden)]
    pub async fn serve(self, links: &Links) -> Result<MirrorLog, LinkError> {
        let is_wanted = |one: &Partition| {
            (one.topic_id, one.topic_partition.partition) == (self.topic_id, self.partition)
        };
        let mut replicas = links.partitions.of_topic(&self.topic).into_iter();
        let partition =
            replicas.find(|one| is_wanted(one) && (self.is_for_any_replica || one.is_leader()));
        let partition = partition.ok_or_else(|| invalid("the broker does not lead it yet"))?;
        let view = partition.view();
        let offsets = view.log_start_offset..view.log_end_offset;
        let read = match self.offset.filter(|offset| offsets.contains(offset)) {
            Some(offset) => links.read_mirror(&partition, offset).await?,
            None => MirrorRead::default(),
        };
        let is_open = |one: &Range<Offset>| self.offset.is_some_and(|at| one.contains(&at));
        let aborted = read.aborted.into_iter().filter(is_open);
        let header = read.batches.iter().flatten().take(BATCH_HEADER_BYTES);
        Ok(MirrorLog {
            log_start_offset: offsets.start,
            log_end_offset: offsets.end,
            is_compacted: partition.is_or_was_compacted(),
            header: header.copied().collect::<Vec<_>>().into(),
            first_aborted_offset: aborted.map(|one| one.start).min(),
            active_base_offset: view.segments.last().map_or(0, |active| active.base_offset),
        })
    }
}

impl Links {
    /// The offsets that must be copied again although their records are equal. They begin at a batch
    /// boundary of the mirror. They end at or below the first offset at which the source still has
    /// other records, or none. Changes nothing.
    pub(crate) async fn divergence(
        &self,
        source: &Source,
        partition: &TopicPartition,
    ) -> Result<Range<Offset>, LinkError> {
        let search = async { Search::open(self, source, partition).await?.run().await };
        let found = tokio::time::timeout(SEARCH_TIMEOUT, search).await;
        found.map_err(|_| LinkError::Source(format!("the comparison of {partition} timed out")))?
    }

    /// Begins with the first batch that ends after `offset`, in either tier.
    async fn read_mirror(
        &self,
        partition: &Partition,
        offset: Offset,
    ) -> Result<MirrorRead, LinkError> {
        let view = partition.view();
        if offset < view.local_log_start_offset {
            let tier = self.tier.as_ref();
            let tier = tier.ok_or_else(|| invalid("tiered storage is off"))?;
            let image = self.image();
            let read = tier.read(&image, partition.id(), view.epochs.entries(), offset, 1);
            if let Some(records) = read.await.map_err(invalid)? {
                let aborted = aborted_offsets(&records.aborted_transactions)
                    .ok_or_else(|| invalid("a list of aborted transactions is corrupt"))?;
                return Ok(MirrorRead {
                    batches: records.slices,
                    aborted,
                });
            }
        }
        let offset = offset.max(view.local_log_start_offset);
        let slice = partition.slice(&view, offset, 1, view.log_end_offset).await;
        let batches = match slice.map_err(invalid)? {
            Some(slice) => vec![partition.read_batches(slice).await.map_err(invalid)?],
            None => Vec::new(),
        };
        let listing =
            partition.on_read_thread(move || view.aborted_transactions(offset, offset + 1));
        let listed = listing.await.map_err(invalid)?.map_err(invalid)?;
        let aborted = listed.iter().map(|one| one.first_offset..one.last_offset);
        Ok(MirrorRead {
            batches,
            aborted: aborted.collect(),
        })
    }
}

fn invalid(reason: impl std::fmt::Display) -> LinkError {
    LinkError::Invalid(reason.to_string())
}

/// The comparison of one partition.
struct Search<'a> {
    links: &'a Links,
    name: &'a TopicPartition,
    topic_id: TopicId,
    leader: BrokerId,
    is_tiered: bool,
    rules: Rules,
    channel: Channel,
    source_leader: SourceLeader,
    source_offsets: Range<Offset>,
}

impl<'a> Search<'a> {
    async fn open(
        links: &'a Links,
        source: &Source,
        name: &'a TopicPartition,
    ) -> Result<Self, LinkError> {
        let image = links.image();
        let topic = image.topic(&name.topic);
        let mirror = topic.and_then(|topic| image.links().mirror(topic.id));
        let mirror = mirror.ok_or_else(|| invalid(format!("{} is no mirror", name.topic)))?;
        let leader = topic.and_then(|topic| topic.partitions.get(&name.partition)?.leader);
        let leader = leader.ok_or_else(|| invalid(format!("{name} has no leader")))?;
        let metadata = source.metadata(Some(&[name.topic.to_string()])).await;
        let metadata = metadata.map_err(LinkError::Source)?;
        let found = metadata.topic(&name.topic).map_err(LinkError::Source)?;
        if let Some(reason) = found.replaces(mirror) {
            return Err(LinkError::Invalid(reason));
        }
        let silent = || LinkError::Source(format!("the leader of {name} does not respond"));
        let source_leader = metadata.leader(name).ok_or_else(silent)?;
        let channel = source.connect(source_leader.broker).await;
        let channel = channel.map_err(LinkError::Source)?;
        let wanted = [(name.clone(), source_leader)];
        let starts = source.offsets(wanted.clone(), EARLIEST).await;
        let ends = source.offsets(wanted, LATEST).await;
        let (start, end) = starts.get(name).zip(ends.get(name)).ok_or_else(silent)?;
        Ok(Self {
            links,
            name,
            topic_id: mirror.topic_id,
            leader,
            is_tiered: image.is_tiered(mirror.topic_id),
            rules: Rules {
                leader_epoch: LeaderEpoch(0),
                producer_mask: mirror.producer_mask,
                is_compacted: lag_limit_ms(mirror).is_some(),
                is_outdated: false,
                now_ms: 0,
            },
            channel,
            source_leader,
            source_offsets: *start..*end,
        })
    }

    async fn run(mut self) -> Result<Range<Offset>, LinkError> {
        let own = self.mirror_log(None).await?;
        self.rules.is_compacted |= own.is_compacted;
        let end = own.log_end_offset.min(self.source_offsets.end);
        if end < own.log_start_offset {
            return Err(invalid(format!(
                "the source of {} ends at offset {end}, and the mirror begins at {}; delete the mirror for a new copy",
                self.name, own.log_start_offset
            )));
        }
        let start = self.source_offsets.start.max(own.log_start_offset).min(end);
        let lowest = self.lowest_offset(start..end, own.log_start_offset).await?;
        if lowest < start {
            return Ok(lowest..lowest);
        }
        let mut offset = self.end_of_equal_batches(lowest..end).await?;
        if (self.is_tiered || own.is_compacted) && offset > lowest {
            offset = self.stable_offset(lowest..offset).await?;
            offset = self.start_of_aborted(lowest..offset).await?;
        }
        Ok(if !own.is_compacted {
            offset..offset
        } else if self.may_have_cleaned_from(offset).await? {
            lowest..lowest
        } else {
            lowest..offset
        })
    }

    /// Whether a record from `offset` on is in a sealed segment. A replica that is down may have one.
    /// So may an earlier leader, whose cleaned segments a new replica has joined into one.
    async fn may_have_cleaned_from(&self, offset: Offset) -> Result<bool, LinkError> {
        let first = self.mirror_batch(offset).await?;
        let image = self.links.image();
        let id = TopicIdPartition {
            topic_id: self.topic_id,
            partition: self.name.partition,
        };
        let remote = image.remote_state(id);
        let Some(state) = image.partition(id) else {
            return Ok(true);
        };
        let request = MirrorBatchRequest {
            is_for_any_replica: true,
            ..self.request(None)
        };
        let connections = &self.links.connections;
        let ask = |replica: &BrokerId| connections.request(*replica, &request, REQUEST_TIMEOUT);
        let logs = futures::future::join_all(state.replicas.iter().map(ask)).await;
        let is_unsealed = |log: &MirrorLog| log.active_base_offset <= offset;
        let is_inherited =
            |batch: BatchHeader| batch.partition_leader_epoch != state.leader_epoch.0;
        Ok(first.is_some_and(is_inherited)
            || remote.is_some_and(|remote| remote.highest_remote_offset() >= offset)
            || !logs.iter().all(|log| log.as_ref().is_ok_and(is_unsealed)))
    }

    /// The first boundary from which a truncation deletes no batch that the source has only
    /// expired. A batch may contain the start of either log.
    async fn lowest_offset(
        &self,
        common: Range<Offset>,
        log_start_offset: Offset,
    ) -> Result<Offset, LinkError> {
        let mut offset = common.start;
        let first = self.source_batch(common.clone()).await?;
        if let Some(theirs) = first
            && theirs.base_offset < offset
        {
            if self.has_equal(&theirs, offset).await? {
                return Ok(theirs.end_offset());
            }
            offset = theirs.base_offset.max(log_start_offset);
        }
        let own = self.mirror_batch(offset).await?;
        let source_offset = first.map_or(common.end, |theirs| theirs.base_offset);
        Ok(match own.filter(|own| own.base_offset < offset) {
            // The source has compacted the rest of this batch.
            Some(own) if own.end_offset() <= source_offset => own.end_offset(),
            Some(own) => own.base_offset,
            None => offset,
        })
    }

    /// The start of `offsets` if no batch is equal. As in the copier, an equal batch vouches for
    /// all earlier ones.
    async fn end_of_equal_batches(&self, mut offsets: Range<Offset>) -> Result<Offset, LinkError> {
        // The steps first double from the end, where compaction has removed the fewest batches.
        let mut step: Offset = 1;
        while !offsets.is_empty() {
            let middle = offsets.start + (offsets.end - offsets.start) / 2;
            let probe = middle.max(offsets.end.saturating_sub(step));
            step = step.saturating_mul(2);
            match self.equal_batch(probe..offsets.end).await? {
                Some(theirs) => offsets.start = theirs.end_offset(),
                None => offsets.end = probe,
            }
        }
        Ok(offsets.start)
    }

    /// The source's first batch with one of these offsets that the mirror has not compacted, if the
    /// mirror has an equal one.
    async fn equal_batch(
        &self,
        mut offsets: Range<Offset>,
    ) -> Result<Option<BatchHeader>, LinkError> {
        for _ in 0..MAX_REMOVED_BATCHES {
            let Some(theirs) = self.source_batch(offsets.clone()).await? else {
                break;
            };
            let from = theirs.base_offset.max(offsets.start);
            let Some(own) = self.mirror_batch(from).await? else {
                break;
            };
            if self.is_equal(&own, &theirs) {
                return Ok(Some(theirs));
            } else if !self.rules.is_compacted {
                break;
            } else if is_placeholder(&own) {
                offsets.start = own.end_offset().max(theirs.end_offset());
            } else if own.base_offset >= theirs.end_offset() {
                offsets.start = own.base_offset;
            } else {
                break;
            }
        }
        Ok(None)
    }

    /// The first offset of the transactions that reach the end of `offsets`, and that the source
    /// has aborted or not ended. The mirror's remote segments may have them as committed.
    async fn stable_offset(&self, offsets: Range<Offset>) -> Result<Offset, LinkError> {
        let mut offset = offsets.end;
        for _ in 0..MAX_EMPTY_FETCHES {
            let data = self.fetch(offset - 1, READ_COMMITTED).await?;
            if (0..offset).contains(&data.last_stable_offset) {
                offset = data.last_stable_offset;
                if offset <= offsets.start {
                    return Ok(offsets.start);
                }
            } else if data.records.is_some_and(|records| !records.is_empty()) {
                let aborted = data.aborted_transactions.into_iter().flatten();
                let first = aborted
                    .map(|one| one.first_offset)
                    .fold(offset, Offset::min);
                return Ok(first.max(offsets.start));
            }
        }
        Err(self.no_batch(offset - 1))
    }

    /// The highest offset up to the end of `offsets` that is inside no transaction that the mirror
    /// has aborted. Its remote segments would hide the records even if the source commits them.
    async fn start_of_aborted(&self, mut offsets: Range<Offset>) -> Result<Offset, LinkError> {
        while !offsets.is_empty() {
            let own = self.mirror_log(Some(offsets.end - 1)).await?;
            match own.first_aborted_offset {
                Some(first) if first < offsets.end => offsets.end = first,
                _ => return Ok(offsets.end),
            }
        }
        Ok(offsets.start)
    }

    /// Whether the mirror has a batch of the source. Reads no offset below `from`.
    async fn has_equal(&self, theirs: &BatchHeader, from: Offset) -> Result<bool, LinkError> {
        let own = self.mirror_batch(theirs.base_offset.max(from)).await?;
        Ok(own.is_some_and(|own| self.is_equal(&own, theirs)))
    }

    fn is_equal(&self, own: &BatchHeader, theirs: &BatchHeader) -> bool {
        // The copier accepts any cleaned batch with these offsets, which proves too little.
        let has_proof = own.crc == theirs.crc
            || own.has_producer_id()
            || own.max_timestamp == theirs.max_timestamp;
        has_proof && !is_placeholder(own) && is_same(own, theirs, self.rules)
    }

    fn request(&self, offset: Option<Offset>) -> MirrorBatchRequest {
        MirrorBatchRequest {
            topic: self.name.topic.to_string(),
            topic_id: self.topic_id,
            partition: self.name.partition,
            offset,
            is_for_any_replica: false,
        }
    }

    async fn mirror_log(&self, offset: Option<Offset>) -> Result<MirrorLog, LinkError> {
        let request = self.request(offset);
        let connections = &self.links.connections;
        let response = connections.request(self.leader, &request, REQUEST_TIMEOUT);
        let unreadable = |error| invalid(format!("{} cannot be read: {error}", self.name));
        response.await.map_err(unreadable)
    }

    async fn mirror_batch(&self, offset: Offset) -> Result<Option<BatchHeader>, LinkError> {
        let header = self.mirror_log(Some(offset)).await?.header;
        let decoded = (!header.is_empty()).then(|| BatchHeader::decode(&header));
        decoded.transpose().map_err(invalid)
    }

    /// The source's first batch with one of these offsets that is no placeholder, as the mirror
    /// would store it.
    async fn source_batch(
        &self,
        mut offsets: Range<Offset>,
    ) -> Result<Option<BatchHeader>, LinkError> {
        let mut empty_fetches = 0;
        while !offsets.is_empty() {
            let asked = offsets.start;
            let corrupt = |error: &dyn std::fmt::Display| {
                let name = self.name;
                LinkError::Source(format!("{name} is corrupt after offset {asked}: {error}"))
            };
            let data = self.fetch(asked, READ_UNCOMMITTED).await?;
            let records = data.records.unwrap_or_default();
            for found in split_batches(&records) {
                let (at, header) = found.map_err(|error| corrupt(&error))?;
                let batch = records.get(at..at + header.size()).unwrap_or_default();
                verify_crc(&header, batch).map_err(|error| corrupt(&error))?;
                if header.base_offset >= offsets.end {
                    return Ok(None);
                } else if header.end_offset() > offsets.start && !is_placeholder(&header) {
                    return Ok(Some(rewrite(header, batch, self.rules, &mut Vec::new())));
                }
                offsets.start = offsets.start.max(header.end_offset());
            }
            empty_fetches += usize::from(offsets.start == asked);
            if empty_fetches == MAX_EMPTY_FETCHES {
                return Err(self.no_batch(asked));
            }
        }
        Ok(None)
    }

    fn no_batch(&self, offset: Offset) -> LinkError {
        LinkError::Source(format!("{} sends no batch at offset {offset}", self.name))
    }

    /// Names the leader epoch, so that all responses are of one history.
    async fn fetch(&self, offset: Offset, isolation_level: i8) -> Result<PartitionData, LinkError> {
        let failed = |error| LinkError::Source(describe(error));
        let partition = FetchPartition::default()
            .with_partition(self.name.partition)
            .with_current_leader_epoch(self.source_leader.epoch)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(FETCH_BYTES);
        let topic = FetchTopic::default()
            .with_topic(m::TopicName(text(&*self.name.topic)))
            .with_partitions(vec![partition]);
        let request = m::FetchRequest::default()
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_max_bytes(FETCH_BYTES)
            .with_isolation_level(isolation_level)
            .with_topics(vec![topic]);
        let channel = &self.channel;
        let version = channel.version_of::<m::FetchRequest>().map_err(failed)?;
        let call = channel.call_version(&request, version.min(FETCH_VERSION), REQUEST_TIMEOUT);
        let response = call.await.map_err(failed)?;
        let throttled = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
        tokio::time::sleep(throttled.min(REQUEST_TIMEOUT)).await;
        let mut partitions = response.responses.into_iter().flat_map(|t| t.partitions);
        let data = partitions.next().unwrap_or_default();
        for code in [response.error_code, data.error_code] {
            check("Fetch", code, None).map_err(failed)?;
        }
        Ok(data)
    }
}
