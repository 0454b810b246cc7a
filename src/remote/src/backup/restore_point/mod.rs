//! Restore points of a running cluster. The decisions are in `strandline_tiering::restore_point`.
//!
//! | module | job |
//! |---|---|
//! | `schedule` | when to take a restore point, and the fence after a restore |
//! | `taking` | takes one restore point |
//! | `participant` | one broker's pause and upload |
//! | `parts` | splits long messages between brokers |
//! | `tail_upload` | uploads the new records of a broker, and then the runs that move |
//! | `tail_bundles` | packs runs into objects |
//! | `stale_runs` | finds the runs that compaction has changed |
//! | `idle_marks` | lets unchanged partitions go offline without making restore points partial |
//! | `unsaved_topics` | saves the last records of deleted topics |
//! | `expiry` | deletes expired restore points, and the tail bundles that only they name |
//! | `requests` | an operator lists or requests restore points, or finishes a restore |

pub(crate) mod expiry;
mod idle_marks;
pub(crate) mod participant;
pub(crate) mod parts;
mod persistence;
pub(crate) mod requests;
pub(crate) mod schedule;
mod source_log;
pub(crate) mod stale_runs;
pub(crate) mod tail_bundles;
pub(crate) mod tail_upload;
pub(crate) mod taking;
pub(crate) mod unsaved_topics;
