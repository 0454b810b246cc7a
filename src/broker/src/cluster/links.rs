//! Connections to other brokers for short requests: one request at a time on each, and as many connections as there are requests at
//! once.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_client::{ClientError, Connection};
use strandline_types::{BrokerId, SharedLogWindow};
use strandline_wire::ApiKey;

use super::identity::confirm;
use crate::context::BrokerContext;

/// For each step of a connection's opening. TCP's own retries come ever more rarely.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// TLS and SASL together take up to this many round trips.
const CONNECT_ROUND_TRIPS: u32 = 8;
/// Connections to one broker that are kept for the next requests.
const MOST_IDLE: usize = 8;
/// A NAT may have forgotten a connection that was idle for longer, so it is checked before its next use.
const TRUSTED_IDLE: Duration = Duration::from_millis(500);

/// The deadline of that check. A wrong verdict only costs a new connection.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// Idle connections by broker, each with the time of its last response, the newest last.
pub struct BrokerLinks {
    idle: Mutex<HashMap<BrokerId, Vec<(Connection, Instant)>>>,
    /// Limits the log lines about addresses that lead to another broker.
    misdirected: SharedLogWindow,
}

impl Default for BrokerLinks {
    fn default() -> Self {
        Self {
            idle: Mutex::default(),
            misdirected: SharedLogWindow::new(5, Duration::from_secs(60)),
        }
    }
}

impl BrokerLinks {
    fn idle(&self) -> MutexGuard<'_, HashMap<BrokerId, Vec<(Connection, Instant)>>> {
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
        if let Some(mut kept) = self.take(context, broker).await {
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
                source: ErrorKind::TimedOut.into(),
            })
        })?;
        self.keep(broker, open);
        Ok(answer)
    }

    /// An idle connection that has responded just now.
    async fn take(&self, context: &BrokerContext, broker: BrokerId) -> Option<Connection> {
        let (mut connection, used_at) = self.idle().get_mut(&broker)?.pop()?;
        if used_at.elapsed() > TRUSTED_IDLE {
            // The others are older: one check decides about all.
            self.idle().remove(&broker);
            identify(context, &mut connection, broker, CHECK_TIMEOUT)
                .await
                .ok()?;
        }
        (!connection.is_old()).then_some(connection)
    }

    fn keep(&self, broker: BrokerId, connection: Connection) {
        let mut idle = self.idle();
        let kept = idle.entry(broker).or_default();
        if kept.len() < MOST_IDLE {
            kept.push((connection, Instant::now()));
        }
    }
}

/// Connects to another broker by `inter.broker.listener.name`, and confirms who has answered.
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
                ErrorKind::NotFound,
                format!("it has no listener {listener} (inter.broker.listener.name)"),
            ),
        });
    };
    let security = context.inter_broker.load_full();
    let mut connection = Connection::open_within(
        &address,
        &security,
        with_round_trips(context, CONNECT_TIMEOUT),
    )
    .await?;
    let identified = identify(context, &mut connection, broker, CONNECT_TIMEOUT).await;
    if let Err(error @ ClientError::Io { source, .. }) = &identified
        && source.kind() == ErrorKind::InvalidData
        && context.links.misdirected.admit().is_some()
    {
        tracing::warn!(%broker, %error, "a broker's address leads to another process");
    }
    identified.map(|()| connection)
}

async fn identify(
    context: &BrokerContext,
    connection: &mut Connection,
    broker: BrokerId,
    limit: Duration,
) -> Result<(), ClientError> {
    let cluster_id = context
        .quorum
        .image()
        .cluster_id
        .clone()
        .unwrap_or_default();
    confirm(
        connection,
        &cluster_id,
        broker,
        with_round_trips(context, limit),
    )
    .await
}

fn with_round_trips(context: &BrokerContext, limit: Duration) -> Duration {
    let round_trip = context.quorum.round_trip();
    limit.saturating_add(round_trip.saturating_mul(CONNECT_ROUND_TRIPS))
}
