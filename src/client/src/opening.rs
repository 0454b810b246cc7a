//! The beginning of a connection: TCP, TLS, and SASL (KIP-43, KIP-152). Afterwards the broker knows who the client is.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_security::sasl::client::ClientExchange;
use strandline_security::{ClientSecurity, Stream};
use strandline_wire::{ApiKey, ErrorCode, StrBytes};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::ClientError;
use crate::framing::{decode_response, encode_request, read_frame};

/// Versions of SaslHandshake and SaslAuthenticate: every broker since Kafka 2.2 has them.
const SASL: i16 = 1;
/// A connection is replaced before its login ends, by this part of the login's time.
const SPARE: u32 = 7;

/// A connection on which requests can be sent.
pub(crate) struct Opened {
    pub stream: Stream,
    /// From then on the login is too old (KIP-368), and another connection is to take over.
    pub replace_at: Option<Instant>,
}

/// Connects to `host:port` and authenticates. TCP has `limit` for each address, and TLS and SASL
/// have it once more. The look-up of the name has its own deadline.
pub(crate) async fn open(
    address: &str,
    security: &ClientSecurity,
    limit: Duration,
) -> Result<Opened, ClientError> {
    let failed = |source| ClientError::Io {
        address: address.to_owned(),
        source,
    };
    let stream = strandline_net::connect(address, limit).await;
    // Boxed: the future holds a whole HTTP client for tokens.
    let securing = secure(stream.map_err(failed)?, address, security).boxed();
    let secured = tokio::time::timeout(limit, securing).await;
    secured.map_err(|_| failed(io::ErrorKind::TimedOut.into()))?
}

async fn secure(
    stream: TcpStream,
    address: &str,
    security: &ClientSecurity,
) -> Result<Opened, ClientError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let stream = security.secure(stream, host).await;
    let stream = stream.map_err(|source| {
        // Another attempt would end the same.
        let is_tls = source.kind() == io::ErrorKind::InvalidData;
        if is_tls {
            refused(address, format!("TLS: {source}"))
        } else {
            let address = address.to_owned();
            ClientError::Io { address, source }
        }
    })?;
    let (stream, replace_at) = authenticate(stream, address, security).await?;
    Ok(Opened { stream, replace_at })
}

/// Runs SASL on a connection, where the protocol has it. Also returns the time at which another
/// connection must take over, if the session expires.
pub async fn authenticate(
    stream: Stream,
    address: &str,
    security: &ClientSecurity,
) -> Result<(Stream, Option<Instant>), ClientError> {
    let mut login = Login {
        address,
        stream,
        correlation_id: 0,
    };
    let lifetime = login.log_in(security).await?;
    let replace_at = lifetime
        .and_then(|lifetime| Instant::now().checked_add(lifetime.saturating_sub(lifetime / SPARE)));
    Ok((login.stream, replace_at))
}

fn refused(address: &str, reason: String) -> ClientError {
    ClientError::Authentication {
        address: address.to_owned(),
        reason,
    }
}

struct Login<'a> {
    address: &'a str,
    stream: Stream,
    correlation_id: i32,
}

impl Login<'_> {
    /// Proves who this client is, where the protocol asks for it; gives the time that the login counts for, if it ends.
    async fn log_in(&mut self, security: &ClientSecurity) -> Result<Option<Duration>, ClientError> {
        let login = security.login().await;
        let login = login.map_err(|reason| refused(self.address, format!("no token: {reason}")))?;
        let Some((mechanism, login)) = login else {
            return Ok(None);
        };
        let name = StrBytes::from_static_str(mechanism.name());
        let request = m::SaslHandshakeRequest::default().with_mechanism(name);
        let answer: m::SaslHandshakeResponse = self.call(ApiKey::SaslHandshake, &request).await?;
        if answer.error_code != 0 {
            let enabled: Vec<&str> = answer
                .mechanisms
                .iter()
                .map(strandline_wire::StrBytes::as_str)
                .collect();
            let reason = format!(
                "the broker does not enable {}, only {}",
                mechanism.name(),
                enabled.join(", ")
            );
            return Err(refused(self.address, reason));
        }
        let nonce = format!("{:032x}", rand::random::<u128>());
        let (mut exchange, mut message) = ClientExchange::begin(mechanism, login, nonce);
        loop {
            let request = m::SaslAuthenticateRequest::default().with_auth_bytes(message.into());
            let answer: m::SaslAuthenticateResponse =
                self.call(ApiKey::SaslAuthenticate, &request).await?;
            if answer.error_code != 0 {
                let code = ErrorCode::from_code(answer.error_code);
                let code = code.unwrap_or(ErrorCode::UnknownServerError);
                let reason = answer.error_message.map(|message| message.to_string());
                let reason = reason.unwrap_or_else(|| code.message().to_owned());
                return Err(refused(self.address, reason));
            }
            let next = exchange.answer(&answer.auth_bytes);
            if let Some(next) = next.map_err(|error| refused(self.address, error.to_string()))? {
                message = next;
            } else {
                let lifetime = u64::try_from(answer.session_lifetime_ms).ok();
                return Ok(lifetime.filter(|ms| *ms > 0).map(Duration::from_millis));
            }
        }
    }

    async fn call<T: Decodable>(
        &mut self,
        key: ApiKey,
        request: &impl Encodable,
    ) -> Result<T, ClientError> {
        self.correlation_id += 1;
        let client_id = StrBytes::from_static_str("strandline");
        let unreadable = |reason: String| ClientError::Decode {
            address: self.address.to_owned(),
            reason,
        };
        let frame = encode_request(key.into(), SASL, self.correlation_id, client_id, request);
        let frame = frame.map_err(unreadable)?;
        let answer = exchange(&mut self.stream, &frame).await;
        let answer = answer.map_err(|source| ClientError::Io {
            address: self.address.to_owned(),
            source,
        })?;
        decode_response(key.into(), SASL, self.correlation_id, answer).map_err(unreadable)
    }
}

async fn exchange(stream: &mut Stream, frame: &[u8]) -> io::Result<Bytes> {
    stream.write_all(frame).await?;
    stream.flush().await?;
    read_frame(stream).await
}
