//! Metrics and readiness.

pub(crate) mod client_telemetry;
mod heap;
mod kafka_series;
mod metrics_reference;
pub(crate) mod monitoring;
pub(crate) mod readiness;
