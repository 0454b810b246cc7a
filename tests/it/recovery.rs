//! Recovery of log directories after a crash.
