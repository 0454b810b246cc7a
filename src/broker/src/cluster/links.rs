//! Connections to other brokers for short requests: one request at a time on each, and as many connections as there are requests at
//! once.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_client::{ClientError, Connection};
use strandline_types::BrokerId;
use strandline_wire::ApiKey;

use crate::context::BrokerContext;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// TCP, TLS, ApiVersions and SASL together take up to this many round trips.
const CONNECT_ROUND_TRIPS: u32 = 8;
/// Connections to one broker that are kept for the next requests.
const MOST_IDLE: usize = 8;

/// Idle connections by broker.
#[derive(Default)]
pub struct BrokerLinks {
    idle: Mutex<HashMap<BrokerId, Vec<Connection>>>,
}

impl BrokerLinks {
    fn idle(&self) -> MutexGuard<'_, HashMap<BrokerId, Vec<Connection>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request that may be sent twice, and reads its answer.
    pub async fn call<T: Decodable>(
        &self,
        context: &BrokerContext,
        broker: BrokerId,
        (key, version): (ApiKey, i16),
        request: &impl Encodable,
        limit: Duration,
    ) -> Result<T, ClientError> {
        let kept = self.idle().get_mut(&broker).and_then(Vec::pop);
        if let Some(mut kept) = kept.filter(|connection| !connection.is_old()) {
            // The broker may have closed the connection, or begun again.
            let answered = tokio::time::timeout(limit, kept.call(key, version, request)).await;
            if let Ok(Ok(answer)) = answered {
                self.keep(broker, kept);
                return Ok(answer);
            }
        }
        let mut open = connect(context, broker).await?;
        let answered = tokio::time::timeout(limit, open.call(key, version, request)).await;
        let answer = answered.unwrap_or_else(|_| {
            Err(ClientError::Io {
                address: open.address().to_owned(),
                source: std::io::ErrorKind::TimedOut.into(),
            })
        })?;
        self.keep(broker, open);
        Ok(answer)
    }

    fn keep(&self, broker: BrokerId, connection: Connection) {
        let mut idle = self.idle();
        let kept = idle.entry(broker).or_default();
        if kept.len() < MOST_IDLE {
            kept.push(connection);
        }
    }
}

/// Connects to another broker by `inter.broker.listener.name`.
pub(super) async fn connect(
    context: &BrokerContext,
    broker: BrokerId,
) -> Result<Connection, ClientError> {
    let image = context.quorum.image();
    let listener = &context.settings.inter_broker_listener;
    let found = image.brokers.get(&broker);
    let Some(address) = found.and_then(|b| b.address(listener)) else {
        return Err(ClientError::Io {
            address: format!("broker {broker}"),
            source: std::io::Error::new(
                std::io::ErrorKind::NotFound,
                format!("it has no listener {listener} (inter.broker.listener.name)"),
            ),
        });
    };
    // TCP's own retries come ever more rarely.
    let security = context.inter_broker.load_full();
    let opening = Connection::open_secured(&address, &security);
    let round_trip = context.quorum.round_trip();
    let limit = CONNECT_TIMEOUT.saturating_add(round_trip.saturating_mul(CONNECT_ROUND_TRIPS));
    let opening = tokio::time::timeout(limit, opening);
    opening.await.unwrap_or_else(|_| {
        Err(ClientError::Io {
            address,
            source: std::io::ErrorKind::TimedOut.into(),
        })
    })
}
