//! The process's clocks, background threads and file descriptors, and the deadlines of a stop.

pub mod background_threads;
pub mod clock;
pub mod descriptors;
pub mod stop;
