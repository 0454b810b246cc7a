//! Every security setting has an observable effect, is rejected, or is reported as having none.
//!
//! A row of [`EFFECTS`] starts a broker without its setting and one with it, and compares what a probe sees.

mod probes;

use futures::StreamExt;
use strandline_broker::settings::Properties;
use strandline_metadata::config::{broker_defs, reason_without_effect};

use self::probes::{Probe, Probe::*, observe};

type Setting = (&'static str, &'static str);

/// The setting, others that it needs, the probe, and a part of its result without and with the setting.
/// `@name` is a fixture, and `$NAME` a value that `probes.rs` provides.
type Row = (Setting, &'static [Setting], Probe, [&'static str; 2]);

const IN_OUT: [&str; 2] = ["admitted", "refused"];
const OUT_IN: [&str; 2] = ["refused", "admitted"];
const MUTUAL: Setting = ("listener.name.ssl.ssl.client.auth", "required");
const NO_STORE: Setting = ("ssl.keystore.location", "");
const NO_AUTHORIZER: Setting = ("authorizer.class.name", "");
const BY_TOKEN: &[Setting] = &[
    ("sasl.mechanism.inter.broker.protocol", "OAUTHBEARER"),
    ("sasl.oauthbearer.token.endpoint.url", "$IDP/token"),
    (
        "listener.name.sasl.oauthbearer.sasl.jaas.config",
        "M required clientId=a clientSecret=b;",
    ),
];
const REGISTRY: Setting = (
    "strandline.console.schema.registry.url",
    "https://127.0.0.1:1",
);
/// The machine may have no public CAs.
const REGISTRY_CA: Setting = (
    "strandline.console.schema.registry.ssl.truststore.location",
    "@ca.pem",
);
const DELEGATES: Setting = ("delegation.token.secret.key", "secret");
const SASL_CONTROLLER: Setting = (
    "listener.security.protocol.map",
    "SASL:SASL_PLAINTEXT,SSL:SSL,CONTROLLER:SASL_PLAINTEXT",
);

