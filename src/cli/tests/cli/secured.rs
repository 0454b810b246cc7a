//! Secure configurations in the shapes that Kafka's users have, and the text of clients in the log and in exports.

use std::fs;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use strandline_tests::{BrokerProcess, PATIENCE};
use tempfile::TempDir;

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// A node's directory. In properties and variables, `$DIR` is that directory, `$FIXTURES` has key
/// stores, and `$A`, `$B` and `$C` are free addresses.
struct Node {
    process: Option<BrokerProcess>,
    directory: TempDir,
    addresses: [String; 3],
    variables: Vec<(String, String)>,
}

impl Node {
    fn new(properties: &str, variables: &[(&str, &str)]) -> Self {
        let sockets = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let mut node = Self {
            directory: TempDir::new().unwrap(),
            addresses: sockets
                .each_ref()
                .map(|socket| socket.local_addr().unwrap().to_string()),
            variables: Vec::new(),
            process: None,
        };
        node.variables = variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), node.expand(value)))
            .collect();
        let base = "log.dirs=$DIR/logs\nstrandline.http.listener=none\nlisteners=PLAINTEXT://$A\noffsets.topic.replication.factor=1\n";
        node.write("server.properties", &format!("{base}{properties}\n"));
        node
    }

    fn expand(&self, text: &str) -> String {
        let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/tls");
        let [a, b, c] = &self.addresses;
        let text = text
            .replace("$DIR", self.directory.path().to_str().unwrap())
            .replace("$FIXTURES", fixtures);
        text.replace("$A", a).replace("$B", b).replace("$C", c)
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.directory.path().join(name);
        fs::write(&path, self.expand(text)).unwrap();
        path
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = crate::node::unconnected(crate::node::BINARY);
        command
            .args(self.expand(arguments).split(' '))
            .envs(self.variables.clone())
            .stdin(Stdio::null());
        command
    }

    /// The output of a command, as an error if it fails.
    fn run(&self, arguments: &str) -> Result<String, String> {
        let output = self.command(arguments).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(text)
        } else {
            Err(text)
        }
    }

    fn check(&self) -> Result<String, String> {
        self.run("check $DIR/server.properties")
    }

    fn start(&mut self) {
        self.check().unwrap();
        let mut command = self.command("server $DIR/server.properties");
        let log = self.write("log", "");
        self.process = Some(BrokerProcess::spawn(&mut command, &log).unwrap());
        self.await_line(" started ");
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap()
    }

    fn await_line(&mut self, part: &str) {
        let process = self.process.as_mut().unwrap();
        process.wait_for_line(part, PATIENCE).unwrap();
    }

    /// Whether a tool with these properties can list the topics. An admitted client gets a minute.
    fn expect(&self, address: &str, properties: &str, is_admitted: bool) {
        let timeout = if is_admitted { 60_000 } else { 500 };
        self.write(
            "client.properties",
            &format!("default.api.timeout.ms={timeout}\n{properties}\n"),
        );
        let listed = self.run(&format!("kafka-topics --list --bootstrap-server {address} --command-config $DIR/client.properties"));
        assert_eq!(
            listed.is_ok(),
            is_admitted,
            "{address} {properties}: {listed:?}"
        );
    }

    fn expect_mutual_tls(&self, address: &str) {
        let tls = "security.protocol=SSL\nssl.truststore.location=$FIXTURES/ca.pem\nssl.keystore.location=";
        self.expect(address, &format!("{tls}$FIXTURES/v1.pem"), true);
        self.expect(address, &format!("{tls}$FIXTURES/v1-forged.pem"), false);
        self.expect(address, tls, false);
    }

    /// Each password is the name of its user.
    fn expect_users(&self, address: &str, protocol: &str, users: &[(&str, bool)]) {
        for (user, is_admitted) in users {
            let properties = format!(
                "security.protocol={protocol}\nssl.truststore.location=$FIXTURES/ca.pem\nsasl.mechanism=PLAIN\n\
                 sasl.jaas.config={PLAIN} username=\"{user}\" password=\"{user}\";"
            );
            self.expect(address, &properties, *is_admitted);
        }
    }
}

