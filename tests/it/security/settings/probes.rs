//! The broker of the settings table, and the probes that look at it.

use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::{HeaderMap, Uri};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use strandline_broker::settings::{Properties, PropertySource, Settings};
use strandline_broker::{Server, security_warnings};
use strandline_tests::http_get;

use super::super::tokens::{Issuer, create};
use super::super::*;
use super::Setting;

/// How long a probe watches for something that it does not expect.
const WATCH: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
pub(super) enum Probe {
    Start,
    Listeners,
    Warnings,
    CreateAsAlice,
    /// With the key store of this fixture, or none.
    Tls(&'static str),
    Tls12,
    NewCertificate(&'static str),
    Password,
    WrongPassword,
    Session,
    /// With these claims, and an expiry after so many seconds.
    Token(&'static str, i64),
    KeyRequests,
    TokenRequest,
    Delegation,
    ExpiredToken,
    Metrics,
    Audit,
}

const BASE: [Setting; 12] = [
    ("listeners", "SASL://127.0.0.1:0,SSL://127.0.0.1:0"),
    (
        "listener.security.protocol.map",
        "SASL:SASL_PLAINTEXT,SSL:SSL",
    ),
    ("log.dirs", "$LOGS"),
    ("strandline.http.listener", "127.0.0.1:0"),
    ("ssl.keystore.location", "@broker.pem"),
    ("ssl.truststore.location", "@trusted.jks"),
    ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
    ("sasl.jaas.config", USERS),
    ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
    ("sasl.oauthbearer.jwks.endpoint.url", "$IDP/keys"),
    AUTHORIZER,
    ("super.users", "User:admin"),
];

struct Scene {
    directory: TempDir,
    issuer: Issuer,
    /// The path, the credentials and the body of each request to the identity provider.
    requests: Arc<Mutex<Vec<String>>>,
    provider: String,
}

/// The result of a probe, or the reason why the broker does not start.
pub(super) async fn observe(settings: &[Setting], probe: Probe, expected: &str) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let scene = Scene {
        directory: TempDir::new().unwrap(),
        issuer: Issuer::new("k"),
        requests: Arc::default(),
        provider: format!("http://{}", listener.local_addr().unwrap()),
    };
    let serving = tokio::spawn(axum::serve(listener, scene.identity_provider()).into_future());
    let seen = async {
        let settings = scene.settings(settings)?;
        let server = Server::start(settings.clone())
            .await
            .map_err(|e| e.to_string())?;
        let seen = scene.probe(&server, &settings, probe, expected).await;
        server.shutdown().await;
        Ok::<_, String>(seen)
    };
    let seen = seen.await.unwrap_or_else(|error| error);
    serving.abort();
    seen
}

/// Looks until it sees `expected`, and again a moment later.
async fn settled(expected: &str, look: impl AsyncFn() -> String) -> String {
    eventually(expected, || async {
        look().await.contains(expected).then_some(())
    })
    .await;
    tokio::time::sleep(WATCH).await;
    look().await
}

async fn admission(address: &str, client: &ClientSecurity) -> String {
    either(is_admitted(address, client).await, ["admitted", "refused"])
}

fn either(holds: bool, [yes, no]: [&str; 2]) -> String {
    if holds { yes } else { no }.to_owned()
}

fn tls(key: &str, version: &str) -> ClientSecurity {
    let key = if key.is_empty() {
        String::new()
    } else {
        fixture(key)
    };
    security(&[
        ("security.protocol", "SSL"),
        ("ssl.truststore.location", &fixture("ca.pem")),
        ("ssl.keystore.location", &key),
        ("ssl.enabled.protocols", version),
    ])
}

impl Scene {
    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn identity_provider(&self) -> axum::Router {
        self.issuer.publish(self.path("keys").as_ref());
        let (keys, requests) = (
            std::fs::read(self.path("keys")).unwrap(),
            self.requests.clone(),
        );
        axum::Router::new().fallback(async move |uri: Uri, headers: HeaderMap, body: String| {
            let basic = headers
                .get("authorization")
                .map_or(&[][..], |value| &value.as_bytes()[6..]);
            let basic = String::from_utf8(BASE64_STANDARD.decode(basic).unwrap()).unwrap();
            requests
                .lock()
                .unwrap()
                .push(format!("{uri} {basic} {body}."));
            if uri == "/keys" { keys } else { Vec::new() }
        })
    }

    fn settings(&self, own: &[Setting]) -> Result<Settings, String> {
        std::fs::write(self.path("secrets"), "super=User:bob\nsuper=User:alice\n").unwrap();
        std::fs::write(
            self.path("jaas"),
            "KafkaServer { a.PlainLoginModule required username=a password=b; };",
        )
        .unwrap();
        let store = std::fs::read_to_string(fixture("broker.pem")).unwrap();
        let (key, chain) = store.split_at(store.find("-----BEGIN CERTIFICATE").unwrap());
        let values = [
            ("@", fixture("")),
            ("$LOGS", self.path("logs")),
            ("$AUDIT", self.path("audit")),
            ("$SECRETS", self.path("secrets")),
            ("$JAAS", self.path("jaas")),
            ("$IDP", self.provider.clone()),
            ("$KEY", key.to_owned()),
            ("$CHAIN", chain.to_owned()),
            ("$CA", std::fs::read_to_string(fixture("ca.pem")).unwrap()),
        ];
        let mut properties = Properties::default();
        for (key, value) in BASE.iter().chain(own) {
            let named = values.iter().find(|(name, _)| value.contains(name));
            let value = named.map_or((*value).to_owned(), |(name, text)| {
                value.replace(name, text)
            });
            properties.set((*key).to_owned(), value, PropertySource::File);
        }
        Settings::resolve(&properties).map_err(|error| error.to_string())
    }

    async fn probe(
        &self,
        server: &Server,
        settings: &Settings,
        probe: Probe,
        expected: &str,
    ) -> String {
        let address = |index: usize| server.addresses()[index].to_string();
        let connection = async |name| {
            Connection::open_secured(&address(0), &user(name))
                .await
                .unwrap()
        };
        let create_topic = async |name| {
            let mut client = Client::connect_secured(&address(0), &user(name))
                .await
                .unwrap();
            let created = client.create_topic("t", 1, &[]).await;
            created.map_or_else(|error| error.to_string(), |()| "created".into())
        };
        match probe {
            Probe::Start => "started".into(),
            Probe::Listeners => server.addresses().len().to_string(),
            Probe::Warnings => security_warnings(settings)
                .pop()
                .map_or("none".into(), |warning| warning.text),
            Probe::CreateAsAlice => create_topic("alice").await,
            Probe::Tls(key) => admission(&address(1), &tls(key, "")).await,
            Probe::Tls12 => {
                assert!(is_admitted(&address(1), &tls("", "TLSv1.3")).await);
                admission(&address(1), &tls("", "TLSv1.2")).await
            }
            Probe::NewCertificate(name) => {
                let path = fixture(name);
                let changed = change(
                    &mut connection("admin").await,
                    "1",
                    &[("ssl.keystore.location", Some(&path))],
                )
                .await;
                changed.err().unwrap_or("changed".into())
            }
            Probe::Password => admission(&address(0), &user("alice")).await,
            Probe::WrongPassword => {
                let patience = if expected == "waiting" {
                    WATCH
                } else {
                    WATCH * 120
                };
                let seen =
                    tokio::time::timeout(patience, admission(&address(0), &user("nobody"))).await;
                seen.unwrap_or("waiting".into())
            }
            Probe::Session => {
                let mut alice = connection("alice").await;
                tokio::time::sleep(Duration::from_millis(10)).await;
                either(is_answered(&mut alice).await, ["open", "closed"])
            }
            Probe::Token(claims, seconds) => {
                admission(&address(0), &self.bearer(claims, seconds)).await
            }
            Probe::KeyRequests => {
                settled(expected, async || {
                    either(self.requests.lock().unwrap().len() > 5, ["many", "few"])
                })
                .await
            }
            Probe::TokenRequest => self.token_request(settings).await,
            Probe::Delegation => {
                let token = create(&mut connection("alice").await, None).await;
                let [expires, ends] = [token.expiry_timestamp_ms, token.max_timestamp_ms]
                    .map(|ms| ms - token.issue_timestamp_ms);
                format!("error {} expires {expires} ends {ends}", token.error_code)
            }
            Probe::ExpiredToken => {
                assert_eq!(
                    create(&mut connection("alice").await, None)
                        .await
                        .error_code,
                    0
                );
                let is_removed = || {
                    server
                        .quorum()
                        .image()
                        .security
                        .delegation_tokens()
                        .is_empty()
                };
                settled(expected, async || either(is_removed(), ["removed", "kept"])).await
            }
            Probe::Metrics => {
                http_get(&server.http_address().unwrap().to_string(), "/metrics").await
            }
            Probe::Audit => {
                create_topic("alice").await;
                let mut admin = Client::connect_secured(&address(0), &user("admin"))
                    .await
                    .unwrap();
                admin.partition_count("t").await.ok();
                settled(expected, async || self.audit_decisions()).await
            }
        }
    }

    fn bearer(&self, claims: &str, seconds: i64) -> ClientSecurity {
        let mut claims: Value = serde_json::from_str(claims).unwrap();
        claims["exp"] = json!(
            SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap()
                .as_secs() as i64
                + seconds
        );
        std::fs::write(self.path("token"), self.issuer.sign(&claims)).unwrap();
        security(&[
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "OAUTHBEARER"),
            (
                "sasl.oauthbearer.token.endpoint.url",
                &format!("file://{}", self.path("token")),
            ),
        ])
    }

    /// The request with which a further broker asks for the token of its controller connection.
    async fn token_request(&self, settings: &Settings) -> String {
        let controller = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut properties = Properties::default();
        let own = [
            ("process.roles", "broker".to_owned()),
            ("log.dirs", self.path("further")),
            (
                "controller.quorum.bootstrap.servers",
                controller.local_addr().unwrap().to_string(),
            ),
            ("controller.listener.names", "SASL_PLAINTEXT".into()),
            ("sasl.mechanism.controller.protocol", "OAUTHBEARER".into()),
            (
                "listener.name.sasl_plaintext.sasl.jaas.config",
                "M required clientId=a clientSecret=b;".into(),
            ),
        ];
        for (key, value) in settings
            .properties
            .clone()
            .into_iter()
            .chain(own.map(|(key, value)| (key.to_owned(), value)))
        {
            properties.set(key, value, PropertySource::File);
        }
        let asked = eventually("a token is requested", || async {
            self.requests
                .lock()
                .unwrap()
                .iter()
                .find(|line| line.contains("grant_type"))
                .cloned()
        });
        tokio::select! {
            started = Server::start(Settings::resolve(&properties).unwrap()) => started.err().unwrap().to_string(),
            request = asked => request,
        }
    }

    /// The decisions about `Create` by alice and `Describe` by admin.
    fn audit_decisions(&self) -> String {
        let log = std::fs::read_to_string(self.path("audit")).unwrap_or_default();
        let has = |parts: [&str; 2]| {
            log.lines()
                .any(|line| parts.iter().all(|part| line.to_lowercase().contains(part)))
        };
        match (has(["denied", "alice"]), has(["allowed", "describe"])) {
            (false, _) => "nothing",
            (true, false) => "denied.",
            (true, true) => "denied allowed.",
        }
        .to_owned()
    }
}
