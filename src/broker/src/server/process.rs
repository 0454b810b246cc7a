//! Starting and stopping a process.
//!
//! Order of start: HTTP pages, quorum, controller, broker (`broker.rs`). The stop goes the reverse way. Deadlines: `stop.rs`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use strandline_log::LogDir;
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_metadata::controller::ControllerContext;
use strandline_node::config::Settings;
use strandline_node::config::{metadata_parent, reserve_bytes};
use strandline_node::runtime::descriptors;
use strandline_node::runtime::stop::{self, within};
use strandline_node::security::{
    ControllerGuard, follow_controllers, read_first_keys, security_warnings,
};
use strandline_node::tasks::TaskRunner;
use strandline_quorum::Quorum;
use strandline_replica::partition::{LogDirs, ReservedSpace, UntouchedLogDirs};
use strandline_types::BrokerId;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::admin::http::{self, HttpSockets, Pages};
use crate::admin::restore_warning;
use crate::network::endpoints::{Bound, bind_all, bind_blocking, bind_http, bind_registry};
use crate::server::broker::{Broker, BrokerParts};
use crate::server::founding::{Founding, first_records, forget_first_start};
use crate::server::metadata_migration::migrate_metadata;
use crate::server::metadata_place::{MetadataPlace, note_cluster_id};
use crate::server::quorum_options::quorum_options;
use crate::server::start_check::Prepared;
use crate::server::start_error::StartError;
use crate::server::stop_lease::Successor;
use strandline_cluster::membership::{controller, watch_metadata_disk};
use strandline_remote::cluster_of;

/// The parts of a process that has started.
type Started = (Arc<Quorum>, Option<Broker>, MetadataPlace);

/// A running process: a broker, a controller, or both.
pub struct Server {
    quorum: Arc<Quorum>,
    broker: Option<Broker>,
    http_address: Option<SocketAddr>,
    registry_address: Option<SocketAddr>,
    /// Where the metadata lies.
    metadata_dir: MetadataPlace,
    /// The tasks that belong to no broker.
    tasks: TaskRunner,
}

impl Server {
    /// Starts the process; returns when a broker accepts connections.
    pub async fn start(settings: Settings) -> Result<Self, StartError> {
        let started = Self::start_unless(settings, &CancellationToken::new()).await?;
        Ok(started.expect("nothing cancels the token"))
    }

    /// The same, but `cancel` ends every wait of the start. The process then stops cleanly, and the result is `None`.
    // The box keeps the server's code in this crate: see "Build time" in CONTRIBUTING.md.
    #[inline(never)]
    pub fn start_unless(
        settings: Settings,
        cancel: &CancellationToken,
    ) -> BoxFuture<'_, Result<Option<Self>, StartError>> {
        Box::pin(async move {
            descriptors::raise();
            strandline_log::limit_open_files(descriptors::segments());
            let Prepared {
                plan,
                guard,
                founding,
            } = Prepared::new(&settings)?;
            let warnings = security_warnings(&settings);
            if let Some(warning) = settings.address_warning() {
                tracing::warn!("{warning}");
            }
            // Bind first: a port that another process has taken is reported before anything is changed on disk.
            let listeners = bind_all(&plan)?;
            let sockets = HttpSockets::new(bind_http(&settings)?, bind_registry(&settings)?)?;
            let [http_address, registry_address] = sockets.addresses()?;
            let mut start = Start {
                pages: Pages::new(&settings, plan.http),
                cancel,
                tasks: TaskRunner::default(),
                quorum: None,
            };
            if http_address.or(registry_address).is_some() {
                cancel
                    .run_until_cancelled(read_first_keys(&start.pages.security))
                    .await;
                start.tasks.spawn("http", |stop| {
                    http::serve(start.pages.clone(), sockets, settings.file(), stop)
                });
            }
            let started = Box::pin(start.run(settings, founding, guard, listeners)).await;
            // At the end of the start, where they are seen.
            for warning in warnings {
                tracing::warn!("{}", warning.text);
            }
            if let Ok(Some((quorum, broker, metadata_dir))) = started {
                return Ok(Some(Self {
                    quorum,
                    broker,
                    http_address,
                    registry_address,
                    metadata_dir,
                    tasks: start.tasks,
                }));
            }
            start.tasks.stop().await;
            if let Some(quorum) = start.quorum {
                within(stop::QUORUM, "the metadata log", quorum.shutdown()).await;
            }
            started.map(|_| None)
        })
    }

    /// Addresses of the client listeners, in the order of `listeners`.
    pub fn addresses(&self) -> &[SocketAddr] {
        self.broker.as_ref().map_or(&[], |b| &b.addresses)
    }

    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http_address
    }

    #[doc(hidden)]
    pub fn registry_address(&self) -> Option<SocketAddr> {
        self.registry_address
    }

    pub fn quorum(&self) -> &Arc<Quorum> {
        &self.quorum
    }

    /// The object stores of a broker with tiered storage.
    #[doc(hidden)]
    pub fn stores(&self) -> Option<&strandline_tiering::store::RemoteStore> {
        self.broker.as_ref()?.stores()
    }

    /// For a broker that is dropped without a shutdown: a blocking call that ends the threads of its log directories.
    #[doc(hidden)]
    pub fn thread_stopper(&self) -> Option<impl FnOnce() + Send + use<>> {
        self.broker.as_ref().map(Broker::thread_stopper)
    }

    /// Returns the reason when the process cannot continue as a member of its cluster.
    pub async fn failed(&self) -> String {
        let registration = async {
            match &self.broker {
                Some(broker) => broker.registration_lost().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            reason = self.quorum.failed() => reason,
            reason = self.metadata_dir.lost() => reason,
            reason = registration => reason,
        }
    }

    /// Stops cleanly: other brokers take over the leaderships, and no acknowledged record needs recovery at the next
    /// start.
    pub async fn shutdown(self) {
        self.try_shutdown().await;
    }

    /// As [`Self::shutdown`]. Returns whether the logs and the metadata log were closed in time.
    #[doc(hidden)]
    pub async fn try_shutdown(self) -> bool {
        let has_closed_logs = match self.broker {
            Some(broker) => broker.shutdown().await,
            None => true,
        };
        self.tasks.stop().await;
        let closing = within(stop::QUORUM, "the metadata log", self.quorum.shutdown());
        closing.await.is_some() && has_closed_logs
    }
}

