//! The components that the handlers call.

use std::sync::Arc;

use strandline_node::Node;
use strandline_node::limits::memory::Memory;
use strandline_node::limits::quotas::ClientQuotas;
use strandline_node::limits::throttle::Throttle;
use strandline_node::security::{Audit, Authorization, DynamicSecurity, ListenerTable};
use strandline_replica::partition::PartitionManager;
use strandline_replica::{BrokerConnections, LeadershipCheck, wait_until_current};
use strandline_security::delegation::TokenSecret;

use super::fetch_session::FetchSessions;
use super::forwarding::Outbox;
use super::telemetry::ClientTelemetry;
use super::traffic::Traffic;
use strandline_cluster::balancing::Balancer;
use strandline_cluster::membership::TopicCreator;
use strandline_coordinator_runtime::groups::Groups;
use strandline_coordinator_runtime::share::ShareService;
use strandline_coordinator_runtime::transactions::TransactionService;
use strandline_remote::Recovery;
use strandline_remote::Tier;

pub struct Services {
    pub node: Arc<Node>,
    pub partitions: Arc<PartitionManager>,
    pub leadership: Arc<LeadershipCheck>,
    pub fetch_sessions: Arc<FetchSessions>,
    pub tier: Option<Arc<Tier>>,
    pub recovery: Option<Arc<Recovery>>,
    pub relay: Option<Arc<strandline_remote::relay::Relay>>,
    pub groups: Arc<Groups>,
    pub share: Arc<ShareService>,
    pub telemetry: Arc<ClientTelemetry>,
    pub connections: Arc<BrokerConnections>,
    pub transactions: Arc<TransactionService>,
    pub topics: Arc<TopicCreator>,
    pub memory: Arc<Memory>,
    pub quotas: Arc<ClientQuotas>,
    pub links: Arc<strandline_link::Links>,
    pub balancer: Arc<Balancer>,
    /// `leader.replication.throttled.rate`
    pub leader_throttle: Arc<Throttle>,
    pub authorization: Arc<Authorization>,
    pub audit: Arc<Audit>,
    /// Makes the passwords of delegation tokens, where they are switched on.
    pub token_secret: Option<Arc<TokenSecret>>,
    pub dynamic_security: Arc<DynamicSecurity>,
    pub listeners: Arc<ListenerTable>,
    pub outbox: Outbox,
    pub traffic: Arc<Traffic>,
}

impl Services {
    #[doc(hidden)]
    pub fn registry(&self) -> &super::registry::SchemaRegistry {
        &self.outbox.registry
    }

    /// Waits until this broker acts on everything that was committed before the call; `false` after a deadline.
    pub(crate) async fn wait_until_applied(&self) -> bool {
        wait_until_current(&self.node, &self.partitions).await
    }
}