#[rustfmt::skip]
const EFFECTS: &[Row] = &[
    (super::AUTHORIZER, &[NO_AUTHORIZER], CreateAsAlice, ["created", "AUTHORIZATION"]),
    (("super.users", "User:alice"), &[], CreateAsAlice, ["AUTHORIZATION", "created"]),
    (("allow.everyone.if.no.acl.found", "true"), &[], CreateAsAlice, ["AUTHORIZATION", "created"]),
    (("listeners", "SASL://127.0.0.1:0,SASL2://127.0.0.1:0"), &[], Start, ["started", "No security protocol"]),
    (("listener.security.protocol.map", "SASL:SASL_SSL,SSL:SSL"), &[], Password, IN_OUT),
    (("controller.listener.names", "SSL"), &[], Listeners, ["2", "1"]),
    (("inter.broker.listener.name", "SSL"), &[("sasl.mechanism.inter.broker.protocol", "GSSAPI")], Start, ["GSSAPI", "started"]),
    (("security.inter.broker.protocol", "SSL"), &[("sasl.mechanism.inter.broker.protocol", "GSSAPI")], Start, ["GSSAPI", "started"]),
    (("config.providers", "own"), &[("config.providers.own.class", "org.apache.kafka.common.config.provider.FileConfigProvider"), ("super.users", "${own:$SECRETS:super}")], CreateAsAlice, ["own is not in", "created"]),

    (("ssl.keystore.location", "@v1.pem"), &[], Tls(""), IN_OUT),
    (("ssl.keystore.password", "store-secret"), &[("ssl.keystore.location", "@broker.jks"), ("ssl.key.password", "key-secret"), ("ssl.keystore.password", "wrong")], Tls(""), ["password is wrong", "admitted"]),
    (("ssl.key.password", "key-secret"), &[("ssl.keystore.location", "@3des.pem")], Tls(""), ["encrypted", "admitted"]),
    (("ssl.keystore.key", "$KEY"), &[NO_STORE, ("ssl.keystore.certificate.chain", "$CHAIN")], Tls(""), ["missing", "admitted"]),
    (("ssl.keystore.certificate.chain", "$CHAIN"), &[NO_STORE, ("ssl.keystore.key", "$KEY")], Tls(""), ["missing", "admitted"]),
    (("ssl.truststore.location", "@v1-forged.pem"), &[MUTUAL], Tls("v1.pem"), IN_OUT),
    (("ssl.truststore.password", "wrong"), &[MUTUAL], Tls("v1.pem"), ["admitted", "password is wrong"]),
    (("ssl.truststore.certificates", "$CA"), &[MUTUAL, ("ssl.truststore.location", "")], Tls("v1.pem"), ["missing", "admitted"]),
    (("ssl.client.auth", "required"), &[], Tls(""), IN_OUT),
    (("listener.name.SSL.ssl.client.auth", "required"), &[], Tls(""), IN_OUT),
    (("ssl.enabled.protocols", "TLSv1.1,TLSv1.3"), &[], Tls12, IN_OUT),
    (("ssl.cipher.suites", "TLS_RSA_WITH_RC4_128_MD5,TLS_AES_128_GCM_SHA256"), &[], Tls12, IN_OUT),
    (("ssl.principal.mapping.rules", "RULE:^CN=other$/x/"), &[MUTUAL], Tls("v1.pem"), IN_OUT),
    (("ssl.endpoint.identification.algorithm", ""), &[("ssl.keystore.location", "@v1.pem")], Warnings, ["subjectAltName", "none"]),
    (("ssl.allow.dn.changes", "true"), &[], NewCertificate("sha1.pem"), ["its subject", "changed"]),
    (("ssl.allow.san.changes", "true"), &[("ssl.allow.dn.changes", "true")], NewCertificate("v1.pem"), ["does not name", "changed"]),
    (("strandline.ssl.crl.location", "@crl.pem"), &[MUTUAL], Tls("v1-revoked.pem"), IN_OUT),
    (("strandline.authority.secret", "0123456789abcdef0123456789abcdef"), &[NO_STORE], Start, ["missing", "started"]),

    (("sasl.enabled.mechanisms", "OAUTHBEARER"), &[], Password, IN_OUT),
    (("sasl.jaas.config", "M required username=a password=b;"), &[], Password, IN_OUT),
    (("strandline.sasl.jaas.location", "$JAAS"), &[], Password, IN_OUT),
    (("sasl.server.max.receive.size", "10"), &[], Password, IN_OUT),
    (("sasl.mechanism.inter.broker.protocol", "OAUTHBEARER"), &[], Start, ["started", "token.endpoint.url: missing"]),
    (("sasl.mechanism.controller.protocol", "PLAIN"), &[SASL_CONTROLLER], Start, ["GSSAPI", "started"]),
    (("connections.max.reauth.ms", "1"), &[], Session, ["open", "closed"]),
    (("connection.failed.authentication.delay.ms", "590000"), &[], WrongPassword, ["refused", "waiting"]),
    (("sasl.oauthbearer.expected.audience", "billing"), &[], Token(r#"{"sub": "a", "aud": "billing"}"#, 600), OUT_IN),
    (("sasl.oauthbearer.allow.unverified.audience", "true"), &[], Token(r#"{"sub": "a", "aud": "billing"}"#, 600), OUT_IN),
    (("sasl.oauthbearer.expected.issuer", "ours"), &[], Token(r#"{"sub": "a", "iss": "theirs"}"#, 600), IN_OUT),
    (("sasl.oauthbearer.sub.claim.name", "email"), &[], Token(r#"{"email": "a"}"#, 600), OUT_IN),
    (("sasl.oauthbearer.clock.skew.seconds", "900"), &[], Token(r#"{"sub": "a"}"#, -300), OUT_IN),
    (("sasl.oauthbearer.jwks.endpoint.url", "$IDP/failing"), &[], Token(r#"{"sub": "a"}"#, 600), IN_OUT),
    (("sasl.oauthbearer.jwks.endpoint.refresh.ms", "10"), &[], KeyRequests, ["few", "many"]),
    (("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "1"), &[("sasl.oauthbearer.jwks.endpoint.url", "$IDP/failing"), ("sasl.oauthbearer.jwks.endpoint.refresh.ms", "10"), ("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "9000")], KeyRequests, ["few", "many"]),
    (("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "10"), &[("sasl.oauthbearer.jwks.endpoint.url", "$IDP/failing"), ("sasl.oauthbearer.jwks.endpoint.refresh.ms", "10"), ("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "9000")], KeyRequests, ["few", "many"]),
    (("sasl.oauthbearer.token.endpoint.url", "$IDP/other"), BY_TOKEN, TokenRequest, ["/token", "/other"]),
    (("sasl.oauthbearer.client.credentials.client.id", "id"), BY_TOKEN, TokenRequest, [" a:b ", " id:b "]),
    (("sasl.oauthbearer.client.credentials.client.secret", "secret"), BY_TOKEN, TokenRequest, [" a:b ", " a:secret "]),
    (("sasl.oauthbearer.scope", "kafka"), BY_TOKEN, TokenRequest, ["credentials.", "scope=kafka"]),

    (DELEGATES, &[], Delegation, ["error 61", "error 0"]),
    (("delegation.token.expiry.time.ms", "5000"), &[DELEGATES], Delegation, ["expires 86400000", "expires 5000"]),
    (("delegation.token.max.lifetime.ms", "5000"), &[DELEGATES], Delegation, ["ends 604800000", "ends 5000"]),
    (("delegation.token.expiry.check.interval.ms", "1"), &[DELEGATES, ("delegation.token.expiry.time.ms", "1")], ExpiredToken, ["kept", "removed"]),

    (("strandline.console.schema.registry.ssl.keystore.location", "@3des.pem"), &[REGISTRY, REGISTRY_CA], Start, ["started", "encrypted: give strandline.console.schema.registry.ssl.keystore.password"]),
    (("strandline.console.schema.registry.ssl.keystore.password", "key-secret"), &[REGISTRY, REGISTRY_CA, ("strandline.console.schema.registry.ssl.keystore.location", "@3des.pem")], Start, ["encrypted", "started"]),
    (("strandline.console.schema.registry.ssl.keystore.password", "wrong"), &[REGISTRY, REGISTRY_CA, ("strandline.console.schema.registry.ssl.keystore.location", "@empty-password.p12")], Start, ["started", "password is wrong"]),
    (("strandline.console.schema.registry.ssl.truststore.location", "/nowhere.pem"), &[REGISTRY], Start, ["started", "nowhere.pem"]),
    (("strandline.console.schema.registry.ssl.truststore.password", "wrong"), &[REGISTRY, ("strandline.console.schema.registry.ssl.truststore.location", "@trusted.jks"), ("strandline.console.schema.registry.ssl.truststore.password", "")], Start, ["started", "password is wrong"]),

    (("strandline.http.security.protocol", "SASL_PLAINTEXT"), &[NO_AUTHORIZER], Metrics, ["# HELP", "a password"]),
    (("strandline.http.readers", "User:ANONYMOUS"), &[], Metrics, ["may not describe", "# HELP"]),
    (("strandline.audit.log", "$AUDIT"), &[], Audit, ["nothing", "denied"]),
    (("strandline.audit.grants", "true"), &[("strandline.audit.log", "$AUDIT")], Audit, ["denied.", "denied allowed."]),
];

/// Any class but Kafka's own stops the start.
const CLASSES: [&str; 8] = [
    "alter.config.policy.class.name",
    "authorizer.class.name",
    "create.topic.policy.class.name",
    "principal.builder.class",
    "sasl.oauthbearer.jwt.validator.class",
    "sasl.server.callback.handler.class",
    "security.providers",
    "ssl.engine.factory.class",
];

/// Settings that need a restart or a process of their own, with the file of their test.
const ELSEWHERE: [(&str, &str); 2] = [
    (
        "strandline.ignored.dynamic.configs",
        include_str!("../stored_values.rs"),
    ),
    (
        "strandline.core.dump.enable",
        include_str!("../../../../src/cli/tests/cli/secured.rs"),
    ),
];

fn is_about_security(key: &str) -> bool {
    let parts = [
        "ssl.",
        "sasl.",
        "security",
        "authori",
        "authentication",
        "reauth",
        "super.",
        "acl.",
        "principal",
        "delegation.",
        "policy.class",
        "config.providers",
        "audit",
        "http.readers",
        "core.dump",
        "ignored.dynamic",
        "listener.name",
    ];
    key == "listeners" || parts.iter().any(|part| key.contains(part))
}

fn load(key: &str, value: &str) -> Result<Vec<String>, String> {
    let loaded = Properties::load(None, [], &[(key.to_owned(), value.to_owned())]);
    loaded
        .map(|properties| properties.warnings)
        .map_err(|error| error.to_string())
}

#[test]
fn a_setting_without_a_row_is_rejected_or_reported() {
    let mut count = 0;
    for def in broker_defs().filter(|def| is_about_security(&def.name)) {
        let key = def.name.as_str();
        count += 1;
        if CLASSES.contains(&key) {
            for key in [key, &format!("listener.name.plaintext.{key}")] {
                assert!(
                    load(key, "com.example.Own")
                        .unwrap_err()
                        .contains("open to more clients"),
                    "{key}"
                );
            }
        } else if reason_without_effect(key).is_some() {
            let value = def.default.as_deref().unwrap_or("1");
            let value = if key.ends_with("store.type") {
                assert!(load(key, "PEM").unwrap().is_empty(), "{key}");
                "BCFKS"
            } else {
                value
            };
            for key in [key, &format!("listener.name.plaintext.{key}")] {
                assert!(
                    load(key, value).unwrap()[0].contains("has no effect"),
                    "{key}"
                );
            }
        } else {
            let has_row = EFFECTS.iter().any(|((named, _), ..)| *named == key);
            let has_test = ELSEWHERE
                .iter()
                .any(|(named, test)| *named == key && test.contains(key));
            assert!(has_row || has_test, "{key} has no row");
        }
    }
    assert!(count > 90, "{count}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_setting_changes_what_its_probe_sees() {
    strandline_tests::allow_error("OAUTHBEARER authentication is unavailable");
    let rows = EFFECTS
        .iter()
        .map(async |(setting, others, probe, expected)| {
            let without = observe(others, *probe, expected[0]).await;
            let with = observe(&[others, &[*setting][..]].concat(), *probe, expected[1]).await;
            let holds = without.contains(expected[0]) && with.contains(expected[1]);
            (!holds).then(|| {
                format!("{setting:?}: expected {expected:?}, saw {without:.300} / {with:.300}")
            })
        });
    let failures: Vec<_> = futures::stream::iter(rows)
        .buffer_unordered(4)
        .collect()
        .await;
    let failures: Vec<String> = failures.into_iter().flatten().collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
