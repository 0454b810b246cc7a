//! The properties of compaction and of merges: a consumer builds the right table, and dead records go.

use std::collections::{BTreeMap, BTreeSet};

use super::bucket::place_of;
use super::cluster::Cluster;
use super::{Kind, Record};

/// The id of each key's value.
fn table(records: &[Record]) -> BTreeMap<u8, u64> {
    let keyed = records.iter().filter(|record| record.kind != Kind::Marker);
    let mut last: BTreeMap<_, _> = keyed.map(|record| (record.key, record)).collect();
    last.retain(|_, record| record.kind != Kind::Tombstone);
    last.into_iter()
        .map(|(key, record)| (key, record.id))
        .collect()
}

impl Cluster {
    pub fn keeps_table(&self, at: usize) -> Result<(), String> {
        let disk = &self.replicas[at].disk;
        let all = &self.partitions[at / 3].history.acknowledged;
        // A consumer begins behind the records that disabling has released.
        let offsets = (disk.log_start..all.len() as i64).rev();
        let mut read: Vec<_> = offsets
            .map_while(|offset| self.read(at, offset).record())
            .collect();
        read.reverse();
        let all = &all[all.len() - read.len()..];
        for (position, record) in read.iter().enumerate() {
            let marker = || {
                read[position..]
                    .iter()
                    .find(|next| next.kind == Kind::Marker)
            };
            if record.kind == Kind::InTransaction
                && !record.is_removed
                && marker().is_some_and(|marker| marker.is_removed)
            {
                return Err(format!("{record:?} has lost its marker"));
            }
        }
        read.retain(|record| !record.is_removed);
        let is_compacted = self.partitions[at / 3].compacted_since.is_some();
        if table(&read) != table(all) || !is_compacted && read.len() < all.len() {
            return Err(format!("a consumer reads {read:?} of {all:?}"));
        }
        Ok(())
    }

    /// At rest, the remote segments of a compacted topic have one record for each key, and no needless marker.
    pub fn check_compacted(&self, at: usize) -> Result<(), String> {
        let disk = &self.replicas[at].disk;
        let is_compacted =
            self.scenario.is_mixed && self.partitions[at / 3].compacted_since.is_some();
        // No coordinator ends the transaction of a clone, or one whose marker an unclean election has removed.
        let is_decided = |log: &&std::sync::Arc<strandline_metadata::RemoteLogImage>| {
            log.covered_until(disk.log_start) <= disk.last_stable_offset()
        };
        let log = self
            .heard_log(at)
            .filter(|log| is_compacted && is_decided(log));
        let offsets = disk.log_start..log.map_or(0, |log| log.covered_until(disk.log_start));
        let read = offsets.filter_map(|offset| {
            self.bucket
                .read(log, disk.epochs.entries(), offset)
                .record()
        });
        let read: Vec<_> = read.filter(|record| !record.is_removed).collect();
        let markers = read.iter().filter(|r| r.kind == Kind::Marker).count();
        // A record also needs its marker below the log start, or where an overlapping segment hides it.
        // The survey keeps a marker that two segments have, because it cannot tell their records apart.
        let entries = log.into_iter().flat_map(|log| log.readable());
        let segments = entries
            .filter_map(|entry| self.bucket.segments_of(entry))
            .flatten();
        let stored = segments
            .filter_map(|segment| self.bucket.get(&segment))
            .flat_map(|object| &object.records);
        let mut seen = BTreeSet::new();
        let excuses =
            stored
                .filter(|record| !record.is_removed)
                .filter(|record| match record.kind {
                    Kind::InTransaction => seen.insert(record.id),
                    Kind::Marker => !seen.insert(record.id),
                    Kind::Value | Kind::Tombstone => false,
                });
        // Retention may have deleted the records of the first marker, which starts no round.
        let most = excuses.count() + usize::from(disk.log_start > 0);
        if read.len() - markers != table(&read).len() || markers > most {
            return Err(format!(
                "dead records stay in partition {}: {read:?}",
                at / 3
            ));
        }
        Ok(())
    }

    /// Without restore points, a topic reads every segment of every bundle.
    pub fn check_dead_bytes(&self) -> Result<(), String> {
        let logs = self
            .live()
            .into_iter()
            .filter_map(|at| self.image.remote_log(self.id(at)));
        let read: BTreeSet<_> = logs.flat_map(|log| log.readable()).map(place_of).collect();
        let mut bundled = self
            .bucket
            .objects
            .iter()
            .filter(|(_, object)| object.bundle.is_some());
        match bundled.find(|(id, _)| !read.contains(id)) {
            Some((_, object)) => Err(format!("dead bytes stay in a bundle: {:?}", object.entry)),
            None => Ok(()),
        }
    }
}
