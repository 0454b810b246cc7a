//! The beginning of a connection: TCP, TLS, and SASL (KIP-43, KIP-152). Afterwards the broker knows who the client is.

use std::io;
use std::time::Duration;

use futures::FutureExt;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_security::sasl::client::ClientExchange;
use strandline_security::{ClientSecurity, Stream};
use strandline_wire::{ApiKey, ErrorCode, StrBytes};
use tokio::time::Instant;

use crate::ClientError;
use crate::error::TLS_FAILURE;
use crate::framing::{Codec, read_frame, write_frame};

/// Versions of SaslHandshake and SaslAuthenticate: every broker since Kafka 2.2 has them.
const SASL: i16 = 1;
/// A connection is replaced before its login ends, by this part of the login's time.
const SPARE: u32 = 7;

/// Connects to `host:port` and authenticates. TCP has `limit` for each address, and TLS and SASL
/// have it once more. The look-up of the name has its own deadline.
pub(crate) async fn open(
    address: &str,
    security: &ClientSecurity,
    limit: Duration,
) -> Result<(Stream, Codec), ClientError> {
    let mut codec = Codec::new(address);
    let stream = strandline_net::connect(address, limit).await;
    let stream = stream.map_err(|source| codec.failed(source))?;
    let securing = async {
        match security.secure(stream, host_of(address)).await {
            Ok(stream) => authenticate(stream, address, security).await,
            // Another attempt would end the same.
            Err(source) if source.kind() == io::ErrorKind::InvalidData => {
                Err(codec.rejected(format!("{TLS_FAILURE}{source}")))
            }
            Err(source) => Err(codec.failed(source)),
        }
    };
    // Boxed: the future holds a whole HTTP client for tokens.
    let secured = tokio::time::timeout(limit, securing.boxed()).await;
    let (stream, replace_at) = secured.map_err(|_| codec.failed(io::ErrorKind::TimedOut))??;
    codec.replace_at = replace_at;
    Ok((stream, codec))
}

/// Runs SASL on a connection, where the protocol has it. Also returns the time at which another
/// connection must take over, if the session expires.
pub async fn authenticate(
    stream: Stream,
    address: &str,
    security: &ClientSecurity,
) -> Result<(Stream, Option<Instant>), ClientError> {
    let codec = Codec::new(address);
    let mut login = Login { codec, stream };
    let lifetime = login.log_in(security, host_of(address)).await?;
    let replace_at = lifetime
        .and_then(|lifetime| Instant::now().checked_add(lifetime.saturating_sub(lifetime / SPARE)));
    Ok((login.stream, replace_at))
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

struct Login {
    codec: Codec,
    stream: Stream,
}

impl Login {
    /// Proves who this client is, where the protocol asks for it; gives the time that the login counts for, if it ends.
    async fn log_in(
        &mut self,
        security: &ClientSecurity,
        host: &str,
    ) -> Result<Option<Duration>, ClientError> {
        let login = security.login_at(host).await;
        let login = login.map_err(|error| self.codec.rejected(error.to_string()))?;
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
            return Err(self.codec.rejected(reason));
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
                return Err(self.codec.rejected(reason));
            }
            let next = exchange.answer(&answer.auth_bytes);
            if let Some(next) = next.map_err(|error| self.codec.rejected(error.to_string()))? {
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
        let Self { codec, stream } = self;
        let (frame, sent) = codec.encode(key.into(), SASL, request)?;
        let written = write_frame(stream, &frame).await;
        written.map_err(|source| codec.failed(source))?;
        let body = read_frame(stream).await;
        codec.decode(sent, body.map_err(|source| codec.failed(source))?)
    }
}
