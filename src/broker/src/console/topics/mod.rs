//! Topics: their list, the partitions of one, creation and deletion.

mod changes;
mod listing;
mod partitions;
