//! The decisions of remote compaction (ADR 68). Pure; the broker reads and writes the records.
//!
//! [`RoundPlan`] says when a round is due. [`Survey`] finds the dead records of the whole remote log, and
//! [`plan_rewrites`] chooses the segments to rewrite. Rewrites are committed from the oldest to the
//! newest, so a value never outlives its tombstone.

mod plan;
mod rewrites;
mod survey;

pub use plan::{RoundPlan, RoundRules};
pub use rewrites::{RewritePlan, overlap_groups, plan_rewrites};
pub use survey::{DeadRecords, Survey};
