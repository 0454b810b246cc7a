use std::time::Duration;

use strandline_client::{Client, ClientError};
use strandline_security::Secret;
use strandline_tests::TestBroker;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::{produce, read_all};

#[tokio::test(flavor = "multi_thread")]
async fn records_pass_through_tls_in_both_directions() {
    let files = Certificates::new();
    let (key, trusted) = (files.issue("broker"), files.trusted());
    let broker = TestBroker::start(&[
        ("listeners", "SSL://127.0.0.1:0"),
        ("ssl.keystore.location", &key),
        ("ssl.truststore.location", &files.trusted()),
    ])
    .await;
    let tls = [
        ("security.protocol", "SSL"),
        ("ssl.truststore.location", trusted.as_str()),
    ];
    let mut client = connect(&broker, &tls).await.unwrap();
    client.create_topic("t", 1, &[]).await.unwrap();
    // Large enough that answers have parts of files.
    let values = produce(&mut client, "t", 400, 5000).await;
    assert_eq!(read_all(&mut client, "t", 0).await, values);
}

/// One secret is all that brokers and clients of a cluster need.
#[tokio::test(flavor = "multi_thread")]
async fn a_secret_takes_the_place_of_every_file() {
    let (old, new) = (
        "an-old-secret-of-the-cluster-0001",
        "a-new-secret-of-the-cluster-0002",
    );
    let client = |secret: &str| {
        let authority = Authority::from_secret(&Secret::new(secret)).unwrap();
        let trusted = authority.certificate().to_owned();
        security(&[
            ("security.protocol", "SSL"),
            ("ssl.truststore.certificates", &trusted),
        ])
    };
    let broker = TestBroker::start(&[
        ("listeners", "SSL://127.0.0.1:0"),
        ("strandline.authority.secret", &format!("{new} {old}")),
        ("ssl.client.auth", "requested"),
    ])
    .await;
    let address = broker.address();
    let mut known = Client::connect_secured(&address, &client(new))
        .await
        .unwrap();
    known.create_topic("t", 1, &[]).await.unwrap();
    let refused = Client::connect_secured(&address, &client(old)).await;
    assert!(refused.is_err(), "the first secret signs");
    // A client with a certificate of the old authority is still known.
    let authority = Authority::from_secret(&Secret::new(old)).unwrap();
    let own = authority.issue("alice", &[]).unwrap();
    let trusted = Authority::from_secret(&Secret::new(new)).unwrap();
    let alice = security(&[
        ("security.protocol", "SSL"),
        ("ssl.truststore.certificates", trusted.certificate()),
        ("ssl.keystore.key", &own.key),
        ("ssl.keystore.certificate.chain", &own.certificate),
    ]);
    let mut alice = Client::connect_secured(&address, &alice).await.unwrap();
    alice.create_topic("u", 1, &[]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_cannot_prove_its_name_is_not_spoken_to() {
    let files = Certificates::new();
    let other = Certificates::new();
    let issue = |hosts: &[&str], year| files.authority.issue_until("broker", hosts, year).unwrap();
    let cases = [
        (
            "wrong host",
            issue(&["example.com"], 2100),
            files.trusted(),
            "name",
        ),
        (
            "expired",
            issue(&["127.0.0.1"], 2001),
            files.trusted(),
            "xpired",
        ),
        (
            "wrong authority",
            issue(&["127.0.0.1"], 2100),
            other.trusted(),
            "invalid peer certificate",
        ),
    ];
    for (what, issued, trusted, reason) in cases {
        let key = files.store("server.pem", &issued);
        let broker = TestBroker::start(&[
            ("listeners", "SSL://127.0.0.1:0"),
            ("ssl.keystore.location", &key),
            ("ssl.truststore.location", &files.trusted()),
        ])
        .await;
        let tls = [
            ("security.protocol", "SSL"),
            ("ssl.truststore.location", trusted.as_str()),
        ];
        let refused = connect(&broker, &tls).await.err().expect(what);
        assert!(
            matches!(refused, ClientError::Authentication { .. }),
            "{what}: {refused:?}"
        );
        assert!(refused.to_string().contains(reason), "{what}: {refused}");
        if what == "wrong host" {
            let by_name = [
                tls[0],
                tls[1],
                ("ssl.endpoint.identification.algorithm", ""),
            ];
            connect(&broker, &by_name)
                .await
                .expect("the name is not looked at");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_says_by_its_certificate_who_it_is() {
    let files = Certificates::new();
    let (key, trusted) = (files.issue("broker"), files.trusted());
    let (alice, mallory) = (files.issue("alice"), files.issue("mallory"));
    let stranger = Certificates::new().authority.issue("alice", &[]).unwrap();
    let stranger = files.store("stranger.pem", &stranger);
    let broker = TestBroker::start(&[
        ("listeners", "SSL://127.0.0.1:0"),
        ("ssl.keystore.location", &key),
        ("ssl.truststore.location", &trusted),
        ("ssl.client.auth", "required"),
        ("ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/"),
        AUTHORIZER,
        ("super.users", "User:alice"),
    ])
    .await;
    let with = |key: &str| {
        let all = [
            ("security.protocol", "SSL"),
            ("ssl.truststore.location", trusted.as_str()),
            ("ssl.keystore.location", key),
        ];
        security(&all)
    };
    let address = broker.address();
    let mut client = Client::connect_secured(&address, &with(&alice))
        .await
        .unwrap();
    client.create_topic("t", 1, &[]).await.unwrap();
    let mut client = Client::connect_secured(&address, &with(&mallory))
        .await
        .unwrap();
    let refused = client.create_topic("u", 1, &[]).await.unwrap_err();
    assert!(refused.to_string().contains("AUTHORIZATION"), "{refused}");
    for key in [stranger.as_str(), ""] {
        // With TLS 1.3 a client learns only by its first request that the server has refused it.
        let asked = async {
            let mut client = Client::connect_secured(&address, &with(key)).await?;
            client.create_topic("v", 1, &[]).await
        };
        assert!(asked.await.is_err(), "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn either_side_that_does_not_speak_tls_is_named_in_the_log() {
    let files = Certificates::new();
    let key = files.issue("broker");
    let broker = TestBroker::start(&[
        ("listeners", "SSL://127.0.0.1:0,PLAINTEXT://127.0.0.1:0"),
        ("ssl.keystore.location", &key),
        ("ssl.truststore.location", &files.trusted()),
    ])
    .await;
    let ends = |first: &'static [u8]| async {
        let mut stream = TcpStream::connect(broker.address()).await.unwrap();
        stream.write_all(first).await.unwrap();
        let mut answer = Vec::new();
        let read = tokio::time::timeout(Duration::from_secs(20), stream.read_to_end(&mut answer));
        let _ = read.await.expect("the broker closes the connection");
    };
    // ApiVersions without TLS.
    ends(b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff").await;
    // A listener without TLS, and a client that begins with it.
    let tls = security(&[
        ("security.protocol", "SSL"),
        ("ssl.truststore.location", &files.trusted()),
    ]);
    let plain = &broker.addresses()[1];
    assert!(Client::connect_secured(plain, &tls).await.is_err());
    let mut browser = tokio::net::TcpStream::connect(plain).await.unwrap();
    browser.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    for reason in [
        "the client speaks HTTP",
        "does not speak TLS",
        "speaks TLS, and this listener does not",
    ] {
        expect_disconnect(reason).await;
    }
    // The beginning of a ClientHello, and nothing more.
    ends(b"\x16\x03\x01\x02\x00\x01").await;
    expect_disconnect("no handshake within").await;
}

/// The broker asks the kernel to wake it when a large frame is complete. A frame that it overestimates would wait for a second.
#[tokio::test(flavor = "multi_thread")]
async fn frames_are_answered_at_once_wherever_the_network_cuts_their_records() {
    let files = Certificates::new();
    let broker = TestBroker::start(&[
        ("listeners", "SSL://127.0.0.1:0"),
        ("ssl.keystore.location", &files.issue("broker")),
        ("ssl.truststore.location", &files.trusted()),
        ("log.flush.interval.messages", "1000000"),
    ])
    .await;
    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = proxy.local_addr().unwrap().to_string();
    let cutting = async {
        let (mut client, _) = proxy.accept().await.unwrap();
        let mut server = TcpStream::connect(broker.address()).await.unwrap();
        server.set_nodelay(true).unwrap();
        let ((mut requests, mut to_client), (mut answers, mut to_server)) =
            (client.split(), server.split());
        let forward = async {
            let mut piece = vec![0; 9973];
            while let Ok(read @ 1..) = requests.read(&mut piece).await {
                to_server.write_all(&piece[..read]).await.unwrap();
                // The delay of a network.
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            to_server.shutdown().await.unwrap();
        };
        let _ = tokio::join!(forward, tokio::io::copy(&mut answers, &mut to_client));
    };
    let producing = async {
        let mut client = Client::connect_secured(&address, &files.client(""))
            .await
            .unwrap();
        client.create_topic("t", 1, &[]).await.unwrap();
        let (mut values, mut late) = (Vec::new(), 0);
        for size in (1600..36_000).step_by(1637) {
            let began = std::time::Instant::now();
            values.extend(produce(&mut client, "t", 10, size).await);
            late += usize::from(began.elapsed() >= Duration::from_secs(1));
            values.extend(produce(&mut client, "t", 10, 10).await);
        }
        assert!(late < 3, "{late} frames waited");
        assert!(read_all(&mut client, "t", 0).await == values);
    };
    tokio::join!(cutting, producing);
}
