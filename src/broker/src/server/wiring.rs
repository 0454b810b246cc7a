//! Builds the components of a broker, from the lowest layer up, and starts their tasks.

use std::sync::Arc;

use strandline_coordinator::transaction::Effect;
use strandline_link::Links;
use strandline_metadata::Listener;
use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_node::limits::memory::Memory;
use strandline_node::limits::throttle::Throttle;
use strandline_node::security::{
    Audit, DynamicSecurity, ListenerTable, ReconfigurationRequests, token_secret,
};
use strandline_node::tasks::TaskRunner;
use strandline_replica::cleaner::{LogCleaner, clean_logs};
use strandline_replica::partition::{IsrRequest, PartitionManager, UntouchedLogDirs};
use strandline_replica::partition::{PartitionActivation, UnsavedLogRemoval};
use strandline_replica::retention::LocalRetention;
use strandline_replica::timers::{Checkpoints, Housekeeping, HungLeaders};
use strandline_replica::{
    BrokerConnections, FetcherParts, LeadershipCheck, LogDirMonitor, RemoteStates, ReplicaFetchers,
    forward_isr_requests,
};
use strandline_security::ClientSecurity;
use strandline_types::BrokerId;
use tokio::sync::mpsc;

use super::metadata_publisher::MetadataPublisher;
use super::start_error::StartError;
use crate::admin::http::Pages;
use crate::admin::{Observed, write_audit};
use crate::console::value_decoders;
use crate::network::endpoints::try_bind;
use crate::network::{Reconfigurer, SocketServer};
use crate::pools::pools;
use strandline_api::fetch_session::FetchSessions;
use strandline_api::forwarding::Outbox;
use strandline_api::registry::follow_schemas;
use strandline_api::telemetry::ClientTelemetry;
use strandline_api::traffic::TrafficSampler;
use strandline_api::{RequestHandler, Services};
use strandline_cluster::balancing::{BalanceDriver, Balancer};
use strandline_cluster::membership::cordon::CordonReport;
use strandline_cluster::membership::{Lifecycle, TopicCreator};
use strandline_coordinator_runtime::groups::{GroupMemoryWarning, Groups};
use strandline_coordinator_runtime::share::{ShareService, ShareStateCleanup, ShareStates};
use strandline_coordinator_runtime::transactions::{
    HangingTransactions, Origin, TransactionService, send_markers,
};
use strandline_remote::Recovery;
use strandline_remote::SegmentRepairer;
use strandline_remote::relay::Relay;
use strandline_remote::{
    BackgroundScrub, CacheReserve, FormatConversion, GarbageCollection, OrphanCount, PointExpiry,
    Reconciler, RemoteCompaction, RemoteLogManager, ReplicaBootstrap, RestorePoints,
    RestoreProgress, SegmentMerging, TablePublishing, TailRestorer, Tier, UsageHistory,
    take_over_partitions,
};

/// The results of the steps of a start that may wait.
pub(super) struct Foundation {
    pub node: Arc<Node>,
    pub log_dirs: UntouchedLogDirs,
    pub tier: Option<Arc<Tier>>,
    pub advertised: Vec<Listener>,
    pub dynamic_security: DynamicSecurity,
    pub inter_broker: Arc<ClientSecurity>,
}

/// The receiving ends of the channels by which components reach tasks.
pub(super) struct Channels {
    pub isr_requests: mpsc::UnboundedReceiver<IsrRequest>,
    pub marker_effects: mpsc::UnboundedReceiver<(Origin, Effect)>,
    pub reconfigurations: ReconfigurationRequests,
}

/// The components that the start and the stop need.
pub(super) struct Components {
    pub handler: RequestHandler,
    cleaner: Arc<LogCleaner>,
    pub fetchers: Arc<ReplicaFetchers>,
    pub socket_server: Arc<SocketServer>,
    pub reconfigurer: Arc<Reconfigurer>,
    pub publisher: Arc<MetadataPublisher>,
}

/// The append threads of each log directory.
fn shards() -> usize {
    let processors = std::thread::available_parallelism().map_or(2, usize::from);
    processors.clamp(1, 8)
}

