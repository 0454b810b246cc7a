//! Applies security settings to a running broker: at once after a dynamic change, and by the clock,
//! because whatever swaps a file (a renewal, a mounted secret) tells nobody.
//!
//! Each listener follows by itself, so an unusable file of one does not hold back a revocation on another.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::config::BrokerConfig;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::inter_broker_security;
use super::plan::resolved;
use crate::context::BrokerContext;
use crate::settings::{Settings, SettingsError};

/// Between two looks.
const LOOK: Duration = Duration::from_secs(5);

pub(crate) async fn follow_security(context: Arc<BrokerContext>, stop: CancellationToken) {
    let following = async {
        let mut reported = BTreeSet::new();
        loop {
            let warnings = context
                .dynamic_security
                .warnings(&context.settings, &context.config());
            for warning in warnings.difference(&reported) {
                tracing::warn!("dynamic setting {warning}");
            }
            reported = warnings;
            let _ = tokio::time::timeout(LOOK, context.dynamic_security.changed.notified()).await;
            apply_security(&context).await;
        }
    };
    stop.run_until_cancelled(following).await;
}

/// Applies the current configuration, and opens and closes listeners. Cancel safe: the next call completes the work.
pub(crate) async fn apply_security(context: &Arc<BrokerContext>) {
    let mut open = context.listeners.lock().await;
    let shared = context.clone();
    // Reads files.
    let following = spawn_blocking(move || follow_files(&shared));
    match following.await.expect("applying settings does not panic") {
        Ok((settings, config)) => open.reconcile(context, &settings, &config).await,
        Err(error) => tracing::warn!(%error, "settings of TLS and SASL stay as they were"),
    }
    drop(open);
    context.listeners.register(context).await;
}

fn follow_files(context: &BrokerContext) -> Result<(Settings, BrokerConfig), SettingsError> {
    let config = resolved(&context.dynamic_security.effective(&context.config()))?;
    for listener in context.listeners.securities() {
        listener.follow(&config);
    }
    follow_inter_broker(context, &config);
    Ok((context.settings.with_listeners(&config)?, config))
}

fn follow_inter_broker(context: &BrokerContext, config: &BrokerConfig) {
    match inter_broker_security(&context.settings, config) {
        Ok(next) if !next.is_same(&context.inter_broker.load()) => context.inter_broker.store(next),
        Ok(_) => {}
        Err(error) => tracing::warn!(%error, "the credentials for other brokers stay as they were"),
    }
}
