//! One connection: a request, its answer, the next request.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiVersionsRequest;
use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_security::{ClientSecurity, ReadHalf, WriteHalf};
use strandline_wire::{ApiId, ApiKey, StrBytes};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::time::Instant;

use crate::ClientError;
use crate::framing::{decode_response, encode_request, read_frame};
use crate::opening;

/// Leaves time for a token endpoint.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Connection {
    /// Buffered, so that a small response takes one system call.
    reader: BufReader<ReadHalf>,
    writer: WriteHalf,
    address: String,
    correlation_id: i32,
    replace_at: Option<Instant>,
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
        let opened = opening::open(address, security, limit).await?;
        let (reader, writer) = opened.stream.into_split();
        Ok(Self {
            reader: BufReader::new(reader),
            writer,
            address: address.to_owned(),
            correlation_id: 0,
            replace_at: opened.replace_at,
        })
    }

    /// Whether the login is about to end, so that another connection must take over.
    pub fn is_old(&self) -> bool {
        self.replace_at.is_some_and(|at| at <= Instant::now())
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn bad_answer(&self, reason: &str) -> ClientError {
        ClientError::Decode {
            address: self.address.clone(),
            reason: reason.to_owned(),
        }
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
        self.correlation_id += 1;
        let id = self.correlation_id;
        let frame = self.frame(key, version, request)?;
        self.correlation_id += 1;
        let behind = self.frame(
            ApiKey::ApiVersions.into(),
            0,
            &ApiVersionsRequest::default(),
        )?;
        let body = self
            .exchange(&frame, &behind, hurry)
            .await
            .map_err(|source| ClientError::Io {
                address: self.address.clone(),
                source,
            })?;
        decode_response(key, version, id, body).map_err(|e| self.bad_answer(&e))
    }

    fn frame(
        &self,
        key: ApiId,
        version: i16,
        request: &impl Encodable,
    ) -> Result<Bytes, ClientError> {
        let client_id = StrBytes::from_static_str("strandline");
        encode_request(key, version, self.correlation_id, client_id, request)
            .map_err(|e| self.bad_answer(&e))
    }

    async fn exchange(
        &mut self,
        frame: &[u8],
        behind: &[u8],
        hurry: impl Future<Output = ()>,
    ) -> io::Result<Bytes> {
        self.writer.write_all(frame).await?;
        self.writer.flush().await?;
        let answer = {
            let mut answer = pin!(read_frame(&mut self.reader));
            tokio::select! {
                biased;
                answer = &mut answer => return answer,
                () = hurry => {
                    self.writer.write_all(behind).await?;
                    self.writer.flush().await?;
                }
            }
            answer.await?
        };
        read_frame(&mut self.reader).await?;
        Ok(answer)
    }
}
