//! The properties that must hold, stated over records and objects.

use std::collections::BTreeSet;

use strandline_metadata::recovery::Pins;
use strandline_types::{LeaderEpoch, RemoteLogSegmentMetadata};

use super::bucket::{Found, Object, place_of};
use super::cluster::{Cluster, siblings};
use super::{Level, Record};

const HOUR_MS: i64 = 3_600_000;

/// The facts that the oracle keeps beside a partition.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// No acknowledged record may be lost, and all are known.
    pub is_exact: bool,
    /// By offset.
    pub acknowledged: Vec<Record>,
    /// Log start offsets at which a replica began again without a lineage. Nothing tells it, or its
    /// followers, which history the deleted records in front belong to.
    pub restarts: BTreeSet<i64>,
    /// Retention, `DeleteRecords` or disabling permit the deletion of the records below.
    deletable_below: i64,
    /// Disabling has given up the remote copies of the records below.
    released_below: i64,
    /// The leader of this epoch may not have followed the last disabling yet.
    disabled_in: Option<LeaderEpoch>,
}

impl History {
    pub fn new(is_exact: bool) -> Self {
        Self {
            is_exact,
            ..Self::default()
        }
    }

    pub fn allow_deletion(&mut self, below: i64) {
        self.deletable_below = self.deletable_below.max(below);
    }

    /// The history of a clone that ends at `end_offset`. A tail lacks the records that disabling has released.
    pub fn until(mut self, end_offset: i64) -> Self {
        self.acknowledged.truncate(end_offset as usize);
        self.released_below = self.released_below.min(end_offset);
        self.deletable_below = self
            .deletable_below
            .max(self.released_below)
            .min(end_offset);
        self
    }
}

impl Cluster {
    pub fn violate(&mut self, violation: String) {
        self.violation.get_or_insert(violation);
    }

    pub fn note_acknowledged(&mut self, at: usize) {
        let disk = &self.replicas[at].disk;
        let history = &mut self.partitions[at / 3].history;
        if history.is_exact {
            let offsets = history.acknowledged.len() as i64..disk.high_watermark;
            history
                .acknowledged
                .extend(offsets.map(|offset| disk.get(offset).unwrap()));
        }
    }

    pub fn note_disabled(&mut self, at: usize, remote_end: i64) {
        let epoch = self.state(at).map(|state| state.leader_epoch);
        let history = &mut self.partitions[at / 3].history;
        history.released_below = history.released_below.max(remote_end);
        history.disabled_in = epoch;
    }

    /// Notes the deletions that a leader's log permits: all but `retention.bytes`, and released records that it lacks.
    pub fn note_retention(&mut self, at: usize) {
        if !self.is_named(at) {
            return;
        }
        let disk = &self.replicas[at].disk;
        let partition = &mut self.partitions[at / 3];
        let history = &mut partition.history;
        if partition.rules.retention_bytes >= 0 {
            // Compaction only shrinks the log, so that retention keeps more offsets.
            let kept = partition.rules.retention_bytes / disk.record_bytes as i64;
            history.allow_deletion(disk.end() - kept);
        }
        history.allow_deletion(disk.trimmed_to.min(history.released_below));
    }

    pub fn note_resigned(&mut self, at: usize, offset: i64) {
        if self.partitions[at / 3].history.is_exact && self.scenario.level == Level::Three {
            self.violate(format!(
                "a cleanly elected leader resigned at offset {offset}"
            ));
        }
    }

    /// A segment is uploaded when its transactions are decided, and when it is compacted or has waited an hour.
    pub fn check_upload(&mut self, at: usize, entry: &RemoteLogSegmentMetadata) {
        let replica = &self.replicas[at];
        let disk = &replica.disk;
        if replica.leads != Some(entry.leader_epoch) {
            return;
        }
        let last = entry.last_offset();
        let mut committed = (last..disk.high_watermark).filter_map(|offset| disk.get(offset));
        let age_ms = self.now - disk.appended_ms[(last - disk.start) as usize];
        let may_wait = disk.cleaned_offset <= last && age_ms < HOUR_MS;
        let since = self.partitions[at / 3].compacted_since;
        if !committed.any(|record| record.open_since.is_none()) {
            self.violate(format!("offset {last} is uploaded before it is decided"));
        } else if since.is_some_and(|ms| ms < entry.event_timestamp_ms)
            && (may_wait || replica.is_cleaning)
        {
            self.violate(format!("offset {last} is uploaded before it is compacted"));
        }
    }

