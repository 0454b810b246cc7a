//! The parts of a restore that concern only the bucket (ADR 66).
//!
//! | module | job |
//! |---|---|
//! | `inventory` | lists the uploads of all stores |
//! | `segment_history` | chooses one log among a partition's uploads; pure |
//! | `claim` | admits one restore at a time, and moves the prefix to the new cluster |
//! | `restore_history` | all restores of a prefix, and their progress |
//! | `undo` | gives the prefix back |
//! | `branches` | finds the restore points that a later one does not continue; pure |

mod branches;
mod claim;
mod inventory;
mod restore_history;
mod segment_history;
mod undo;

pub use branches::{UPLOADS_PER_BRANCH, abandoned_tips, branch_of};
pub use claim::{RestoreClaim, StoreHandover, read_claims};
pub use inventory::{Inventory, ListedUpload, list_uploads};
pub use restore_history::{Milestone, RestoreEntry, RestoreHistory};
pub use segment_history::{SalvagedLog, SegmentCondition, SegmentHistory};
pub use undo::{Undo, UndoError, UndoLoss, UndoMode, undo_restore};
