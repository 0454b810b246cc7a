//! Objects that no readable segment needs: released ones are deleted, and orphans are reported.

pub(crate) mod collecting;
pub(crate) mod orphans;
pub(crate) mod restore_points;
