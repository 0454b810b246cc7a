//! Starting and stopping a broker.
//!
//! Order of start: registration, dynamic security settings, cold tier, partitions, group coordinators, listeners, unfencing. Order of stop:
//! leaderships handed over, whoever waits answered, then the reverse: connections and coordinators, fetchers, cold tier,
//! partitions (flushed and marked clean).

use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use strandline_quorum::Quorum;
use strandline_types::BrokerId;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use crate::cleaning::{Cleaning, clean_logs};
use crate::cluster::{BrokerLinks, LeadershipCheck, ReplicaFetchers, check_coordinators};
use crate::cluster::{Lifecycle, forward_isr_requests, report_replicas, watch_directories};
use crate::context::BrokerContext;
use crate::coordinators::Groups;
use crate::disconnects::Disconnects;
use crate::endpoints::{Bound, advertised, secure_bound};
use crate::fetch_session::FetchSessions;
use crate::follow::{follow, follow_image};
use crate::hot_config::HotConfig;
use crate::http::Pages;
use crate::memory::Memory;
use crate::metrics::Metrics;
use crate::open_listeners::OpenListeners;
use crate::partition::{IsrRequest, PartitionManager, UntouchedLogDirs};
use crate::producer_ids::ProducerIds;
use crate::quotas::ClientQuotas;
use crate::retention::retention;
use crate::security::{
    Audit, Authorization, DynamicSecurity, apply_security, flush_audit, follow_security,
    node_config, token_secret, write_audit,
};
use crate::settings::Settings;
use crate::start_error::StartError;
use crate::stop::{self, within};
use crate::throttle::Throttle;
use crate::tier::{TierManager, open_tier, take_over_partitions};
use crate::timers::{checkpoints, housekeeping};
use crate::transactions::{Transactions, end_hanging_transactions, send_markers};

/// A running broker.
pub(crate) struct Broker {
    context: Arc<BrokerContext>,
    pub addresses: Vec<SocketAddr>,
    /// Ends the tasks behind the connections, also when the broker is dropped without a shutdown.
    stop_tasks: DropGuard,
    tasks: Vec<JoinHandle<()>>,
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
        pages: &Pages,
        cancel: &CancellationToken,
    ) -> Result<Option<Self>, StartError> {
        let BrokerParts {
            settings,
            incarnation,
            quorum,
            log_dirs,
            listeners,
        } = parts;
        let file = settings.file();
        let token_secret = token_secret(&file)?;
        let audit = Arc::new(Audit::of(&file)?);
        let bound: Vec<_> = listeners
            .iter()
            .map(|bound| (&bound.endpoint, bound.address))
            .collect();
        let advertised = advertised(&settings, &bound);
        let registering = Lifecycle::register(
            &settings,
            incarnation,
            quorum.clone(),
            log_dirs.get(),
            &advertised,
        );
        let Some(lifecycle) = cancel.run_until_cancelled(registering).await.transpose()? else {
            return Ok(None);
        };
        // The image has the registration, so it has every earlier change.
        let stored = node_config(&settings, &quorum.image());
        let of_file = listeners
            .iter()
            .map(|bound| &bound.security)
            .chain([&pages.security]);
        let of_file: Vec<_> = of_file.cloned().collect();
        let (dynamic_security, plan) = DynamicSecurity::at_start(&settings, &stored, &of_file)?;
        let opening = cancel.run_until_cancelled(async {
            let listeners = secure_bound(listeners, &plan).await;
            pages.settle(&plan.config);
            let tier = open_tier(&settings, &file, &quorum).await;
            tier.map(|tier| (listeners, tier))
        });
        let Some((listeners, (tier, prefix_keepers))) = opening.await.transpose()? else {
            return Ok(None);
        };
        let (isr_requests, isr_wishes) = mpsc::unbounded_channel();
        let (outbox, effects) = mpsc::unbounded_channel();
        let partitions = PartitionManager::new(
            BrokerId(settings.node_id),
            log_dirs.take(),
            shards(),
            isr_requests,
        )?;
        let context = Arc::new(BrokerContext {
            quorum,
            partitions: Arc::new(partitions),
            groups: Groups::default(),
            cleaning: Cleaning::start()?,
            transactions: Transactions::new(outbox),
            links: BrokerLinks::default(),
            leadership: LeadershipCheck::new(&file),
            producer_ids: ProducerIds::default(),
            fetch_sessions: FetchSessions::new(
                file.number("max.incremental.fetch.session.cache.slots"),
            ),
            tier,
            metrics: Arc::new(Metrics::default()),
            fetchers: ReplicaFetchers::default(),
            leader_throttle: Throttle::default(),
            follower_throttle: Throttle::default(),
            quotas: ClientQuotas::default(),
            authorization: Authorization::default(),
            audit,
            inter_broker: ArcSwap::new(plan.inter_broker),
            listeners: OpenListeners::new(advertised, pages.security.clone()),
            dynamic_security,
            token_secret,
            memory: Memory::of(&file),
            disconnects: Disconnects::default(),
            stopping: CancellationToken::new(),
            lifecycle,
            standing_changed: Notify::new(),
            hot: ArcSwap::from_pointee(HotConfig::of(&file)),
            config: ArcSwap::from_pointee(file),
            settings,
        });
        check_coordinators(&context);
        pages.show_broker(context.clone());
        follow_image(&context, context.quorum.image()).await;
        let stop = CancellationToken::new();
        let mut tasks = background(&context, isr_wishes, &stop);
        let sending = send_markers(context.clone(), effects, stop.clone());
        tasks.push(tokio::spawn(sending));
        tasks.push(tokio::spawn(prefix_keepers.run_until(stop.clone())));
        let stop_tasks = stop.clone().drop_guard();
        let mut accepting = context.listeners.lock().await;
        listeners
            .into_iter()
            .for_each(|bound| accepting.open(&context, bound));
        drop(accepting);
        apply_security(&context).await;
        tasks.push(tokio::spawn(follow_security(context.clone(), stop)));
        let addresses = context.listeners.addresses();
        let serving = cancel.run_until_cancelled(async {
            context.lifecycle.wait_until_unfenced().await;
            let unfenced_at = context.quorum.image().applied_index;
            context.partitions.wait_until_applied(unfenced_at).await;
        });
        let is_serving = serving.await.is_some();
        let broker = Self {
            context,
            addresses,
            stop_tasks,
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
        self.context.lifecycle.lost().await
    }

    pub async fn shutdown(self) {
        let context = &self.context;
        flush_audit(context).await;
        let handing_over = context.lifecycle.say_goodbye();
        within(stop::HANDOVER, "handing over leaderships", handing_over).await;
        context.stopping.cancel();
        context.listeners.tracker.close();
        // A member that joins a group waits for its coordinator, so coordinators stop together with connections.
        let serving = async {
            let coordinators = async {
                tokio::join!(
                    context.groups.shutdown(),
                    context.transactions.running.shutdown()
                )
            };
            tokio::join!(context.listeners.tracker.wait(), coordinators)
        };
        within(stop::SERVING, "connections and group coordinators", serving).await;
        drop(self.stop_tasks);
        stop::join(self.tasks).await;
        within(stop::TASKS, "replica fetchers", context.fetchers.shutdown()).await;
        if let Some(tier) = &context.tier {
            let reads = tier.reader.cache.shutdown();
            within(stop::COLD_READS, "remote reads", reads).await;
        }
        within(stop::LOGS, "logs", context.partitions.shutdown()).await;
    }
}

