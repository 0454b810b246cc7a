//! How this process takes part in the quorum: its directory, identity, listener and the voters that it knows.

use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_node::config::{Settings, invalid, metadata_parent, metadata_property};
use strandline_quorum::{ControllerListener, QuorumOptions, is_new};
use strandline_types::BrokerId;
use uuid::Uuid;

use crate::network::endpoints::bind_blocking;
use crate::server::founding::Founding;
use crate::server::start_error::StartError;

pub(crate) fn quorum_options(
    settings: &Settings,
    config: &BrokerConfig,
    incarnation: Uuid,
    founding: &Founding,
) -> Result<QuorumOptions, StartError> {
    let controller = settings.controller_listener.as_ref();
    let listener = controller.map(|(endpoint, address)| {
        let listener = bind_blocking(endpoint, config)?;
        Ok::<_, StartError>(ControllerListener {
            listener,
            address: address.clone(),
        })
    });
    let heartbeat = config.number_of(keys::BROKER_HEARTBEAT_INTERVAL_MS).max(1) as u64;
    let directory = metadata_parent(settings);
    std::fs::create_dir_all(directory).map_err(|error| {
        invalid(
            metadata_property(settings),
            format!("{}: {error}", directory.display()),
        )
    })?;
    let directory_id = strandline_log::identify(directory, settings.node_id, None)?;
    let founds = founding.founds(settings);
    let is_joining = !founds && *founding != Founding::OnlyJoin;
    if settings.roles.controller && is_joining && is_new(&settings.metadata_dir)? {
        tracing::info!(
            node_id = settings.node_id,
            "this controller votes once it is added to the quorum (kafka-metadata-quorum add-controller)"
        );
    }
    // Such a founder names only itself.
    let contacts = if settings.founds_quorum && settings.voters.is_empty() {
        Vec::new()
    } else {
        settings.controller_contacts.clone()
    };
    Ok(QuorumOptions {
        directory: settings.metadata_dir.clone(),
        node_id: BrokerId(settings.node_id),
        incarnation,
        directory_id,
        founds,
        remembers: *founding == Founding::OnlyJoin,
        listener: listener.transpose()?,
        voters: settings.voters.clone(),
        // `Quorum::open_guarded` takes the guard.
        security: Arc::default(),
        contacts,
        heartbeat_interval: Duration::from_millis(heartbeat),
    })
}
