//! The topic and partition of each log. The model numbers its logs, and messages call log N `tN`.

use crate::model::TopicId;

/// A topic has the name of its first log. The workload adds the logs from [`FIRST_LOGS`] on.
const PLACES: [(TopicId, i32); LOGS] = [(0, 0), (1, 0), (2, 0), (0, 1), (1, 1), (0, 2)];
pub const TOPICS: usize = 3;
pub const FIRST_LOGS: usize = 4;
pub const LOGS: usize = 6;
/// A topic outside the model, above all clones.
pub const ERASED: TopicId = 1000 * LOGS;
/// The topic of the link's source, and its mirror.
pub const MIRRORED: TopicId = 1001 * LOGS;
/// The topic of an application that takes a producer id for each record.
pub const FLOODED: TopicId = 1002 * LOGS;
/// The topic whose records have schemas.
pub const FRAMED: TopicId = 1003 * LOGS;

/// The logs of a clone have the places of their sources, at a multiple of [`LOGS`].
pub fn topic_of(log: TopicId) -> TopicId {
    log - log % LOGS + PLACES[log % LOGS].0
}

pub fn partition_of(log: TopicId) -> i32 {
    PLACES[log % LOGS].1
}

pub fn name_of(log: TopicId) -> String {
    format!("t{}", topic_of(log))
}
