//! The addresses of a process: bound at its start, and as clients must see them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::join_all;
use strandline_metadata::Listener;
use strandline_metadata::config::BrokerConfig;
use tokio::net::TcpListener;

use crate::security::{ListenerSecurity, SecurityPlan, read_first_keys};
use crate::settings::{Endpoint, Settings, host_name, is_unspecified};
use crate::start_error::StartError;

/// A listener's socket, on which nothing is accepted yet, and what is demanded there.
pub(crate) struct Bound {
    pub endpoint: Endpoint,
    pub address: SocketAddr,
    pub security: Arc<ListenerSecurity>,
    pub socket: TcpListener,
}

/// Binds the client listeners of a plan.
pub(crate) async fn bind_all(plan: &SecurityPlan) -> Result<Vec<Bound>, StartError> {
    let mut bound = Vec::new();
    for (endpoint, security) in plan.settings.listeners.iter().zip(&plan.listeners) {
        bound.push(bind_endpoint(endpoint, security.clone(), &plan.config).await?);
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

pub(crate) async fn bind_endpoint(
    endpoint: &Endpoint,
    security: Arc<ListenerSecurity>,
    config: &BrokerConfig,
) -> Result<Bound, StartError> {
    let mut failure = None;
    for address in endpoint.bind_addresses() {
        match crate::listener::bind(&address, config).await {
            Ok(socket) => {
                return Ok(Bound {
                    endpoint: endpoint.clone(),
                    address: socket.local_addr()?,
                    security,
                    socket,
                });
            }
            Err(source) => {
                let other_family = lacks_family(&source);
                failure = Some((address, source));
                if !other_family {
                    break;
                }
            }
        }
    }
    Err(not_bound(failure, "listeners"))
}

/// Binds a socket with the default options.
pub(crate) fn bind_blocking(endpoint: &Endpoint) -> Result<std::net::TcpListener, StartError> {
    let mut failure = None;
    for address in endpoint.bind_addresses() {
        match std::net::TcpListener::bind(&address) {
            Ok(listener) => return Ok(listener),
            Err(source) => {
                let other_family = lacks_family(&source);
                failure = Some((address, source));
                if !other_family {
                    break;
                }
            }
        }
    }
    Err(not_bound(failure, "listeners"))
}

/// Whether the machine does not have the address's family: IPv6 is switched off, most likely.
fn lacks_family(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let code = Errno::from_io_error(error);
    matches!(code, Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL))
}

fn not_bound(failure: Option<(String, io::Error)>, property: &'static str) -> StartError {
    let none = || (String::new(), io::Error::from(io::ErrorKind::NotFound));
    let (address, source) = failure.unwrap_or_else(none);
    StartError::Bind {
        property,
        address,
        source,
    }
}

/// Binds the HTTP listener, if there is one.
pub(crate) async fn bind_http(settings: &Settings) -> Result<Option<TcpListener>, StartError> {
    let Some(address) = settings.http_listener.clone() else {
        return Ok(None);
    };
    let bound = TcpListener::bind(&address).await;
    bound.map(Some).map_err(|source| StartError::Bind {
        property: "strandline.http.listener",
        address,
        source,
    })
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
