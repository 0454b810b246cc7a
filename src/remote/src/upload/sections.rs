//! The sections of a side object beside the checksums, derived from the batches of the segment: indexes, lineage,
//! producers, and the keys and transactions of a compacted topic.
//!
//! A local index or snapshot may be missing, empty or of another history, and a copy would keep that fault for good. So
//! the indexes are built anew, by the same rule as in `log::segment`. The lineage and the snapshot also describe
//! records below the segment; they are taken as they are where the batches do not contradict them.
//!
//! Compaction leaves gaps: the first batch of an epoch may be gone, and the last one of a producer.

use strandline_log::{AbortedTransaction, ProducerState};
use strandline_tiering::side::{SegmentKeys, SegmentTransactions};
use strandline_tiering::upload::Walked;
use strandline_types::{EpochStart, LeaderEpoch, NO_TIMESTAMP, Offset, TimestampMs, TopicId};
use strandline_wire::batch::{BatchHeader, EndTransactionMarker, RecordError, Records};

/// The facts that the log's files claim about a segment, beside the batches.
#[derive(Clone, Debug, Default)]
pub struct Claimed {
    pub base_offset: Offset,
    /// Exclusive.
    pub end_offset: Offset,
    /// `index.interval.bytes`
    pub index_interval_bytes: u64,
    /// The lineage up to the segment's end.
    pub lineage: Vec<EpochStart>,
    /// The producer snapshots at the segment's start and end; `None` if the file is missing or
    /// corrupt.
    pub producers_before: Option<ProducerState>,
    pub producers_after: Option<ProducerState>,
    /// `None` for a topic that is not compacted.
    pub compacted: Option<Compacted>,
}

/// The facts that the key section of a compacted topic needs.
#[derive(Clone, Debug)]
pub struct Compacted {
    pub topic_id: TopicId,
    /// The aborted transactions with records in the segment. Their records replace no others, and get no entry.
    pub aborted: Vec<AbortedTransaction>,
}

impl Compacted {
    fn is_aborted(&self, header: &BatchHeader) -> bool {
        header.is_transactional()
            && self.aborted.iter().any(|transaction| {
                let offsets = transaction.first_offset..transaction.last_offset;
                transaction.producer_id == header.producer_id
                    && offsets.contains(&header.base_offset)
            })
    }
}

/// Gathers the sections batch by batch.
#[derive(Debug)]
pub struct Sections {
    claimed: Claimed,
    log_bytes: u64,
    bytes_since_entry: u64,
    offset_index: Vec<u8>,
    time_index: Vec<u8>,
    last_time_entry: Option<TimestampMs>,
    max_timestamp: (TimestampMs, Offset),
    epochs: Vec<EpochStart>,
    /// A batch has another epoch than the claimed lineage says.
    has_other_epochs: bool,
    keys: Option<SegmentKeys>,
    transactions: Option<SegmentTransactions>,
    /// Producers of this segment's batches alone, and together with the producers before the segment.
    written: ProducerState,
    replayed: ProducerState,
}

impl Sections {
    pub fn new(mut claimed: Claimed) -> Self {
        let replayed = claimed.producers_before.take().unwrap_or_default();
        let keys = claimed.compacted.as_ref();
        let keys = keys.map(|of| SegmentKeys::new(of.topic_id, claimed.base_offset));
        Self {
            max_timestamp: (NO_TIMESTAMP, claimed.base_offset),
            claimed,
            log_bytes: 0,
            bytes_since_entry: 0,
            offset_index: Vec::new(),
            time_index: Vec::new(),
            last_time_entry: None,
            epochs: Vec::new(),
            has_other_epochs: false,
            transactions: keys.is_some().then(SegmentTransactions::default),
            keys,
            written: ProducerState::default(),
            replayed,
        }
    }

