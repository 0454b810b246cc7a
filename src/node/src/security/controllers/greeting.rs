//! The beginning of a connection to a controller listener: TLS, then Kafka's SASL requests, then
//! the quorum's preface. The preface read as a frame length is 1.4 GB, so the two never look alike.
//!
//! A Kafka tool with `--bootstrap-controller` (KIP-919) gets as far as DescribeCluster, and an error there.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_quorum::{AuthenticatedPeer, CurrentImage, PREFACE, PeerAccess, SecuredConnection};
use strandline_security::Stream;
use strandline_security::sasl::{Exchange, Mechanism, Reply};
use strandline_types::Piece;
use strandline_wire::api::served;
use strandline_wire::frame::{RequestFrame, finish_response, start_response};
use strandline_wire::schema::check_request;
use strandline_wire::{ApiKey, ErrorCode, text};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::credentials::ControllerUsers;
use super::peer::{AcceptedNode, AccessRules};
use super::refused;
use crate::security::{ListenerSecurity, Users};

/// The largest frame before the preface; a token has a few kilobytes.
const MAX_FRAME_BYTES: usize = 64 << 10;
/// A peer that is silent for longer is closed.
const FRAME_TIMEOUT: Duration = Duration::from_secs(5);
const APIS: [ApiKey; 4] = [
    ApiKey::SaslHandshake,
    ApiKey::ApiVersions,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeCluster,
];
const USE_A_BROKER: &str =
    "Controllers serve no admin requests: use --bootstrap-server with the address of a broker.";

pub(super) async fn accept(
    stream: TcpStream,
    listener: &Arc<ListenerSecurity>,
    rules: &Arc<AccessRules>,
    image: &CurrentImage,
) -> io::Result<SecuredConnection> {
    let host = stream.peer_addr()?.ip().to_canonical().to_string();
    let accepted = listener.accept(stream).await?;
    let principal = accepted.principal;
    let principal = principal.ok_or_else(|| {
        refused("no rule has a user for the certificate (ssl.principal.mapping.rules)")
    })?;
    let mut greeting = Greeting {
        stream: accepted.stream,
        node: AcceptedNode {
            listener: listener.clone(),
            rules: rules.clone(),
            host,
            principal,
            certificate: accepted.certificate,
            mechanism: None,
            expires_at: None,
        },
        exchange: None,
        image,
    };
    if let Err(error) = greeting.until_preface().await {
        return Err(match greeting.node.access(image) {
            PeerAccess::Denied(reason) if greeting.is_authenticated() => refused(reason),
            _ => error,
        });
    }
    Ok(SecuredConnection {
        stream: greeting.stream,
        peer: Arc::new(greeting.node),
        renew_at: None,
    })
}

struct Greeting<'a> {
    stream: Stream,
    node: AcceptedNode,
    exchange: Option<(Mechanism, Exchange)>,
    image: &'a CurrentImage,
}

