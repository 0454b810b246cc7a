//! One turn of a stream: finds the segments, requests the chunks that the granted memory holds, and
//! publishes their batches. The turns of a stream download at the same time, and publish in order.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::Shared;
use strandline_metadata::RemoteLogImage;
use strandline_types::{EpochStart, Offset};

use super::RemoteStreams;
use super::stream::Run;
use crate::read::cache::{FetchError, RequestGroup, Requests};
use crate::read::reader::{Holder, OpenSegment};
use crate::read::scheduler::StreamId;
use crate::side::{ChunkRange, SegmentIndex};
use crate::store::Caller;

/// Batches are published in runs of this size.
const RUN_BYTES: u64 = 1 << 20;
/// The memory of a segment beside its records.
const SEGMENT_OVERHEAD_BYTES: u64 = 2 << 10;
/// Until its index is known, a Parquet file is taken to need this multiple of its size in memory.
const ASSUMED_EXPANSION: u64 = 8;
/// The GETs of other turns wait this long while a turn looks for its segments.
const JOIN_WAIT: Duration = Duration::from_millis(10);

/// The place at which a turn has stopped publishing.
#[derive(Clone, Default)]
struct Handover {
    position: u64,
    rest_of_chunk: Option<ChunkRange>,
}

/// The start of a turn.
#[derive(Clone)]
pub(super) struct Cursor {
    /// The first offset behind the segments that turns have begun.
    offset: Offset,
    /// The unfinished segment, and the position of its next batch according to the index.
    within: Option<(Holder, u64)>,
    previous: Option<Shared<oneshot::Receiver<Handover>>>,
    /// The last `offset` for which the index was loaded ahead.
    prepared: Option<Offset>,
    /// The memory that the next turn has been found to need.
    min_bytes: u64,
}

impl Cursor {
    pub fn at(offset: Offset) -> Self {
        Self {
            offset,
            within: None,
            previous: None,
            prepared: None,
            min_bytes: 0,
        }
    }

    /// The offset of the next turn if that turn begins a segment. Returns each offset once.
    pub fn take_unprepared(&mut self) -> Option<Offset> {
        let is_new =
            self.within.is_none() && self.prepared.replace(self.offset) != Some(self.offset);
        is_new.then_some(self.offset)
    }
}

/// The part of one segment in a turn.
struct Span {
    holder: Holder,
    open: OpenSegment,
    is_continued: bool,
    /// `None`: the span has the rest of the holder's offsets.
    end: Option<u64>,
    held_bytes: u64,
}

enum Plan {
    Spans(Vec<Span>),
    /// The first batch needs so many bytes.
    TooSmall(u64),
}

pub(super) struct Turn {
    pub streams: RemoteStreams,
    pub stream: StreamId,
    pub log: Arc<RemoteLogImage>,
    pub lineage: Arc<[EpochStart]>,
    pub local_start_offset: Offset,
    pub cursor: Cursor,
    /// The granted memory that no span has.
    pub free_bytes: u64,
}

impl Turn {
    /// Other turns share `joined`, so that neighbours in a bundle are read together.
    pub async fn run(mut self, joined: RequestGroup) {
        let spans = match self.plan(joined).await {
            Ok(Plan::TooSmall(min_bytes)) => {
                self.cursor.min_bytes = min_bytes;
                return self.streams.change(self.stream, |stream, scheduler| {
                    stream.cursor = Some(self.cursor);
                    scheduler.release(self.stream, self.free_bytes);
                    scheduler.request_again(self.stream, min_bytes);
                });
            }
            Ok(Plan::Spans(spans)) => Ok(spans),
            Err(error) => Err(error),
        };
        let (done, handed_over) = oneshot::channel();
        let previous = self.cursor.previous.replace(handed_over.shared());
        let has_next = spans.as_ref().is_ok_and(|spans| !spans.is_empty())
            && (self.cursor.within.is_some() || self.cursor.offset < self.local_start_offset);
        self.streams.change(self.stream, |stream, scheduler| {
            scheduler.release(self.stream, self.free_bytes);
            if has_next {
                stream.cursor = Some(self.cursor.clone());
                scheduler.request(self.stream);
            }
        });
        let mut handover = Handover::default();
        if let Some(previous) = previous {
            // A turn that has failed has ended the stream.
            let Ok(previous) = previous.await else {
                return;
            };
            handover = previous;
        }
        let published = async {
            for span in spans? {
                handover = self.publish(span, handover.position).await?;
            }
            Ok(handover)
        };
        let published = published.await;
        if published.is_err() {
            // A store that backs off fails each request at once, and clients fetch again at once.
            tokio::time::sleep(Caller::Consumer.pause()).await;
        }
        match published {
            Ok(handover) if has_next => drop(done.send(handover)),
            ended => self.streams.publish(self.stream, |stream| {
                stream.end = Some(ended.map(|_| self.cursor.offset));
            }),
        }
    }

