//! The key stores and certificates that common scripts make.

use axum::serve::Listener;
use serde_json::json;
use strandline_security::Stream;
use strandline_security::tls::TlsSource;
use strandline_security::tls::server::ServerTls;
use tokio::net::TcpListener;

use super::tokens::Issuer;
use super::*;

fn client(key: &str, more: &[(&str, &str)]) -> ClientSecurity {
    let (key, trusted) = (fixture(key), fixture("trusted.jks"));
    let properties = [
        ("security.protocol", "SSL"),
        ("ssl.keystore.location", &key),
        // Java reads a JKS trust store without its password.
        ("ssl.truststore.location", &trusted),
    ];
    security(&[more, &properties].concat())
}

async fn broker(key: &str, more: &[(&str, &str)]) -> TestBroker {
    let (key, trusted) = (fixture(key), fixture("trusted.jks"));
    let properties = [
        ("listeners", "SSL://127.0.0.1:0"),
        ("ssl.keystore.location", &key),
        ("ssl.truststore.location", &trusted),
        ("ssl.truststore.password", "trust-secret"),
        ("ssl.client.auth", "required"),
    ];
    TestBroker::start(&[&properties, more].concat()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn jks_an_empty_password_and_triple_des_work_on_both_sides() {
    let key = ("ssl.key.password", "key-secret");
    for (store, passwords) in [
        (
            "broker.jks",
            &[("ssl.keystore.password", "store-secret"), key][..],
        ),
        ("empty-password.p12", &[("ssl.keystore.password", "")]),
        ("3des.pem", &[key]),
    ] {
        let broker = broker(store, passwords).await;
        assert!(
            is_admitted(&broker.address(), &client(store, passwords)).await,
            "{store}"
        );
    }
}

#[test]
fn no_corruption_of_a_jks_file_panics_or_passes() {
    let (whole, file) = (
        std::fs::read(fixture("broker.jks")).unwrap(),
        tempfile::NamedTempFile::new().unwrap(),
    );
    let read = |bytes: &[u8], store_password: &str| {
        std::fs::write(file.path(), bytes).unwrap();
        let source = TlsSource::read(&|key| match key {
            "ssl.keystore.location" => Some(file.path().display().to_string()),
            "ssl.keystore.password" => Some(store_password.into()),
            "ssl.key.password" => Some("key-secret".into()),
            _ => None,
        });
        ServerTls::new(&source.unwrap()).is_ok()
    };
    assert!(read(&whole, "store-secret"));
    for at in (0..100).chain((100..whole.len()).step_by(7)) {
        let mut changed = whole.clone();
        changed[at] ^= 0xff;
        assert!(
            !read(&changed, "store-secret") && !read(&whole[..at], "store-secret"),
            "{at}"
        );
        // Without the password no checksum protects the parser.
        read(&changed, "");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_1_certificate_is_verified_like_any_other() {
    let crl = fixture("crl.pem");
    let properties = [
        ("strandline.ssl.crl.location", &*crl),
        AUTHORIZER,
        ("super.users", "User:CN=v1"),
    ];
    let address_of = broker("broker.pem", &properties).await;
    let address = address_of.address();
    for version in ["TLSv1.2", "TLSv1.3"] {
        let v1 = client("v1.pem", &[("ssl.enabled.protocols", version)]);
        let mut v1 = Client::connect_secured(&address, &v1).await.unwrap();
        v1.create_topic(version, 1, &[]).await.unwrap();
    }
    for refused in [
        "v1-expired.pem",
        "v1-forged.pem",
        "v1-revoked.pem",
        "below-v1.pem",
        "sha1.pem",
    ] {
        assert!(
            !is_admitted(&address, &client(refused, &[])).await,
            "{refused}"
        );
    }
    let server = broker("v1.pem", &[]).await;
    assert!(
        !is_admitted(&server.address(), &client("v1.pem", &[])).await,
        "it names no host"
    );
    let any_host = client("v1.pem", &[("ssl.endpoint.identification.algorithm", "")]);
    assert!(is_admitted(&server.address(), &any_host).await);
}

struct Https(TcpListener, ServerTls);

impl Listener for Https {
    type Io = Stream;
    type Addr = ();

    async fn accept(&mut self) -> (Stream, ()) {
        loop {
            if let Ok(accepted) = self.1.accept(self.0.accept().await.unwrap().0).await {
                return (accepted.stream, ());
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<()> {
        Ok(())
    }
}

/// KIP-768, with the handler's name of Kafka 3.
#[tokio::test(flavor = "multi_thread")]
async fn the_login_module_has_the_trust_store_of_the_identity_provider() {
    strandline_tests::allow_error("OAUTHBEARER authentication is unavailable");
    let (issuer, keys) = (Issuer::new("k"), tempfile::NamedTempFile::new().unwrap());
    issuer.publish(keys.path());
    let set = std::fs::read(keys.path()).unwrap();
    let token =
        json!({"access_token": issuer.sign(&json!({"sub": "alice", "exp": u32::MAX}))}).to_string();
    let pages = axum::Router::new()
        .route("/keys", axum::routing::get(async || set))
        .route("/token", axum::routing::post(async || token));
    let source =
        TlsSource::read(&|key| (key == "ssl.keystore.location").then(|| fixture("broker.pem")));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let https = Https(listener, ServerTls::new(&source.unwrap()).unwrap());
    let serving = tokio::spawn(axum::serve(https, pages).into_future());
    let trusting = format!(
        r#"a.OAuthBearerLoginModule required clientId="c" clientSecret="s" ssl.truststore.location="{}";"#,
        fixture("trusted.jks")
    );
    let alice = security(&[
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "OAUTHBEARER"),
        (
            "sasl.oauthbearer.token.endpoint.url",
            &format!("{url}/token"),
        ),
        ("sasl.jaas.config", &trusting),
    ]);
    let own = |key: &str| format!("listener.name.sasl_plaintext.oauthbearer.{key}");
    let handler =
        "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler";
    for (module, has_keys) in [
        (&*trusting, true),
        ("a.OAuthBearerLoginModule required;", false),
    ] {
        let broker = start_with_users(&[
            ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
            ("sasl.oauthbearer.jwks.endpoint.url", &format!("{url}/keys")),
            (&own("sasl.server.callback.handler.class"), handler),
            (&own("sasl.jaas.config"), module),
        ])
        .await;
        assert_eq!(is_admitted(&broker.address(), &alice).await, has_keys);
    }
    serving.abort();
}
