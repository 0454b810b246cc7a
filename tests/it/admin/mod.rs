//! Metrics and readiness.

pub(crate) mod client_telemetry;
pub(crate) mod monitoring;
pub(crate) mod readiness;
