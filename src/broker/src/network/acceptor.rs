//! The listeners for clients: how many connections they take.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use strandline_api::Services;
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_node::limits::quotas::CreationRate;
use strandline_node::runtime::descriptors;
use strandline_node::security::ListenerSecurity;
use strandline_node::telemetry::disconnects::{Cause, Disconnect};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::SocketServer;
use crate::network::connection;

/// Largest number of connections served at once, whatever `max.connections` allows: descriptors are finite.
const MAX_CONNECTIONS: usize = 20_000;
/// After an accept that failed: out of descriptors, most likely, so some connections must end first.
const PAUSE: Duration = Duration::from_millis(100);

/// How many connections each address has.
#[derive(Default)]
pub(crate) struct Connections(Mutex<HashMap<IpAddr, usize>>);

/// The place of one connection among those that are allowed; released when the value is dropped.
struct Place {
    all: Arc<Connections>,
    address: IpAddr,
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut counts = self.all.0.lock().expect("no holder panics");
        if let Some(count) = counts.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.address);
            }
        }
    }
}

impl Connections {
    /// A place, if `max.connections.per.ip` leaves one for this address.
    fn take(self: &Arc<Self>, address: IpAddr, config: &BrokerConfig) -> Option<Place> {
        let limit = limit_of(address, config);
        let mut counts = self.0.lock().expect("no holder panics");
        if counts.get(&address).map_or(0, |count| *count as i64) >= limit {
            return None;
        }
        *counts.entry(address).or_default() += 1;
        Some(Place {
            all: self.clone(),
            address,
        })
    }
}

/// `max.connections.per.ip`, or the address's own of `max.connections.per.ip.overrides`: `127.0.0.1:200,10.0.0.1:5`.
fn limit_of(address: IpAddr, config: &BrokerConfig) -> i64 {
    let overrides = config.get("max.connections.per.ip.overrides");
    let own = overrides.iter().flat_map(|o| o.split(',')).find_map(|one| {
        let (host, limit) = one.trim().rsplit_once(':')?;
        (host.parse() == Ok(address)).then(|| limit.parse().ok())?
    });
    own.unwrap_or_else(|| config.number_of(keys::MAX_CONNECTIONS_PER_IP))
}

/// A limit that one listener has beside the limit of the broker.
fn own_limit(config: &BrokerConfig, listener: &str, key: &str) -> Option<usize> {
    config.of_listener_alone(listener, key)?.trim().parse().ok()
}

/// Counts a new connection; returns how long its listener pauses. Clients of other listeners must not delay replication, so the
/// broker's rate spares the listener between brokers, unless that is the only one.
fn creation_pause(parts: &Services, listener: &str, own: &CreationRate) -> Duration {
    const KEY: &str = "max.connection.creation.rate";
    let config = parts.node.config();
    let quotas = &parts.quotas;
    let is_spared =
        parts.listeners.count() > 1 && parts.node.settings.inter_broker_listener == listener;
    let of_broker = (config.is_set(KEY) && !is_spared)
        .then(|| config.number_of(keys::MAX_CONNECTION_CREATION_RATE) as f64);
    let of_listener = own_limit(&config, listener, KEY).map(|rate| rate as f64);
    let windows = quotas.windows.load();
    let broker = of_broker.map(|rate| quotas.creation_rate.charge(rate, &windows));
    let listener = of_listener.map(|rate| own.charge(rate, &windows));
    broker.max(listener).unwrap_or_default()
}

/// Accepts and serves connections until the listener closes or the broker stops.
pub async fn accept(
    server: Arc<SocketServer>,
    listener: TcpListener,
    security: Arc<ListenerSecurity>,
    stop: CancellationToken,
) {
    let name = security.name.clone();
    let parts = server.handler.services();
    let serving = &server.tracker;
    let disconnects = &parts.node.metrics.disconnects;
    let creation_rate = CreationRate::default();
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => {
                if !parts.node.stopping.is_cancelled() {
                    return tracing::info!(listener = %name, "a listener is closed with its connections");
                }
                // The tracked tasks include this one.
                let connections = serving.len().saturating_sub(1);
                tracing::info!(listener = %name, connections, "the broker stops and closes its connections");
                return;
            }
            accepted = listener.accept() => accepted,
        };
        let (stream, address) = match accepted {
            // A client of IPv4 at a socket of both families is known by its address of IPv4.
            Ok((stream, from)) => (
                stream,
                SocketAddr::new(from.ip().to_canonical(), from.port()),
            ),
            Err(error) => {
                tracing::warn!(%error, "a connection was not accepted");
                stop.run_until_cancelled(tokio::time::sleep(PAUSE)).await;
                continue;
            }
        };
        let pause = creation_pause(parts, &name, &creation_rate);
        if !pause.is_zero() {
            // Further clients wait in the socket's backlog.
            stop.run_until_cancelled(tokio::time::sleep(pause)).await;
        }
        let config = parts.node.config();
        let most = parts.node.hot().max_connections;
        let refuse = |cause, reason: String| {
            let disconnect = Disconnect {
                cause,
                api: None,
                reason,
            };
            disconnects.note(address, &name, &disconnect);
        };
        let most = most.min(MAX_CONNECTIONS).min(descriptors::connections());
        if serving.len() >= most {
            refuse(
                Cause::TooMany,
                format!("{most} connections are open (max.connections, RLIMIT_NOFILE)"),
            );
            continue;
        }
        let Some(place) = server.connections.take(address.ip(), &config) else {
            let reason = "the address has its connections (max.connections.per.ip)";
            refuse(Cause::TooManyPerIp, reason.into());
            continue;
        };
        let open = parts.node.metrics.connections.opened(&name);
        if let Some(most) = own_limit(&config, &name, "max.connections")
            && open.of_listener() > most
        {
            let reason = format!("{most} connections are open (max.connections of the listener)");
            refuse(Cause::TooMany, reason);
            continue;
        }
        let span = tracing::info_span!("connection", listener = %name, peer = %address);
        // A future that another one takes has its place twice, and there are thousands of these.
        let served = Box::pin(connection::serve(
            server.handler.clone(),
            stream,
            address,
            security.clone(),
            stop.clone(),
        ));
        let wait = parts.quotas.connect(address.ip());
        let stopped = stop.clone();
        serving.spawn(async move {
            // A quota on connections may delay the connection.
            let waiting = stopped.run_until_cancelled(tokio::time::sleep(wait));
            if wait.is_zero() || waiting.await.is_some() {
                served.instrument(span).await;
            }
            drop((place, open));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_a_limit_of_their_own_or_the_one_of_all() {
        let mut config = BrokerConfig::default();
        let mut set = |key: &str, value: &str| {
            config.file.insert(key.to_owned(), value.to_owned());
        };
        set("max.connections.per.ip", "2");
        set("max.connections.per.ip.overrides", "10.0.0.1:1, ::1:3");
        let connections = Arc::<Connections>::default();
        let other: IpAddr = "10.0.0.2".parse().unwrap();
        let own: IpAddr = "10.0.0.1".parse().unwrap();
        assert_eq!(limit_of("::1".parse().unwrap(), &config), 3);
        let first = connections.take(other, &config).unwrap();
        let _second = connections.take(other, &config).unwrap();
        assert!(connections.take(other, &config).is_none());
        let _only = connections.take(own, &config).unwrap();
        assert!(connections.take(own, &config).is_none());
        drop(first);
        assert!(connections.take(other, &config).is_some());
    }
}
