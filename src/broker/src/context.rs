//! The state that the parts of a broker share.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::controller::{Answer, Command, ControllerContext, decide};
use strandline_metadata::{BrokerImage, ClusterImage};
use strandline_quorum::{Change, Quorum, SubmitError};
use strandline_security::delegation::TokenSecret;
use strandline_types::{BrokerEpoch, BrokerId, TopicIdPartition};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::cleaning::Cleaning;
use crate::cluster::{BrokerLinks, LeadershipCheck, Lifecycle, ReplicaFetchers};
use crate::coordinators::Groups;
use crate::disconnects::Disconnects;
use crate::fetch_session::FetchSessions;
use crate::hot_config::HotConfig;
use crate::memory::Memory;
use crate::metrics::Metrics;
use crate::open_listeners::OpenListeners;
use crate::partition::PartitionManager;
use crate::producer_ids::ProducerIds;
use crate::quotas::ClientQuotas;
use crate::security::{Audit, Authorization, DynamicSecurity, InterBroker};
use crate::settings::Settings;
use crate::throttle::Throttle;
use crate::tier::Tier;
use crate::transactions::Transactions;

/// A disk that hangs holds up the answer to a committed change no longer than this.
const LONGEST_APPLY: Duration = Duration::from_secs(25);

/// The state that the parts of a broker share.
pub struct BrokerContext {
    pub settings: Settings,
    pub quorum: Arc<Quorum>,
    pub partitions: Arc<PartitionManager>,
    pub groups: Groups,
    pub cleaning: Cleaning,
    pub transactions: Transactions,
    /// Short requests to other brokers.
    pub links: BrokerLinks,
    pub(crate) leadership: LeadershipCheck,
    pub producer_ids: ProducerIds,
    pub fetch_sessions: FetchSessions,
    pub tier: Option<Arc<Tier>>,
    pub metrics: Arc<Metrics>,
    pub fetchers: ReplicaFetchers,
    /// The throttles for bytes sent to, and fetched from, throttled replicas.
    pub leader_throttle: Throttle,
    pub follower_throttle: Throttle,
    pub quotas: ClientQuotas,
    pub(crate) authorization: Authorization,
    pub(crate) audit: Arc<Audit>,
    /// How this broker logs in at others.
    pub(crate) inter_broker: InterBroker,
    pub(crate) listeners: OpenListeners,
    pub(crate) dynamic_security: DynamicSecurity,
    /// Makes the passwords of delegation tokens, where they are switched on.
    pub(crate) token_secret: Option<TokenSecret>,
    /// The memory for requests and answers.
    pub memory: Memory,
    pub disconnects: Disconnects,
    /// Cancelled when the broker stops serving: requests that wait are answered now.
    pub stopping: CancellationToken,
    pub(crate) lifecycle: Lifecycle,
    /// A replica may have another standing than the metadata says.
    pub standing_changed: Notify,
    pub(crate) config: ArcSwap<BrokerConfig>,
    pub(crate) hot: ArcSwap<HotConfig>,
}

impl BrokerContext {
    pub fn node_id(&self) -> i32 {
        self.settings.node_id
    }

    /// The effective broker configuration, dynamic changes included.
    pub fn config(&self) -> Arc<BrokerConfig> {
        self.config.load_full()
    }

    pub fn controller_context(&self) -> ControllerContext {
        ControllerContext {
            broker: BrokerConfig::clone(&self.config()),
            remote_enabled: self.tier.is_some(),
            ..ControllerContext::default()
        }
    }

    /// The settings that requests and connections look at.
    pub fn hot(&self) -> Arc<HotConfig> {
        self.hot.load_full()
    }

    /// Takes over a changed configuration.
    pub fn set_config(&self, config: BrokerConfig) {
        self.hot.store(Arc::new(HotConfig::of(&config)));
        let next = Arc::new(config);
        let before = self.config.swap(next.clone());
        if before.dynamic != next.dynamic || before.dynamic_default != next.dynamic_default {
            self.dynamic_security.changed.notify_one();
        }
    }

    pub fn max_request_bytes(&self) -> usize {
        self.hot.load().max_request_bytes
    }

    pub fn connections_max_idle(&self) -> Duration {
        self.hot.load().connections_max_idle
    }

    pub fn is_in_sync(&self, partition: TopicIdPartition, replica: BrokerId) -> bool {
        let image = self.quorum.image();
        let state = image.partition(partition);
        state.is_some_and(|p| p.isr.contains(&replica))
    }

    /// Whether partitions ask the coordinators of transactions that clients have added them to.
    pub fn verifies_transactions(&self) -> bool {
        self.config()
            .boolean("transaction.partition.verification.enable")
    }

    /// The epoch of this broker's registration.
    pub fn broker_epoch(&self) -> BrokerEpoch {
        self.lifecycle.epoch()
    }

    /// The broker to which clients send administrative requests. Any broker forwards a command to the controller, so a
    /// controller that is no broker is never named.
    pub fn controller_for_clients(&self) -> i32 {
        let (leader, _) = self.quorum.leader();
        let image = self.quorum.image();
        let serves = |id: i32| image.live_brokers().any(|b| b.id.0 == id);
        if serves(leader) {
            leader
        } else {
            self.node_id()
        }
    }

    pub fn prefers_near_replicas(&self) -> bool {
        self.hot.load().prefers_near_replicas
    }

    /// Has a command decided and committed; with `validate_only`, only decided, here.
    pub async fn submit(
        &self,
        command: Command,
        validate_only: bool,
    ) -> Result<Change, SubmitError> {
        if !validate_only {
            return self.quorum.submit(command).await;
        }
        let mut image = ClusterImage::clone(&self.quorum.image());
        let decision =
            decide(&image, &self.controller_context(), command).map_err(SubmitError::Refused)?;
        decision.records.into_iter().for_each(|r| image.apply(r));
        Ok(Change {
            image: Arc::new(image),
            answer: Answer::Done,
        })
    }

    /// Host and port of a broker for clients of `listener`.
    pub fn advertised_endpoint(
        &self,
        broker: &BrokerImage,
        listener: &str,
    ) -> Option<(String, i32)> {
        let advertised = self.listeners.advertised.load();
        let own = (broker.id.0 == self.node_id()).then_some(&**advertised);
        let endpoint = own
            .unwrap_or(&broker.listeners)
            .iter()
            .find(|l| l.name == listener)?;
        Some((endpoint.host.clone(), i32::from(endpoint.port)))
    }

    /// `host:port` of the first listener, as clients must see it.
    pub fn address_for_clients(&self) -> Option<String> {
        let advertised = self.listeners.advertised.load();
        let first = advertised.first()?;
        Some(format!("{}:{}", first.host, first.port))
    }

    /// Waits until this broker acts on everything that was committed before the call; `false` if [`LONGEST_APPLY`] has passed first.
    pub async fn wait_until_applied(&self) -> bool {
        let index = self.quorum.image().applied_index;
        let applied = self.partitions.wait_until_applied(index);
        let is_applied = tokio::time::timeout(LONGEST_APPLY, applied).await.is_ok();
        if !is_applied {
            tracing::warn!(index, limit = ?LONGEST_APPLY, "this node has not applied a committed change yet");
        }
        is_applied
    }
}
