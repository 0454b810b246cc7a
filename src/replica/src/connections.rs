//! Connections to other brokers for short requests: one request at a time on each, and as many
//! connections as there are requests at once.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_client::{ClientError, Connection};
use strandline_node::Node;
use strandline_node::security::InterBroker;
use strandline_security::ClientSecurity;
use strandline_types::sync::Mutex;
use strandline_types::{BrokerId, SharedLogWindow};
use strandline_wire::ApiKey;

use super::broker_identity::confirm;
use crate::peer::PeerServer;

/// For each step of a connection's opening. TCP's own retries come ever more rarely.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// TLS and SASL together take up to this many round trips.
const CONNECT_ROUND_TRIPS: u32 = 8;
/// Connections to one broker that are kept for the next requests.
const MAX_IDLE: usize = 8;
/// A NAT may have forgotten a connection that was idle for longer, so it is checked before its next
/// use.
const TRUSTED_IDLE: Duration = Duration::from_millis(500);

/// The deadline of that check. A wrong verdict only costs a new connection.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// Idle connections by broker, each with the time of its last response, the newest last.
pub struct BrokerConnections {
    pub(crate) node: Arc<Node>,
    /// Serves the requests of this broker to itself.
    pub server: OnceLock<Weak<dyn PeerServer>>,
    /// The credentials of this broker for others.
    pub security: InterBroker,
    idle: Mutex<HashMap<BrokerId, Vec<(Connection, Instant)>>>,
    /// Limits the log lines about addresses that lead to another broker.
    misdirected: SharedLogWindow,
}

impl BrokerConnections {
    pub fn new(node: Arc<Node>, security: Arc<ClientSecurity>) -> Self {
        Self {
            node,
            server: OnceLock::new(),
            security: InterBroker::new(security),
            idle: Mutex::default(),
            misdirected: SharedLogWindow::new(5, Duration::from_secs(60)),
        }
    }

    /// Sends a request that may be sent twice, and reads its response.
    pub async fn call<T: Decodable>(
        &self,
        broker: BrokerId,
        (key, version): (ApiKey, i16),
        request: &impl Encodable,
        limit: Duration,
    ) -> Result<T, ClientError> {
        if let Some(mut kept) = self.take(broker).await {
            // The broker may have closed the connection, or restarted.
            let result = tokio::time::timeout(limit, kept.call(key, version, request)).await;
            if let Ok(Ok(response)) = result {
                self.keep(broker, kept);
                return Ok(response);
            }
        }
        let mut connection = self.connect(broker).await?;
        let result = tokio::time::timeout(limit, connection.call(key, version, request)).await;
        let response = result.unwrap_or_else(|_| {
            Err(ClientError::Io {
                address: connection.address().to_owned(),
                source: ErrorKind::TimedOut.into(),
            })
        })?;
        self.keep(broker, connection);
        Ok(response)
    }

    /// An idle connection that has responded just now.
    async fn take(&self, broker: BrokerId) -> Option<Connection> {
        let (mut connection, used_at) = {
            let mut idle = self.idle.lock();
            let kept = idle.get_mut(&broker)?;
            // The other broker warns of any request after the end of a SASL session.
            kept.retain(|(connection, _)| !connection.is_old());
            kept.pop()?
        };
        if used_at.elapsed() > TRUSTED_IDLE {
            // The others are older: one check decides about all.
            self.idle.lock().remove(&broker);
            self.identify(&mut connection, broker, CHECK_TIMEOUT)
                .await
                .ok()?;
        }
        (!connection.is_old()).then_some(connection)
    }

    fn keep(&self, broker: BrokerId, connection: Connection) {
        let mut idle = self.idle.lock();
        let kept = idle.entry(broker).or_default();
        if kept.len() < MAX_IDLE {
            kept.push((connection, Instant::now()));
        }
    }

    /// Connects to another broker by `inter.broker.listener.name`, and confirms that broker's
    /// identity.
    pub(super) async fn connect(&self, broker: BrokerId) -> Result<Connection, ClientError> {
        let image = self.node.quorum.image();
        let listener = &self.node.settings.inter_broker_listener;
        let found = image.brokers.get(&broker);
        let Some(address) = found.and_then(|b| b.address(listener)) else {
            let reason = match found {
                Some(_) => format!("it has no listener {listener} (inter.broker.listener.name)"),
                None => "it is not registered".to_owned(),
            };
            return Err(ClientError::Io {
                address: format!("broker {broker}"),
                source: std::io::Error::new(ErrorKind::NotFound, reason),
            });
        };
        let security = self.security.load_full();
        let mut connection =
            Connection::open_within(&address, &security, self.with_round_trips(CONNECT_TIMEOUT))
                .await?;
        let identified = self
            .identify(&mut connection, broker, CONNECT_TIMEOUT)
            .await;
        if let Err(error @ ClientError::Io { source, .. }) = &identified
            && source.kind() == ErrorKind::InvalidData
            && self.misdirected.admit().is_some()
        {
            tracing::warn!(%broker, %error, "a broker's address leads to another process");
        }
        identified.map(|()| connection)
    }

    async fn identify(
        &self,
        connection: &mut Connection,
        broker: BrokerId,
        limit: Duration,
    ) -> Result<(), ClientError> {
        let cluster_id = self
            .node
            .quorum
            .image()
            .cluster_id
            .clone()
            .unwrap_or_default();
        confirm(
            connection,
            &cluster_id,
            broker,
            self.with_round_trips(limit),
        )
        .await
    }

    fn with_round_trips(&self, limit: Duration) -> Duration {
        let round_trip = self.node.quorum.round_trip();
        limit.saturating_add(round_trip.saturating_mul(CONNECT_ROUND_TRIPS))
    }
}
