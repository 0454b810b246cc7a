//! Authentication and authorization on controller listeners.

use std::time::Duration;

use strandline_broker::Server;
use strandline_broker::settings::{Properties, PropertySource, Settings};
use strandline_metadata::controller::Command;
use strandline_tests::TestCluster;
use strandline_types::BrokerId;
use strandline_wire::ErrorCode;
use tokio::task::JoinHandle;

use super::certificates::{Holder, leaf};
use super::*;
use crate::{produce, read_all};

const MAP: &str = "listener.security.protocol.map";
const ANY_HOST: (&str, &str) = ("ssl.endpoint.identification.algorithm", "");

/// A broker that is not a controller, on its way into a cluster.
struct Newcomer {
    starting: JoinHandle<Server>,
    _directory: TempDir,
}

impl Newcomer {
    fn start(cluster: &TestCluster, id: i32, own: &[(&str, &str)]) -> Self {
        let (directory, id) = (TempDir::new().unwrap(), id.to_string());
        let mut properties = Properties::default();
        let shared = cluster.settings(1).properties.into_iter();
        shared.for_each(|(key, value)| properties.set(key, value, PropertySource::File));
        let place = [
            ("node.id", &*id),
            ("broker.id", &id),
            ("process.roles", "broker"),
            ("listeners", "PLAINTEXT://127.0.0.1:0"),
            ("log.dirs", directory.path().to_str().unwrap()),
        ];
        for (key, value) in place.iter().chain(own) {
            properties.set(
                (*key).to_owned(),
                (*value).to_owned(),
                PropertySource::Override,
            );
        }
        let settings = Settings::resolve(&properties).unwrap();
        Self {
            starting: tokio::spawn(async { Server::start(settings).await.unwrap() }),
            _directory: directory,
        }
    }

    async fn joined(&mut self) -> Server {
        let started = tokio::time::timeout(Duration::from_secs(60), &mut self.starting);
        started.await.expect("the broker joins").unwrap()
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        self.starting.abort();
    }
}

/// Waits until a node has logged two more connections that it closed for this reason.
async fn expect_refusals(parts: &[&str]) {
    let count = || logged(&[&["closes a quorum connection"], parts].concat()).len();
    let before = count();
    eventually(parts[0], || async { (count() >= before + 2).then_some(()) }).await;
}

fn is_registered(cluster: &TestCluster, id: i32) -> bool {
    cluster
        .quorum(cluster.any())
        .image()
        .brokers
        .contains_key(&BrokerId(id))
}

/// `change` is `--add` or `--remove`.
async fn cluster_action(cluster: &TestCluster, change: &str, user: &str) {
    let address = cluster.address(1);
    let all = format!(
        "--bootstrap-server {address} {change} --force --allow-principal User:{user} --operation ClusterAction --cluster"
    );
    let outcome = strandline_tools::run("kafka-acls", all.split(' ').map(Into::into).collect());
    assert_eq!(outcome.await, ExitCode::SUCCESS);
}