impl Components {
    /// Shows the components on `pages`. Opens no log and no listener.
    pub fn build(
        foundation: Foundation,
        pages: &Arc<Pages>,
    ) -> Result<(Self, Channels), StartError> {
        let Foundation {
            node,
            log_dirs,
            tier,
            advertised,
            dynamic_security,
            inter_broker,
        } = foundation;
        let file = node.settings.file();

        let memory = Arc::new(Memory::of(&file));
        let audit = Arc::new(Audit::of(&file)?);
        let token_secret = token_secret(&file)?.map(Arc::new);
        let (listeners, reconfigurations) =
            ListenerTable::new(advertised, pages.security.clone(), try_bind);

        #[expect(clippy::disallowed_methods, reason = "one for each leader")]
        let (isr_sender, isr_requests) = mpsc::unbounded_channel();
        let partitions =
            PartitionManager::new(BrokerId(node.id()), log_dirs.take(), shards(), isr_sender);
        let partitions = Arc::new(partitions?);
        let connections = Arc::new(BrokerConnections::new(node.clone(), inter_broker));
        let leadership = Arc::new(LeadershipCheck::new(node.clone(), connections.clone()));
        let cleaner = Arc::new(LogCleaner::new(
            node.clone(),
            partitions.clone(),
            connections.clone(),
        )?);
        let relay = tier
            .clone()
            .map(|tier| Arc::new(Relay::new(node.clone(), connections.clone(), tier)));
        let parts = FetcherParts {
            node: node.clone(),
            partitions: partitions.clone(),
            connections: connections.clone(),
            cleaner: cleaner.clone(),
            remote: tier.clone().map(|tier| {
                Box::new(ReplicaBootstrap::new(node.clone(), tier)) as Box<dyn RemoteStates>
            }),
            throttle: Throttle::default(),
            balance_throttle: Throttle::default(),
        };
        let relayed = relay.as_ref().map(|relay| relay.received.clone());
        let fetchers = Arc::new(ReplicaFetchers::with_relay(
            parts,
            relayed.unwrap_or_default(),
        ));

        let topics = Arc::new(TopicCreator::new(node.clone(), partitions.clone()));
        let groups = Arc::<Groups>::default();
        #[expect(clippy::disallowed_methods, reason = "a few per transaction")]
        let (outbox, marker_effects) = mpsc::unbounded_channel();
        let transactions = Arc::new(TransactionService::new(
            node.clone(),
            partitions.clone(),
            connections.clone(),
            groups.clone(),
            tier.clone(),
            outbox,
        ));
        let states = ShareStates::new(node.clone(), topics.clone(), connections.clone());
        states.running.confirm_with(leadership.clone());
        let share = Arc::new(ShareService::new(
            states,
            groups.clone(),
            memory.groups.clone(),
        ));
        let telemetry = Arc::new(ClientTelemetry::new(&file));
        groups.running.confirm_with(leadership.clone());
        transactions.running.confirm_with(leadership.clone());

        let session_slots = file.number_of(keys::MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS);
        let recovery = tier
            .clone()
            .map(|tier| Recovery::new(node.clone(), partitions.clone(), connections.clone(), tier));
        let balancer = Arc::new(Balancer {
            node: node.clone(),
            partitions: partitions.clone(),
            connections: connections.clone(),
            recovery: recovery.clone(),
            planning: Arc::default(),
        });
        let links = Arc::new(Links::new(
            node.clone(),
            partitions.clone(),
            connections.clone(),
            groups.clone(),
            topics.clone(),
            tier.clone(),
        ));
        let handler = RequestHandler::new(Services {
            links,
            relay,
            outbox: Outbox::default(),
            traffic: Arc::default(),
            balancer,
            recovery,
            node,
            partitions,
            leadership,
            fetch_sessions: Arc::new(FetchSessions::new(session_slots)),
            tier,
            groups,
            transactions,
            share,
            telemetry,
            connections,
            topics,
            memory,
            quotas: Arc::default(),
            leader_throttle: Arc::default(),
            authorization: Arc::default(),
            audit,
            token_secret,
            dynamic_security: Arc::new(dynamic_security),
            listeners: Arc::new(listeners),
        });

        let http_connections = pages.connections.clone();
        let socket_server = Arc::new(SocketServer::new(handler.clone(), http_connections));
        // A strong reference would keep a stopped broker and its files alive.
        let sockets = Arc::downgrade(&socket_server);
        let http = Arc::downgrade(pages);
        handler.services().node.list_pools_with(move || {
            let sockets = sockets.upgrade()?;
            let responses = http.upgrade()?.response_pool();
            Some(pools(sockets.handler.services(), &sockets, responses))
        });
        let reconfigurer = Arc::new(Reconfigurer {
            server: socket_server.clone(),
        });
        pages.show_broker(Observed {
            handler: handler.clone(),
            cleaner: cleaner.clone(),
        });
        let publisher = Arc::new(MetadataPublisher {
            handler: handler.clone(),
            fetchers: fetchers.clone(),
            published: arc_swap::ArcSwap::default(),
        });
        let components = Self {
            handler,
            cleaner,
            fetchers,
            socket_server,
            reconfigurer,
            publisher,
        };
        let channels = Channels {
            isr_requests,
            marker_effects,
            reconfigurations,
        };
        Ok((components, channels))
    }

