//! New topics from a restore point.

pub(crate) mod cloning;
mod deleted;
pub(crate) mod pins;
pub(crate) mod source;
