//! While a process cannot check credentials yet, its HTTP listener sends 503 in place of a denial.

use std::io::{Read, Write};
use std::net::TcpStream;

use strandline_tests::{Fault, S3Server};

use crate::node::{Node, eventually};
use crate::secrets::tiered;

/// `admin:right`, `admin:wrong` and `alice:right`
const ADMIN: &str = "Basic YWRtaW46cmlnaHQ=";
const WRONG: &str = "Basic YWRtaW46d3Jvbmc=";
const ALICE: &str = "Basic YWxpY2U6cmlnaHQ=";
const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                          super.users=User:admin;User:ANONYMOUS\n";

/// The status and the whole response; `None` until the listener is open.
fn get(node: &Node, login: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect((&*node.host, 9644)).ok()?;
    write!(stream, "GET / HTTP/1.0\r\nAuthorization: {login}\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    Some((response.split(' ').nth(1)?.parse().ok()?, response))
}

fn status(node: &Node, login: &str) -> u16 {
    get(node, login).unwrap().0
}

fn wait_until_undecided(node: &Node, login: &str) {
    eventually("the credentials are looked at", || {
        let (status, response) = get(node, login)?;
        assert_eq!(status, 503, "{response}");
        response.contains("users and ACLs").then_some(())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_denies_nobody_before_its_kafka_listeners_are_open() {
    let store = S3Server::start().await;
    // The first start waits for its store.
    store.inject("*", "", u32::MAX, Fault::SlowDown);
    let mut node = Node::new();
    let host = &node.host;
    node.configure(&format!(
        "{}{AUTHORIZER}listeners=SASL_PLAINTEXT://{host}:9092,CONTROLLER://{host}:9093\n\
         sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
         sasl.jaas.config=a.PlainLoginModule required username=\"admin\" password=\"right\" user_admin=\"right\";\n\
         strandline.http.security.protocol=SASL_PLAINTEXT\n\
         listener.name.http.plain.sasl.jaas.config=a.PlainLoginModule required user_alice=\"right\";\n",
        tiered(&store.endpoint())
    ));
    node.launch();
    for login in [ADMIN, WRONG, ALICE] {
        wait_until_undecided(&node, login);
    }
    store.heal();
    node.wait_for_log("started");
    let statuses = [ADMIN, WRONG, ALICE].map(|login| status(&node, login));
    assert_eq!(statuses, [200, 401, 403]);
}

#[test]
fn a_controller_denies_nobody_before_it_has_the_clusters_users() {
    let mut controller = Node::new();
    let host = controller.host.clone();
    controller.configure(&format!(
        "process.roles=controller\nlisteners=CONTROLLER://{host}:9093\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256\nstrandline.http.security.protocol=SASL_PLAINTEXT\n"
    ));
    let format = "kafka-storage format -c server.properties -t AAAAAAAAQACAAAAAAAAAAg \
                  --add-scram SCRAM-SHA-256=[name=admin,password=right]";
    controller
        .run(&format.split(' ').collect::<Vec<_>>())
        .unwrap();
    controller.start();
    wait_until_undecided(&controller, ADMIN);
    // The formatted users are committed when the first broker registers.
    let mut broker = Node::new();
    broker.configure(&format!(
        "node.id=2\nprocess.roles=broker\nlisteners=PLAINTEXT://{}:9092\ncontroller.quorum.voters=1@{host}:9093\n\
         strandline.cluster.id=AAAAAAAAQACAAAAAAAAAAg\n",
        broker.host
    ));
    broker.start();
    eventually("a wrong password is denied", || {
        (status(&controller, WRONG) == 401).then_some(())
    });
    assert_eq!(status(&controller, ADMIN), 200);
}

#[test]
fn a_token_is_not_denied_while_the_keys_of_its_issuer_are_unknown() {
    let mut node = Node::new();
    node.configure(&format!(
        "strandline.http.security.protocol=SASL_PLAINTEXT\nsasl.enabled.mechanisms=OAUTHBEARER\n\
         sasl.oauthbearer.jwks.endpoint.url=http://{}:9999/keys\n",
        node.host
    ));
    node.start();
    let (code, response) = get(&node, "Bearer e30.e30.e30").unwrap();
    assert!(code == 503 && response.contains("jwks"), "{response}");
    assert_eq!(status(&node, WRONG), 401);
}
