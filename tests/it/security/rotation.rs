use strandline_client::{Client, ClientOptions, Cluster};
use strandline_tests::{TestCluster, eventually, logged};
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::*;
use crate::{produce, read_all};

/// Three brokers that speak TLS with each other and in the quorum, by certificates that are replaced while they run.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_takes_over_new_certificates_and_keeps_strangers_out() {
    let files = Certificates::new();
    let (key, trusted) = (files.issue("broker"), files.trusted());
    let mut cluster = TestCluster::start(
        3,
        &[
            (
                "listener.security.protocol.map",
                "PLAINTEXT:SSL,CONTROLLER:SSL",
            ),
            ("ssl.keystore.location", &key),
            ("ssl.truststore.location", &trusted),
            ("ssl.client.auth", "required"),
            ("ssl.endpoint.identification.algorithm", ""),
            AUTHORIZER,
            ("super.users", "User:CN=broker"),
            ("min.insync.replicas", "3"),
        ],
    )
    .await;
    let tls = |key: &str| {
        security(&[
            ("security.protocol", "SSL"),
            ("ssl.keystore.location", key),
            ("ssl.truststore.location", &trusted),
            ("ssl.endpoint.identification.algorithm", ""),
        ])
    };
    // A client reads the files when it is made.
    let bootstrap = cluster.bootstrap();
    let own = || {
        let options = ClientOptions {
            security: tls(&key),
            ..ClientOptions::default()
        };
        Cluster::new(&bootstrap, options)
    };
    own().create_topic("t", 1, &[]).await.unwrap();
    let leader = async || {
        let own = own();
        eventually("all replicas are in sync", || async {
            let metadata = own.metadata(Some(&["t".to_owned()])).await.ok()?;
            let partition = metadata.topics.first()?.partitions.first()?.clone();
            (partition.isr_nodes.len() == 3).then_some(partition.leader_id.0)
        })
        .await
    };
    let at = cluster.address(leader().await);
    let mut client = Client::connect_secured(&at, &tls(&key)).await.unwrap();
    let mut values = produce(&mut client, "t", 20, 100).await;

    // A certificate of the right authority for somebody else.
    let stranger = tls(&files.issue("mallory"));
    let controller = cluster.controller_address(1);
    let stream = TcpStream::connect(&controller).await.unwrap();
    let mut answer = [0];
    if let Ok(mut stream) = stranger.secure(stream, "127.0.0.1").await {
        assert!(!matches!(stream.read(&mut answer).await, Ok(1)));
    }
    eventually("the log names the stranger", || async {
        let told = logged(&["User:CN=mallory", "is no member of this cluster"]);
        (!told.is_empty()).then_some(())
    })
    .await;

    // Another authority takes over: first everybody trusts both, then the certificates change.
    let next = Certificates::new();
    let both = format!(
        "{}{}",
        files.authority.certificate(),
        next.authority.certificate()
    );
    let anew = || logged(&["the certificates were reloaded"]).len();
    let before = anew();
    std::fs::write(&trusted, both).unwrap();
    // The listener and the links of each broker.
    eventually("all trust both authorities", || async {
        (anew() >= before + 6).then_some(())
    })
    .await;
    let before = anew();
    let issued = next.authority.issue("broker", &["127.0.0.1"]).unwrap();
    files.store("broker.pem", &issued);
    eventually("all have the new certificate", || async {
        (anew() >= before + 6).then_some(())
    })
    .await;
    // The connection of before is still there.
    values.extend(produce(&mut client, "t", 20, 100).await);
    for id in cluster.ids() {
        cluster.stop(id).await;
        cluster.resume(id).await;
        leader().await;
    }
    let at = cluster.address(leader().await);
    let mut client = Client::connect_secured(&at, &tls(&key)).await.unwrap();
    assert_eq!(read_all(&mut client, "t", 0).await, values);
}

/// The steps of docs/SECURITY.md. After each restart all three replicas acknowledge records again.
#[tokio::test(flavor = "multi_thread")]
async fn an_open_cluster_is_secured_by_rolling_restarts() {
    let files = Certificates::new();
    let mut cluster = TestCluster::start(
        3,
        &[
            ("ssl.keystore.location", &files.issue("broker")),
            ("ssl.truststore.location", &files.trusted()),
            ("ssl.endpoint.identification.algorithm", ""),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
            ("sasl.jaas.config", USERS),
            ("min.insync.replicas", "3"),
        ],
    )
    .await;
    cluster
        .client(1)
        .await
        .create_topic("t", 1, &[])
        .await
        .unwrap();
    let secured = |cluster: &TestCluster, id| cluster.address(id).replace(":90", ":91");
    let alice = security(&[
        ("security.protocol", "SASL_SSL"),
        ("ssl.truststore.location", &files.trusted()),
        ("ssl.endpoint.identification.algorithm", ""),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", &login("a.Module", "alice", "alice")),
    ]);
    let mut values = Vec::new();
    for (step, between) in ["PLAINTEXT", "SASL_SSL", "SASL_SSL"]
        .into_iter()
        .enumerate()
    {
        for id in cluster.ids() {
            let listeners = [
                format!("PLAINTEXT://{}", cluster.address(id)),
                format!("SASL_SSL://{}", secured(&cluster, id)),
                format!("CONTROLLER://{}", cluster.controller_address(id)),
            ];
            let listeners = listeners[usize::from(step == 2)..].join(",");
            cluster.stop(id).await;
            cluster.set_properties(
                id,
                &[
                    ("listeners", &listeners),
                    ("security.inter.broker.protocol", between),
                ],
            );
            cluster.resume(id).await;
            let way = |id| match step {
                0 => (cluster.address(id), ClientSecurity::default()),
                _ => (secured(&cluster, id), alice.clone()),
            };
            let mut client = eventually("a leader has all replicas in sync", || async {
                for id in cluster.ids() {
                    let (address, security) = way(id);
                    let metadata = cluster_with(&address, security.clone())
                        .metadata(Some(&["t".to_owned()]))
                        .await
                        .ok()?;
                    let partition = metadata.topics.first()?.partitions.first()?;
                    if partition.leader_id.0 == id && partition.isr_nodes.len() == 3 {
                        let mut client = Client::connect_secured(&address, &security).await.ok()?;
                        let record = RecordToWrite {
                            timestamp: crate::timestamp(0),
                            value: Some(crate::value_of(values.len(), 20)),
                            ..RecordToWrite::default()
                        };
                        client
                            .produce("t", 0, Compression::None, &[record])
                            .await
                            .ok()?;
                        return Some(client);
                    }
                }
                None
            })
            .await;
            values.push(crate::value_of(values.len(), 20));
            let mut found = read_all(&mut client, "t", 0).await;
            // This client is not idempotent.
            found.dedup();
            assert_eq!(found, values);
        }
    }
    assert!(TcpStream::connect(cluster.address(1)).await.is_err());
}