impl Greeting<'_> {
    fn is_authenticated(&self) -> bool {
        self.node.mechanism.is_some() || !self.node.listener.protocol.has_sasl()
    }

    async fn until_preface(&mut self) -> io::Result<()> {
        while let Some(request) = timeout(FRAME_TIMEOUT, self.next_request()).await?? {
            self.respond(&request).await?;
        }
        if !self.is_authenticated() {
            return Err(refused(format!(
                "the peer has not authenticated, and the listener has {}",
                self.node.listener.protocol
            )));
        }
        Ok(())
    }

    /// `None` at the preface.
    async fn next_request(&mut self) -> io::Result<Option<RequestFrame>> {
        let unknown = || refused("the peer does not speak the quorum's protocol");
        let length = self.stream.read_u32().await?;
        let preface = u64::from_be_bytes(*PREFACE);
        if u64::from(length) == preface >> 32 {
            let is_whole = self.stream.read_u32().await? == preface as u32;
            return is_whole.then_some(None).ok_or_else(unknown);
        }
        if length as usize > MAX_FRAME_BYTES {
            return Err(unknown());
        }
        let mut frame = vec![0; length as usize];
        self.stream.read_exact(&mut frame).await?;
        RequestFrame::decode(frame.into())
            .map(Some)
            .map_err(|_| unknown())
    }

    async fn respond(&mut self, request: &RequestFrame) -> io::Result<()> {
        let api = APIS
            .into_iter()
            .filter_map(served)
            .find(|api| api.key as i16 == request.api_key);
        let api =
            api.ok_or_else(|| refused(format!("a Kafka client has connected. {USE_A_BROKER}")))?;
        let (key, version) = (api.key, request.api_version);
        let is_supported = (api.min..=api.max).contains(&version);
        let head = |version| (key, version, request.correlation_id);
        match key {
            ApiKey::ApiVersions if is_supported => self.send(head(version), &api_versions()).await,
            ApiKey::ApiVersions => {
                let response = api_versions().with_error_code(ErrorCode::UnsupportedVersion.code());
                self.send(head(0), &response).await
            }
            _ if !is_supported => Err(refused(format!(
                "version {version} of {key:?} is not supported"
            ))),
            ApiKey::SaslHandshake => {
                let response = self.handshake(&decode(request)?);
                self.send(head(version), &response).await?;
                self.exchange
                    .as_ref()
                    .map(drop)
                    .ok_or_else(|| refused("the peer's SASL mechanism is not enabled"))
            }
            ApiKey::SaslAuthenticate => {
                let asked: m::SaslAuthenticateRequest = decode(request)?;
                let stepped = self.step(&asked.auth_bytes);
                if stepped.is_err() {
                    sleep(self.node.listener.sasl().refusal_delay).await;
                }
                let response = stepped.as_ref().cloned().unwrap_or_else(|_| {
                    m::SaslAuthenticateResponse::default()
                        .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
                        .with_error_message(Some(text(
                            "Authentication failed: invalid credentials",
                        )))
                });
                self.send(head(version), &response).await?;
                stepped.map(drop)
            }
            _ => {
                let mut response = m::DescribeClusterResponse::default()
                    .with_error_code(ErrorCode::UnsupportedEndpointType.code())
                    .with_error_message(Some(text(USE_A_BROKER)));
                if version > 0 {
                    response.endpoint_type =
                        decode::<m::DescribeClusterRequest>(request)?.endpoint_type;
                }
                self.send(head(version), &response).await
            }
        }
    }

    fn handshake(&mut self, request: &m::SaslHandshakeRequest) -> m::SaslHandshakeResponse {
        let enabled = &self.node.listener.sasl().mechanisms;
        let asked = Mechanism::from_name(&request.mechanism);
        let asked = asked.filter(|asked| enabled.contains(asked) && !self.is_authenticated());
        let nonce = format!("{:032x}", rand::random::<u128>());
        self.exchange = asked.map(|mechanism| (mechanism, Exchange::new(mechanism, nonce)));
        let code = asked.map_or(ErrorCode::UnsupportedSaslMechanism, |_| ErrorCode::None);
        m::SaslHandshakeResponse::default()
            .with_error_code(code.code())
            .with_mechanisms(
                enabled
                    .iter()
                    .map(|mechanism| text(mechanism.name()))
                    .collect(),
            )
    }

    /// One message of the mechanism.
    fn step(&mut self, message: &[u8]) -> io::Result<m::SaslAuthenticateResponse> {
        let (mechanism, mut exchange) = self
            .exchange
            .take()
            .ok_or_else(|| refused("no SASL mechanism was chosen"))?;
        let (settings, first) = (self.node.listener.sasl(), &self.node.rules.first_users);
        let users = ControllerUsers {
            listener: Users {
                settings: &settings,
                image: &first.formatted.security,
                keys: &self.node.listener.keys,
                token_secret: None,
            },
            first,
            image: self.image,
        };
        let response = m::SaslAuthenticateResponse::default();
        match exchange.answer(message, &users).map_err(refused)? {
            Reply::Challenge(challenge) => {
                self.exchange = Some((mechanism, exchange));
                Ok(response.with_auth_bytes(challenge.into()))
            }
            Reply::Authenticated(authenticated) => {
                let most = settings.lifetimes.get(&mechanism).copied();
                let lifetime = most.into_iter().chain(authenticated.lifetime).min();
                self.node.principal = authenticated.principal;
                self.node.mechanism = Some(mechanism);
                self.node.expires_at =
                    lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime));
                let lifetime_ms =
                    lifetime.map_or(0, |l| i64::try_from(l.as_millis()).unwrap_or(i64::MAX));
                Ok(response
                    .with_auth_bytes(authenticated.last.into())
                    .with_session_lifetime_ms(lifetime_ms))
            }
        }
    }

    async fn send(
        &mut self,
        (key, version, correlation_id): (ApiKey, i16, i32),
        response: &impl Encodable,
    ) -> io::Result<()> {
        let mut writer = start_response(key, version, correlation_id);
        response
            .encode(&mut writer.buffer, version)
            .map_err(refused)?;
        for part in finish_response(writer, Vec::new()).parts {
            if let Piece::Bytes(bytes) = part {
                self.stream.write_all(&bytes).await?;
            }
        }
        self.stream.flush().await
    }
}

fn api_versions() -> m::ApiVersionsResponse {
    let ranges = APIS.into_iter().filter_map(served).map(|api| {
        ApiVersion::default()
            .with_api_key(api.key as i16)
            .with_min_version(api.min)
            .with_max_version(api.max)
    });
    m::ApiVersionsResponse::default().with_api_keys(ranges.collect())
}

fn decode<T: Decodable>(request: &RequestFrame) -> io::Result<T> {
    check_request(request.api_key, request.api_version, &request.body).map_err(refused)?;
    let mut body: Bytes = request.body.clone();
    T::decode(&mut body, request.api_version).map_err(refused)
}