    async fn plan(&mut self, mut joined: RequestGroup) -> Result<Plan, FetchError> {
        let reader = self.streams.reader.clone();
        let holders = {
            let mut finding = pin!(self.holders());
            if let Ok(found) = tokio::time::timeout(JOIN_WAIT, &mut finding).await {
                found
            } else {
                joined = RequestGroup::open(&reader.cache);
                finding.await
            }
        }?;
        if let Some(first) = holders.first()
            && ChunkRange::whole(&first.segment).is_some()
            && memory_of(first) > self.free_bytes
        {
            return Ok(Plan::TooSmall(memory_of(first)));
        }
        let requested: Vec<_> = holders
            .iter()
            .map(|Holder { segment, .. }| match ChunkRange::whole(segment) {
                Some(whole) => (
                    joined.requests.index(segment),
                    Some(joined.requests.chunk(segment, whole)),
                ),
                None => (
                    Requests::send_now(&reader.cache, |requests| requests.index(segment)),
                    None,
                ),
            })
            .collect();
        let needed_bytes: u64 = holders.iter().map(memory_of).sum();
        let min_bytes = std::mem::take(&mut self.cursor.min_bytes);
        let spare_bytes = self.free_bytes.saturating_sub(needed_bytes.max(min_bytes));
        self.free_bytes -= spare_bytes;
        self.streams.pass_on(self.stream, spare_bytes, joined);

        let mut spans = Vec::new();
        for (holder, (index, whole)) in holders.into_iter().zip(requested) {
            let index = match index.await {
                Ok(index) => index,
                Err(error) if spans.is_empty() => return Err(error),
                Err(_) => break,
            };
            let (chunks, positions, end) = self.chunks(&holder, &index);
            let held_bytes = chunks.iter().map(ChunkRange::bytes).sum::<u64>()
                + index.decoded_bytes(positions)
                + if end.is_none() {
                    SEGMENT_OVERHEAD_BYTES
                } else {
                    0
                };
            match self.free_bytes.checked_sub(held_bytes) {
                Some(left) => self.free_bytes = left,
                None if spans.is_empty() => return Ok(Plan::TooSmall(held_bytes)),
                None => break,
            }
            let mut open = OpenSegment::new(reader.clone(), holder.segment.clone(), index);
            open.hold(match whole {
                Some(load) => chunks.into_iter().zip([load]).collect(),
                None => reader.cache.request_chunks(&holder.segment, chunks),
            });
            self.cursor.offset = holder.offsets.end;
            let is_continued = std::mem::replace(
                &mut self.cursor.within,
                end.map(|end| (holder.clone(), end)),
            )
            .is_some();
            spans.push(Span {
                holder,
                open,
                is_continued,
                end,
                held_bytes,
            });
            if end.is_some() {
                break;
            }
        }
        Ok(Plan::Spans(spans))
    }

    /// The next segment, and those behind it that fit whole. Moves the cursor over leading gaps.
    async fn holders(&mut self) -> Result<Vec<Holder>, FetchError> {
        let within = self.cursor.within.as_ref();
        let mut bytes = within.map_or(0, |(holder, position)| {
            memory_of(holder).saturating_sub(position * expansion_of(holder))
        });
        let mut holders = Vec::from_iter(within.map(|(holder, _)| holder.clone()));
        let mut offset = self.cursor.offset;
        while holders.is_empty() || bytes < self.free_bytes && offset < self.local_start_offset {
            let holder = match self
                .streams
                .reader
                .holder(&self.log, offset, &self.lineage)
                .await
            {
                Ok(Some(holder)) => holder,
                Err(error) if holders.is_empty() => return Err(error),
                _ => break,
            };
            offset = holder.offsets.end;
            if !holder.segment.is_gap() {
                bytes += memory_of(&holder);
                if holders.is_empty() || bytes <= self.free_bytes {
                    holders.push(holder);
                }
            } else if holders.is_empty() {
                self.cursor.offset = offset;
            }
        }
        Ok(holders)
    }