#[test]
fn a_jaas_file_serves_listeners_controllers_and_tools() {
    let mut node = Node::new(
        "process.roles=broker,controller\ncontroller.quorum.voters=1@$C\ncontroller.listener.names=CONTROLLER\n\
         listeners=SASL_PLAINTEXT://$A,PARTNERS://$B,CONTROLLER://$C\nsecurity.inter.broker.protocol=SASL_PLAINTEXT\n\
         listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,PARTNERS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\nsasl.mechanism.controller.protocol=PLAIN",
        &[(
            "KAFKA_OPTS",
            "-Xmx1g -Djava.security.auth.login.config=$DIR/jaas.conf",
        )],
    );
    let file = format!(
        "KafkaServer {{\n {PLAIN}\n username=\"admin\" password=\"admin\"\n user_admin=\"admin\"\n // user_bob=\"bob\"\n user_alice=\"alice\";\n}};\n\
         partners.KafkaServer {{ {PLAIN} user_bob=\"bob\"; }};\nKafkaClient {{ {PLAIN} username=\"alice\" password=\"alice\"; }};\n"
    );
    node.write(
        "jaas.conf",
        &file.replace("user_admin=\"admin\"", "user_admin=\"hunter2\" oops"),
    );
    let error = node.check().unwrap_err();
    assert!(
        error.contains("jaas.conf: line 6") && !error.contains("hunter2"),
        "{error}"
    );
    node.write("jaas.conf", &file);
    node.start();
    node.expect_users("$A", "SASL_PLAINTEXT", &[("alice", true), ("bob", false)]);
    node.expect_users("$B", "SASL_PLAINTEXT", &[("alice", false), ("bob", true)]);
    node.expect(
        "$A",
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN",
        true,
    );
}

#[test]
fn the_variables_of_the_official_image_give_mutual_tls() {
    let mut node = Node::new(
        "",
        &[
            ("KAFKA_LISTENERS", "SSL://$A"),
            ("KAFKA_SSL_KEYSTORE_FILENAME", "$FIXTURES/broker.jks"),
            ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "$DIR/store"),
            ("KAFKA_SSL_KEY_CREDENTIALS", "$DIR/key"),
            ("KAFKA_SSL_TRUSTSTORE_FILENAME", "$FIXTURES/trusted.jks"),
            ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "$DIR/trust"),
            ("KAFKA_SSL_CLIENT_AUTH", "required"),
        ],
    );
    for name in ["store", "key", "trust"] {
        node.write(name, &format!("{name}-secret\n"));
    }
    assert!(node.check().unwrap().ends_with("ok\n"));
    node.start();
    node.expect_mutual_tls("$A");
}

#[test]
fn the_variables_of_bitnami_give_users_and_require_certificates() {
    let mut node = Node::new(
        "",
        &[
            ("KAFKA_CFG_LISTENERS", "SASL_SSL://$A,SSL://$B"),
            ("KAFKA_CFG_INTER_BROKER_LISTENER_NAME", "SASL_SSL"),
            (
                "KAFKA_CFG_LISTENER_NAME_SASL_SSL_SASL_ENABLED_MECHANISMS",
                "PLAIN",
            ),
            ("KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL", "PLAIN"),
            ("KAFKA_CFG_SSL_KEYSTORE_LOCATION", "$FIXTURES/3des.pem"),
            ("KAFKA_CFG_SSL_TRUSTSTORE_LOCATION", "$FIXTURES/ca.pem"),
            ("KAFKA_CERTIFICATE_PASSWORD", "key-secret"),
            ("KAFKA_INTER_BROKER_USER", "broker"),
            ("KAFKA_INTER_BROKER_PASSWORD", "broker"),
            ("KAFKA_CLIENT_USERS", "alice,bob"),
            ("KAFKA_CLIENT_PASSWORDS", "alice,another"),
        ],
    );
    node.start();
    node.expect_users(
        "$A",
        "SASL_SSL",
        &[("alice", true), ("broker", true), ("bob", false)],
    );
    node.expect_mutual_tls("$B");
}

