//! The segments in which a reader has met a corrupt batch, until they are repaired or gone.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use strandline_types::sync::Mutex;
use strandline_types::{BrokerId, Offset, TopicPartition};

use super::Partition;

#[derive(Debug, Default)]
pub struct CorruptSegments(Mutex<BTreeMap<PathBuf, TopicPartition>>);

impl CorruptSegments {
    pub fn all(&self) -> BTreeMap<PathBuf, TopicPartition> {
        self.0.lock().clone()
    }

    pub fn forget(&self, path: &Path) {
        self.0.lock().remove(path);
    }
}

impl Partition {
    /// Notes that a follower gets the records at `offset`. Returns whether it got them last time
    /// too, and so may have rejected them.
    pub fn note_sent(&self, follower: BrokerId, offset: Offset) -> bool {
        let mut sent = self.sent.lock();
        if let Some((_, last)) = sent.iter_mut().find(|(id, _)| *id == follower) {
            return std::mem::replace(last, offset) == offset;
        }
        sent.push((follower, offset));
        false
    }

    /// Has a segment of this log checked and repaired.
    pub fn report_corrupt(&self, path: &Path) {
        self.health
            .corrupt
            .0
            .lock()
            .insert(path.to_owned(), self.topic_partition.clone());
    }
}
