//! The operator's view of a process: HTTP routes, readiness, and the export of metrics and of the
//! audit log.

mod audit;
mod home;
pub mod http;
mod lag;
mod metrics;
mod readiness;
mod releases;

use std::sync::Arc;

pub(crate) use audit::{flush_audit, write_audit};
pub(crate) use readiness::{out_of_sync, restore_warning};
pub use releases::{MemberRelease, UpgradeStatus};

use strandline_api::RequestHandler;
use strandline_replica::cleaner::LogCleaner;

/// The components that pages and metrics report on.
pub(crate) struct Observed {
    /// Serves the console's requests, and has all other components.
    pub handler: RequestHandler,
    pub cleaner: Arc<LogCleaner>,
}
