//! Logins and rights. `matrix` asks every API for what the client may not have.

mod apis;
mod audit;
mod certificates;
mod console;
mod controllers;
mod credentials;
mod dynamic;
mod key_stores;
mod least_privilege;
mod links;
mod logins;
mod matrix;
mod pages;
mod planted;
mod published;
mod quotas;
mod registry;
mod rights;
mod rotation;
mod routes;
mod sessions;
mod settings;
mod stored_values;
mod tls;
mod tokens;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use kafka_protocol::messages as m;
use strandline_client::{Client, ClientError, ClientOptions, Cluster, Connection};
use strandline_security::ClientSecurity;
use strandline_security::authority::{Authority, Issued};
use strandline_tests::{TestBroker, eventually, logged};
use strandline_wire::{ApiKey, text};
use tempfile::TempDir;

const AUTHORIZER: (&str, &str) = (
    "authorizer.class.name",
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
);

/// An authority and the files that it has made.
struct Certificates {
    authority: Authority,
    directory: TempDir,
}

impl Certificates {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let authority = Authority::new("test").unwrap();
        std::fs::write(directory.path().join("ca.pem"), authority.certificate()).unwrap();
        Self {
            authority,
            directory,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes a key store; gives its path.
    fn store(&self, name: &str, issued: &Issued) -> String {
        let path = self.path(name);
        std::fs::write(&path, issued.key_store()).unwrap();
        path.display().to_string()
    }

    /// The key store of a client or server at 127.0.0.1.
    fn issue(&self, name: &str) -> String {
        let issued = self.authority.issue(name, &["127.0.0.1"]).unwrap();
        self.store(&format!("{name}.pem"), &issued)
    }

    /// TLS of a client with this key store, which may be none.
    fn client(&self, key: &str) -> ClientSecurity {
        security(&[
            ("security.protocol", "SSL"),
            ("ssl.truststore.location", &self.trusted()),
            ("ssl.keystore.location", key),
        ])
    }

    fn trusted(&self) -> String {
        self.path("ca.pem").display().to_string()
    }
}

/// A client's security by its properties.
fn security(properties: &[(&str, &str)]) -> ClientSecurity {
    let made = ClientSecurity::from_properties(&|key| {
        let found = properties.iter().find(|(known, _)| *known == key);
        found.map(|(_, value)| (*value).to_owned())
    });
    made.unwrap_or_else(|error| panic!("{error}"))
}

async fn connect(broker: &TestBroker, properties: &[(&str, &str)]) -> Result<Client, ClientError> {
    Client::connect_secured(&broker.address(), &security(properties)).await
}

fn login(module: &str, user: &str, password: &str) -> String {
    format!(r#"{module} required username="{user}" password="{password}";"#)
}

/// Each password is the name of its user.
const USERS: &str = r#"a.PlainLoginModule required username="admin" password="admin" user_admin="admin" user_alice="alice" user_bob="bob";"#;

/// A broker with an authorizer and the [`USERS`], of whom `admin` is a super user.
async fn start_with_users(more: &[(&str, &str)]) -> TestBroker {
    let properties = [
        ("listeners", "SASL_PLAINTEXT://127.0.0.1:0"),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
        ("sasl.jaas.config", USERS),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        AUTHORIZER,
        ("super.users", "User:admin"),
    ];
    TestBroker::start(&[&properties, more].concat()).await
}

fn sasl(mechanism: &str, name: &str, password: &str) -> ClientSecurity {
    security(&[
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", mechanism),
        ("sasl.jaas.config", &login("a.Module", name, password)),
    ])
}

/// The login of one of the [`USERS`].
fn user(name: &str) -> ClientSecurity {
    sasl("PLAIN", name, name)
}

async fn client_of(broker: &TestBroker, name: &str) -> Client {
    Client::connect_secured(&broker.address(), &user(name))
        .await
        .unwrap()
}

async fn connection_of(broker: &TestBroker, name: &str) -> Connection {
    Connection::open_secured(&broker.address(), &user(name))
        .await
        .unwrap()
}

fn cluster_with(bootstrap: &str, security: ClientSecurity) -> Arc<Cluster> {
    Cluster::new(
        bootstrap,
        ClientOptions {
            security,
            ..ClientOptions::default()
        },
    )
}

/// Runs a tool as `admin`; returns whether it has succeeded.
async fn administer(broker: &TestBroker, tool: &'static str, arguments: &str) -> bool {
    let config = broker.path().join("admin.properties");
    let lines =
        format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={USERS}");
    std::fs::write(&config, lines).unwrap();
    let (address, config) = (broker.address(), config.display());
    let all = format!("--bootstrap-server {address} --command-config {config} {arguments}");
    strandline_tools::run(tool, all.split(' ').map(Into::into).collect()).await == ExitCode::SUCCESS
}

async fn alter_configs(broker: &TestBroker, arguments: &str) {
    let arguments = format!("--alter {arguments}");
    assert!(
        administer(broker, "kafka-configs", &arguments).await,
        "{arguments}"
    );
}

/// Sets dynamic keys of a broker, or deletes those without a value; `""` names all brokers.
async fn change(
    connection: &mut Connection,
    broker: &str,
    changes: &[(&str, Option<&str>)],
) -> Result<(), String> {
    use kafka_protocol::messages::incremental_alter_configs_request as alter;
    let configs = changes.iter().map(|(key, value)| {
        alter::AlterableConfig::default()
            .with_name(text(*key))
            .with_config_operation(value.is_none().into())
            .with_value(value.map(text))
    });
    let resource = alter::AlterConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(text(broker))
        .with_configs(configs.collect());
    let request = m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let call = connection.call(ApiKey::IncrementalAlterConfigs, 1, &request);
    let response: m::IncrementalAlterConfigsResponse = call.await.unwrap();
    let result = &response.responses[0];
    match result.error_code {
        0 => Ok(()),
        _ => Err(result
            .error_message
            .as_deref()
            .unwrap_or_default()
            .to_owned()),
    }
}

/// A file that `fixtures/make` has made.
fn fixture(name: &str) -> String {
    format!("{}/fixtures/tls/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Whether the broker answers a request that needs a login.
async fn is_answered(connection: &mut Connection) -> bool {
    let request = kafka_protocol::messages::MetadataRequest::default();
    connection
        .call::<apis::Raw>(strandline_wire::ApiKey::Metadata, 1, &request)
        .await
        .is_ok()
}

/// With TLS 1.3 a client learns only by its first request that the server has refused it.
async fn is_admitted(address: &str, security: &ClientSecurity) -> bool {
    match Connection::open_secured(address, security).await {
        Ok(mut connection) => is_answered(&mut connection).await,
        Err(_) => false,
    }
}

/// Waits for the line about a closed connection.
async fn expect_disconnect(reason: &str) {
    eventually(reason, || async {
        logged(&["closes a connection", "peer=127.", reason]).pop()
    })
    .await;
}
