//! Names and wrappers that only remain because a release has exported them (ADR 72).

use strandline_wire::ApiId;

use crate::config::{Settings, SettingsError};
use crate::limits::memory::{Allowance, Held, READ_BYTES, RequestMemory};
use crate::security::{Audit, ControllerGuard, SecurityPlan, token_secret};
use crate::telemetry::Metrics;

/// Whether a server could start with these settings of TLS and SASL: reads the files that they name.
pub fn check_security(settings: &Settings) -> Result<(), SettingsError> {
    let config = &settings.file();
    SecurityPlan::build(settings, config)?;
    ControllerGuard::new(settings, &[])?;
    token_secret(config)?;
    Audit::of(config)?;
    Ok(())
}

impl Metrics {
    /// Counts the error code of a response; 0 is no error.
    pub fn answered(&self, key: ApiId, code: i16) {
        self.count_error(key, code);
    }
}

impl RequestMemory {
    /// Waits for the memory of a request of this size.
    pub async fn take(&self, allowance: &Allowance, bytes: usize) -> Held {
        match allowance.0.try_take(bytes) {
            Some(held) => held,
            None => self.lane(bytes).take(bytes).await,
        }
    }

    /// Whether a request keeps others waiting that has brought `arrived` of its `bytes` in `ms` milliseconds.
    pub fn is_too_slow(&self, bytes: usize, arrived: usize, ms: u64) -> bool {
        let due = ms.saturating_mul(1 << 20) / 1000;
        bytes > READ_BYTES && self.lane(bytes).is_contended() && (arrived as u64) < due
    }
}
