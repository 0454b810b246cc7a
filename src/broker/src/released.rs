//! Names and wrappers that only remain because a release has exported them (ADR 72).

use crate::server::founding::founding;
use crate::settings::Settings;

/// Empty. The request handlers are internal.
pub mod api {}

/// Whether a start with these settings would be refused because it would found another cluster.
pub fn check_founding(settings: &Settings) -> Result<(), String> {
    let looked = founding(settings).map_err(|e| e.to_string())?;
    looked.map(|_| ()).map_err(|e| e.to_string())
}