    pub fn check(&mut self) -> Result<(), String> {
        if let Some(violation) = self.violation.take() {
            return Err(violation);
        }
        self.check_objects()?;
        self.check_points()?;
        for at in self.live() {
            let checked = self.check_partition(at);
            checked.map_err(|error| format!("partition {}: {error}", at / 3))?;
        }
        Ok(())
    }

    fn check_partition(&mut self, at: usize) -> Result<(), String> {
        self.check_salvage(at)?;
        let Some(at) = self.leader(at) else {
            return Ok(());
        };
        self.note_retention(at);
        // Only a leader that has applied all metadata answers for everything.
        if self.brokers[at % 3].image.applied_index != self.image.applied_index {
            return Ok(());
        }
        self.reads_one_log(at)?;
        if self.scenario.switches_formats {
            self.check_table(at, false)?;
        }
        if !self.partitions[at / 3].history.is_exact {
            return Ok(());
        }
        self.keeps_acknowledged(at)?;
        self.keeps_table(at)
    }

    fn keeps_acknowledged(&self, at: usize) -> Result<(), String> {
        let disk = &self.replicas[at].disk;
        let history = &self.partitions[at / 3].history;
        let remote = self.image.remote_state(self.id(at));
        let tiering = remote.and_then(|log| log.tiering()).unwrap_or_default();
        let start = disk.log_start.max(tiering.log_start_offset);
        let first = history.deletable_below;
        let end = history.acknowledged.len() as i64;
        if start > first || disk.end() < end {
            return Err(format!(
                "the leader has offsets {start} to {}, and {first} to {end} must stay",
                disk.end()
            ));
        }
        // The same holds for the followers: a record leaves a disk only if the bucket has it.
        let trimmed = siblings(at).map(|at| self.replicas[at].disk.start).max();
        for offset in first.max(history.released_below)..trimmed.unwrap_or(0) {
            let found = self
                .bucket
                .read(remote, disk.epochs.entries(), offset)
                .record();
            if found.is_none_or(|record| record.id != history.acknowledged[offset as usize].id) {
                return Err(format!(
                    "offset {offset} has left a disk, and the bucket has {found:?}"
                ));
            }
        }
        Ok(())
    }

    /// Everything from the log start on can be read, and is one log: each record follows the one that it was appended behind.
    fn reads_one_log(&self, at: usize) -> Result<(), String> {
        let disk = &self.replicas[at].disk;
        let history = &self.partitions[at / 3].history;
        let is_released = |offset| offset < history.released_below;
        let is_disabling = self.replicas[at].leads == history.disabled_in;
        // Below level 3, a leader cannot tell a hole that disabling has left, and records a gap.
        let has_gaps = |offset| {
            !history.is_exact || self.scenario.level != Level::Three && is_released(offset)
        };
        // Nor is a deposed leader's retention fenced there; its successor follows with its next step.
        let is_fenced = self.scenario.level == Level::Three || self.is_healed;
        let unfenced_below = if is_fenced {
            0
        } else {
            history.deletable_below
        };
        let mut previous = None;
        for offset in disk.log_start..disk.end() {
            let record = match self.read(at, offset) {
                Found::Record(record) => Some(record),
                Found::Gap if has_gaps(offset) => None,
                Found::Nothing if is_disabling && is_released(offset) => None,
                Found::Nothing if offset < unfenced_below => None,
                _ => return Err(format!("offset {offset} cannot be read")),
            };
            if let Some(record) = record {
                // The leader that appended a record without a predecessor began there.
                let follows =
                    record.previous == 0 || previous.is_none_or(|id| id == record.previous);
                let acknowledged = history.acknowledged.get(offset as usize);
                if !follows || acknowledged.is_some_and(|known| known.id != record.id) {
                    return Err(format!("offset {offset} holds another history: {record:?}"));
                }
            }
            previous = record.map(|record| record.id);
        }
        Ok(())
    }