/// The shape of Strimzi's files.
#[test]
fn named_providers_work_in_every_property() {
    let mut node = Node::new(
        &format!(
            "config.providers=variables,files\n\
             config.providers.variables.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
             config.providers.variables.param.allowlist.pattern=.*\n\
             config.providers.files.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
             node.id=${{variables:ID}}\nlog.dirs=${{env:DATA}}/one\nlisteners=TLS-9093://$A\nadvertised.listeners=TLS-9093://${{variables:HOST}}\n\
             listener.security.protocol.map=TLS-9093:SSL\nsasl.enabled.mechanisms=\nnum.partitions=${{files:$DIR/values:partitions}}\n\
             listener.name.tls-9093.ssl.keystore.location=$FIXTURES/empty-password.p12\nlistener.name.tls-9093.ssl.keystore.password=\n\
             listener.name.tls-9093.ssl.truststore.location=$FIXTURES/trusted.jks\n\
             listener.name.tls-9093.ssl.truststore.password=${{variables:PASSWORD}}\n\
             listener.name.TLS-9093.ssl.client.auth=${{files:$DIR/values:auth}}\n{AUTHORIZER}\nsuper.users=${{files:$DIR/values:super}}"
        ),
        &[
            ("ID", "5"),
            ("DATA", "$DIR/data"),
            ("HOST", "$A"),
            ("PASSWORD", "trust-secret"),
        ],
    );
    node.write("values", "partitions=3\nauth=requird\nsuper=User:CN=v1");
    assert!(node.check().unwrap_err().contains("requird"));
    node.write(
        "values",
        "partitions=3\nauth=none\nauth=required\nsuper=User:CN=v1",
    );
    assert!(node.check().unwrap().ends_with("ok\n"));
    node.run("kafka-storage format -c $DIR/server.properties -t AAAAAAAAQACAAAAAAAAAAg")
        .unwrap();
    node.start();
    node.expect_mutual_tls("$A");
    node.write("admin", "security.protocol=SSL\nssl.truststore.location=$FIXTURES/ca.pem\nssl.keystore.location=$FIXTURES/v1.pem");
    node.run("kafka-topics --bootstrap-server $A --command-config $DIR/admin --create --topic t")
        .unwrap();
    assert!(node.directory.path().join("data/one/t-2").is_dir());
}

#[test]
fn check_finds_whatever_would_be_refused_or_left_open() {
    let tls = "listeners=SSL://$A\nssl.truststore.location=$FIXTURES/ca.pem\nssl.keystore.location=$FIXTURES";
    let sasl = "listeners=SASL_PLAINTEXT://$A\nsasl.enabled.mechanisms=";
    let tokens = format!("{sasl}OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url=file:///keys\n");
    let plain = "sasl.mechanism.inter.broker.protocol=PLAIN\nsasl.jaas.config=M required username=a password=a user_a=";
    let remedy = "openssl req -x509";
    for (properties, parts) in [
        (format!("{tls}/rsa1024.pem"), ["1024 bits", remedy]),
        (format!("{tls}/sha1.pem"), ["SHA-1", remedy]),
        (format!("{tls}/v1.pem"), ["only in the CN", remedy]),
        (
            format!("{tls}/broker.pem\nssl.enabled.protocols=TLSv1.1"),
            ["ssl.enabled.protocols", "TLSv1.2"],
        ),
        (
            format!("{tls}/broker.pem\nlistener.name.main.ssl.client.auth=required"),
            ["no listener is named main", "open to more"],
        ),
        (
            format!("{tls}/broker.pem\nssl.clientauth=required"),
            ["did you mean ssl.client.auth", "open to more"],
        ),
        (
            "authorizer.class=A".to_owned(),
            ["did you mean authorizer.class.name", "open to more"],
        ),
        (
            "ssl.client.authentication=required".to_owned(),
            ["did you mean ssl.client.auth", "open to more"],
        ),
        (
            format!("{tokens}sasl.jaas.config=M required oauth.valid.issuer.uri=\"i\";"),
            ["oauth.valid.issuer.uri", "more tokens"],
        ),
        (
            format!(
                "{tokens}listener.name.sasl_plaintext.plain.sasl.oauthbearer.expected.issuer=i"
            ),
            ["belongs to OAUTHBEARER", "open to more"],
        ),
        (
            format!("{sasl}GSSAPI"),
            ["GSSAPI", "Kerberos is not supported"],
        ),
        (
            format!("{sasl}OAUTHBEARER"),
            ["jwks.endpoint.url", "unsigned tokens"],
        ),
        (
            format!(
                "{sasl}PLAIN\nsasl.jaas.config=M required user_a=\"${{env:A\" user_b=\"hunter2\" user_c=\"${{env:C}}\";"
            ),
            ["sasl.jaas.config", "no end"],
        ),
        (
            format!("{sasl}PLAIN \\\nsasl.jaas.config=M required user_b=\"hunter2\";"),
            ["sasl.enabled.mechanisms", "is not one of"],
        ),
    ] {
        let error = Node::new(&properties, &[]).check().expect_err(&properties);
        assert!(
            parts.iter().all(|part| error.contains(part)) && !error.contains("hunter2"),
            "{properties}: {error}"
        );
    }
    for (properties, warning) in [
        (
            format!("{AUTHORIZER}\nlisteners=PLAINTEXT://$A,C://$C\ncontroller.listener.names=C"),
            "INSECURE",
        ),
        (
            format!("{tls}/broker.pem\nssl.enabled.protocols=TLSv1.2,TLSv1.1,TLSv1"),
            "left out: TLSv1.1, TLSv1",
        ),
        (format!("{sasl}PLAIN\n{plain}b;"), "would refuse"),
        (
            format!(
                "{}/broker.pem\nssl.client.auth=required\nsasl.enabled.mechanisms=PLAIN\n{plain}a;",
                tls.replace("=SSL", "=SASL_SSL")
            ),
            "unlike in Kafka",
        ),
        ("ssl.client.auth=required".to_owned(), "no listener has TLS"),
        (
            "super.users=User:admin".to_owned(),
            "without authorizer.class.name",
        ),
    ] {
        let node = Node::new(&properties, &[]);
        assert!(node.check().unwrap().contains(warning), "{properties}");
        assert!(
            node.run("check --strict $DIR/server.properties").is_err(),
            "{properties}"
        );
    }
}