    /// The table of the broker's background tasks.
    pub fn start_tasks(
        &self,
        isr_requests: mpsc::UnboundedReceiver<IsrRequest>,
        marker_effects: mpsc::UnboundedReceiver<(Origin, Effect)>,
        lifecycle: &Arc<Lifecycle>,
    ) -> TaskRunner {
        let broker = self.handler.services();
        let node = &broker.node;
        let partitions = || broker.partitions.clone();
        let transactions = || broker.transactions.clone();
        let reconciler = Arc::new(Reconciler {
            node: node.clone(),
            partitions: partitions(),
            tier: broker.tier.clone(),
            tails: TailRestorer::default(),
        });
        let repairer = SegmentRepairer {
            node: node.clone(),
            partitions: partitions(),
            connections: broker.connections.clone(),
            tier: broker.tier.clone(),
        };
        let mut tasks = TaskRunner::default();

        tasks.spawn("isr-requests", |stop| {
            let id = BrokerId(node.id());
            let metrics = node.metrics.clone();
            forward_isr_requests(node.quorum.clone(), id, metrics, isr_requests, stop)
        });
        tasks.spawn("metadata", |stop| self.publisher.clone().run(stop));
        tasks.spawn("takeovers", |stop| take_over_partitions(reconciler, stop));
        tasks.spawn("log-dirs", |stop| {
            let monitor = LogDirMonitor {
                node: node.clone(),
                partitions: partitions(),
                peers: Some(self.handler.services().connections.clone()),
            };
            monitor.run(stop)
        });
        tasks.spawn("registration", |stop| {
            lifecycle.clone().keep_registered(partitions(), stop)
        });
        tasks.spawn("audit", |stop| write_audit(self.handler.clone(), stop));
        tasks.spawn("log-cleaner", |stop| clean_logs(self.cleaner.clone(), stop));
        tasks.spawn("links", |stop| broker.links.clone().run(stop));
        tasks.spawn_until_stop("schema-registry", follow_schemas(self.handler.clone()));
        tasks.spawn("markers", |stop| {
            send_markers(transactions(), marker_effects, stop)
        });

        tasks.schedule(node, CordonReport);
        tasks.schedule(node, repairer.into_task());
        tasks.schedule(node, BalanceDriver::new(broker.balancer.clone()));
        tasks.schedule(node, Housekeeping(partitions()));
        tasks.schedule(node, HungLeaders(partitions(), broker.leadership.clone()));
        tasks.schedule(node, Checkpoints(partitions()));
        tasks.schedule(node, LocalRetention(partitions()));
        tasks.schedule(node, UnsavedLogRemoval(partitions()));
        tasks.schedule(node, PartitionActivation::new(partitions()));
        tasks.schedule(node, GroupMemoryWarning::new(broker.memory.groups.clone()));
        let cleanup = ShareStateCleanup {
            service: broker.share.clone(),
            partitions: partitions(),
        };
        tasks.schedule(node, cleanup);
        tasks.schedule(node, HangingTransactions::new(transactions()));
        let sampler = TrafficSampler::new(broker.traffic.clone(), broker.tier.clone());
        tasks.schedule(node, sampler);

        if let Some(recovery) = &broker.recovery {
            let tier = &recovery.tier;
            let reserve = CacheReserve {
                partitions: partitions(),
                tier: tier.clone(),
            };
            tasks.schedule(node, reserve);
            // The connections to the store belong to these threads.
            let _threads = tier.threads.handle().enter();
            let manager = RemoteLogManager::new(
                node.clone(),
                partitions(),
                self.cleaner.clone(),
                tier.clone(),
            );
            let manager = manager.with_peers(broker.connections.clone());
            let manager =
                Arc::new(manager.with_value_decoders(value_decoders(self.handler.clone())));
            tasks.spawn(RemoteLogManager::TASK, |stop| manager.clone().run(stop));
            tasks.spawn("restore-fence", |stop| recovery.clone().run(stop));
            if let Some(relay) = &broker.relay {
                tasks.spawn_until_stop("relay", relay.clone().run());
            }
            tasks.schedule(node, RestorePoints::new(recovery.clone()));
            tasks.schedule(node, RestoreProgress::new(recovery.clone()));
            tasks.schedule(node, RemoteCompaction::new(manager.clone()));
            tasks.schedule(node, SegmentMerging::new(manager.clone()));
            tasks.schedule(node, FormatConversion::new(manager.clone()));
            tasks.schedule(node, TablePublishing::new(node.clone(), tier.clone()));
            tasks.schedule(node, GarbageCollection::new(manager));
            tasks.schedule(node, PointExpiry::new(recovery.clone()));
            tasks.schedule(node, OrphanCount::new(recovery.clone()));
            tasks.schedule(node, UsageHistory::new(recovery.clone()));
            tasks.schedule(node, BackgroundScrub::new(recovery.clone()));
        }
        tasks
    }
}
