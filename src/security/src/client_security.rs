//! How a client reaches a secured cluster, by Kafka's client properties: `security.protocol`, `ssl.*`, `sasl.mechanism`,
//! `sasl.jaas.config`, `sasl.oauthbearer.*`.

use std::io;
use std::path::Path;
use std::sync::Arc;

use strandline_types::Secret;
use thiserror::Error;
use tokio::net::TcpStream;

use crate::jaas::{JAAS_LOCATION, JaasConfig, JaasFile};
use crate::msk_iam::{self, IamOptions, IamSigner};
use crate::protocol::SecurityProtocol;
use crate::sasl::Mechanism;
use crate::sasl::client::Login;
use crate::stream::Stream;
use crate::tls::client::ClientTls;
use crate::tls::{Properties, TlsError, TlsSource};
use crate::token::{Place, TokenRequest, TokenSource};

/// TLS and login of a client. By default neither: PLAINTEXT.
#[derive(Clone, Default)]
pub struct ClientSecurity {
    tls: Option<ClientTls>,
    source: Option<TlsSource>,
    login: Option<(Mechanism, LoginSource)>,
}

/// A login that the properties have, or a token that has to be fetched.
#[derive(Clone)]
enum LoginSource {
    Known(Login),
    Token(Arc<TokenSource>),
    Iam(Arc<IamSigner>),
}

impl PartialEq for LoginSource {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Known(own), Self::Known(other)) => own == other,
            (Self::Token(own), Self::Token(other)) => own.request == other.request,
            (Self::Iam(own), Self::Iam(other)) => own.options == other.options,
            _ => false,
        }
    }
}

/// Client properties that cannot be used. The text has no secret.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ClientSecurityError {
    #[error("security.protocol: {0} is not one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL")]
    Protocol(String),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("{property}: {value} is not one of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER")]
    Mechanism { property: String, value: String },
    #[error("sasl.jaas.config: {0}")]
    Login(String),
    #[error("sasl.oauthbearer.token.endpoint.url: {0}")]
    TokenEndpoint(String),
}

/// The reason why the issuer or AWS gave no token.
#[doc(hidden)]
#[derive(Debug, Error)]
#[error("no token: {0}")]
pub struct NoToken(String);

impl ClientSecurity {
    pub fn from_properties(properties: Properties<'_>) -> Result<Self, ClientSecurityError> {
        let name = properties("security.protocol").filter(|name| !name.trim().is_empty());
        let protocol = match name {
            None => SecurityProtocol::Plaintext,
            Some(name) => {
                SecurityProtocol::from_name(&name).ok_or(ClientSecurityError::Protocol(name))?
            }
        };
        Self::new(protocol, "sasl.mechanism", properties)
    }

    /// As [`Self::from_properties`] for a protocol that is known, with the mechanism under another name.
    pub fn new(
        protocol: SecurityProtocol,
        mechanism_key: &str,
        properties: Properties<'_>,
    ) -> Result<Self, ClientSecurityError> {
        let (mut tls, mut source) = (None, None);
        if protocol.has_tls() {
            let read = TlsSource::read(properties)?;
            (tls, source) = (Some(ClientTls::new(&read)?), Some(read));
        }
        let login = if protocol.has_sasl() {
            let name = properties(mechanism_key).unwrap_or_default();
            let is_iam = name.trim() == msk_iam::MECHANISM;
            let mechanism = Mechanism::from_name(name.trim());
            let mechanism = mechanism.or(is_iam.then_some(Mechanism::Bearer));
            let mechanism = mechanism.ok_or_else(|| ClientSecurityError::Mechanism {
                property: mechanism_key.to_owned(),
                value: name,
            })?;
            let config = jaas(properties, mechanism)?;
            let login = match mechanism {
                Mechanism::Bearer
                    if is_iam || msk_iam::is_selected(properties, config.as_ref()) =>
                {
                    LoginSource::Iam(Arc::new(IamSigner::new(IamOptions::read(config.as_ref())?)))
                }
                Mechanism::Bearer => LoginSource::Token(Arc::new(TokenSource::new(token_request(
                    properties, config,
                )?))),
                _ => LoginSource::Known(login(config)?),
            };
            Some((mechanism, login))
        } else {
            None
        };
        Ok(Self { tls, source, login })
    }

    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub fn tls(&self) -> Option<&ClientTls> {
        self.tls.as_ref()
    }

