//! The quorum may be lost at any step. A salvage of the bucket must then give one log, which has every
//! record that the remote segments served.

use std::cmp::Reverse;

use strandline_tiering::lineage::{holder, lineage_of};
use strandline_tiering::restore::{SegmentCondition, SegmentHistory};
use strandline_types::RemoteLogSegmentId;

use super::bucket::Found;
use super::cluster::Cluster;

impl Cluster {
    pub fn check_salvage(&self, at: usize) -> Result<(), String> {
        let partition = &self.partitions[at / 3];
        if partition.is_clone {
            return Ok(());
        }
        let uploads = self
            .bucket
            .objects
            .values()
            .filter(|object| object.page.is_none());
        let mut uploads: Vec<_> = uploads
            .filter(|object| object.entry.partition == partition.id)
            .collect();
        uploads
            .sort_by_key(|object| Reverse((object.entry.leader_epoch, object.entry.base_offset)));
        let mut history = SegmentHistory::default();
        for object in uploads {
            history.add(
                object.entry.clone(),
                object.lineage.entries(),
                SegmentCondition::Whole,
            );
        }
        if partition.compacted_since.is_some() {
            history.note_compaction();
        }
        let log = history.finish(|| RemoteLogSegmentId(uuid::Uuid::nil()));
        let lineage = lineage_of(&log.entries);
        let salvaged = |offset| {
            self.bucket
                .record(holder(log.entries.iter(), offset, &lineage)?.0, offset)
        };

        let mut previous = None;
        for offset in log.offsets.clone() {
            let record = salvaged(offset);
            if record.is_none() != log.lost.iter().any(|lost| lost.contains(&offset)) {
                return Err(format!(
                    "the salvage reports offset {offset} wrongly: {log:?}"
                ));
            } else if record
                .zip(previous.filter(|_| !partition.history.restarts.contains(&offset)))
                .is_some_and(|(record, id)| ![0, id].contains(&record.previous))
            {
                return Err(format!(
                    "the salvage joins two histories at offset {offset}: {log:?}"
                ));
            }
            previous = record.map(|record| record.id);
        }

        let Some(leader) = self.leader(at).map(|at| &self.replicas[at].disk) else {
            return Ok(());
        };
        for offset in leader.log_start..leader.end() {
            if let Found::Record(record) = self.bucket.read(
                self.image.remote_log(self.id(at)),
                leader.epochs.entries(),
                offset,
            ) && salvaged(offset).is_none_or(|found| found.id != record.id)
            {
                return Err(format!(
                    "the salvage lacks {record:?} at offset {offset}: {log:?}"
                ));
            }
        }
        Ok(())
    }
}
