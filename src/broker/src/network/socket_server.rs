//! The client listeners that are open now. A dynamic change of `listeners` opens and closes them;
//! a listener that closes takes its connections with it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use strandline_metadata::config::BrokerConfig;
use strandline_metadata::controller::Command;
use strandline_node::config::{Endpoint, Settings, SettingsError};
use strandline_node::limits::pool::PoolUsage;
use strandline_node::runtime::descriptors;
use strandline_node::security::{ListenerSecurity, OpenListener, follow_keys, read_first_keys};
use strandline_types::BrokerId;
use thiserror::Error;
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::network::acceptor::accept;
use crate::network::admission::broker_limit;
use crate::network::endpoints::{Bound, advertised, bind_endpoint};
use crate::network::{BindError, ConnectionTable};
use strandline_api::RequestHandler;

const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);

struct AcceptTask {
    serving: OpenListener,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

/// The right to open and close listeners.
#[derive(Default)]
pub(crate) struct AcceptTasks {
    open: Vec<AcceptTask>,
    /// Whether `OpenListeners::advertised` is up to date. Making it anew may ask DNS.
    is_advertised: bool,
}

/// The client listeners of a broker, and their connections.
pub(crate) struct SocketServer {
    pub handler: RequestHandler,
    tasks: Mutex<AcceptTasks>,
    /// Has every task that accepts or serves connections.
    pub tracker: TaskTracker,
    pub(super) connections: Arc<ConnectionTable>,
    /// Only for the report of the pools.
    http_connections: Arc<ConnectionTable>,
}

impl SocketServer {
    pub fn new(handler: RequestHandler, http_connections: Arc<ConnectionTable>) -> Self {
        Self {
            handler,
            tasks: Mutex::default(),
            tracker: TaskTracker::new(),
            connections: Arc::default(),
            http_connections,
        }
    }

    /// The connections of Kafka clients, and those of the HTTP listener.
    pub fn pools(&self) -> [PoolUsage; 2] {
        let kafka_limit = broker_limit(self.handler.services());
        let kafka = self.connections.pool_usage("connections", kafka_limit);
        let http = &self.http_connections;
        [
            kafka.set_by("max.connections"),
            http.pool_usage("http-connections", descriptors::http_connections()),
        ]
    }

    /// Begins to accept connections on sockets that are bound.
    pub async fn open(self: &Arc<Self>, sockets: Vec<Bound>) {
        let mut tasks = self.lock().await;
        sockets
            .into_iter()
            .for_each(|bound| tasks.open(self, bound));
        self.handler
            .services()
            .listeners
            .is_complete
            .store(true, Ordering::SeqCst);
    }

    pub(super) async fn lock(&self) -> MutexGuard<'_, AcceptTasks> {
        self.tasks.lock().await
    }

    /// Brings the broker's registration up to date, so that other brokers tell clients the open listeners.
    pub(super) async fn register(&self) {
        let broker = self.handler.services();
        let node = &broker.node;
        let id = BrokerId(node.id());
        let epoch = node.broker_epoch();
        let listeners = Vec::clone(&broker.listeners.advertised.load());
        let image = node.quorum.image();
        let registered = image.brokers.get(&id);
        if registered.is_none_or(|broker| broker.epoch != epoch || broker.listeners == listeners) {
            return;
        }
        let submitting = node.quorum.submit(Command::UpdateListeners {
            id,
            epoch,
            listeners,
        });
        let submitted = tokio::time::timeout(REGISTER_TIMEOUT, submitting).await;
        if !matches!(submitted, Ok(Ok(_))) {
            tracing::warn!(
                "the controller has not registered the changed listeners; the broker retries"
            );
        }
    }
}

impl AcceptTasks {
    /// Begins to accept on a socket.
    pub fn open(&mut self, server: &Arc<SocketServer>, bound: Bound) {
        let Bound {
            endpoint,
            address,
            security,
            socket,
        } = bound;
        let stop = server.handler.services().node.stopping.child_token();
        let accepting = accept(server.clone(), socket, security.clone(), stop.clone());
        let keys = security.clone();
        let task = server.tracker.spawn(async move {
            tokio::select! {
                () = accepting => {}
                () = follow_keys(&keys) => {}
            }
        });
        let serving = OpenListener {
            endpoint,
            address,
            security,
        };
        self.open.push(AcceptTask {
            serving,
            stop,
            task,
        });
        self.is_advertised = false;
        self.publish(server);
    }

    /// Closes and opens listeners until they are those of `settings`. `config` has its secrets.
    pub async fn reconcile(
        &mut self,
        server: &Arc<SocketServer>,
        settings: &Settings,
        config: &BrokerConfig,
    ) {
        let broker = server.handler.services();
        let is_wanted = |serving: &OpenListener| {
            settings.listeners.contains(&serving.endpoint)
                && settings.protocol(&serving.endpoint.name) == serving.security.protocol
        };
        let note_completeness = |tasks: &Self| {
            let wanted = tasks.serving().filter(|serving| is_wanted(serving));
            let is_complete = wanted.count() == settings.listeners.len();
            broker
                .listeners
                .is_complete
                .store(is_complete, Ordering::SeqCst);
        };
        note_completeness(self);
        let closing: Vec<_> = self
            .open
            .extract_if(.., |open| !is_wanted(&open.serving))
            .collect();
        self.is_advertised &= closing.is_empty();
        closing.iter().for_each(|open| open.stop.cancel());
        self.publish(server);
        for open in closing {
            // The address is free when the task has ended.
            let _ = open.task.await;
        }
        for endpoint in &settings.listeners {
            let is_open = self.serving().any(|open| open.endpoint == *endpoint);
            if broker.node.stopping.is_cancelled() || is_open {
                continue;
            }
            match secure_and_bind(endpoint, settings, config).await {
                Ok(bound) => {
                    tracing::info!(listener = %endpoint.name, address = %bound.address, "a listener is opened");
                    self.open(server, bound);
                }
                Err(error) => {
                    tracing::warn!(listener = %endpoint.name, %error, "a listener stays closed; the broker retries");
                }
            }
        }
        note_completeness(self);
        if std::mem::replace(&mut self.is_advertised, true) {
            return;
        }
        let open = self.serving().map(|open| (&open.endpoint, open.address));
        let listeners = advertised(settings, &open.collect::<Vec<_>>());
        broker.listeners.advertised.store(Arc::new(listeners));
    }

    fn serving(&self) -> impl Iterator<Item = &OpenListener> {
        self.open.iter().map(|open| &open.serving)
    }

    fn publish(&self, server: &SocketServer) {
        let serving = Arc::new(self.serving().cloned().collect());
        server.handler.services().listeners.serving.store(serving);
    }
}

#[derive(Debug, Error)]
enum OpenListenerError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error(transparent)]
    Cancelled(#[from] JoinError),
}

async fn secure_and_bind(
    endpoint: &Endpoint,
    settings: &Settings,
    config: &BrokerConfig,
) -> Result<Bound, OpenListenerError> {
    let name = endpoint.name.clone();
    let protocol = settings.protocol(&name);
    let owned = config.clone();
    let building =
        tokio::task::spawn_blocking(move || ListenerSecurity::new(&name, protocol, &owned));
    let security = building.await??;
    read_first_keys(&security).await;
    let endpoint = endpoint.clone();
    let config = config.clone();
    let binding =
        tokio::task::spawn_blocking(move || bind_endpoint(&endpoint, Arc::new(security), &config));
    Ok(binding.await??)
}