    /// The user and password, unless the mechanism uses tokens.
    pub fn password_login(&self) -> Option<&Login> {
        match &self.login {
            Some((_, LoginSource::Known(login))) => Some(login),
            _ => None,
        }
    }

    /// Whether both lead to the same connections.
    pub fn is_same(&self, other: &Self) -> bool {
        self.source == other.source && self.login == other.login
    }

    /// The mechanism and the user of SASL, where the protocol has it. A token may have to be fetched; `Err` says why there is none.
    pub async fn login(&self) -> Result<Option<(Mechanism, Login)>, String> {
        self.login_at("").await.map_err(|error| error.0)
    }

    /// As [`Self::login`], for the broker at `host`, whose name may have the region of an IAM token.
    #[doc(hidden)]
    pub async fn login_at(&self, host: &str) -> Result<Option<(Mechanism, Login)>, NoToken> {
        let Some((mechanism, source)) = &self.login else {
            return Ok(None);
        };
        let token = match source {
            LoginSource::Known(login) => return Ok(Some((*mechanism, login.clone()))),
            LoginSource::Token(source) => source.token().await.map_err(NoToken)?,
            LoginSource::Iam(signer) => signer
                .token(host)
                .await
                .map_err(|e| NoToken(e.to_string()))?,
        };
        let login = Login {
            user: String::new(),
            password: token,
            by_delegation_token: false,
        };
        Ok(Some((*mechanism, login)))
    }

    /// Begins TLS on a connection, where the protocol has it. `host` is the name that the server's certificate must have.
    pub async fn secure(&self, stream: TcpStream, host: &str) -> io::Result<Stream> {
        let Some(tls) = &self.tls else {
            return Ok(Stream::Plain(stream));
        };
        tls.connect(stream, host).await
    }
}

/// `sasl.jaas.config`, or else the section `KafkaClient` of the JAAS file.
fn jaas(
    properties: Properties<'_>,
    mechanism: Mechanism,
) -> Result<Option<JaasConfig>, ClientSecurityError> {
    let given = |key: &str| properties(key).filter(|text| !text.trim().is_empty());
    let config = match (given("sasl.jaas.config"), given(JAAS_LOCATION)) {
        (Some(text), _) => JaasConfig::parse(&text)
            .map(Some)
            .map_err(|e| e.to_string()),
        (None, Some(path)) => JaasFile::read(Path::new(&path)).and_then(|file| {
            let config = file.of_client(mechanism);
            // The properties alone can describe a token request.
            if config.is_none() && mechanism != Mechanism::Bearer {
                return Err(format!(
                    "missing, and {path} has no section KafkaClient with a login module"
                ));
            }
            Ok(config)
        }),
        (None, None) => Ok(None),
    };
    config.map_err(ClientSecurityError::Login)
}

fn login(config: Option<JaasConfig>) -> Result<Login, ClientSecurityError> {
    let failed = |reason: String| ClientSecurityError::Login(reason);
    let config = config.ok_or_else(|| failed("missing".into()))?;
    let option = |name: &str| {
        let value = config.option(name);
        value.ok_or_else(|| failed(format!("{} needs {name}", config.module)))
    };
    let by_token = config.option("tokenauth");
    Ok(Login {
        user: option("username")?.expose().to_owned(),
        password: option("password")?.clone(),
        by_delegation_token: by_token
            .is_some_and(|value| value.expose().eq_ignore_ascii_case("true")),
    })
}

