//! Tiered storage.

pub(crate) mod bundles;
pub(crate) mod cold_lineage;
pub(crate) mod cold_owner;
pub(crate) mod cold_side_objects;
pub(crate) mod compaction;
#[cfg(feature = "containers")]
pub(crate) mod containers;
pub(crate) mod cost;
pub(crate) mod disk_cache;
mod eviction;
pub(crate) mod follower_bootstrap;
pub(crate) mod leader_epochs;
pub(crate) mod manifest_pages;
pub(crate) mod object_store_faults;
pub(crate) mod orphans;
mod outages;
mod read_ahead;
mod read_patterns;
pub(crate) mod region;
mod relay;
mod relay_tail;
pub(crate) mod rolled_back;
pub(crate) mod several_stores;
pub(crate) mod slow_completions;
pub(crate) mod slow_store_start;
mod store_back_off;
pub(crate) mod store_changes;
pub(crate) mod store_fault_table;
pub(crate) mod store_proofs;
pub(crate) mod tier_by_default;
pub(crate) mod tiering_disabled;
pub(crate) mod tiers;
pub(crate) mod time_seeks;
