//! The parts of a restore that concern only the bucket (ADR 66).
//!
//! | module | job |
//! |---|---|
//! | `inventory` | lists the uploads of all stores |
//! | `history` | chooses one log among a partition's uploads; pure |
//! | `claim` | admits one restore at a time, and moves the prefix to the new cluster |

mod claim;
mod history;
mod inventory;

pub use claim::{RestoreClaim, StoreHandover, read_claims};
pub use history::{SalvagedLog, SegmentCondition, SegmentHistory};
pub use inventory::{Inventory, ListedUpload, list_uploads};