/// A client's id and secret are properties since Kafka 4.2, and options of the login module as before.
fn token_request(
    properties: Properties<'_>,
    config: Option<JaasConfig>,
) -> Result<TokenRequest, ClientSecurityError> {
    let failed = ClientSecurityError::TokenEndpoint;
    let place = properties("sasl.oauthbearer.token.endpoint.url").unwrap_or_default();
    if place.trim().is_empty() {
        return Err(failed("missing".into()));
    }
    let place = Place::parse(&place).map_err(failed)?;
    let place = place.with_tls_of(config.as_ref())?;
    let value = |key: &str, option: &str| {
        let own = properties(key).filter(|value| !value.trim().is_empty());
        let module = config.as_ref().and_then(|config| config.option(option));
        own.or_else(|| module.map(|value| value.expose().to_owned()))
    };
    let client_id = value("sasl.oauthbearer.client.credentials.client.id", "clientId");
    let secret = value(
        "sasl.oauthbearer.client.credentials.client.secret",
        "clientSecret",
    );
    if !place.is_file() && (client_id.is_none() || secret.is_none()) {
        return Err(ClientSecurityError::Login(
            "OAuthBearerLoginModule needs clientId and clientSecret".into(),
        ));
    }
    Ok(TokenRequest {
        place,
        client_id: client_id.unwrap_or_default(),
        client_secret: Secret::new(secret.unwrap_or_default()),
        scope: value("sasl.oauthbearer.scope", "scope"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<ClientSecurity, ClientSecurityError> {
        ClientSecurity::from_properties(&|key| {
            let found = pairs.iter().find(|(known, _)| *known == key);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[tokio::test]
    async fn properties_say_how_to_log_in() {
        let jaas = r#"a.ScramLoginModule required username="alice" password="secret";"#;
        let scram = [
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "SCRAM-SHA-512"),
            ("sasl.jaas.config", jaas),
        ];
        let read_back = read(&scram).unwrap();
        let (mechanism, login) = read_back.login().await.unwrap().unwrap();
        assert_eq!((mechanism.name(), &*login.user), ("SCRAM-SHA-512", "alice"));
        assert!(read(&[]).unwrap().login().await.unwrap().is_none());
    }

    #[test]
    fn a_property_that_cannot_be_used_is_named() {
        let cases: [(&[(&str, &str)], &str); 7] = [
            (&[("security.protocol", "TLS")], "security.protocol"),
            (
                &[
                    ("security.protocol", "SASL_SSL"),
                    ("ssl.truststore.location", "/none"),
                ],
                "ssl.truststore.location",
            ),
            (&[("security.protocol", "SASL_PLAINTEXT")], "sasl.mechanism"),
            (
                &[
                    ("security.protocol", "SASL_PLAINTEXT"),
                    ("sasl.mechanism", "PLAIN"),
                ],
                "sasl.jaas.config",
            ),
            (
                &[
                    ("security.protocol", "SASL_PLAINTEXT"),
                    ("sasl.mechanism", "PLAIN"),
                    ("sasl.jaas.config", "M required username=\"a\";"),
                ],
                "sasl.jaas.config: M needs password",
            ),
            (
                &[
                    ("security.protocol", "SASL_PLAINTEXT"),
                    ("sasl.mechanism", "OAUTHBEARER"),
                ],
                "sasl.oauthbearer.token.endpoint.url: missing",
            ),
            (
                &[
                    ("security.protocol", "SASL_PLAINTEXT"),
                    ("sasl.mechanism", "OAUTHBEARER"),
                    (
                        "sasl.oauthbearer.token.endpoint.url",
                        "https://id.example/token",
                    ),
                ],
                "sasl.jaas.config: OAuthBearerLoginModule needs clientId",
            ),
        ];
        for (pairs, named) in cases {
            let error = read(pairs).err().expect("refused").to_string();
            assert!(error.starts_with(named), "{error}");
        }
    }
}
