//! The reads of a broker beside those of consumers, which `tiering::streams` serves.

pub(crate) mod cache_reserve;
pub(crate) mod pages;
pub(crate) mod state;
