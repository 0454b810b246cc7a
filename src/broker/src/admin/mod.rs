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
pub(crate) use readiness::restore_warning;
pub use releases::{MemberRelease, UpgradeStatus};

use strandline_node::Node;
use strandline_node::limits::memory::Memory;
use strandline_node::limits::quotas::ClientQuotas;
use strandline_node::security::{Audit, ListenerTable};
use strandline_replica::BrokerConnections;
use strandline_replica::cleaner::LogCleaner;
use strandline_replica::partition::PartitionManager;

use strandline_api::RequestHandler;
use strandline_api::fetch_session::FetchSessions;
use strandline_api::telemetry::ClientTelemetry;
use strandline_remote::Recovery;
use strandline_remote::Tier;
use strandline_services::balancing::Balancer;
use strandline_services::coordinators::Groups;
use strandline_services::coordinators::share::ShareService;

/// The components that pages and metrics report on.
pub(crate) struct Observed {
    /// Serves the console's requests.
    pub handler: RequestHandler,
    pub node: Arc<Node>,
    pub partitions: Arc<PartitionManager>,
    pub cleaner: Arc<LogCleaner>,
    pub tier: Option<Arc<Tier>>,
    pub recovery: Option<Arc<Recovery>>,
    pub balancer: Arc<Balancer>,
    pub groups: Arc<Groups>,
    pub share: Arc<ShareService>,
    pub telemetry: Arc<ClientTelemetry>,
    pub fetch_sessions: Arc<FetchSessions>,
    pub memory: Arc<Memory>,
    pub quotas: Arc<ClientQuotas>,
    pub audit: Arc<Audit>,
    pub listeners: Arc<ListenerTable>,
    /// Has the credentials with which the lag's end offsets are read.
    pub connections: Arc<BrokerConnections>,
}
