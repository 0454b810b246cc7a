//! The properties that must hold, stated over records and objects.

use std::collections::BTreeSet;

use strandline_types::{LeaderEpoch, RemoteLogSegmentMetadata};

use super::Level;
use super::bucket::Found;
use super::cluster::{Cluster, PARTITION};
use super::disk::RECORD_BYTES;

const HOUR_MS: i64 = 3_600_000;

/// The facts that the oracle keeps beside the cluster.
#[derive(Debug, Default)]
pub struct History {
    pub last_id: u64,
    /// The ids of the acknowledged records, by offset. Kept only without unclean elections.
    acknowledged: Vec<u64>,
    /// Retention, `DeleteRecords` or disabling permit the deletion of the records below.
    deletable_below: i64,
    /// Disabling has given up the remote copies of the records below.
    released_below: i64,
    /// The leader of this epoch may not have followed the last disabling yet.
    disabled_in: Option<LeaderEpoch>,
    violation: Option<String>,
}

impl History {
    pub fn violate(&mut self, violation: String) {
        self.violation.get_or_insert(violation);
    }

    pub fn allow_deletion(&mut self, below: i64) {
        self.deletable_below = self.deletable_below.max(below);
    }
}

impl Cluster {
    pub fn note_acknowledged(&mut self, at: usize) {
        let disk = &self.nodes[at].disk;
        let known = self.history.acknowledged.len() as i64;
        if self.scenario.is_clean {
            let records = (known..disk.high_watermark).map(|offset| disk.get(offset).unwrap().id);
            self.history.acknowledged.extend(records);
        }
    }

    pub fn note_disabled(&mut self, remote_end: i64) {
        self.history.released_below = self.history.released_below.max(remote_end);
        self.history.disabled_in = self.state().map(|state| state.leader_epoch);
    }

    /// Notes the deletions that a leader's log permits: all but `retention.bytes`, and released records that it lacks.
    pub fn note_retention(&mut self, at: usize) {
        let node = &self.nodes[at];
        let named = node
            .image
            .partition(PARTITION)
            .and_then(|state| state.leader);
        if named != Some(node.id) {
            return;
        }
        if self.rules.retention_bytes >= 0 {
            let kept = self.rules.retention_bytes / RECORD_BYTES as i64;
            self.history.allow_deletion(node.disk.end() - kept);
        }
        let lacks = node.disk.trimmed_to.min(self.history.released_below);
        self.history.allow_deletion(lacks);
    }

    pub fn note_resigned(&mut self, offset: i64) {
        if self.scenario.is_clean && self.scenario.level == Level::Three {
            self.history.violate(format!(
                "a cleanly elected leader resigned at offset {offset}"
            ));
        }
    }

    /// A segment is uploaded when its transactions are decided, and when it is compacted or has waited an hour.
    pub fn check_upload(&mut self, at: usize, entry: &RemoteLogSegmentMetadata) {
        let (node, disk) = (&self.nodes[at], &self.nodes[at].disk);
        if node.process.leads != Some(entry.leader_epoch) {
            return;
        }
        let last = entry.last_offset();
        let mut committed = (last..disk.high_watermark).filter_map(|offset| disk.get(offset));
        if !committed.any(|record| record.open_since.is_none()) {
            self.history
                .violate(format!("offset {last} is uploaded before it is decided"));
        }
        let age_ms = self.now - disk.appended_ms[(last - disk.start) as usize];
        let may_wait = disk.cleaned_offset <= last && age_ms < HOUR_MS;
        if self.scenario.is_compacted && (may_wait || node.process.is_cleaning) {
            self.history
                .violate(format!("offset {last} is uploaded before it is compacted"));
        }
    }

    pub fn check(&mut self) -> Result<(), String> {
        if let Some(violation) = self.history.violation.take() {
            return Err(violation);
        }
        self.check_objects()?;
        self.check_salvage()?;
        self.check_points()?;
        let Some(at) = self.leader() else {
            return Ok(());
        };
        self.note_retention(at);
        // Only a leader that has applied all metadata answers for everything.
        if self.nodes[at].image.applied_index != self.image.applied_index {
            return Ok(());
        }
        self.reads_one_log(at)?;
        self.keeps_acknowledged(at)
    }

    fn keeps_acknowledged(&self, at: usize) -> Result<(), String> {
        if !self.scenario.is_clean {
            return Ok(());
        }
        let disk = &self.nodes[at].disk;
        let tiering = self
            .image
            .remote_state(PARTITION)
            .and_then(|log| log.tiering());
        let start = disk
            .log_start
            .max(tiering.unwrap_or_default().log_start_offset);
        let (first, end) = (
            self.history.deletable_below,
            self.history.acknowledged.len() as i64,
        );
        if start > first || disk.end() < end {
            return Err(format!(
                "the leader has offsets {start} to {}, and {first} to {end} must stay",
                disk.end()
            ));
        }
        Ok(())
    }