/// Commits through each node.
async fn expect_quorum(cluster: &TestCluster) {
    for id in cluster.ids() {
        eventually("the quorum commits", || async {
            cluster
                .quorum(id)
                .submit(Command::AllocateProducerIds)
                .await
                .ok()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_needs_its_password_and_cluster_action_for_as_long_as_it_is_connected() {
    let users =
        r#"M required username="node" password="node" user_node="node" user_newcomer="newcomer";"#;
    let cluster = TestCluster::start(
        1,
        &[
            (MAP, "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("sasl.mechanism.controller.protocol", "PLAIN"),
            ("sasl.jaas.config", users),
            AUTHORIZER,
            ("super.users", "User:node;User:ANONYMOUS"),
        ],
    )
    .await;
    let wrong = Newcomer::start(
        &cluster,
        7,
        &[("sasl.jaas.config", &login("M", "guesser", "node"))],
    );
    expect_refusals(&["guesser", "password is wrong"]).await;
    drop(wrong);
    let without = Newcomer::start(
        &cluster,
        8,
        &[(MAP, "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT")],
    );
    expect_refusals(&["the peer has not authenticated"]).await;
    drop(without);
    let mut newcomer = Newcomer::start(
        &cluster,
        9,
        &[("sasl.jaas.config", &login("M", "newcomer", "newcomer"))],
    );
    expect_refusals(&["User:newcomer is no member"]).await;
    assert!(![7, 8, 9].into_iter().any(|id| is_registered(&cluster, id)));
    cluster_action(&cluster, "--add", "newcomer").await;
    let _server = newcomer.joined().await;
    cluster_action(&cluster, "--remove", "newcomer").await;
    eventually("the broker is cut off and fenced", || async {
        cluster.quorum(1).image().brokers[&BrokerId(9)]
            .fenced
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_with_scram_over_tls_forms_renews_its_sessions_and_survives_a_full_stop() {
    let files = Certificates::new();
    let mut cluster = TestCluster::start(
        3,
        &[
            (MAP, "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_SSL"),
            ("ssl.keystore.location", &files.issue("broker")),
            ("ssl.truststore.location", &files.trusted()),
            ANY_HOST,
            ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
            ("sasl.mechanism.controller.protocol", "SCRAM-SHA-512"),
            ("sasl.jaas.config", &login("M", "node", "secret")),
            ("connections.max.reauth.ms", "3000"),
            AUTHORIZER,
            ("super.users", "User:node;User:ANONYMOUS"),
        ],
    )
    .await;
    let leader = cluster.create_in_sync("t", &[]).await;
    let values = produce(&mut cluster.client(leader).await, "t", 20, 100).await;
    let began = std::time::Instant::now();
    while began.elapsed() < Duration::from_secs(7) {
        expect_quorum(&cluster).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    cluster.stop_all().await;
    cluster.resume_together(&[1, 2, 3]).await;
    let leader = cluster.wait_until_in_sync("t").await;
    assert_eq!(
        read_all(&mut cluster.client(leader).await, "t", 0).await,
        values
    );
}

/// The steps of "Securing the controllers" in docs/SECURITY.md, from a cluster that release 6b1f8dc allowed.
#[tokio::test(flavor = "multi_thread")]
async fn a_plaintext_quorum_keeps_its_nodes_refuses_others_and_is_secured_by_rolling_restarts() {
    secure_by_rolling_restarts("SSL").await;
    secure_by_rolling_restarts("SASL_SSL").await;
}

async fn secure_by_rolling_restarts(protocol: &str) {
    let files = Certificates::new();
    let mut cluster = TestCluster::prepare(
        3,
        &[
            (
                MAP,
                &format!("PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:{protocol}"),
            ),
            ("sasl.mechanism.controller.protocol", "SCRAM-SHA-512"),
            (
                "listener.name.secure.sasl.enabled.mechanisms",
                "SCRAM-SHA-512",
            ),
            (
                "listener.name.secure.sasl.jaas.config",
                &login("M", "node", "secret"),
            ),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
            ("sasl.jaas.config", USERS),
            ("ssl.keystore.location", &files.issue("broker")),
            ("ssl.truststore.location", &files.trusted()),
            ANY_HOST,
            AUTHORIZER,
            ("super.users", "User:admin;User:CN=broker;User:node"),
        ],
    );
    cluster.resume_together(&[1, 2, 3]).await;
    assert!(!logged(&["INSECURE", "controller listener CONTROLLER"]).is_empty());
    let stranger = Newcomer::start(&cluster, 9, &[]);
    expect_refusals(&["User:ANONYMOUS is no member"]).await;
    assert!(!is_registered(&cluster, 9));
    drop(stranger);
    let secure = |cluster: &TestCluster, id| cluster.controller_address(id).replace(":190", ":191");
    for names in ["CONTROLLER,SECURE", "SECURE,CONTROLLER", "SECURE"] {
        for id in cluster.ids() {
            let listeners = [
                format!("PLAINTEXT://{}", cluster.address(id)),
                format!("SECURE://{}", secure(&cluster, id)),
                format!("CONTROLLER://{}", cluster.controller_address(id)),
            ];
            let listeners = listeners[..2 + usize::from(names.contains("CONTROLLER"))].join(",");
            let voters = cluster.ids().into_iter().map(|id| match names {
                "CONTROLLER,SECURE" => format!("{id}@{}", cluster.controller_address(id)),
                _ => format!("{id}@{}", secure(&cluster, id)),
            });
            let voters = voters.collect::<Vec<_>>().join(",");
            cluster.stop(id).await;
            let own = [
                ("listeners", &*listeners),
                ("controller.listener.names", names),
                ("controller.quorum.voters", &voters),
            ];
            cluster.set_properties(id, &own);
            cluster.resume(id).await;
            expect_quorum(&cluster).await;
            // Each port speaks the protocol that it is declared with.
            let request = m::ApiVersionsRequest::default();
            let mut plain = Connection::open(&secure(&cluster, id)).await.unwrap();
            assert!(
                plain
                    .call::<m::ApiVersionsResponse>(ApiKey::ApiVersions, 0, &request)
                    .await
                    .is_err()
            );
        }
    }
    assert!(
        tokio::net::TcpStream::connect(cluster.controller_address(1))
            .await
            .is_err()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_controller_loses_the_connections_of_both_directions() {
    let (root, crl) = (Holder::root(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(crl.path(), root.revoke(&[])).unwrap();
    let shared = [
        (MAP, "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"),
        ("ssl.truststore.certificates", &root.chain),
        ANY_HOST,
    ];
    let mut cluster = TestCluster::prepare(3, &shared);
    for id in cluster.ids() {
        let own = root.sign(leaf(10 + id as u64));
        let key = own.issuer.key().serialize_pem();
        // Node 2 gets the list dynamically, and node 3 does not learn of its revocation.
        let crl = if id == 1 {
            crl.path().to_str().unwrap()
        } else {
            ""
        };
        let own = [
            ("ssl.keystore.key", &*key),
            ("ssl.keystore.certificate.chain", &own.chain),
            ("strandline.ssl.crl.location", crl),
        ];
        cluster.set_properties(id, &own);
    }
    cluster.resume_together(&[1, 2, 3]).await;
    for (path, is_usable) in [(Some("/none.crl"), false), (crl.path().to_str(), true)] {
        let changed = change(
            &mut cluster.connection(2).await,
            "2",
            &[("strandline.ssl.crl.location", path)],
        )
        .await;
        assert_eq!(changed.is_ok(), is_usable, "{changed:?}");
    }
    std::fs::write(crl.path(), root.revoke(&[13])).unwrap();
    eventually("node 3 has no connection", || async {
        let missing = [1, 2, 3].map(|id| cluster.quorum(id).missing_voters().len());
        (missing == [1, 1, 2]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_client_at_a_controller_gets_a_kafka_error() {
    let cluster = TestCluster::start(1, &[]).await;
    let mut connection = Connection::open(&cluster.controller_address(1))
        .await
        .unwrap();
    let request = m::ApiVersionsRequest::default();
    let versions: m::ApiVersionsResponse = connection
        .call(ApiKey::ApiVersions, 3, &request)
        .await
        .unwrap();
    assert!(
        versions
            .api_keys
            .iter()
            .any(|api| api.api_key == ApiKey::DescribeCluster as i16)
    );
    let request = m::DescribeClusterRequest::default().with_endpoint_type(2);
    let described: m::DescribeClusterResponse = connection
        .call(ApiKey::DescribeCluster, 1, &request)
        .await
        .unwrap();
    assert_eq!(
        described.error_code,
        ErrorCode::UnsupportedEndpointType.code()
    );
    assert!(
        described
            .error_message
            .unwrap()
            .contains("--bootstrap-server")
    );
}
