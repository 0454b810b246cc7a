//! Applies security settings to a running broker: at once after a dynamic change, and by the clock,
//! because whatever swaps a file (a renewal, a mounted secret) tells nobody.
//!
//! Each listener follows by itself, so an unusable file of one does not hold back a revocation on another.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::config::BrokerConfig;
use strandline_node::config::{Settings, SettingsError};
use strandline_node::security::{ReconfigurationRequests, inter_broker_security, resolved};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::SocketServer;

/// Between checks of certificates and passwords, which change without notice.
const LOOK: Duration = Duration::from_secs(5);

pub(crate) struct Reconfigurer {
    pub server: Arc<SocketServer>,
}

impl Reconfigurer {
    /// Applies every change, and the files every few seconds, until `stop`.
    pub async fn run(
        self: Arc<Self>,
        mut requests: ReconfigurationRequests,
        stop: CancellationToken,
    ) {
        let broker = self.server.handler.services();
        let node = &broker.node;
        let following = async {
            let mut reported = BTreeSet::new();
            loop {
                let warnings = broker
                    .dynamic_security
                    .warnings(&node.settings, &node.config());
                for warning in warnings.difference(&reported) {
                    tracing::warn!("dynamic setting {warning}");
                }
                reported = warnings;
                let waiting = tokio::select! {
                    Some(waiting) = requests.recv() => Some(waiting),
                    _ = tokio::time::timeout(LOOK, node.reconfigured.notified()) => None,
                };
                self.apply().await;
                if let Some(waiting) = waiting {
                    let _ = waiting.send(());
                }
            }
        };
        stop.run_until_cancelled(following).await;
    }

    /// Gives the listeners the current configuration, and opens and closes listeners as it says.
    pub async fn apply(self: &Arc<Self>) {
        let mut open = self.server.lock().await;
        let shared = self.clone();
        // Reads files.
        let following = spawn_blocking(move || shared.follow_files());
        match following.await {
            Ok(Ok((settings, config))) => open.reconcile(&self.server, &settings, &config).await,
            Ok(Err(error)) => tracing::warn!(%error, "settings of TLS and SASL stay as they were"),
            Err(error) => {
                // A runtime that ends cancels its waiting work.
                assert!(error.is_cancelled(), "applying settings: {error}");
                return;
            }
        }
        drop(open);
        self.server.register().await;
    }

    fn follow_files(&self) -> Result<(Settings, BrokerConfig), SettingsError> {
        let broker = self.server.handler.services();
        let node = &broker.node;
        let config = resolved(&broker.dynamic_security.effective(&node.config()))?;
        for listener in broker.listeners.securities() {
            listener.follow(&config);
        }
        // The credentials of this broker for others.
        let current = &broker.connections.security;
        match inter_broker_security(&node.settings, &config) {
            Ok(next) if !next.is_same(&current.load()) => current.store(next),
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(%error, "the credentials for other brokers stay as they were");
            }
        }
        Ok((node.settings.with_listeners(&config)?, config))
    }
}
