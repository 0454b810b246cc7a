//! Executes the effects of `tiering::machine`. Begin at `passes`, then `executor`.

pub(crate) mod back_off;
pub(crate) mod bundle_writer;
pub(crate) mod bundling;
pub(crate) mod copy_slots;
pub(crate) mod copying;
pub(crate) mod encoding;
pub(crate) mod executor;
pub(crate) mod group_commit;
mod idle;
pub(crate) mod passes;
pub(crate) mod replica;
pub(crate) mod scratch;
pub(crate) mod sections;
pub(crate) mod segment_check;
pub(crate) mod takeover;
