//! A connection that sends prebuilt frames, and hides no error behind a retry.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_security::{ClientSecurity, Stream};
use strandline_tests::{frame, unlimited_fetch};
use strandline_wire::ApiKey;
use strandline_wire::batch::split_batches;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::time::timeout;

use crate::Failure;

/// The last versions without tagged fields.
pub const PRODUCE: i16 = 8;
pub const FETCH: i16 = 11;
/// The default of `request.timeout.ms`, and of librdkafka's timeout for setting up a connection.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A listener, with the settings that a client needs for it.
#[derive(Clone)]
pub struct Endpoint {
    pub address: String,
    pub security: Arc<ClientSecurity>,
    pub needs_login: bool,
}

pub struct RawConnection {
    pub stream: Stream,
}

impl Endpoint {
    pub async fn connect(&self) -> Result<RawConnection, Failure> {
        self.connect_from(TcpSocket::new_v4()?).await
    }

    pub async fn connect_from(&self, socket: TcpSocket) -> Result<RawConnection, Failure> {
        let opening = async {
            let stream = socket.connect(self.address.parse()?).await?;
            stream.set_nodelay(true)?;
            let stream = self.security.secure(stream, "127.0.0.1").await?;
            let mut connection = RawConnection { stream };
            if self.needs_login {
                super::scram::log_in(&mut connection).await?;
            }
            Ok(connection)
        };
        timeout(REQUEST_TIMEOUT, Box::pin(opening)).await?
    }
}

/// Fails for any error code.
pub fn succeeded(request: &str, error_code: i16) -> Result<(), Failure> {
    if error_code == 0 {
        Ok(())
    } else {
        Err(format!("{request} failed with error {error_code}").into())
    }
}

/// The base offset in the response to a produce request.
pub fn base_offset(mut body: Bytes) -> Result<i64, Failure> {
    let response = m::ProduceResponse::decode(&mut body, PRODUCE)?;
    let topic = response.responses.first().ok_or("no topic")?;
    let partition = topic.partition_responses.first().ok_or("no partition")?;
    succeeded("Produce", partition.error_code)?;
    Ok(partition.base_offset)
}

/// The offset after a response's batches, which must follow `offset` without a gap.
pub fn end_offset(response: &m::FetchResponse, mut offset: i64) -> Result<i64, Failure> {
    succeeded("Fetch", response.error_code)?;
    for partition in response.responses.iter().flat_map(|t| &t.partitions) {
        succeeded("Fetch", partition.error_code)?;
        for batch in split_batches(partition.records.as_deref().unwrap_or_default()) {
            let (_, header) = batch.map_err(|error| error.to_string())?;
            if header.base_offset != offset {
                return Err(format!("offset {} instead of {offset}", header.base_offset).into());
            }
            offset = header.end_offset();
        }
    }
    Ok(offset)
}

/// A fetch of partition 0 that waits for as long as clients do by default.
pub fn fetch_of(topic: &str, offset: i64, max_bytes: usize) -> m::FetchRequest {
    let request = unlimited_fetch(topic, offset).with_max_wait_ms(500);
    request.with_max_bytes(max_bytes as i32)
}

impl RawConnection {
    pub async fn send(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.stream.write_all(bytes).await?;
        Ok(self.stream.flush().await?)
    }

    /// The body of the next response.
    pub async fn receive(&mut self) -> Result<Bytes, Failure> {
        let length = self.stream.read_u32().await? as usize;
        let mut response = vec![0; length];
        self.stream.read_exact(&mut response).await?;
        Ok(Bytes::from(response).slice(4..))
    }

    pub async fn exchange(&mut self, frame: &[u8]) -> Result<Bytes, Failure> {
        let exchanging = async {
            self.send(frame).await?;
            self.receive().await
        };
        timeout(REQUEST_TIMEOUT, exchanging).await?
    }

    /// For versions without tagged fields.
    pub async fn call<T: Decodable>(
        &mut self,
        key: ApiKey,
        version: i16,
        request: &impl Encodable,
    ) -> Result<T, Failure> {
        let mut body = self.exchange(&frame(key, version, request)).await?;
        Ok(T::decode(&mut body, version)?)
    }

    pub async fn produce(&mut self, frame: &[u8]) -> Result<i64, Failure> {
        base_offset(self.exchange(frame).await?)
    }

    pub async fn fetch(&mut self, request: &m::FetchRequest) -> Result<m::FetchResponse, Failure> {
        self.call(ApiKey::Fetch, FETCH, request).await
    }

    /// Sends the first request of every client.
    pub async fn greet(&mut self) -> Result<(), Failure> {
        let request = frame(ApiKey::ApiVersions, 2, &m::ApiVersionsRequest::default());
        self.exchange(&request).await.map(drop)
    }

    pub async fn init_producer(&mut self, id: &str) -> Result<m::InitProducerIdResponse, Failure> {
        let request = m::InitProducerIdRequest::default()
            .with_transactional_id(Some(m::TransactionalId(strandline_wire::text(id))))
            .with_transaction_timeout_ms(super::broker::TRANSACTION_TIMEOUT_MS);
        self.call(ApiKey::InitProducerId, 1, &request).await
    }
}
