//! Downloads the bundled inputs of many merges to a scratch file, with one GET for neighbours in a bundle.
//! An input that is missing or corrupt here is read by itself, and gets its error there.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use strandline_tiering::crc32c;
use strandline_tiering::governor::Way;
use strandline_tiering::side::SideObject;
use strandline_tiering::store::RangeStream;
use strandline_types::{ObjectName, RemoteLogSegmentMetadata};
use tokio::task::block_in_place;

use crate::{RemoteLogError, RemoteLogManager, Scratch, ScratchUse, Tier};

const MAX_STAGED_BYTES: u64 = 1 << 30;
/// The file takes at most one in so many free bytes.
const FREE_SHARE: u64 = 8;
const CONCURRENCY: usize = 8;

/// A GET reads over so many bytes between two inputs. Other classes than the default bill each byte.
const MAX_GAP_BYTES: u64 = 4 << 20;
const MAX_BILLED_GAP_BYTES: u64 = 64 << 10;

/// Ranges of one bundle in their order, each with its position in the file.
type Places = Vec<(Range<u64>, u64)>;

pub(super) struct StagedInputs {
    scratch: Scratch,
    /// By bundle and the start of the input in it.
    positions: BTreeMap<(ObjectName, u64), u64>,
}

/// The bundle of a segment, and the range of its log object and side object.
pub(super) fn place_of(entry: &RemoteLogSegmentMetadata) -> Option<(ObjectName, Range<u64>)> {
    let (log, kind) = entry.bundle().and(entry.extents().next())?;
    let (side, _) = entry
        .extents()
        .nth(1)
        .filter(|(side, _)| side.offset == log.range().end)?;
    Some((entry.object_of(log, kind), log.offset..side.range().end))
}

impl StagedInputs {
    pub fn capacity(manager: &RemoteLogManager) -> u64 {
        let log_dirs = &manager.partitions.log_dirs;
        let free = log_dirs
            .usable()
            .filter(|(index, _)| !log_dirs.is_hung(*index))
            .map(|(_, dir)| dir.space.available_bytes());
        MAX_STAGED_BYTES.min(free.max().unwrap_or(0) / FREE_SHARE)
    }

    pub async fn load(
        manager: &RemoteLogManager,
        inputs: Vec<&RemoteLogSegmentMetadata>,
        storage_class: Option<&str>,
    ) -> Result<Self, RemoteLogError> {
        let max_gap = storage_class.map_or(MAX_GAP_BYTES, |_| MAX_BILLED_GAP_BYTES);
        let places = inputs.into_iter().filter_map(place_of);
        // A clone has the same inputs as its source.
        let ends: BTreeMap<_, _> = places
            .map(|(object, range)| ((object, range.start), range.end))
            .collect();
        let mut positions = BTreeMap::new();
        let mut requests = Vec::<(ObjectName, Places)>::new();
        let mut bytes = 0;
        for ((object, start), end) in ends {
            let is_near = |(last, places): &mut (ObjectName, Places)| {
                let gap = places
                    .last()
                    .and_then(|(range, _)| start.checked_sub(range.end));
                *last == object && gap.is_some_and(|gap| gap <= max_gap)
            };
            let mut places = requests
                .pop_if(is_near)
                .map_or_default(|(_, places)| places);
            places.push((start..end, bytes));
            positions.insert((object.clone(), start), bytes);
            requests.push((object, places));
            bytes += end - start;
        }
        let scratch = Scratch::create(&manager.partitions, ScratchUse::MergeInputs)?;
        scratch.reserve(bytes)?;
        let mut downloads = Vec::new();
        for (object, places) in requests {
            downloads.push(download(&manager.tier, object, places, &scratch));
        }
        futures::stream::iter(downloads)
            .buffer_unordered(CONCURRENCY)
            .try_collect::<()>()
            .await?;
        Ok(Self { scratch, positions })
    }

    /// The log object and the side object, if both are intact. Blocks.
    pub fn read(&self, entry: &RemoteLogSegmentMetadata) -> Option<(Bytes, SideObject)> {
        let (object, range) = place_of(entry)?;
        let position = *self.positions.get(&(object, range.start))?;
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let read = move |file: &File| file.read_exact_at(&mut bytes, position).map(|()| bytes);
        let bytes = self.scratch.with_file(read).ok()?;
        let mut extents = entry.extents().map(|(extent, _)| extent);
        let (log, side) = extents.next().zip(extents.next())?;
        let bytes = Bytes::from(bytes);
        let (batches, sections) = bytes.split_at_checked(log.length as usize)?;
        let side = SideObject::decode(&bytes.slice_ref(sections), side.length, side.crc32c).ok()?;
        (crc32c(batches) == log.crc32c).then(|| (bytes.slice_ref(batches), side))
    }
}

async fn download(
    tier: &Tier,
    object: ObjectName,
    places: Places,
    scratch: &Scratch,
) -> Result<(), RemoteLogError> {
    let mut offset = places.first().map_or(0, |(range, _)| range.start);
    let end = places.last().map_or(0, |(range, _)| range.end);
    let mut stream = RangeStream::new(tier.store.clone(), object, offset..end);
    for (range, position) in places {
        while offset < range.end {
            let until = if offset < range.start {
                range.start
            } else {
                range.end
            };
            let bytes = match stream.read((until - offset) as usize).await {
                Ok(Some(bytes)) => bytes,
                Err(error) if !error.is_loss() => return Err(error.into()),
                // A lost bundle holds up only its own segments.
                _ => return Ok(()),
            };
            tier.governor.pass(Way::FromBucket, bytes.len()).await;
            if let Some(within) = offset.checked_sub(range.start) {
                block_in_place(|| scratch.write_at(bytes.clone(), position + within))?;
            }
            offset += bytes.len() as u64;
        }
    }
    Ok(())
}
