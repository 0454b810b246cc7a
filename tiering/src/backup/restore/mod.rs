//! The parts of a restore that concern only the bucket (ADR 66).
//!
//! | module | job |
//! |---|---|
//! | `inventory` | lists the uploads of all stores |
//! | `segment_history` | chooses one log among a partition's uploads; pure |
//! | `undo` | gives the prefix back |
//! | `branches` | finds the restore points that a later one does not continue; pure |
//!
//! A [`RestoreClaim`] moves the prefix to the new cluster. Claims are defined in `ownership`, because
//! every check of a prefix's owner may have to read them.

mod branches;
mod inventory;
mod segment_history;
mod undo;

pub use branches::abandoned_tips;
pub use inventory::{Inventory, ListedUpload, list_uploads};
pub use segment_history::{SalvagedLog, SegmentCondition, SegmentHistory};
pub use undo::{Undo, UndoError, UndoLoss, UndoMode, undo_restore};

pub use crate::ownership::claim::{RestoreClaim, StoreHandover, read_claims};
pub use crate::ownership::restore_history::{
    Milestone, RestoreEntry, RestoreHistory, UPLOADS_PER_BRANCH, branch_of,
};
