//! Dynamic changes of security settings: validated before they are stored, in force when they are acknowledged.

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use strandline_tests::TestCluster;
use tokio::net::TcpStream;

use super::*;

pub(super) const JAAS: &str = "listener.name.sasl.plain.sasl.jaas.config";
pub(super) const WITHOUT_BOB: &str = r#"a.PlainLoginModule required username="admin" password="admin" user_admin="admin" user_alice="alice";"#;
pub(super) const CLIENT_AUTH: &str = "listener.name.ssl.ssl.client.auth";
pub(super) const KEY_STORE: &str = "listener.name.ssl.ssl.keystore.location";
pub(super) const MAP: &str = "listener.security.protocol.map";

/// A cluster whose nodes have the listeners SASL (between brokers), SSL and OPEN.
pub(super) struct Secured {
    pub nodes: TestCluster,
    pub(super) files: Certificates,
}

impl Secured {
    pub async fn start(count: i32) -> Self {
        let files = Certificates::new();
        let nodes = TestCluster::prepare(
            count,
            &[
                (
                    MAP,
                    "SASL:SASL_PLAINTEXT,SSL:SSL,OPEN:PLAINTEXT,NEW:PLAINTEXT,CONTROLLER:PLAINTEXT",
                ),
                ("sasl.enabled.mechanisms", "PLAIN"),
                ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
                (JAAS, USERS),
                ("ssl.keystore.location", &files.issue("broker")),
                ("ssl.truststore.location", &files.trusted()),
                ("connection.failed.authentication.delay.ms", "0"),
            ],
        );
        let mut cluster = Self { nodes, files };
        let ids = cluster.nodes.ids();
        ids.iter().for_each(|id| cluster.configure(*id, &[]));
        cluster.nodes.resume_together(&ids).await;
        cluster
    }

    pub fn configure(&mut self, id: i32, more: &[(&str, &str)]) {
        let listeners = self.listeners(id, &["SASL", "SSL", "OPEN", "CONTROLLER"]);
        self.nodes
            .set_properties(id, &[&[("listeners", &*listeners)], more].concat());
    }

    pub fn address(&self, id: i32, listener: &str) -> String {
        let port = match listener {
            "CONTROLLER" => return self.nodes.controller_address(id),
            "SASL" => ":90",
            "SSL" => ":91",
            "OPEN" => ":92",
            _ => ":93",
        };
        self.nodes.address(id).replace(":90", port)
    }

    pub fn listeners(&self, id: i32, names: &[&str]) -> String {
        let all = names
            .iter()
            .map(|name| format!("{name}://{}", self.address(id, name)));
        all.collect::<Vec<_>>().join(",")
    }

    pub async fn admin(&self, id: i32) -> Connection {
        Connection::open_secured(&self.address(id, "SASL"), &user("admin"))
            .await
            .unwrap()
    }

    pub async fn change(&self, changes: &[(&str, Option<&str>)]) -> Result<(), String> {
        change(&mut self.admin(1).await, "1", changes).await
    }

    pub async fn restart(&mut self) {
        self.nodes.stop(1).await;
        self.nodes.resume(1).await;
    }

    fn without_certificate(&self) -> ClientSecurity {
        security(&[
            ("security.protocol", "SSL"),
            ("ssl.truststore.location", &self.files.trusted()),
            ("ssl.endpoint.identification.algorithm", ""),
        ])
    }

