//! Where a position in a partition is in a mirror of that partition: the same records in the same order, under other offsets.
//!
//! Offsets differ where the mirror began later, or where transactions left gaps. Keys, values, headers and timestamps do not,
//! so a position is looked up by the record that stands there. MirrorMaker leaves out aborted records, so
//! only committed records are used, unless the group has read into an open transaction.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use strandline_wire::ErrorCode;
use strandline_wire::batch::Record;
use strandline_wire::special_timestamp::{EARLIEST, LATEST};

use crate::cluster::Cluster;
use crate::error::ClientError;
use crate::offsets::{Isolation, Key, list_offsets_with};
use crate::partition_reader::PartitionReader;

/// Retention may delete a segment during a look-up, which then begins again.
const ATTEMPTS: usize = 5;

/// Where a position is in the mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mirrored {
    At(i64),
    /// The record is not in the mirror, or not yet.
    NotThere,
    /// No record is left to look the position up by.
    NothingLeft,
}

/// The offset in `to` of the record that a consumer at `position` in `from` reads next; behind the last one that it has read,
/// where the mirror ends there.
pub async fn mirrored_position(
    from: &Arc<Cluster>,
    key: &Key,
    position: i64,
    to: &Arc<Cluster>,
    mirror: &Key,
) -> Result<Mirrored, ClientError> {
    let mut attempt = 1;
    loop {
        let mut source = Log::open(from, key, Isolation::ReadCommitted).await?;
        if position > source.offsets.end {
            source = Log::open(from, key, Isolation::ReadUncommitted).await?;
        }
        let target = Log::open(to, mirror, source.isolation).await?;
        match look_up(&source, position, &target).await {
            Err(error)
                if error.code() == Some(ErrorCode::OffsetOutOfRange) && attempt < ATTEMPTS =>
            {
                attempt += 1;
            }
            outcome => return outcome,
        }
    }
}

/// Whether a committed record may be in the range. If not, a consumer reads the same from both ends.
#[doc(hidden)]
pub async fn has_records_in(
    cluster: &Arc<Cluster>,
    key: &Key,
    range: Range<i64>,
) -> Result<bool, ClientError> {
    let log = Log::open(cluster, key, Isolation::ReadCommitted).await?;
    log.has_records_in(range).await
}

async fn look_up(
    source: &Log<'_>,
    position: i64,
    target: &Log<'_>,
) -> Result<Mirrored, ClientError> {
    let Range { start, end } = source.offsets;
    // Retention has emptied the mirror, at the very offset of the group or on both sides.
    if target.offsets.is_empty() && (start == end || position > 0 && position == target.offsets.end)
    {
        return Ok(Mirrored::At(target.offsets.end));
    }
    let position = position.max(start);
    let next = source.read(position..end).next().await?;
    let mut found = match &next {
        Some(next) => find(source, next, target).await?,
        None => None,
    };
    if found.is_none() {
        let before = start..position.min(end);
        match PartitionReader::last(source.cluster, source.key, before, source.isolation).await? {
            Some(last) => found = find(source, &last, target).await?.map(|offset| offset + 1),
            None if next.is_none() => return Ok(Mirrored::NothingLeft),
            None => {}
        }
    }
    let Some(found) = found else {
        return Ok(Mirrored::NotThere);
    };
    // A link's mirror has the same offsets, and the group keeps its own among the markers.
    let between = found.min(position)..found.max(position);
    let differs = target.has_records_in(between).await?;
    Ok(Mirrored::At(if differs { found } else { position }))
}

/// The mirror's offset of a record: of those that are equal to it, the one with as many before it.
async fn find(
    source: &Log<'_>,
    record: &Record,
    target: &Log<'_>,
) -> Result<Option<i64>, ClientError> {
    let first = source.offset_for(record.timestamp).await?;
    let mut before = 0;
    if first >= 0 {
        let mut earlier = source.read(first..record.offset);
        while let Some(other) = earlier.next().await? {
            before += u64::from(is_same(&other, record));
        }
    }
    let first = target.offset_for(record.timestamp).await?;
    if first < 0 {
        return Ok(None);
    }
    let mut there = target.read(first..target.offsets.end);
    while let Some(other) = there.next().await? {
        if is_same(&other, record) {
            if before == 0 {
                return Ok(Some(other.offset));
            }
            before -= 1;
        }
    }
    Ok(None)
}

fn is_same(a: &Record, b: &Record) -> bool {
    a.timestamp == b.timestamp && a.key == b.key && a.value == b.value && a.headers == b.headers
}

/// One side's partition, with the offsets that were readable when the look-up began.
struct Log<'a> {
    cluster: &'a Arc<Cluster>,
    key: &'a Key,
    isolation: Isolation,
    offsets: Range<i64>,
}

impl<'a> Log<'a> {
    async fn open(
        cluster: &'a Arc<Cluster>,
        key: &'a Key,
        isolation: Isolation,
    ) -> Result<Self, ClientError> {
        let mut log = Self {
            cluster,
            key,
            isolation,
            offsets: 0..0,
        };
        log.offsets = log.offset_for(EARLIEST).await?..log.offset_for(LATEST).await?;
        Ok(log)
    }

    async fn offset_for(&self, timestamp: i64) -> Result<i64, ClientError> {
        let asked = BTreeSet::from([self.key.clone()]);
        let found = list_offsets_with(self.cluster, &asked, timestamp, self.isolation).await?;
        let known = found.get(self.key).map(|(offset, _)| *offset);
        known.ok_or_else(|| ClientError::Broker {
            what: format!("{}-{}", self.key.0, self.key.1),
            code: ErrorCode::UnknownTopicOrPartition,
            message: None,
        })
    }

    fn read(&self, range: Range<i64>) -> PartitionReader {
        PartitionReader::new(self.cluster, self.key, range, self.isolation)
    }

    /// Offsets that cannot be read count as records.
    async fn has_records_in(&self, range: Range<i64>) -> Result<bool, ClientError> {
        if range.start < self.offsets.start || range.end > self.offsets.end {
            return Ok(true);
        }
        Ok(self.read(range).next().await?.is_some())
    }
}
