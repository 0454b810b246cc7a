//! Starting and stopping a broker.
//!
//! Order of start: registration, dynamic security settings, cold tier, partitions, group coordinators, listeners, unfencing. Order of stop:
//! leaderships handed over, whoever waits answered, then the reverse: connections and coordinators, fetchers, cold tier,
//! partitions (flushed and marked clean).

use std::net::SocketAddr;
use std::sync::Arc;

use strandline_node::Node;
use strandline_node::config::Settings;
use strandline_node::runtime::stop::{self, within};
use strandline_node::security::{DynamicSecurity, node_config};
use strandline_node::tasks::TaskRunner;
use strandline_quorum::Quorum;
use strandline_replica::partition::UntouchedLogDirs;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::start_error::StartError;
use super::wiring::{Components, Foundation};
use crate::admin::flush_audit;
use crate::admin::http::Pages;
use crate::network::endpoints::{Bound, advertised, secure_bound};
use strandline_cluster::membership::Lifecycle;
use strandline_remote::open_tier;
use strandline_tiering::store::RemoteStore;

/// A running broker.
pub(crate) struct Broker {
    components: Components,
    lifecycle: Arc<Lifecycle>,
    pub addresses: Vec<SocketAddr>,
    tasks: TaskRunner,
}

/// The parts of the process that exist before its broker.
pub(crate) struct BrokerParts {
    pub settings: Settings,
    pub incarnation: Uuid,
    pub quorum: Arc<Quorum>,
    pub log_dirs: UntouchedLogDirs,
    pub listeners: Vec<Bound>,
}

impl Broker {
    /// `None` if `cancel` has ended the start; the broker has then stopped cleanly.
    pub async fn start(
        parts: BrokerParts,
        pages: &Arc<Pages>,
        cancel: &CancellationToken,
    ) -> Result<Option<Self>, StartError> {
        let BrokerParts {
            settings,
            incarnation,
            quorum,
            log_dirs,
            listeners,
        } = parts;
        let node = Arc::new(Node::new(settings, quorum));
        let settings = &node.settings;
        let quorum = &node.quorum;
        let file = node.settings.file();
        let bound: Vec<_> = listeners
            .iter()
            .map(|bound| (&bound.endpoint, bound.address))
            .collect();
        let advertised = advertised(settings, &bound);
        let registering =
            Lifecycle::register(node.clone(), incarnation, log_dirs.get(), &advertised);
        let Some(lifecycle) = cancel.run_until_cancelled(registering).await.transpose()? else {
            return Ok(None);
        };
        // The image has the registration, so it has every earlier change.
        let stored = node_config(settings, &quorum.image());
        let of_file = listeners
            .iter()
            .map(|bound| &bound.security)
            .chain([&pages.security]);
        let of_file: Vec<_> = of_file.cloned().collect();
        let (dynamic_security, plan) = DynamicSecurity::at_start(settings, &stored, &of_file)?;
        let opening = cancel.run_until_cancelled(async {
            let listeners = secure_bound(listeners, &plan).await;
            pages.settle(&plan.config);
            let tier = open_tier(settings, &file, quorum).await;
            tier.map(|tier| (listeners, tier))
        });
        let Some((listeners, (tier, prefix_keepers))) = opening.await.transpose()? else {
            return Ok(None);
        };
        let foundation = Foundation {
            node: node.clone(),
            log_dirs,
            tier,
            advertised,
            dynamic_security,
            inter_broker: plan.inter_broker,
        };
        let (components, channels) = Components::build(foundation, pages)?;
        components.publisher.publish(quorum.image()).await;
        let lifecycle = Arc::new(lifecycle);
        let mut tasks =
            components.start_tasks(channels.isr_requests, channels.marker_effects, &lifecycle);
        tasks.spawn("prefixes", |stop| prefix_keepers.run_until(stop));
        components.socket_server.open(listeners).await;
        let reconfigurer = components.reconfigurer.clone();
        reconfigurer.apply().await;
        pages.note_users_known();
        tasks.spawn("listeners", |stop| {
            reconfigurer.run(channels.reconfigurations, stop)
        });
        let services = components.handler.services();
        let serving = cancel.run_until_cancelled(async {
            lifecycle.wait_until_unfenced().await;
            let unfenced_at = quorum.image().applied_index;
            services.partitions.wait_until_applied(unfenced_at).await;
        });
        let addresses = services.listeners.addresses();
        let is_serving = serving.await.is_some();
        let broker = Self {
            components,
            lifecycle,
            addresses,
            tasks,
        };
        if is_serving {
            return Ok(Some(broker));
        }
        broker.shutdown().await;
        Ok(None)
    }

    /// Returns when another process has this broker's id, with the reason.
    pub async fn registration_lost(&self) -> String {
        self.lifecycle.lost().await
    }

    pub fn stores(&self) -> Option<&RemoteStore> {
        let tier = self.components.handler.services().tier.as_ref()?;
        Some(&tier.store)
    }

    pub fn thread_stopper(&self) -> impl FnOnce() + Send + use<> {
        let partitions = self.components.handler.services().partitions.clone();
        move || partitions.stop_threads()
    }

    /// Returns whether the logs were closed in time.
    pub async fn shutdown(self) -> bool {
        let components = &self.components;
        let services = components.handler.services();
        flush_audit(services).await;
        let handing_over = self.lifecycle.controlled_shutdown();
        within(stop::HANDOVER, "handing over leaderships", handing_over).await;
        services.node.stopping.cancel();
        let connections = &components.socket_server.tracker;
        connections.close();
        // A member that joins a group waits for its coordinator, so coordinators stop together with connections.
        let serving = async {
            tokio::join!(
                connections.wait(),
                services.groups.running.shutdown(),
                services.share.shutdown(),
                services.transactions.running.shutdown()
            )
        };
        within(stop::SERVING, "connections and group coordinators", serving).await;
        self.tasks.stop().await;
        let fetchers = components.fetchers.shutdown();
        within(stop::TASKS, "replica fetchers", fetchers).await;
        if let Some(tier) = &services.tier {
            let reads = tier.reader.cache.shutdown();
            within(stop::COLD_READS, "remote reads", reads).await;
        }
        within(stop::LOGS, "logs", services.partitions.shutdown())
            .await
            .is_some()
    }
}
