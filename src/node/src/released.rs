//! Names and wrappers that only remain because a release has exported them (ADR 72).

use crate::config::{Settings, SettingsError};
use crate::security::{Audit, ControllerGuard, SecurityPlan, token_secret};

/// Whether a server could start with these settings of TLS and SASL: reads the files that they name.
pub fn check_security(settings: &Settings) -> Result<(), SettingsError> {
    let config = &settings.file();
    SecurityPlan::build(settings, config)?;
    ControllerGuard::new(settings, &[])?;
    token_secret(config)?;
    Audit::of(config)?;
    Ok(())
}
