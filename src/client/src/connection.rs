//! One connection: a request, its answer, the next request.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiVersionsRequest;
use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_security::{ClientSecurity, ReadHalf, WriteHalf};
use strandline_wire::{ApiId, ApiKey};
use tokio::io::BufReader;

use crate::ClientError;
use crate::framing::{Codec, read_frame, write_frame};
use crate::opening;

/// Leaves time for a token endpoint.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Connection {
    /// Buffered, so that a small response takes one system call.
    pub(crate) reader: BufReader<ReadHalf>,
    pub(crate) writer: WriteHalf,
    pub(crate) codec: Codec,
}

impl Connection {
    /// Connects to a listener that anybody may use.
    pub async fn open(address: &str) -> Result<Self, ClientError> {
        Self::open_secured(address, &ClientSecurity::default()).await
    }

    /// Connects, and logs in where the listener asks for it.
    pub async fn open_secured(
        address: &str,
        security: &ClientSecurity,
    ) -> Result<Self, ClientError> {
        Self::open_within(address, security, CONNECT_TIMEOUT).await
    }

    /// The same, with `limit` for the TCP handshake and again for TLS and SASL, but not for the look-up.
    pub async fn open_within(
        address: &str,
        security: &ClientSecurity,
        limit: Duration,
    ) -> Result<Self, ClientError> {
        let (stream, codec) = opening::open(address, security, limit).await?;
        let (reader, writer) = stream.into_split();
        Ok(Self {
            reader: BufReader::new(reader),
            writer,
            codec,
        })
    }

    /// Whether the login is about to end, so that another connection must take over.
    pub fn is_old(&self) -> bool {
        self.codec.is_old()
    }

    pub fn address(&self) -> &str {
        &self.codec.address
    }

    /// Sends a request and reads its answer.
    pub async fn call<T: Decodable>(
        &mut self,
        key: ApiKey,
        version: i16,
        request: &impl Encodable,
    ) -> Result<T, ClientError> {
        self.call_api(key.into(), version, request).await
    }

    /// As [`Connection::call`], also for an API that [`ApiKey`] lacks.
    pub async fn call_api<T: Decodable>(
        &mut self,
        key: ApiId,
        version: i16,
        request: &impl Encodable,
    ) -> Result<T, ClientError> {
        self.send(key, version, request, std::future::pending())
            .await
    }

    /// As [`Connection::call`]. When `hurry` returns before the answer is there, another request follows the first one: a broker
    /// of this project does not let a follower's fetch wait in front of it.
    pub async fn call_until<T: Decodable>(
        &mut self,
        key: ApiKey,
        version: i16,
        request: &impl Encodable,
        hurry: impl Future<Output = ()>,
    ) -> Result<T, ClientError> {
        self.send(key.into(), version, request, hurry).await
    }

    async fn send<T: Decodable>(
        &mut self,
        key: ApiId,
        version: i16,
        request: &impl Encodable,
        hurry: impl Future<Output = ()>,
    ) -> Result<T, ClientError> {
        let (frame, sent) = self.codec.encode(key, version, request)?;
        let nudge = ApiVersionsRequest::default();
        let (behind, _) = self.codec.encode(ApiKey::ApiVersions.into(), 0, &nudge)?;
        let body = self.exchange(&frame, &behind, hurry).await;
        let body = body.map_err(|source| self.codec.failed(source))?;
        self.codec.decode(sent, body)
    }

    async fn exchange(
        &mut self,
        frame: &[u8],
        behind: &[u8],
        hurry: impl Future<Output = ()>,
    ) -> io::Result<Bytes> {
        write_frame(&mut self.writer, frame).await?;
        let answer = {
            let mut answer = pin!(read_frame(&mut self.reader));
            tokio::select! {
                biased;
                answer = &mut answer => return answer,
                () = hurry => write_frame(&mut self.writer, behind).await?,
            }
            answer.await?
        };
        read_frame(&mut self.reader).await?;
        Ok(answer)
    }
}