/// A start behind the HTTP pages, with the parts that must be stopped if it ends early.
struct Start<'a> {
    pages: Arc<Pages>,
    cancel: &'a CancellationToken,
    tasks: TaskRunner,
    quorum: Option<Arc<Quorum>>,
}

impl Start<'_> {
    async fn run(
        &mut self,
        settings: Settings,
        founding: Founding,
        guard: Arc<ControllerGuard>,
        listeners: Vec<Bound>,
    ) -> Result<Option<Started>, StartError> {
        let file = settings.file();
        migrate_metadata(&settings)?;
        let open = || open_log_dirs(&settings, &file);
        let log_dirs = settings.roles.broker.then(open).transpose()?;
        let metadata_directory = metadata_parent(&settings).to_path_buf();
        let incarnation = Uuid::new_v4();
        let options = quorum_options(&settings, &file, incarnation, &founding)?;
        let further = settings.further_controller_listeners.iter();
        let further = further.map(|endpoint| bind_blocking(endpoint, &file));
        let further = further.collect::<Result<_, _>>()?;
        let reading = self.cancel.run_until_cancelled(guard.read_first_keys());
        if reading.await.is_none() {
            return Ok(None);
        }
        let cluster_id =
            LogDir::stored_cluster_id(&metadata_directory).or_else(|| cluster_of(&settings));
        let quorum = Quorum::open_guarded(options, guard.clone(), further, cluster_id).await?;
        let quorum = self.quorum.insert(Arc::new(quorum)).clone();
        let metadata_dir = MetadataPlace::of(&metadata_directory)?;
        quorum.set_context(ControllerContext {
            broker: file.clone(),
            remote_enabled: file.is_on(keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE),
            first_records: first_records(&settings),
            ..ControllerContext::default()
        });
        self.pages.show_quorum(quorum.clone());
        self.tasks.spawn("controller-listeners", |stop| {
            follow_controllers(guard, settings.clone(), quorum.clone(), stop)
        });
        if settings.roles.controller {
            let _threads = quorum.threads().enter();
            self.tasks.spawn("controller", |stop| {
                controller::run(quorum.clone(), file.clone(), stop)
            });
        }
        let successor = Successor {
            node: BrokerId(settings.node_id),
            incarnation,
            is_broker: settings.roles.broker,
        };
        let ending = successor.end_earlier_lease(quorum.clone());
        self.tasks.spawn_until_stop("stop-lease", ending);
        let Some(log_dirs) = log_dirs else {
            let loading = await_users(quorum.clone(), self.pages.clone());
            self.tasks.spawn_until_stop("users", loading);
            let noting = note_cluster_id(quorum.clone(), metadata_directory, settings.node_id);
            self.tasks.spawn_until_stop("cluster-id", noting);
            let watching = watch_metadata_disk(quorum.clone(), file);
            self.tasks.spawn_until_stop("metadata-disk", watching);
            return Ok(Some((quorum, None, metadata_dir)));
        };
        let parts = BrokerParts {
            settings,
            incarnation,
            quorum: quorum.clone(),
            log_dirs,
            listeners,
        };
        let Some(broker) = Broker::start(parts, &self.pages, self.cancel).await? else {
            return Ok(None);
        };
        forget_first_start(&metadata_directory);
        if let Some(warning) = restore_warning(&quorum.image()) {
            tracing::warn!("{warning}");
        }
        Ok(Some((quorum, Some(broker), metadata_dir)))
    }
}

/// Tells the pages of a controller that is no broker when its metadata has the users and ACLs.
async fn await_users(quorum: Arc<Quorum>, pages: Arc<Pages>) {
    const CONFIRMATION: Duration = Duration::from_secs(10);
    // The first users are committed together with the cluster id.
    let mut images = quorum.subscribe();
    if images
        .wait_for(|image| image.cluster_id.is_some())
        .await
        .is_err()
    {
        return;
    }
    // A leader of an older release confirms no image.
    let has_other_leader = || quorum.has_active_leader() && !quorum.is_active_controller();
    while quorum.current_image(CONFIRMATION).await.is_none() && !has_other_leader() {}
    pages.note_users_known();
}

fn open_log_dirs(settings: &Settings, file: &BrokerConfig) -> Result<UntouchedLogDirs, StartError> {
    let journal_bytes = file.number_of(keys::STRANDLINE_LOG_DIR_JOURNAL_BYTES);
    let reserved = ReservedSpace {
        reserved_bytes: reserve_bytes(file),
        journal_bytes: u64::try_from(journal_bytes).unwrap_or(0),
    };
    Ok(UntouchedLogDirs::new(LogDirs::open(
        &settings.log_dirs,
        settings.node_id,
        settings.cluster_id.as_deref(),
        reserved,
        metadata_parent(settings),
    )?))
}