/// Threads that own partitions.
fn shards() -> usize {
    let processors = std::thread::available_parallelism().map_or(2, usize::from);
    processors.clamp(1, 8)
}

/// Begins the tasks behind connections and coordinators.
fn background(
    context: &Arc<BrokerContext>,
    isr_wishes: mpsc::UnboundedReceiver<IsrRequest>,
    stop: &CancellationToken,
) -> Vec<JoinHandle<()>> {
    let isr = forward_isr_requests(
        context.quorum.clone(),
        BrokerId(context.node_id()),
        context.metrics.clone(),
        isr_wishes,
        stop.clone(),
    );
    let mut tasks = vec![
        tokio::spawn(isr),
        tokio::spawn(follow(context.clone(), stop.clone())),
        tokio::spawn(take_over_partitions(context.clone(), stop.clone())),
        tokio::spawn(watch_directories(context.clone(), stop.clone())),
        tokio::spawn(report_replicas(context.clone(), stop.clone())),
        tokio::spawn(keep_registered(context.clone(), stop.clone())),
        tokio::spawn(write_audit(context.clone(), stop.clone())),
        tokio::spawn(housekeeping(context.clone(), stop.clone())),
        tokio::spawn(checkpoints(context.clone(), stop.clone())),
        tokio::spawn(retention(context.clone(), stop.clone())),
        tokio::spawn(clean_logs(context.clone(), stop.clone())),
        tokio::spawn(end_hanging_transactions(context.clone(), stop.clone())),
    ];
    if let Some(tier) = &context.tier {
        let manager = Arc::new(TierManager::new(context.clone(), tier.clone()));
        tasks.push(tier.threads.handle().spawn(manager.run(stop.clone())));
    }
    tasks
}

async fn keep_registered(context: Arc<BrokerContext>, stop: CancellationToken) {
    let partitions = &context.partitions;
    context.lifecycle.keep_registered(partitions, stop).await;
}
