//! Secrets in settings that are no passwords: URLs, and values with a stray backslash.

use std::io::Read;

use strandline_tests::{Fault, S3Server};

use crate::node::{Node, eventually};

const MARK: &str = "Planted5b1f";

pub fn tiered(endpoint: &str) -> String {
    format!(
        "remote.log.storage.system.enable=true\nstrandline.remote.store.url=s3://bucket/prefix\n\
         strandline.remote.store.endpoint={endpoint}\nstrandline.remote.store.create.bucket=true\n\
         strandline.remote.store.access.key.id=id\nstrandline.remote.store.secret.access.key={MARK}\n"
    )
}

/// The output of `check` and of `debug bundle`, and the bundle.
fn reports(node: &Node) -> String {
    node.check().unwrap_or_else(|error| error) + &bundle(node)
}

fn bundle(node: &Node) -> String {
    let mut text = String::new();
    match node.run(&["debug", "bundle", "server.properties", "--output", "bundle"]) {
        Ok(output) => text += &output,
        Err(error) => {
            assert!(error.contains("no bundle was written"), "{error}");
            return text + &error;
        }
    }
    let bundle = std::fs::File::open(node.path("bundle")).unwrap();
    flate2::read::GzDecoder::new(bundle)
        .read_to_string(&mut text)
        .unwrap();
    std::fs::remove_file(node.path("bundle")).unwrap();
    text
}

#[test]
fn no_mistake_in_a_file_shows_a_secret() {
    let node = Node::new();
    let table = include_str!("../../../metadata/data/broker-configs.tsv");
    let sensitive = table
        .lines()
        .filter(|row| row.ends_with("\ttrue"))
        .filter_map(|row| row.split('\t').next());
    let misspelt = [
        "ssl.keystore.pasword",
        "SSL_KEY_PASSWORD",
        "sasl.jaas.conf",
        "ssl.keystore.pssword",
        "ssl.keystore.kye",
        "strandline.authority.sceret",
        "strandline.console.schema.registry.basic.auth.userinfo",
    ];
    let mut files: Vec<_> = sensitive
        .chain(misspelt)
        .flat_map(|key| {
            ["broker.rack=a", "listeners=A://:1", "ssl.key.password=a"]
                .map(|before| format!("{before}\\\n{key}={MARK}"))
        })
        .collect();
    assert!(files.len() > 30);
    files.extend([": ", " "].map(|mark| format!("broker.rack=a\\\nssl.key.pasword{mark}{MARK}")));
    files.push(format!("ssl.keystore.key=-----BEGIN\n{MARK}"));
    // No URL is valid, so nothing is contacted.
    for url in ["http://k:", "http://k:s/", "ftp://k:", "k:", "s3://k:"]
        .map(|start| format!("{start}{MARK}@127.0.0.1:1 x"))
    {
        files.push(tiered(&url));
        files.push(format!(
            "{}strandline.remote.store.url={url}",
            tiered("http://127.0.0.1:1")
        ));
        files.push(format!("listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT\nsasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url={url}"));
    }
    for file in files {
        node.configure(&file);
        let text = reports(&node);
        assert!(!text.contains(MARK), "{file}: {text}");
    }
}

#[test]
fn a_joined_assignment_is_hidden_whatever_its_key() {
    let node = Node::new();
    for before in ["broker.rack=a", "listeners=A://:1,", "num.io.threads=1"] {
        for line in [
            "ssl.key.qwertz=",
            "ssl.key.pasword:",
            "kennwort = a,",
            "#x.y ",
            "sasl.login=Module \\\n ",
        ] {
            node.configure(&format!("{before}\\\n{line}{MARK}"));
            let text = reports(&node).to_lowercase();
            assert!(!text.contains(&MARK.to_lowercase()), "{line}: {text}");
        }
    }
}

const JOINED: [&str; 5] = [
    "ssl.key.qwertz=",
    "ssl.key.qwertz: ",
    "kennwort = a,",
    "#x.y ",
    "sasl.login=Module \\\n ",
];

