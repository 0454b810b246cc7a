//! Backups of a cluster in its bucket (ADR 66, ADR 67). The core of this crate does not import this
//! module. The formats and the decisions are in the `backup` of `strandline-tiering`.
//!
//! | module | job |
//! |---|---|
//! | `restore_point` | takes restore points, and expires them |
//! | [`restore`] | prepares a new cluster from the bucket, and downloads the tails of its logs |
//! | `clone` | clones or undeletes a topic from a restore point |
//! | `scrub` | checks and repairs objects and local segments |
//! | `recovery`, `error` | the state and the errors that these modules share |
//! | `peer` | their requests between brokers |

pub(crate) mod clone;
pub(crate) mod error;
pub(crate) mod peer;
pub(crate) mod recovery;
pub mod restore;
pub(crate) mod restore_point;
pub(crate) mod scrub;