    /// Everything from the log start on can be read, and is one log: each record follows the one that it was appended behind.
    fn reads_one_log(&self, at: usize) -> Result<(), String> {
        let (node, disk) = (&self.nodes[at], &self.nodes[at].disk);
        let is_released = |offset| offset < self.history.released_below;
        let is_disabling = node.process.leads == self.history.disabled_in;
        // Below level 3, a leader cannot tell a hole that disabling has left, and records a gap.
        let has_gaps = |offset| {
            !self.scenario.is_clean || self.scenario.level != Level::Three && is_released(offset)
        };
        // Nor is a deposed leader's retention fenced there; its successor follows with its next step.
        let is_fenced = self.scenario.level == Level::Three || self.is_healed;
        let unfenced_below = if is_fenced {
            0
        } else {
            self.history.deletable_below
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
                let acknowledged = self.history.acknowledged.get(offset as usize);
                if !follows || acknowledged.is_some_and(|id| *id != record.id) {
                    return Err(format!("offset {offset} holds another history: {record:?}"));
                }
            }
            previous = record.map(|record| record.id);
        }
        Ok(())
    }

    /// Every readable segment has its objects. At level 3, a committed entry names every object.
    fn check_objects(&self) -> Result<(), String> {
        let is_deleted = self.state().is_none();
        let mut named = BTreeSet::new();
        let log = self.image.remote_log(PARTITION);
        for entry in log.iter().flat_map(|log| log.segments()) {
            let page = entry.page().and_then(|_| self.bucket.page(entry.id));
            let listed = page.iter().flat_map(|page| page.segments());
            let listed = listed.filter(|segment| segment.base_offset >= entry.base_offset);
            for id in listed.map(|segment| segment.id).chain([entry.id]) {
                let is_needed = entry.is_readable() && !entry.is_gap() && !is_deleted;
                if is_needed && !self.bucket.objects.contains_key(&id) {
                    return Err(format!("object {id} of {entry:?} is gone"));
                }
                named.insert(id);
            }
        }
        let mut objects = self.bucket.objects.keys();
        match objects.find(|id| !named.contains(id)) {
            Some(id) if self.scenario.level == Level::Three && !is_deleted => {
                Err(format!("nothing names object {id}"))
            }
            _ => Ok(()),
        }
    }

    /// All replicas are in sync, and nothing waits for the collector.
    pub fn is_at_rest(&self) -> bool {
        let log = self.image.remote_log(PARTITION);
        let Some(state) = self.state() else {
            return log.is_none();
        };
        let mut entries = log.iter().flat_map(|log| log.segments());
        entries.all(RemoteLogSegmentMetadata::is_readable)
            && state.isr.len() == self.nodes.len()
            && self.check_agreement().is_ok()
    }

    pub fn check_at_rest(&mut self) -> Result<(), String> {
        let is_tiered = self.image.is_tiered(PARTITION.topic_id);
        if !is_tiered && self.scenario.level == Level::Three && !self.bucket.objects.is_empty() {
            return Err(format!("{} objects are left", self.bucket.objects.len()));
        }
        let Some(at) = self.leader() else {
            return Ok(());
        };
        self.history.disabled_in = None;
        self.reads_one_log(at)?;
        let disk = &self.nodes[at].disk;
        let stable = disk
            .bases
            .iter()
            .copied()
            .rfind(|base| *base <= disk.last_stable_offset());
        let remote = self.image.remote_log(PARTITION);
        let copied = remote
            .map_or(0, |log| log.highest_remote_offset() + 1)
            .max(disk.local_start());
        let copies = is_tiered && !self.rules.copy_disabled && !self.scenario.is_compacted;
        match stable {
            Some(end) if copies && copied < end => {
                Err(format!("offsets {copied} to {end} are never uploaded"))
            }
            _ => Ok(()),
        }
    }

    /// After everything is up again: all logs are the leader's.
    pub fn check_agreement(&self) -> Result<(), String> {
        let at = self.leader().ok_or("nobody leads")?;
        let leader = &self.nodes[at].disk;
        for node in &self.nodes {
            let disk = &node.disk;
            if disk.end() != leader.end() {
                let told = (disk.start, disk.end(), disk.epochs.entries());
                let leads = (leader.start, leader.end(), leader.epochs.entries());
                return Err(format!(
                    "broker {} has {told:?}, its leader {leads:?}",
                    node.id
                ));
            }
            let both = disk.local_start().max(leader.local_start())..leader.end();
            if let Some(offset) = both
                .into_iter()
                .find(|o| disk.get(*o).map(|r| r.id) != leader.get(*o).map(|r| r.id))
            {
                return Err(format!("broker {} differs at {offset}", node.id));
            }
        }
        Ok(())
    }
}
