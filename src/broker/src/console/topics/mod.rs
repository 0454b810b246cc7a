//! Topics: their list, the partitions of one, creation, and the deletion of topics and records.

mod changes;
mod listing;
mod partitions;
mod record_deletion;