    /// The clients that node 1 admits.
    pub async fn admitted(&self) -> String {
        let clients = [
            ("admin", "SASL", user("admin")),
            ("alice", "SASL", user("alice")),
            ("bob", "SASL", user("bob")),
            ("no-certificate", "SSL", self.without_certificate()),
            ("open", "OPEN", ClientSecurity::default()),
            ("new", "NEW", ClientSecurity::default()),
        ];
        let mut admitted = Vec::new();
        for (name, listener, security) in clients {
            if is_admitted(&self.address(1, listener), &security).await {
                admitted.push(name);
            }
        }
        admitted.join(" ")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_counts_at_once_and_during_a_restart() {
    let mut cluster = Secured::start(1).await;
    let (bob, anonymous) = (user("bob"), cluster.without_certificate());
    let open = ClientSecurity::default();
    let revoked = [("SASL", &bob), ("SSL", &anonymous), ("OPEN", &open)]
        .map(|(name, client)| (cluster.address(1, name), client));
    let mut connections = Vec::new();
    for (address, client) in &revoked {
        connections.push(Connection::open_secured(address, client).await.unwrap());
        assert!(is_answered(connections.last_mut().unwrap()).await);
    }
    let listeners = cluster.listeners(1, &["SASL", "SSL"]);
    let changes = [
        (JAAS, Some(WITHOUT_BOB)),
        (CLIENT_AUTH, Some("required")),
        ("listeners", Some(&*listeners)),
    ];
    cluster.change(&changes).await.unwrap();
    assert_eq!(cluster.admitted().await, "admin alice");
    for connection in &mut connections {
        assert!(!is_answered(connection).await);
    }
    // These clients wait in the backlog of their socket when the broker begins to accept.
    let knocking = futures::future::join_all(revoked.iter().map(async |(address, client)| {
        loop {
            assert!(!is_admitted(address, client).await, "{address}");
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    }));
    let restarts = async {
        for _ in 0..3 {
            cluster.restart().await;
            assert_eq!(cluster.admitted().await, "admin alice");
        }
    };
    tokio::select! {
        () = restarts => {}
        _ = knocking => unreachable!("they knock for ever"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_cannot_take_effect_is_rejected_and_not_stored() {
    let mut cluster = Secured::start(1).await;
    cluster.change(&[(JAAS, Some(WITHOUT_BOB))]).await.unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let kept = cluster.listeners(1, &["SASL", "SSL"]);
    for (key, value, reason) in [
        (KEY_STORE, "/none.pem", "/none.pem"),
        (
            KEY_STORE,
            &cluster.files.issue("another"),
            "its subject is CN=another",
        ),
        (
            JAAS,
            r#"M required user_carol="hunter2" user_dave"#,
            "expected =",
        ),
        (
            JAAS,
            &USERS.replace("=\"bob\"", "=\"${file:/p:bob}\""),
            "only in the properties file",
        ),
        (
            JAAS,
            r#"M required user_carol="hunter2";"#,
            "needs username",
        ),
        (
            JAAS,
            &WITHOUT_BOB.replace("user_admin", "user_x"),
            "would refuse",
        ),
        ("sasl.jaas.config", USERS, "takes precedence"),
        (
            "listener.name.sasl.sasl.enabled.mechanisms",
            "SCRAM-SHA-256",
            "inter-broker",
        ),
        (
            "listener.name.sasl.sasl.enabled.mechanisms",
            "PLAIN,GSSAPI",
            "Kerberos",
        ),
        (
            "listener.name.SSL.ssl.client.auth",
            "required",
            "lower case",
        ),
        (
            "listener.name.sll.ssl.client.auth",
            "required",
            "no listener is named sll",
        ),
        (
            "listener.name.ssl.plain.ssl.client.auth",
            "required",
            "not to a mechanism",
        ),
        (
            "ssl.client.auht",
            "required",
            "did you mean ssl.client.auth",
        ),
        (
            "listener.name.controller.ssl.client.auth",
            "required",
            "properties file",
        ),
        ("strandline.ssl.crl.location", "/none.crl", "/none.crl"),
        (
            "listeners",
            &cluster.listeners(1, &["SSL"]),
            "inter-broker listener SASL",
        ),
        (
            "listeners",
            &format!("{kept},NEW://{}", taken.local_addr().unwrap()),
            "in use",
        ),
        (
            "listeners",
            &format!("{kept},OTHER://127.0.0.1:0"),
            "No security protocol",
        ),
        (
            "listeners",
            &format!("{kept},CONTROLLER://127.0.0.1:1"),
            "restart",
        ),
        (
            MAP,
            "SASL:SASL_PLAINTEXT,SSL:PLAINTEXT,OPEN:PLAINTEXT",
            "cannot be updated",
        ),
        ("strandline.checked.configs", "", "only brokers"),
        ("strandline.remote.store.archive.id", "x", "cannot be set"),
    ] {
        let error = cluster.change(&[(key, Some(value))]).await.expect_err(key);
        assert!(
            error.contains(reason) && !error.contains("hunter2"),
            "{key}: {error}"
        );
    }
    cluster.restart().await;
    assert_eq!(cluster.admitted().await, "admin alice no-certificate open");
}

#[tokio::test(flavor = "multi_thread")]
async fn listeners_open_and_close_and_other_brokers_advertise_them() {
    let mut cluster = Secured::start(2).await;
    let listeners = cluster.listeners(1, &["SASL", "NEW", "CONTROLLER"]);
    let changes = [("listeners", Some(&*listeners))];
    let elsewhere = change(&mut cluster.admin(2).await, "1", &changes).await;
    assert!(
        elsewhere
            .unwrap_err()
            .contains("only broker 1 can validate")
    );
    cluster.change(&changes).await.unwrap();
    let expect_brokers = async |cluster: &Secured, count: usize| {
        eventually("broker 2 advertises the open listeners", || async {
            let metadata = cluster_with(&cluster.address(2, "OPEN"), ClientSecurity::default())
                .metadata(None)
                .await;
            (metadata.ok()?.brokers.len() == count).then_some(())
        })
        .await;
    };
    for _ in 0..2 {
        assert_eq!(cluster.admitted().await, "admin alice bob new");
        assert!(
            TcpStream::connect(cluster.address(1, "OPEN"))
                .await
                .is_err()
        );
        expect_brokers(&cluster, 1).await;
        cluster.restart().await;
    }
    // The old AlterConfigs replaces all values, and knows nothing of the checksums.
    let configs = [("listeners", &*listeners), ("log.retention.ms", "1000000")];
    let configs = configs.map(|(key, value)| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(text("1"));
    let request = m::AlterConfigsRequest::default()
        .with_resources(vec![resource.with_configs(configs.into())]);
    let response: m::AlterConfigsResponse = cluster
        .admin(1)
        .await
        .call(ApiKey::AlterConfigs, 1, &request)
        .await
        .unwrap();
    assert_eq!(response.responses[0].error_code, 0);
    cluster.restart().await;
    assert_eq!(cluster.admitted().await, "admin alice bob new");
    cluster.change(&[("listeners", None)]).await.unwrap();
    assert_eq!(
        cluster.admitted().await,
        "admin alice bob no-certificate open"
    );
    expect_brokers(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trust_store_that_would_cut_the_brokers_off_is_rejected() {
    let (files, other) = (Certificates::new(), Certificates::new());
    let broker = TestBroker::start(&[
        ("listeners", "SSL://127.0.0.1:0"),
        ("ssl.keystore.location", &files.issue("broker")),
        ("ssl.truststore.location", &files.trusted()),
    ])
    .await;
    let mut connection = Connection::open_secured(&broker.address(), &files.client(""))
        .await
        .unwrap();
    let changed = change(
        &mut connection,
        "1",
        &[("ssl.truststore.location", Some(&other.trusted()))],
    )
    .await;
    assert!(changed.unwrap_err().contains("does not trust"));
}