    /// Every readable segment has its objects. At level 3, the metadata name every object.
    fn check_objects(&self) -> Result<(), String> {
        let mut named = BTreeSet::new();
        for (partition, log) in self.image.remote_logs() {
            let exists = self.image.partition(*partition).is_some();
            for entry in log.segments() {
                let page = self
                    .bucket
                    .get(entry)
                    .and_then(|object| object.page.as_ref());
                let listed = page
                    .filter(|_| entry.page().is_some())
                    .map(|page| page.left(entry));
                for part in listed.into_iter().flatten().chain([entry]) {
                    let is_needed = exists && entry.is_readable() && !entry.is_gap();
                    if is_needed
                        && !self
                            .bucket
                            .get(part)
                            .is_some_and(|object| lies_in(part, object))
                    {
                        return Err(format!("object {} of {entry:?} is gone", part.id));
                    }
                    named.insert(place_of(part));
                }
            }
        }
        let is_named = |object: &Object| match object.bundle {
            Some(id) => self.image.bundle(id).is_some(),
            None => {
                named.contains(&place_of(&object.entry))
                    || self
                        .image
                        .purging()
                        .any(|(id, _)| *id == object.entry.partition.topic_id)
            }
        };
        // The segments of a lost page become orphans when retention releases it.
        let is_complete = self.scenario.level == Level::Three && self.bucket.lost.is_empty();
        match self
            .bucket
            .objects
            .values()
            .find(|object| !is_named(object))
        {
            Some(object) if is_complete => Err(format!("nothing names {}", object.name)),
            _ => Ok(()),
        }
    }

    /// Fails unless all logs are their leader's, and nothing waits for the collector.
    pub fn unrest(&self) -> Result<(), String> {
        let pins = Pins::of(&self.image);
        for (partition, log) in self.image.remote_logs() {
            let topic = partition.topic_id;
            let is_settled = match self.image.partition(*partition) {
                Some(_) => log
                    .segments()
                    .all(|entry| entry.is_readable() || pins.holds_entry(entry)),
                None => pins.holds_topic(topic) || pins.is_borrowed(topic),
            };
            if !is_settled {
                return Err(format!("garbage waits in {log:?}"));
            }
        }
        for at in self.live() {
            let leader = &self.replicas[self.leader(at).ok_or("nobody leads")?].disk;
            for at in siblings(at) {
                let disk = &self.replicas[at].disk;
                let mut both = disk.local_start().max(leader.local_start())..leader.end();
                let differs =
                    |offset| disk.get(offset).map(|r| r.id) != leader.get(offset).map(|r| r.id);
                if disk.end() != leader.end()
                    || both.any(differs)
                    || self.state(at).unwrap().isr.len() < 3
                {
                    return Err(format!("replica {at} has {disk:?}, its leader {leader:?}"));
                }
            }
        }
        Ok(())
    }

    pub fn check_at_rest(&mut self, at: usize) -> Result<(), String> {
        let at = self.leader(at).unwrap();
        self.partitions[at / 3].history.disabled_in = None;
        self.reads_one_log(at)?;
        self.check_compacted(at)?;
        if self.scenario.switches_formats {
            self.check_table(at, true)?;
        }
        let partition = &self.partitions[at / 3];
        let disk = &self.replicas[at].disk;
        let stable = disk
            .bases
            .iter()
            .rfind(|base| **base <= disk.last_stable_offset());
        let remote_end = self
            .heard_log(at)
            .map_or(0, |log| log.highest_remote_offset() + 1);
        let copied = remote_end.max(disk.local_start());
        let is_tiered = self.image.is_tiered(partition.id.topic_id);
        let copies =
            is_tiered && !partition.rules.copy_disabled && partition.compacted_since.is_none();
        match stable {
            Some(end) if copies && copied < *end => {
                Err(format!("offsets {copied} to {end} are never uploaded"))
            }
            _ => Ok(()),
        }
    }

    /// Without restore points and clones, only tiered topics have objects.
    pub fn check_leftovers(&mut self) -> Result<(), String> {
        if self.scenario.loses_pages {
            self.delete_orphans();
        }
        let mut owners = self
            .bucket
            .objects
            .values()
            .map(|object| object.entry.partition);
        match owners.find(|owner| !self.image.is_tiered(owner.topic_id)) {
            Some(owner) if self.scenario.level == Level::Three => {
                Err(format!("objects of {owner} are left"))
            }
            _ => self.check(),
        }
    }
}

/// Whether the entry's first extent leads to the object.
fn lies_in(entry: &RemoteLogSegmentMetadata, object: &Object) -> bool {
    let written = object
        .entry
        .extents()
        .map(|(extent, _)| extent.offset)
        .next();
    entry.extents().next().is_some_and(|(extent, _)| {
        let has_name = extent
            .key
            .as_ref()
            .map_or(entry.partition == object.entry.partition, |key| {
                *key == object.name.key
            });
        has_name && Some(extent.offset) == written
    })
}