#[test]
fn check_says_when_loopback_changes_need_no_password() {
    let sasl = "listeners=SASL_PLAINTEXT://$A\nsasl.enabled.mechanisms=PLAIN\n\
        sasl.mechanism.inter.broker.protocol=PLAIN\n\
        sasl.jaas.config=M required username=a password=a user_a=a;\n\
        strandline.http.listener=$B";
    for (more, expected) in [
        ("", true),
        (AUTHORIZER, false),
        ("strandline.http.security.protocol=SASL_PLAINTEXT", false),
    ] {
        let report = Node::new(&format!("{sasl}\n{more}"), &[]).check().unwrap();
        assert_eq!(report.contains("without a password"), expected, "{more}");
    }
}

#[test]
fn a_client_forges_no_log_line_and_an_export_keeps_its_group_names() {
    let mut node = Node::new("", &[]);
    node.start();
    // A Produce of version 3 with acks=0, whose failure is logged with the topic's name.
    let topic = b"x\nFORGED line\r";
    let head = b"\0\0\0\x03\0\0\0\x01\xff\xff\xff\xff\0\0\0\0\0\0\0\0\0\x01";
    let frame = [
        &head[..],
        &[0, topic.len() as u8],
        topic,
        b"\0\0\0\x01\0\0\0\0\0\0\0\0",
    ]
    .concat();
    let mut stream = TcpStream::connect(&node.addresses[0]).unwrap();
    stream
        .write_all(&[&(frame.len() as u32).to_be_bytes()[..], &frame].concat())
        .unwrap();
    node.await_line("FORGED");
    assert!(
        node.log().contains(r"x\nFORGED line\r") && !node.log().contains("\nFORGED"),
        "{}",
        node.log()
    );

    node.run("kafka-topics --bootstrap-server $A --create --topic t")
        .unwrap();
    let reset = "kafka-consumer-groups --bootstrap-server $A --reset-offsets --group a,b --group c\"\nd --export";
    let exported = node
        .run(&format!("{reset} --topic t --to-earliest --execute"))
        .unwrap();
    assert_eq!(exported, "\"a,b\",t,0,0\n\"c\"\"\nd\",t,0,0\n\n");
    node.write("offsets.csv", &exported);
    assert_eq!(
        node.run(&format!("{reset} --from-file $DIR/offsets.csv --execute"))
            .unwrap(),
        exported
    );
}

#[test]
fn a_server_leaves_no_core_file_unless_it_is_allowed_to() {
    let limit_of = |process: &str| {
        let limits = fs::read_to_string(format!("/proc/{process}/limits")).unwrap();
        let line = limits
            .lines()
            .find(|line| line.starts_with("Max core file size"))
            .unwrap();
        line.split_whitespace().nth(5).unwrap().to_owned()
    };
    for (properties, hard_limit) in [
        ("", "0".to_owned()),
        ("strandline.core.dump.enable=true", limit_of("self")),
    ] {
        let mut node = Node::new(properties, &[]);
        node.start();
        assert_eq!(
            limit_of(&node.process.as_ref().unwrap().id().to_string()),
            hard_limit
        );
    }
}

#[test]
fn acls_are_listed_and_removed_by_their_resource() {
    let mut node = Node::new(&format!("{AUTHORIZER}\nsuper.users=User:ANONYMOUS"), &[]);
    node.start();
    let acls = |arguments: &str| {
        node.run(&format!("kafka-acls --bootstrap-server $A {arguments}"))
            .unwrap()
    };
    acls("--add --allow-principal User:alice --operation Read --topic t --topic u");
    let count = |arguments| acls(arguments).matches("principal=User:alice").count();
    assert_eq!(
        [
            "--list",
            "--list --topic t",
            "--list --principal User:alice"
        ]
        .map(count),
        [2, 1, 2]
    );
    acls("--remove --force --topic t");
    assert_eq!(["--list", "--list --topic t"].map(count), [1, 0]);
}