#[test]
fn a_failed_start_and_a_tool_show_no_joined_property() {
    let mut node = Node::new();
    for before in [
        "num.io.threads=1",
        "listeners=A://:1,",
        "process.roles=",
        "log.dirs=logs",
    ] {
        for line in JOINED {
            node.configure(&format!("{before}\\\n{line}{MARK}"));
            node.launch();
            let mut text = node.exit().unwrap_err();
            let info = node.run(&["kafka-storage", "info", "--config", "server.properties"]);
            text += &info.unwrap_or_else(|error| error);
            assert!(text.contains("backslash"), "{before} {line}: {text}");
            let text = text.to_lowercase();
            assert!(!text.contains(&MARK.to_lowercase()), "{line}: {text}");
        }
    }
}

#[test]
fn a_running_broker_shows_no_joined_property() {
    let mut node = Node::new();
    let values = [
        "broker.rack=a",
        "super.users=User:a;",
        "sasl.kerberos.service.name=",
        "ssl.keystore.location=/a/",
        "no.such.setting=a",
    ];
    let lines = values.iter().zip(JOINED);
    let lines = lines.map(|(before, line)| format!("{before}\\\n{line}{MARK}"));
    node.configure(&lines.collect::<Vec<_>>().join("\n"));
    node.start();
    let server = format!("--bootstrap-server={}:9092", node.host);
    let describe = [
        "kafka-configs",
        &server,
        "--describe",
        "--all",
        "--broker",
        "1",
    ];
    let mut text = node.run(&describe).unwrap();
    assert!(
        text.contains("broker.rack=assl.key.qwertz=[hidden]"),
        "{text}"
    );
    let status = node.run(&["cluster", "status", &format!("--http={}:9644", node.host)]);
    text += &status.unwrap_or_else(|error| error);
    text += &node.log();
    assert!(text.contains("broker.rack: a final backslash"), "{text}");
    assert!(!text.contains(MARK), "{text}");
}

#[test]
fn a_list_on_several_lines_keeps_its_effect() {
    let node = Node::new();
    let host = &node.host;
    let listeners = |name| format!("listeners=PLAINTEXT://{host}:9092,\\\n  {name}://{host}:9093");
    node.configure(&listeners("CONTROLLER"));
    node.check().unwrap();
    node.configure(&listeners("PLAINTEXT"));
    let error = node.check().unwrap_err();
    assert!(error.contains("PLAINTEXT"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_login_of_an_endpoint_is_in_no_error_of_the_store() {
    for is_variable in [false, true] {
        let store = S3Server::start().await;
        let endpoint = store.endpoint().replace("//", &format!("//key:{MARK}@"));
        let mut node = Node::new();
        if is_variable {
            node.set_variable("AWS_ENDPOINT_URL", &endpoint);
        }
        node.configure(
            &(tiered(if is_variable { "" } else { &endpoint })
                + "strandline.remote.restore.point.interval.ms=1000"),
        );
        node.start();
        let http = format!("--http={}:9644", node.host);
        // A slow check of the store ends after the start.
        eventually("the broker uses the prefix", || {
            let listed = node.run(&["tier", "orphans", &http]).ok();
            listed.filter(|text| !text.contains("was not listed"))
        });
        for method in ["GET", "PUT"] {
            store.inject(method, "", u32::MAX, Fault::Forbidden);
        }
        let mut text = eventually("the store fails", || {
            node.run(&["tier", "orphans", &http]).err()
        });
        text += &node
            .run(&[
                "kafka-configs",
                "--bootstrap-server",
                &format!("{}:9092", node.host),
                "--describe",
                "--all",
                "--broker",
                "1",
            ])
            .unwrap();
        text += &reports(&node);
        text += &node.log();
        // The bundle is that of the file's node.
        assert!(
            text.contains(&format!("{}:9644/metrics: status 200", node.host)),
            "{text}"
        );
        assert!(!text.contains(MARK), "{text}");
    }
}