    /// The chunks of the batches that fit, and at least those of one. Also returns their
    /// positions, and [`Span::end`].
    fn chunks(
        &self,
        holder: &Holder,
        index: &SegmentIndex,
    ) -> (Vec<ChunkRange>, Range<u64>, Option<u64>) {
        let first = match self.cursor.within {
            Some((_, position)) => position..index.boundary_after(position),
            None => index.positions_around(holder.offsets.start),
        };
        let handover = self
            .cursor
            .previous
            .clone()
            .and_then(|previous| previous.now_or_never()?.ok());
        let mut rest = handover
            .and_then(|handover| handover.rest_of_chunk)
            .filter(|rest| self.cursor.within.is_some() && rest.positions.start == first.start);
        let last = index.positions_around(holder.offsets.end).end;
        let limit = if index.is_parquet() {
            let free_bytes = self.free_bytes.saturating_sub(SEGMENT_OVERHEAD_BYTES);
            let end = index.end_of_fitting_blocks(first.start..last, free_bytes);
            end.max(first.end)
        } else {
            last
        };
        let mut bytes = 0;
        let mut chunks: Vec<_> = index
            .chunks(first.start..limit)
            .map(|chunk| rest.take().unwrap_or(chunk))
            .take_while(|chunk| {
                bytes += chunk.bytes();
                bytes <= self.free_bytes || chunk.positions.start < first.end
            })
            .collect();
        let end = chunks
            .last()
            .map_or(last, |chunk| index.boundary_before(chunk.positions.end))
            .min(limit)
            .max(first.end);
        chunks.retain(|chunk| chunk.positions.start < end);
        (chunks, first.start..end, (end < last).then_some(end))
    }

    /// `position` is the end of the previous span.
    async fn publish(&self, mut span: Span, mut position: u64) -> Result<Handover, FetchError> {
        let holder = &span.holder;
        let open = &mut span.open;
        if !span.is_continued {
            position = open.find_offset(holder.offsets.start).await?;
        }
        // A block is decoded once, so all its batches are one run.
        let is_parquet = open.index.is_parquet();
        let run_bytes = if is_parquet { u64::MAX } else { RUN_BYTES };
        loop {
            let positions = position..span.end.unwrap_or(u64::MAX);
            let batches = open.batches(positions, holder.offsets.clone(), run_bytes);
            let batches = batches.await?;
            if batches.bytes == 0 {
                break;
            }
            let positions = position..position + batches.stored_bytes;
            position = positions.end;
            let mut held_bytes = open.release(position).min(span.held_bytes);
            span.held_bytes -= held_bytes;
            if is_parquet {
                // The run holds the decoded batches instead of the chunks.
                self.streams.change(self.stream, |_, scheduler| {
                    scheduler.release(self.stream, held_bytes);
                });
                held_bytes = open.index.decoded_bytes(positions).min(span.held_bytes);
                span.held_bytes -= held_bytes;
            }
            let run = Run {
                holder: holder.clone(),
                aborted_transactions: open.index.aborted_transactions.clone(),
                batches,
                held_bytes,
            };
            self.streams
                .publish(self.stream, |stream| stream.runs.push_back(run));
        }
        self.streams.change(self.stream, |stream, scheduler| {
            match stream.runs.back_mut() {
                Some(last) => last.held_bytes += span.held_bytes,
                None => scheduler.release(self.stream, span.held_bytes),
            }
        });
        Ok(Handover {
            position,
            rest_of_chunk: span.end.and_then(|_| open.rest_of_chunk(position)),
        })
    }
}

fn expansion_of(holder: &Holder) -> u64 {
    if holder.segment.id.format().is_parquet() {
        ASSUMED_EXPANSION
    } else {
        1
    }
}

fn memory_of(holder: &Holder) -> u64 {
    holder.segment.log_bytes() * expansion_of(holder) + SEGMENT_OVERHEAD_BYTES
}
