//! One round of Kafka's log cleaner over one log.
//!
//! First the keys of the dirty part are mapped to their newest offsets, as far as the memory goes. Then the log is read
//! again from its beginning, and each group of segments is written without the records that a newer one replaces. The
//! cleaner reads published segments only, so appends go on; the owner of the log puts each finished group in place.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use strandline_types::{Offset, TimestampMs};
use strandline_wire::batch::{BatchHeader, Compacted, RecordError, Records, emptied};

use super::batches::{Batches, Pace, Stop, corrupt, note_work};
use super::delete_horizons::DeleteHorizons;
use super::filter::Filter;
use super::offset_map::OffsetMap;
use super::output::{CleanedGroup, GroupWriter};
use super::plan::{CleaningPlan, CompactionRules};
use super::transactions::Transactions;
use crate::error::LogError;
use crate::segment::Segment;
use crate::view::LogView;

/// Producer ids, each with the last offset of its last batch: of its last data, or of its last marker where it has none; −1 if
/// the offset of that marker is unknown.
pub type LastBatches = HashMap<i64, Offset>;

/// Puts a group in place; `false` if the log has changed there.
type Replace<'a> = dyn FnMut(CleanedGroup) -> Result<bool, LogError> + 'a;

/// The work of one round.
#[derive(Clone, Copy, Debug)]
pub struct CleaningRound<'a> {
    pub view: &'a LogView,
    /// The producers that the log still knows. Taken with the view or before.
    pub producers: &'a LastBatches,
    pub plan: &'a CleaningPlan,
    pub rules: &'a CompactionRules,
    pub now_ms: TimestampMs,
}

/// A round that went through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cleaned {
    /// Everything below is clean: the log's next entry in `cleaner-offset-checkpoint`.
    pub end_offset: Offset,
    /// The keys of the dirty part did not fit: another round should follow.
    pub map_was_full: bool,
    /// Keys in the map.
    pub keys: usize,
}

/// Cleans one log after another. Holds its memory only while it works.
#[derive(Debug)]
pub struct Cleaner {
    map: OffsetMap,
    horizons: DeleteHorizons,
    stamps_tombstones: bool,
}

impl Cleaner {
    /// A cleaner whose map of keys takes at most so many bytes: `log.cleaner.dedupe.buffer.size` by the number of threads.
    pub fn new(memory_bytes: usize) -> Self {
        Self {
            map: OffsetMap::new(memory_bytes),
            horizons: DeleteHorizons::default(),
            stamps_tombstones: true,
        }
    }

    /// Tombstones get no delete horizon from this cleaner, because it does not reach all their values.
    pub fn defer_delete_horizons(&mut self) {
        self.stamps_tombstones = false;
    }

    /// The tombstones and markers that the last complete round has left for a later one to remove.
    pub fn delete_horizons(&self) -> &DeleteHorizons {
        &self.horizons
    }

    /// Cleans a log. Blocks: call it on a thread of its own.
    ///
    /// `pace` hears of all bytes that are read or written; it may sleep, and ends the round with `Break`. `replace` gets each
    /// group as soon as it is written and hands it to [`PartitionLog::replace_cleaned`]. The round ends where that refuses:
    /// a later group may lack tombstones whose values an earlier group still has.
    ///
    /// Returns `None` if the round was ended early, or its plan does not fit the log any more. The checkpoint then stays where it
    /// is, and all groups that were put in place are right. An error for which [`LogError::is_not_found`] holds means that the log
    /// was moved or removed.
    ///
    /// [`PartitionLog::replace_cleaned`]: crate::PartitionLog::replace_cleaned
    pub fn clean(
        &mut self,
        round: &CleaningRound<'_>,
        pace: &mut Pace<'_>,
        replace: &mut Replace<'_>,
    ) -> Result<Option<Cleaned>, LogError> {
        let (plan, view) = (round.plan, round.view);
        // A truncation since the plan may have made a sealed segment the active one, which no round reads.
        let active_base = view.segments.last().map_or(0, |active| active.base_offset);
        if plan.end_offset > active_base.min(view.last_stable_offset) {
            return Ok(None);
        }
        self.map.clear(plan.first_dirty_offset, plan.end_offset);
        let cleaned = self.run(round, pace, replace);
        self.map.release();
        match cleaned {
            Ok(cleaned) => Ok(Some(cleaned)),
            Err(Stop::Asked) => Ok(None),
            Err(Stop::Failed(error)) => Err(error),
        }
    }

    fn run(
        &mut self,
        round: &CleaningRound<'_>,
        pace: &mut Pace<'_>,
        replace: &mut Replace<'_>,
    ) -> Result<Cleaned, Stop> {
        let mapped_end = self.map_keys(round, pace)?;
        let end_offset = mapped_end.min(round.plan.stays_from);
        self.horizons = self.rewrite(round, end_offset, pace, replace)?;
        Ok(Cleaned {
            end_offset,
            map_was_full: mapped_end < round.plan.end_offset,
            keys: self.map.len(),
        })
    }

