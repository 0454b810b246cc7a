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

pub(crate) use audit::{AuditWriter, flush_audit, write_audit};
pub use releases::{MemberRelease, UpgradeStatus};

use crate::api::fetch_session::FetchSessions;
use crate::coordinators::Groups;
use crate::limits::memory::Memory;
use crate::limits::quotas::ClientQuotas;
use crate::node::Node;
use crate::remote::Tier;
use crate::replica::BrokerConnections;
use crate::replica::cleaner::LogCleaner;
use crate::replica::partition::PartitionManager;
use crate::security::{Audit, ListenerTable};

/// The components that pages and metrics report on.
pub(crate) struct Observed {
    pub node: Arc<Node>,
    pub partitions: Arc<PartitionManager>,
    pub cleaner: Arc<LogCleaner>,
    pub tier: Option<Arc<Tier>>,
    pub groups: Arc<Groups>,
    pub fetch_sessions: Arc<FetchSessions>,
    pub memory: Arc<Memory>,
    pub quotas: Arc<ClientQuotas>,
    pub audit: Arc<Audit>,
    pub listeners: Arc<ListenerTable>,
    /// Has the credentials with which the lag's end offsets are read.
    pub connections: Arc<BrokerConnections>,
}
