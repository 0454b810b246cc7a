//! The client listeners that are open now. A dynamic change of `listeners` opens and closes them;
//! a listener that closes takes its connections with it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use strandline_metadata::Listener;
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::controller::Command;
use strandline_types::BrokerId;
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::context::BrokerContext;
use crate::endpoints::{Bound, advertised, bind_blocking, bind_endpoint};
use crate::listener::{Connections, accept};
use crate::security::{ListenerSecurity, follow_keys, read_first_keys};
use crate::settings::{Endpoint, Settings, SettingsError, invalid};

const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
struct Serving {
    endpoint: Endpoint,
    address: SocketAddr,
    security: Arc<ListenerSecurity>,
}

struct AcceptTask {
    serving: Serving,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

pub(crate) struct OpenListeners {
    tasks: Mutex<AcceptTasks>,
    serving: ArcSwap<Vec<Serving>>,
    /// Endpoints as clients must see them.
    pub advertised: ArcSwap<Vec<Listener>>,
    http: Arc<ListenerSecurity>,
    /// The tasks of listeners and connections; `BrokerContext::stopping` ends them.
    pub tracker: TaskTracker,
    /// Of all listeners together.
    pub connections: Arc<Connections>,
}

/// The right to open and close listeners.
#[derive(Default)]
pub(crate) struct AcceptTasks {
    open: Vec<AcceptTask>,
    /// Whether `OpenListeners::advertised` is up to date. Making it anew may ask DNS.
    is_advertised: bool,
}

impl OpenListeners {
    pub fn new(advertised: Vec<Listener>, http: Arc<ListenerSecurity>) -> Self {
        Self {
            tasks: Mutex::default(),
            serving: ArcSwap::default(),
            advertised: ArcSwap::from_pointee(advertised),
            http,
            tracker: TaskTracker::new(),
            connections: Arc::default(),
        }
    }

    pub async fn lock(&self) -> MutexGuard<'_, AcceptTasks> {
        self.tasks.lock().await
    }

    pub fn count(&self) -> usize {
        self.serving.load().len()
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.serving
            .load()
            .iter()
            .map(|serving| serving.address)
            .collect()
    }

    /// With that of the HTTP listener.
    pub fn securities(&self) -> Vec<Arc<ListenerSecurity>> {
        let serving = self.serving.load();
        let all = serving
            .iter()
            .map(|serving| &serving.security)
            .chain([&self.http]);
        all.cloned().collect()
    }

    /// Fails if the listeners of `next` cannot take the place of the open ones.
    pub fn check_change(&self, next: &Settings) -> Result<(), SettingsError> {
        let open = self.serving.load();
        for endpoint in &next.listeners {
            let same = open
                .iter()
                .find(|serving| serving.endpoint.name == endpoint.name);
            if same.is_some_and(|same| same.security.protocol != next.protocol(&endpoint.name)) {
                let reason = format!(
                    "Security protocol cannot be updated for existing listener {}",
                    endpoint.name
                );
                return Err(invalid("listener.security.protocol.map", reason));
            }
            let is_closing = |serving: &Serving| !next.listeners.contains(&serving.endpoint);
            let is_own_port = open.iter().any(|serving| {
                serving.endpoint == *endpoint
                    || is_closing(serving) && serving.address.port() == endpoint.port
            });
            if !is_own_port {
                bind_blocking(endpoint, &next.file()).map_err(|error| SettingsError::Property {
                    property: endpoint.name.clone(),
                    reason: error.to_string(),
                })?;
            }
        }
        Ok(())
    }

    /// Brings the broker's registration up to date, so that other brokers tell clients the open listeners.
    pub async fn register(&self, context: &BrokerContext) {
        let (id, epoch) = (BrokerId(context.node_id()), context.broker_epoch());
        let listeners = Vec::clone(&self.advertised.load());
        let image = context.quorum.image();
        if image
            .brokers
            .get(&id)
            .is_none_or(|broker| broker.epoch != epoch || broker.listeners == listeners)
        {
            return;
        }
        let submitting = context.quorum.submit(Command::UpdateListeners {
            id,
            epoch,
            listeners,
        });
        if !matches!(
            tokio::time::timeout(REGISTER_TIMEOUT, submitting).await,
            Ok(Ok(_))
        ) {
            tracing::warn!(
                "the controller has not registered the changed listeners; the broker retries"
            );
        }
    }
}

impl AcceptTasks {
    /// Begins to accept on a socket.
    pub fn open(&mut self, context: &Arc<BrokerContext>, bound: Bound) {
        let Bound {
            endpoint,
            address,
            security,
            socket,
        } = bound;
        let stop = context.stopping.child_token();
        let accepting = accept(context.clone(), socket, security.clone(), stop.clone());
        let keys = security.clone();
        let task = context.listeners.tracker.spawn(async move {
            tokio::select! {
                () = accepting => {}
                () = follow_keys(&keys) => {}
            }
        });
        let serving = Serving {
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
        self.publish(context);
    }

    /// Closes and opens listeners until they are those of `settings`. `config` has its secrets.
    pub async fn reconcile(
        &mut self,
        context: &Arc<BrokerContext>,
        settings: &Settings,
        config: &BrokerConfig,
    ) {
        let is_wanted = |serving: &Serving| {
            settings.listeners.contains(&serving.endpoint)
                && settings.protocol(&serving.endpoint.name) == serving.security.protocol
        };
        let closing: Vec<_> = self
            .open
            .extract_if(.., |open| !is_wanted(&open.serving))
            .collect();
        self.is_advertised &= closing.is_empty();
        closing.iter().for_each(|open| open.stop.cancel());
        self.publish(context);
        for open in closing {
            // The address is free when the task has ended.
            let _ = open.task.await;
        }
        for endpoint in &settings.listeners {
            if context.stopping.is_cancelled()
                || self
                    .open
                    .iter()
                    .any(|open| open.serving.endpoint == *endpoint)
            {
                continue;
            }
            match secure_and_bind(endpoint, settings, config).await {
                Ok(bound) => {
                    tracing::info!(listener = %endpoint.name, address = %bound.address, "a listener is opened");
                    self.open(context, bound);
                }
                Err(error) => {
                    tracing::warn!(listener = %endpoint.name, %error, "a listener stays closed; the broker retries");
                }
            }
        }
        if std::mem::replace(&mut self.is_advertised, true) {
            return;
        }
        let open = self
            .open
            .iter()
            .map(|open| (&open.serving.endpoint, open.serving.address));
        context
            .listeners
            .advertised
            .store(Arc::new(advertised(settings, &open.collect::<Vec<_>>())));
    }

    fn publish(&self, context: &BrokerContext) {
        let serving = self.open.iter().map(|open| open.serving.clone());
        context.listeners.serving.store(Arc::new(serving.collect()));
    }
}

async fn secure_and_bind(
    endpoint: &Endpoint,
    settings: &Settings,
    config: &BrokerConfig,
) -> Result<Bound, String> {
    let (name, protocol, owned) = (
        endpoint.name.clone(),
        settings.protocol(&endpoint.name),
        config.clone(),
    );
    let building =
        tokio::task::spawn_blocking(move || ListenerSecurity::new(&name, protocol, &owned));
    let security = building
        .await
        .map_err(|e| e.to_string())?
        .map_err(|e| e.to_string())?;
    read_first_keys(&security).await;
    let (endpoint, config) = (endpoint.clone(), config.clone());
    let binding =
        tokio::task::spawn_blocking(move || bind_endpoint(&endpoint, Arc::new(security), &config));
    binding
        .await
        .map_err(|e| e.to_string())?
        .map_err(|e| e.to_string())
}