    /// Maps the keys of the dirty part; returns where the map ends, exclusive.
    fn map_keys(&mut self, round: &CleaningRound<'_>, pace: &mut Pace<'_>) -> Result<Offset, Stop> {
        let (from, end_offset) = (round.plan.first_dirty_offset, round.plan.end_offset);
        let mut transactions = Transactions::default();
        for (index, segment) in sealed_below(round.view, end_offset) {
            if round.view.segment_end_offset(index) <= from {
                continue;
            }
            transactions.begin_segment(round.view, index)?;
            let mut batches = Batches::new(segment);
            while let Some(header) = batches.next_header(pace)? {
                if header.base_offset >= end_offset {
                    break;
                }
                let batch = batches.read(&header, pace)?;
                if header.is_control() {
                    transactions.note_marker(&header, batch);
                    continue;
                }
                if transactions.note_data(&header) || header.last_offset() < from {
                    continue;
                }
                if let Some(full_at) = self.map_batch(segment, &header, batch, from)? {
                    return Ok(full_at);
                }
            }
        }
        Ok(end_offset)
    }

    /// Returns the offset of the first record whose key did not fit.
    fn map_batch(
        &mut self,
        segment: &Segment,
        header: &BatchHeader,
        batch: &[u8],
        from: Offset,
    ) -> Result<Option<Offset>, LogError> {
        let damaged = |error| damaged(segment, header, &error);
        let mut records = Records::new(*header, batch).map_err(damaged)?;
        while let Some(record) = records.next_view().map_err(damaged)? {
            let key = record.key.filter(|_| record.offset >= from);
            if key.is_some_and(|key| !self.map.put(key, record.offset)) {
                return Ok(Some(record.offset));
            }
        }
        Ok(None)
    }

    /// Writes the log again up to the segment with `end_offset`, group by group.
    fn rewrite(
        &self,
        round: &CleaningRound<'_>,
        end_offset: Offset,
        pace: &mut Pace<'_>,
        replace: &mut Replace<'_>,
    ) -> Result<DeleteHorizons, Stop> {
        let mut filter = Filter {
            round,
            map: &self.map,
            end_offset,
            stamps_tombstones: self.stamps_tombstones,
            transactions: Transactions::default(),
            open_in_snapshots: HashSet::new(),
            horizons: DeleteHorizons::default(),
        };
        let mut open: Option<GroupWriter> = None;
        for (index, segment) in sealed_below(round.view, end_offset) {
            let segment_end = round.view.segment_end_offset(index);
            let mut before = open.take();
            if !before
                .as_mut()
                .is_some_and(|group| group.takes(segment, segment_end))
            {
                put_in_place(before.take(), replace)?;
            }
            let mut group = match before {
                Some(group) => group,
                None => GroupWriter::begin(segment, round.rules)?,
            };
            filter.begin_segment(index, segment)?;
            rewrite_segment(segment, &mut filter, &mut group, pace)?;
            open = Some(group);
        }
        put_in_place(open, replace)?;
        Ok(filter.horizons)
    }
}

fn rewrite_segment(
    segment: &Segment,
    filter: &mut Filter<'_>,
    group: &mut GroupWriter,
    pace: &mut Pace<'_>,
) -> Result<(), Stop> {
    let mut batches = Batches::new(segment);
    while let Some(header) = batches.next_header(pace)? {
        group.note_read(&header);
        if filter.drops_unread(&header) {
            batches.pass(&header);
            continue;
        }
        let batch = batches.read(&header, pace)?;
        let decision = filter.decide(&header, batch);
        let decision = decision.map_err(|error| damaged(segment, &header, &error))?;
        let written = match decision.batch {
            Compacted::Unchanged => {
                group.write(&header, batch)?;
                batch.len()
            }
            Compacted::Changed(new) => {
                group.write_new(&new)?;
                new.len()
            }
            Compacted::Empty if decision.keeps_header => {
                let empty = emptied(&header);
                let header = BatchHeader {
                    record_count: 0,
                    ..header
                };
                group.write(&header, &empty)?;
                empty.len()
            }
            Compacted::Empty => 0,
        };
        if let Some(aborted) = decision.aborted {
            group.note_aborted(&aborted)?;
        }
        note_work(pace, written as u64)?;
    }
    Ok(())
}

fn put_in_place(group: Option<GroupWriter>, replace: &mut Replace<'_>) -> Result<(), Stop> {
    let Some(group) = group else {
        return Ok(());
    };
    match group.finish()? {
        Some(group) => {
            if replace(group)? {
                Ok(())
            } else {
                Err(Stop::Asked)
            }
        }
        None => Ok(()),
    }
}

/// The segments that begin below `end_offset`, with their places in the view. The active one is never among them.
fn sealed_below(
    view: &LogView,
    end_offset: Offset,
) -> impl Iterator<Item = (usize, &Arc<Segment>)> {
    let sealed = view.segments.len().saturating_sub(1);
    let segments = view.segments.iter().enumerate().take(sealed);
    segments.take_while(move |(_, segment)| segment.base_offset < end_offset)
}

fn damaged(segment: &Segment, header: &BatchHeader, error: &RecordError) -> LogError {
    corrupt(segment, header.base_offset, 0, error.to_string())
}
