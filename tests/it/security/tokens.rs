//! Tokens: those of OAUTHBEARER, which others sign, and delegation tokens, which the cluster makes.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use kafka_protocol::messages as m;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use strandline_client::{ClientError, Connection};
use strandline_tests::{TestBroker, eventually};
use strandline_wire::{ApiKey, ErrorCode, text};

use super::*;
use crate::{produce, read_all};

fn encoded(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

/// Somebody who signs tokens, and publishes a key in a file.
pub(super) struct Issuer {
    key: EcdsaKeyPair,
    id: &'static str,
}

impl Issuer {
    pub fn new(id: &'static str) -> Self {
        let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        Self { key, id }
    }

    pub fn publish(&self, path: &std::path::Path) {
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        let (x, y) = (encoded(x), encoded(y));
        let key = json!({"kty": "EC", "crv": "P-256", "x": x, "y": y, "kid": self.id});
        std::fs::write(path, json!({"keys": [key]}).to_string()).unwrap();
    }

    /// A token of alice that ends in so many seconds.
    pub fn token(&self, seconds: u64) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        self.sign(&json!({"sub": "alice", "aud": "kafka", "exp": now.as_secs() + seconds}))
    }

    pub fn sign(&self, claims: &Value) -> String {
        let header = json!({"alg": "ES256", "kid": self.id});
        let signed = format!(
            "{}.{}",
            encoded(header.to_string()),
            encoded(claims.to_string())
        );
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes());
        format!("{signed}.{}", encoded(signature.unwrap()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signed_token_logs_its_user_in_until_it_ends_and_keys_may_change() {
    let files = tempfile::TempDir::new().unwrap();
    let (keys, shown) = (files.path().join("keys.json"), files.path().join("token"));
    let url = |path: &std::path::Path| format!("file://{}", path.display());
    let (keys_at, token_at) = (url(&keys), url(&shown));
    let issuer = Issuer::new("first");
    issuer.publish(&keys);
    std::fs::write(&shown, issuer.token(600)).unwrap();
    let broker = TestBroker::start(&[
        ("listeners", "SASL_PLAINTEXT://127.0.0.1:0"),
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("sasl.mechanism.inter.broker.protocol", "OAUTHBEARER"),
        ("sasl.oauthbearer.token.endpoint.url", &token_at),
        ("sasl.oauthbearer.jwks.endpoint.url", &keys_at),
        ("sasl.oauthbearer.expected.audience", "other,kafka"),
        ("sasl.oauthbearer.clock.skew.seconds", "0"),
        ("connection.failed.authentication.delay.ms", "10"),
    ])
    .await;
    let properties = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "OAUTHBEARER"),
        ("sasl.oauthbearer.token.endpoint.url", token_at.as_str()),
    ];
    let mut client = connect(&broker, &properties).await.unwrap();
    client.create_topic("t", 1, &[]).await.unwrap();
    let values = produce(&mut client, "t", 20, 100).await;
    assert_eq!(read_all(&mut client, "t", 0).await, values);

    // Somebody else's token, and then everybody knows the new key.
    let next = Issuer::new("second");
    std::fs::write(&shown, next.token(600)).unwrap();
    let refused = connect(&broker, &properties).await.err().unwrap();
    assert!(
        matches!(refused, ClientError::Authentication { .. }),
        "{refused:?}"
    );
    next.publish(&keys);
    eventually("the new key counts", || async {
        connect(&broker, &properties).await.ok()
    })
    .await;

    std::fs::write(&shown, next.token(2)).unwrap();
    let mut connection = Connection::open_secured(&broker.address(), &security(&properties))
        .await
        .unwrap();
    let request = m::MetadataRequest::default();
    let mut ask = async || {
        let answer = connection.call::<m::MetadataResponse>(ApiKey::Metadata, 1, &request);
        answer.await.is_ok()
    };
    assert!(ask().await);
    let began = std::time::Instant::now();
    while ask().await {
        assert!(
            began.elapsed() < Duration::from_secs(20),
            "the token has ended"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unverified_audience_is_allowed_only_while_none_is_expected() {
    let files = tempfile::TempDir::new().unwrap();
    let (keys, shown) = (files.path().join("keys.json"), files.path().join("token"));
    let url = |path: &std::path::Path| format!("file://{}", path.display());
    let issuer = Issuer::new("known");
    issuer.publish(&keys);
    std::fs::write(&shown, issuer.token(600)).unwrap();
    let bearer = security(&[
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "OAUTHBEARER"),
        ("sasl.oauthbearer.token.endpoint.url", &url(&shown)),
    ]);
    for (allowed, expected, admits) in [
        ("true", "", true),
        ("false", "", false),
        ("true", "another", false),
    ] {
        let broker = start_with_users(&[
            ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
            ("sasl.oauthbearer.jwks.endpoint.url", &url(&keys)),
            ("sasl.oauthbearer.expected.audience", expected),
            ("sasl.oauthbearer.allow.unverified.audience", allowed),
        ])
        .await;
        let is_in = is_admitted(&broker.address(), &bearer).await;
        assert_eq!(is_in, admits, "{allowed}, {expected}");
    }
}

/// The settings have the prefix of their mechanism, as in Kafka's documentation.
#[tokio::test(flavor = "multi_thread")]
async fn tokens_with_unknown_keys_do_not_flood_their_issuer_and_the_audience_of_a_mechanism_counts()
{
    let files = tempfile::TempDir::new().unwrap();
    let (keys, shown) = (files.path().join("keys.json"), files.path().join("token"));
    let issuer = Issuer::new("known");
    issuer.publish(&keys);
    let asked = Arc::new(AtomicU64::new(0));
    let counter = asked.clone();
    let page = axum::Router::new().fallback(async move || {
        counter.fetch_add(1, Ordering::Relaxed);
        std::fs::read(keys).unwrap()
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/keys", listener.local_addr().unwrap());
    let serving = tokio::spawn(axum::serve(listener, page).into_future());
    let began = std::time::Instant::now();
    let own =
        |key: &str| format!("listener.name.sasl_plaintext.oauthbearer.sasl.oauthbearer.{key}");
    let broker = start_with_users(&[
        ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
        (&own("jwks.endpoint.url"), &url),
        (&own("expected.audience"), "another"),
        ("connection.failed.authentication.delay.ms", "0"),
    ])
    .await;
    let tokens = (0..200).map(|_| Issuer::new("unknown").token(600));
    for token in [issuer.token(600)].into_iter().chain(tokens) {
        std::fs::write(&shown, token).unwrap();
        let bearer = security(&[
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "OAUTHBEARER"),
            (
                "sasl.oauthbearer.token.endpoint.url",
                &format!("file://{}", shown.display()),
            ),
        ]);
        assert!(!is_admitted(&broker.address(), &bearer).await);
    }
    expect_disconnect("its audience is not in").await;
    assert!(asked.load(Ordering::Relaxed) <= 1 + began.elapsed().as_secs() / 10);
    serving.abort();
}

const PLAIN: &str = r#"a.PlainLoginModule required username="admin" password="a" user_admin="a" user_alice="b" user_bob="c";"#;

/// The properties of a login by PLAIN, or by a delegation token.
fn properties(mechanism: &'static str, jaas: &str) -> [(&'static str, String); 3] {
    [
        ("security.protocol", "SASL_PLAINTEXT".to_owned()),
        ("sasl.mechanism", mechanism.to_owned()),
        ("sasl.jaas.config", jaas.to_owned()),
    ]
}

async fn open(
    broker: &TestBroker,
    properties: &[(&str, String)],
) -> Result<Connection, ClientError> {
    let properties: Vec<(&str, &str)> = properties.iter().map(|(k, v)| (*k, v.as_str())).collect();
    Connection::open_secured(&broker.address(), &security(&properties)).await
}

pub(super) async fn create(
    connection: &mut Connection,
    owner: Option<&'static str>,
) -> m::CreateDelegationTokenResponse {
    let renewer = m::create_delegation_token_request::CreatableRenewers::default()
        .with_principal_type(text("User"))
        .with_principal_name(text("bob"));
    let request = m::CreateDelegationTokenRequest::default()
        .with_owner_principal_type(owner.map(|_| text("User")))
        .with_owner_principal_name(owner.map(text))
        .with_renewers(vec![renewer])
        .with_max_lifetime_ms(-1);
    let made = connection.call(ApiKey::CreateDelegationToken, 3, &request);
    made.await.unwrap()
}

async fn renew(
    connection: &mut Connection,
    hmac: &bytes::Bytes,
) -> m::RenewDelegationTokenResponse {
    let request = m::RenewDelegationTokenRequest::default()
        .with_hmac(hmac.clone())
        .with_renew_period_ms(60_000);
    let renewed = connection.call(ApiKey::RenewDelegationToken, 2, &request);
    renewed.await.unwrap()
}

pub(super) async fn described(connection: &mut Connection) -> Vec<String> {
    let request = m::DescribeDelegationTokenRequest::default().with_owners(None);
    let answer = connection.call(ApiKey::DescribeDelegationToken, 3, &request);
    let answer: m::DescribeDelegationTokenResponse = answer.await.unwrap();
    answer
        .tokens
        .iter()
        .map(|token| token.token_id.to_string())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delegation_token_logs_in_for_its_owner_until_it_is_ended() {
    let broker = TestBroker::start(&[
        ("listeners", "SASL_PLAINTEXT://127.0.0.1:0"),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
        ("listener.name.sasl_plaintext.plain.sasl.jaas.config", PLAIN),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("delegation.token.secret.key", "secret of the cluster"),
        ("connection.failed.authentication.delay.ms", "10"),
        AUTHORIZER,
        ("super.users", "User:admin"),
    ])
    .await;
    let plain = |user, password| properties("PLAIN", &login("a.Module", user, password));
    let mut alice = open(&broker, &plain("alice", "b")).await.unwrap();
    let mut bob = open(&broker, &plain("bob", "c")).await.unwrap();
    let mut admin = open(&broker, &plain("admin", "a")).await.unwrap();
    let made = create(&mut alice, None).await;
    assert_eq!(
        (made.error_code, made.principal_name.as_str()),
        (0, "alice")
    );
    let other = create(&mut alice, Some("bob")).await;
    assert_eq!(
        other.error_code,
        ErrorCode::DelegationTokenAuthorizationFailed.code()
    );
    let other = create(&mut admin, Some("carol")).await;
    assert_eq!(
        other.error_code, 0,
        "a super user may make tokens for others"
    );

    // Everybody sees the tokens that are theirs to renew, and a super user all.
    assert_eq!(described(&mut alice).await, [made.token_id.to_string()]);
    assert_eq!(described(&mut bob).await.len(), 2);
    assert_eq!(described(&mut admin).await.len(), 2);

    let jaas = format!(
        r#"a.ScramLoginModule required username="{}" password="{}" tokenauth="true";"#,
        made.token_id.as_str(),
        BASE64_STANDARD.encode(&made.hmac)
    );
    let by_token = properties("SCRAM-SHA-256", &jaas);
    let mut worker = open(&broker, &by_token).await.unwrap();
    let refused = create(&mut worker, None).await;
    assert_eq!(
        refused.error_code,
        ErrorCode::DelegationTokenRequestNotAllowed.code()
    );
    let as_user = properties("SCRAM-SHA-256", &jaas.replace(" tokenauth=\"true\"", ""));
    assert!(open(&broker, &as_user).await.is_err(), "a token is no user");

    assert_eq!(renew(&mut bob, &made.hmac).await.error_code, 0);
    let refused = renew(&mut alice, &other.hmac).await.error_code;
    assert_eq!(refused, ErrorCode::DelegationTokenOwnerMismatch.code());
    let refused = renew(&mut alice, &bytes::Bytes::from_static(b"x"))
        .await
        .error_code;
    assert_eq!(refused, ErrorCode::DelegationTokenNotFound.code());
    let request = m::ExpireDelegationTokenRequest::default()
        .with_hmac(made.hmac.clone())
        .with_expiry_time_period_ms(-1);
    let ended = alice.call(ApiKey::ExpireDelegationToken, 2, &request);
    let ended: m::ExpireDelegationTokenResponse = ended.await.unwrap();
    assert_eq!(ended.error_code, 0);
    assert!(
        !is_answered(&mut worker).await,
        "connections end with their token"
    );
    assert!(
        open(&broker, &by_token).await.is_err(),
        "the token has ended"
    );
    assert_eq!(
        renew(&mut bob, &made.hmac).await.error_code,
        ErrorCode::DelegationTokenNotFound.code()
    );
}
