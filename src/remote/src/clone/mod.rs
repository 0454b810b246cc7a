//! New topics from a restore point.

pub(crate) mod cloning;
pub(crate) mod pins;
pub(crate) mod source;
