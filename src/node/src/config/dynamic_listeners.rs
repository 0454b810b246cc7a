//! A dynamic value of `listeners` or `listener.security.protocol.map`.
//!
//! The inter-broker listener and the controller listeners stay as the file has them: a change to
//! them could cut the broker off from the cluster, and then could not be reverted.

use strandline_metadata::config::BrokerConfig;

use super::protocols::{all_listeners, listener_protocols};
use super::{Endpoint, Settings, SettingsError, invalid};

impl Settings {
    /// These settings with the listeners of `config`. A listener keeps its entry of
    /// `advertised.listeners`; one that the file does not have is advertised by its own address.
    pub fn with_listeners(&self, config: &BrokerConfig) -> Result<Self, SettingsError> {
        let of_file = all_listeners(&self.file())?;
        let protocols = listener_protocols(config)?;
        let (controller, listeners): (Vec<_>, Vec<_>) = all_listeners(config)?
            .into_iter()
            .partition(|endpoint| self.is_controller_listener(&endpoint.name));
        let is_unchanged = |endpoint: &Endpoint| {
            of_file.contains(endpoint)
                && protocols.get(&endpoint.name) == self.protocols.get(&endpoint.name)
        };
        if let Some(changed) = controller.iter().find(|endpoint| !is_unchanged(endpoint)) {
            let reason = format!(
                "the controller listener {} changes only with a restart",
                changed.name
            );
            return Err(invalid("listeners", reason));
        }
        let between = &self.inter_broker_listener;
        if self.roles.broker
            && !listeners
                .iter()
                .any(|e| e.name == *between && is_unchanged(e))
        {
            let reason = format!(
                "the inter-broker listener {between} must stay as it is in the properties file"
            );
            return Err(invalid("listeners", reason));
        }
        let is_listed = self
            .properties
            .get("advertised.listeners")
            .is_some_and(|list| !list.is_empty());
        let is_new =
            |endpoint: &&Endpoint| !is_listed || of_file.iter().all(|e| e.name != endpoint.name);
        let kept = self.advertised.iter();
        let kept =
            kept.filter(|endpoint| is_listed && listeners.iter().any(|e| e.name == endpoint.name));
        let mut changed = self.clone();
        changed.advertised = kept
            .chain(listeners.iter().filter(is_new))
            .cloned()
            .collect();
        let protocols = protocols.into_iter();
        changed
            .protocols
            .extend(protocols.filter(|(name, _)| listeners.iter().any(|e| e.name == *name)));
        changed.listeners = listeners;
        Ok(changed)
    }
}
