//! Secrets are planted wherever a broker takes one, and looked for wherever it tells something.

use std::path::Path;

use strandline_tests::{TestBroker, logged};

use super::*;

/// Begins every planted secret, and nothing else.
const MARK: &str = "planted-5b1f";

fn planted(place: &str) -> String {
    format!("{MARK}-{place}")
}

/// The files below a directory that have the mark.
fn files_with_mark(directory: &Path, found: &mut Vec<String>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files_with_mark(&path, found);
        } else if let Ok(bytes) = std::fs::read(&path) {
            let mut text = String::from_utf8_lossy(&bytes).into_owned();
            // Settings of run time are in the metadata, as in Kafka, and are the one thing that a disk may tell.
            if path.to_string_lossy().contains("__cluster_metadata") {
                text = text.replace(&planted("dynamic"), "");
            }
            if text.contains(MARK) {
                found.push(path.display().to_string());
            }
        }
    }
}

async fn tool(name: &'static str, arguments: &[&str]) {
    let arguments = arguments.iter().map(Into::into).collect();
    let status = strandline_tools::run(name, arguments).await;
    assert_eq!(status, std::process::ExitCode::SUCCESS, "{name}");
}

#[tokio::test(flavor = "multi_thread")]
async fn planted_secrets_are_found_nowhere() {
    let files = Certificates::new();
    let (key, trusted) = (files.issue("broker"), files.trusted());
    let (admin, alice) = (planted("admin"), planted("alice"));
    let in_a_file = files.path("token-secret");
    std::fs::write(&in_a_file, planted("file")).unwrap();
    let users = format!(
        r#"a.PlainLoginModule required username="admin" password="{admin}" user_admin="{admin}";"#
    );
    let tokens = format!("${{file:{}}}", in_a_file.display());
    let audit = files.path("audit.log");
    let mut broker = TestBroker::start(&[
        ("strandline.audit.log", audit.to_str().unwrap()),
        ("strandline.audit.grants", "true"),
        ("listeners", "SASL_SSL://127.0.0.1:0"),
        ("ssl.keystore.location", &key),
        ("ssl.truststore.location", &trusted),
        ("ssl.keystore.password", &planted("keystore")),
        ("ssl.truststore.password", &planted("truststore")),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("listener.name.sasl_ssl.plain.sasl.jaas.config", &users),
        ("listener.name.http.plain.sasl.jaas.config", &users),
        ("strandline.http.security.protocol", "SASL_SSL"),
        (
            "sasl.jaas.config",
            &format!("M required password={};", planted("unused")),
        ),
        (
            "sasl.oauthbearer.client.credentials.client.secret",
            &planted("oauth"),
        ),
        ("delegation.token.secret.key", &tokens),
        (
            "strandline.remote.store.secret.access.key",
            &planted("bucket"),
        ),
        ("connection.failed.authentication.delay.ms", "10"),
        AUTHORIZER,
        ("super.users", "User:admin"),
    ])
    .await;
    let client = |user: &str, password: &str| {
        [
            ("security.protocol", "SASL_SSL".to_owned()),
            ("ssl.truststore.location", trusted.clone()),
            ("sasl.mechanism", "PLAIN".to_owned()),
            (
                "sasl.jaas.config",
                login("a.PlainLoginModule", user, password),
            ),
        ]
    };
    let properties = client("admin", &admin);
    let config = files.path("admin.properties");
    let lines = properties
        .each_ref()
        .map(|(key, value)| format!("{key}={value}\n"));
    std::fs::write(&config, lines.concat()).unwrap();
    let (address, config) = (broker.address(), config.display().to_string());
    let at = ["--bootstrap-server", &address, "--command-config", &config];

    // A user's password, a setting at run time, and logins that fail.
    let password = format!("SCRAM-SHA-256=[password={alice}]");
    let alter = [
        "--alter",
        "--entity-type",
        "users",
        "--entity-name",
        "alice",
        "--add-config",
        &password,
    ];
    tool("kafka-configs", &[&at[..], &alter].concat()).await;
    let secret = format!(
        "listener.name.sasl_ssl.ssl.key.password={}",
        planted("dynamic")
    );
    let alter = [
        "--alter",
        "--entity-type",
        "brokers",
        "--entity-name",
        "1",
        "--add-config",
        &secret,
    ];
    tool("kafka-configs", &[&at[..], &alter].concat()).await;
    let mut told = Vec::new();
    for (user, password) in [("admin", planted("wrong")), ("nobody", planted("nobody"))] {
        let properties = client(user, &password);
        let properties: Vec<_> = properties.iter().map(|(k, v)| (*k, v.as_str())).collect();
        let refused = connect(&broker, &properties).await.err().unwrap();
        told.push(format!("{refused} {refused:?}"));
    }

    let properties: Vec<_> = properties.iter().map(|(k, v)| (*k, v.as_str())).collect();
    let mut connection =
        strandline_client::Connection::open_secured(&address, &security(&properties))
            .await
            .unwrap();
    for (kind, name) in [(4, "1"), (4, "")] {
        let resource =
            kafka_protocol::messages::describe_configs_request::DescribeConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(strandline_wire::text(name))
                .with_configuration_keys(None);
        let request = kafka_protocol::messages::DescribeConfigsRequest::default()
            .with_resources(vec![resource])
            .with_include_synonyms(true);
        let key = strandline_wire::ApiKey::DescribeConfigs;
        let answer = connection.call(key, 4, &request).await;
        let answer: kafka_protocol::messages::DescribeConfigsResponse = answer.unwrap();
        told.push(format!("{answer:?}"));
    }
    let known = pages::basic("admin", &admin);
    let unknown = pages::basic("admin", &planted("wrong page"));
    for path in [
        "/",
        "/metrics",
        "/readyz",
        "/tier/status",
        "/upgrade/status",
    ] {
        for (login, wanted) in [(&known, 200), (&unknown, 401)] {
            let answer = pages::page(&broker, &security(&properties), login, path).await;
            let (status, body) = answer.unwrap();
            assert!(
                status == wanted || path == "/readyz",
                "{path}: {status} {body}"
            );
            told.push(body);
        }
    }
    told.push(format!("{:?}", broker.settings()));
    assert!(
        told.concat()
            .contains("listener.name.sasl_ssl.ssl.key.password"),
        "settings of listeners are described"
    );
    broker.stop().await;
    told.push(std::fs::read_to_string(audit).unwrap());
    told.extend(logged(&[MARK]));
    let wrong: Vec<_> = told.iter().filter(|text| text.contains(MARK)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");

    let mut found = Vec::new();
    files_with_mark(broker.path(), &mut found);
    assert!(found.is_empty(), "{found:#?}");
}
