//! The results of recent lookups in remote segments. A monitor that asks for the same timestamp again
//! and again then costs no GETs.

use std::collections::HashMap;
use std::ops::Range;

use strandline_types::sync::Mutex;
use strandline_types::{LeaderEpoch, Offset, RemoteLogSegmentId, TimestampMs, TopicIdPartition};

/// The results of one generation, of which there are two. A hash table of 16 384 places holds so many.
const GENERATION: usize = 14_336;

/// Everything on which a result depends. The bytes of a segment never change.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LookupKey {
    pub partition: TopicIdPartition,
    /// The segment or the manifest page.
    pub segment: RemoteLogSegmentId,
    /// May be the special value that asks for the largest timestamp.
    pub timestamp: i64,
    pub offsets: Range<Offset>,
    /// The leader epoch of the last offset, which determines the history before it.
    pub last_epoch: Option<LeaderEpoch>,
}

/// The offset, the timestamp and the leader epoch of a record, if the segment has one.
type FoundRecord = Option<(Offset, TimestampMs, i32)>;

/// The newer generation comes first. A result that is used moves into it.
#[doc(hidden)]
#[derive(Default)]
pub struct LookupResults(Mutex<[HashMap<LookupKey, FoundRecord>; 2]>);

impl LookupResults {
    pub fn get(&self, key: &LookupKey) -> Option<FoundRecord> {
        let generations = self.0.lock();
        let found = *generations.iter().find_map(|results| results.get(key))?;
        drop(generations);
        self.insert(key.clone(), found);
        Some(found)
    }

    pub fn insert(&self, key: LookupKey, found: FoundRecord) {
        let [newer, older] = &mut *self.0.lock();
        // An insertion would grow a full table, even for a key that it has.
        if newer.contains_key(&key) {
            return;
        }
        if newer.len() >= GENERATION {
            *older = std::mem::take(newer);
        }
        newer.insert(key, found);
    }

    pub fn heap_bytes(&self) -> u64 {
        let places: usize = self.0.lock().iter().map(HashMap::capacity).sum();
        (places * size_of::<(LookupKey, FoundRecord)>()) as u64
    }
}
