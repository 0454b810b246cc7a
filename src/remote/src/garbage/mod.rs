//! Objects that no readable segment needs: released ones are deleted, and orphans are reported.

pub(crate) mod collecting;
pub(crate) mod orphans;
mod restore_points;
