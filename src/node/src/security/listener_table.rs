//! The listeners that are open, as requests see them. The `network` layer keeps the table current.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use strandline_metadata::Listener;
use strandline_metadata::config::BrokerConfig;
use tokio::sync::{mpsc, oneshot};

use super::ListenerSecurity;
use super::handshakes::Handshakes;
use crate::config::{Endpoint, Settings, SettingsError, invalid};
use crate::limits::pool::PoolUsage;

#[derive(Clone)]
pub struct OpenListener {
    pub endpoint: Endpoint,
    pub address: SocketAddr,
    pub security: Arc<ListenerSecurity>,
}

/// Each sender waits until the listeners have the current configuration.
pub type ReconfigurationRequests = mpsc::Receiver<oneshot::Sender<()>>;

/// Binds an endpoint and releases it again.
type TryBind = fn(&Endpoint, &BrokerConfig) -> io::Result<()>;

pub struct ListenerTable {
    pub serving: ArcSwap<Vec<OpenListener>>,
    /// The endpoints as clients must see them.
    pub advertised: ArcSwap<Vec<Listener>>,
    /// Whether every configured listener is in `serving`.
    #[doc(hidden)]
    pub is_complete: std::sync::atomic::AtomicBool,
    http: Arc<ListenerSecurity>,
    try_bind: TryBind,
    reconfigure: mpsc::Sender<oneshot::Sender<()>>,
}

impl ListenerTable {
    pub fn new(
        advertised: Vec<Listener>,
        http: Arc<ListenerSecurity>,
        try_bind: TryBind,
    ) -> (Self, ReconfigurationRequests) {
        let (reconfigure, requests) = mpsc::channel(1);
        let table = Self {
            serving: ArcSwap::default(),
            advertised: ArcSwap::from_pointee(advertised),
            is_complete: false.into(),
            http,
            try_bind,
            reconfigure,
        };
        (table, requests)
    }

    /// Returns when the listeners have the current configuration, or the broker has stopped.
    pub async fn reconfigure(&self) {
        let (done, applied) = oneshot::channel();
        if self.reconfigure.send(done).await.is_ok() {
            let _ = applied.await;
        }
    }

    /// `host:port` of the first listener, as clients must see it.
    pub fn address_for_clients(&self) -> Option<String> {
        let advertised = self.advertised.load();
        let first = advertised.first()?;
        Some(format!("{}:{}", first.host, first.port))
    }

    pub fn count(&self) -> usize {
        self.serving.load().len()
    }

    /// The turns for TLS handshakes of all listeners.
    #[doc(hidden)]
    pub fn handshake_usage(&self) -> PoolUsage {
        let listeners = self.securities();
        Handshakes::pool_usage(listeners.iter().map(|listener| &listener.handshakes))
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
            let is_closing = |serving: &OpenListener| !next.listeners.contains(&serving.endpoint);
            let is_own_port = open.iter().any(|serving| {
                serving.endpoint == *endpoint
                    || is_closing(serving) && serving.address.port() == endpoint.port
            });
            if !is_own_port {
                (self.try_bind)(endpoint, &next.file()).map_err(|error| {
                    SettingsError::Property {
                        property: endpoint.name.clone(),
                        reason: error.to_string(),
                    }
                })?;
            }
        }
        Ok(())
    }
}