    /// Notes the batch at `position`, which was checked.
    pub fn note(
        &mut self,
        header: &BatchHeader,
        marker: Option<&EndTransactionMarker>,
        position: u64,
    ) {
        if header.newest_timestamp() > self.max_timestamp.0 {
            self.max_timestamp = (header.newest_timestamp(), header.last_offset());
        }
        if self.bytes_since_entry > self.claimed.index_interval_bytes {
            let relative = self.relative(header.last_offset()).to_be_bytes();
            if let Ok(position) = u32::try_from(position) {
                self.offset_index.extend(relative);
                self.offset_index.extend(position.to_be_bytes());
            }
            self.push_time_entry();
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += header.size() as u64;
        self.log_bytes += header.size() as u64;
        let epoch = LeaderEpoch(header.partition_leader_epoch);
        if self.epochs.last().is_none_or(|last| last.epoch != epoch) {
            self.epochs.push(EpochStart {
                epoch,
                start_offset: header.base_offset,
            });
        }
        let known = |offset| EpochStart::epoch_at(&self.claimed.lineage, offset);
        let ends = [header.base_offset, header.last_offset()];
        self.has_other_epochs |= ends
            .into_iter()
            .any(|offset| known(offset).is_some_and(|known| known != epoch));
        if let Some(transactions) = &mut self.transactions {
            let id = header.producer_id;
            let last_offset = header.last_offset();
            if marker.is_some() {
                transactions.note_marker(id, last_offset, header.delete_horizon_ms());
            } else if header.is_transactional() && header.record_count > 0 {
                transactions.note_data(id, header.base_offset, last_offset);
            }
        }
        self.written.update(header, marker);
        self.replayed.update(header, marker);
    }

    /// Notes the keys of a batch, if the topic is compacted. Where records cannot be read, the segment gets no key section; its
    /// bytes are copied as they are.
    pub fn note_keys(&mut self, header: &BatchHeader, batch: &[u8]) {
        let Some(compacted) = &self.claimed.compacted else {
            return;
        };
        if header.is_control() || header.record_count == 0 || compacted.is_aborted(header) {
            return;
        }
        if let Some(keys) = &mut self.keys
            && read_keys(keys, header, batch).is_err()
        {
            self.keys = None;
        }
    }

    fn relative(&self, offset: Offset) -> u32 {
        u32::try_from(offset.saturating_sub(self.claimed.base_offset)).unwrap_or(u32::MAX)
    }

    fn push_time_entry(&mut self) {
        let (timestamp, offset) = self.max_timestamp;
        let is_news = self.last_time_entry.is_none_or(|last| timestamp > last);
        if timestamp != NO_TIMESTAMP && is_news {
            self.time_index.extend(timestamp.to_be_bytes());
            let relative = self.relative(offset).to_be_bytes();
            self.time_index.extend(relative);
            self.last_time_entry = Some(timestamp);
        }
    }

    pub fn finish(&mut self) -> Walked {
        // A roll writes the last time entry, too.
        self.push_time_entry();
        let claimed = std::mem::take(&mut self.claimed);
        let extended =
            extended_lineage(&claimed.lineage, &self.epochs).filter(|_| !self.has_other_epochs);
        let lineage = extended.unwrap_or_else(|| corrected_lineage(&claimed, &self.epochs));
        let mut text = format!("0\n{}\n", lineage.len());
        for entry in &lineage {
            text.push_str(&format!("{} {}\n", entry.epoch, entry.start_offset));
        }
        let is_compacted = claimed.compacted.is_some();
        let fits = |state: &ProducerState| is_compacted || state.ends_like(&self.written);
        let producers = claimed.producers_after.filter(fits);
        let producers = producers.unwrap_or_else(|| std::mem::take(&mut self.replayed));
        let within = lineage
            .iter()
            .rposition(|e| e.start_offset <= claimed.base_offset);
        let own_epochs = lineage.get(within.unwrap_or(0)..).unwrap_or_default();
        let transactions = self.transactions.take();
        Walked {
            offset_index: std::mem::take(&mut self.offset_index),
            time_index: std::mem::take(&mut self.time_index),
            producer_snapshot: producers.encode_for_segment(self.log_bytes).to_vec(),
            leader_epochs: text,
            segment_leader_epochs: own_epochs.to_vec(),
            max_timestamp_ms: self.max_timestamp.0,
            keys: self.keys.take().and_then(SegmentKeys::finish),
            transactions: transactions.and_then(SegmentTransactions::finish),
        }
    }
}

fn read_keys(
    keys: &mut SegmentKeys,
    header: &BatchHeader,
    batch: &[u8],
) -> Result<(), RecordError> {
    let mut records = Records::new(*header, batch)?;
    while let Some(record) = records.next_view()? {
        if let Some(key) = record.key {
            keys.note(key, record.offset, record.value);
        }
    }
    Ok(())
}

/// A lineage begins at the log start, which may lie inside the segment. Only the epochs before it are taken from the
/// batches, because compaction hides where an epoch began. `None` if the two do not fit together.
fn extended_lineage(lineage: &[EpochStart], batches: &[EpochStart]) -> Option<Vec<EpochStart>> {
    let first = lineage.first()?;
    let before = batches
        .iter()
        .take_while(|batch| batch.start_offset < first.start_offset);
    let mut all: Vec<_> = before.chain(lineage).copied().collect();
    all.dedup_by_key(|entry| entry.epoch);
    all.is_sorted_by_key(|entry| entry.epoch).then_some(all)
}

/// The claimed lineage below the segment, and that of the batches from there on.
fn corrected_lineage(claimed: &Claimed, batches: &[EpochStart]) -> Vec<EpochStart> {
    // A salvage claims nothing, not even an end.
    if claimed.end_offset > 0 {
        tracing::warn!(
            base_offset = claimed.base_offset,
            "the leader epochs of a segment are taken from its batches: the leader epoch cache does not have them"
        );
    }
    let first = batches.first();
    let first = first.map_or(claimed.end_offset, |first| first.start_offset);
    let below = claimed.lineage.iter().filter(|e| e.start_offset < first);
    let mut lineage: Vec<_> = below.copied().collect();
    for entry in batches {
        lineage.retain(|known| known.epoch < entry.epoch);
        lineage.push(*entry);
    }
    lineage
}
