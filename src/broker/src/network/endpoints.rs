//! The addresses of a process: bound at its start, and as clients must see them.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::join_all;
use strandline_metadata::Listener;
use strandline_metadata::config::BrokerConfig;
use strandline_node::config::{Endpoint, Settings, host_name, is_unspecified};
use strandline_node::security::{ListenerSecurity, SecurityPlan, read_first_keys};
use tokio::net::TcpListener;

use super::BindError;
use crate::network::socket;

/// A listener's socket, on which nothing is accepted yet, and what is demanded there.
pub(crate) struct Bound {
    pub endpoint: Endpoint,
    pub address: SocketAddr,
    pub security: Arc<ListenerSecurity>,
    pub socket: TcpListener,
}

/// Binds the client listeners of a plan.
pub(crate) fn bind_all(plan: &SecurityPlan) -> Result<Vec<Bound>, BindError> {
    let mut bound = Vec::new();
    for (endpoint, security) in plan.settings.listeners.iter().zip(&plan.listeners) {
        bound.push(bind_endpoint(endpoint, security.clone(), &plan.config)?);
    }
    Ok(bound)
}

/// Gives the sockets that were bound for the file the security of `plan`, which has the dynamic
/// values. Sockets that the plan lacks are closed; its further listeners are opened later.
pub(crate) async fn secure_bound(mut bound: Vec<Bound>, plan: &SecurityPlan) -> Vec<Bound> {
    bound.retain_mut(|bound| {
        let mut wanted = plan.settings.listeners.iter().zip(&plan.listeners);
        let found = wanted.find(|(endpoint, _)| **endpoint == bound.endpoint);
        found
            .map(|(_, security)| bound.security = security.clone())
            .is_some()
    });
    join_all(bound.iter().map(|bound| read_first_keys(&bound.security))).await;
    bound
}

/// Blocks while it resolves a host name.
pub(crate) fn bind_endpoint(
    endpoint: &Endpoint,
    security: Arc<ListenerSecurity>,
    config: &BrokerConfig,
) -> Result<Bound, BindError> {
    let socket = socket::bind("listeners", endpoint, config)?;
    let failed = |source| BindError {
        property: "listeners",
        address: format!("{}:{}", endpoint.host, endpoint.port),
        source,
    };
    Ok(Bound {
        endpoint: endpoint.clone(),
        address: socket.local_addr().map_err(failed)?,
        security,
        socket: TcpListener::from_std(socket).map_err(failed)?,
    })
}

/// Binds a socket with the default options.
pub(crate) fn bind_blocking(
    endpoint: &Endpoint,
    config: &BrokerConfig,
) -> Result<std::net::TcpListener, BindError> {
    let mut listeners = BrokerConfig::default();
    if let Some(text) = config.get("listeners") {
        listeners.file.insert("listeners".to_owned(), text);
    }
    socket::bind("listeners", endpoint, &listeners)
}

/// Whether a listener could be opened.
pub(crate) fn try_bind(endpoint: &Endpoint, config: &BrokerConfig) -> std::io::Result<()> {
    let bound = bind_blocking(endpoint, config);
    bound.map(drop).map_err(std::io::Error::other)
}

/// Binds the HTTP listener, if there is one.
pub(crate) fn bind_http(settings: &Settings) -> Result<Option<std::net::TcpListener>, BindError> {
    bind_named(
        "strandline.http.listener",
        settings.http_listener.as_deref(),
    )
}

/// Binds the schema registry's listener, if there is one.
pub(crate) fn bind_registry(
    settings: &Settings,
) -> Result<Option<std::net::TcpListener>, BindError> {
    bind_named(
        strandline_node::config::REGISTRY_LISTENER,
        settings.registry_listener(),
    )
}

fn bind_named(
    property: &'static str,
    address: Option<&str>,
) -> Result<Option<std::net::TcpListener>, BindError> {
    let endpoint = address.and_then(|address| Endpoint::at("HTTP", address));
    let defaults = BrokerConfig::default();
    let bound = endpoint.map(|at| socket::bind(property, &at, &defaults));
    bound.transpose()
}

/// Endpoints for clients: as configured, with the bound port where 0 was asked for, and a host where none was given. A listener that
/// is not `bound` is left out.
pub(crate) fn advertised(settings: &Settings, bound: &[(&Endpoint, SocketAddr)]) -> Vec<Listener> {
    let listeners = settings.advertised.iter().filter_map(|endpoint| {
        let (_, actual) = bound
            .iter()
            .find(|(bound, _)| bound.name == endpoint.name)?;
        let port = if endpoint.port == 0 {
            actual.port()
        } else {
            endpoint.port
        };
        let host = if is_unspecified(&endpoint.host) {
            host_name()
        } else {
            endpoint.host.clone()
        };
        Some(Listener {
            name: endpoint.name.clone(),
            host,
            port,
            security_protocol: settings.protocol(&endpoint.name).name().into(),
        })
    });
    listeners.collect()
}
