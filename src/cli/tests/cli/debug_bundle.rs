//! `strandline debug bundle`.

use std::io::Read;

use crate::node::{Node, eventually};

/// The names and the contents of the archive's files, as one text.
fn unpacked(node: &Node, name: &str) -> String {
    let file = std::fs::File::open(node.path(name)).unwrap();
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file));
    let mut text = String::new();
    for entry in archive.entries().unwrap() {
        let mut entry = entry.unwrap();
        text += entry.path().unwrap().to_str().unwrap();
        entry.read_to_string(&mut text).unwrap();
    }
    text
}

#[test]
fn a_bundle_has_the_state_of_a_node_and_no_secret() {
    let mut node = Node::new();
    node.launch();
    let own = format!("{}:9644", node.host);
    let http = format!("{own},{}:1", node.host);
    eventually("the node is ready", || {
        node.run(&["health", "--http", &own]).ok()
    });
    node.configure(
        "ssl.key.password=hunter2\n\
         listener.name.a.ssl.keystore.password=hunter2\n\
         listener.name.a.plain.sasl.jaas.config=PlainLoginModule required user_a=\"hunter2\";\n\
         listener.name.a.ssl.client.auth=required\n\
         strandline.remote.store.other.secret.access.key=hunter2\n\
         strandline.remote.store.endpoint=http://user:hunter2@store:9000\n\
         ssl.keystore.pasword=hunter2\n\
         hunter2\n\
         broker.rack=${env:RACK}\n\
         strandline.remote.store.region=a\\\nssl.truststore.password=hunter2\n",
    );
    node.set_variable("RACK", "hunter2");
    node.set_variable("KAFKA_STRANDLINE_AUTHORITY_SECRET", "hunter2");
    let bundle = ["debug", "bundle", "server.properties", "--http", &http];
    let output = node.run(&bundle).unwrap();
    let lacks = "The bundle is incomplete:\n  node-2: /readyz: no response\n";
    assert!(output.contains(lacks), "{output}");
    let text = unpacked(&node, "strandline-bundle.tar.gz");
    assert!(!text.contains("hunter2"), "{text}");
    for expected in [
        "listener.name.a.ssl.client.auth=required",
        "ssl.keystore.pasword=[hidden]",
        "broker.rack=${env:RACK}",
        "\"health\":\"healthy\"",
        "kafka_server_replicamanager_underreplicatedpartitions",
        "node-2: /readyz: no response",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert!(node.run(&bundle).unwrap_err().contains("File exists"));

    let whole = node.run(&["debug", "bundle", "server.properties", "--output", "whole"]);
    assert!(!whole.as_ref().unwrap().contains("incomplete"), "{whole:?}");

    node.configure("num.partitions=hunter2\n");
    let output = node
        .run(&[&bundle[..], &["--output", "second"]].concat())
        .unwrap();
    assert!(output.contains("has no properties"), "{output}");
    let text = unpacked(&node, "second");
    assert!(
        text.contains("healthy") && !text.contains("hunter2"),
        "{text}"
    );
}

#[test]
fn a_bundle_without_properties_and_without_a_node_is_an_error() {
    let node = Node::new();
    let http = format!("--http={}:9644", node.host);
    for (arguments, reason) in [
        (&["missing.properties"][..], "no node was asked"),
        (&["missing.properties", &http], "is invalid or unreadable"),
        (&[&http], "node-1: /readyz: no response"),
    ] {
        let error = node
            .run(&[&["debug", "bundle"], arguments].concat())
            .unwrap_err();
        assert!(
            error.contains("no bundle was written") && error.contains(reason),
            "{error}"
        );
        assert!(!node.path("strandline-bundle.tar.gz").exists());
    }
    let output = node.run(&["debug", "bundle", "server.properties"]).unwrap();
    let lacks = "The bundle is incomplete:\n  node-1: /readyz: no response\n";
    assert!(output.contains(lacks), "{output}");
    assert!(unpacked(&node, "strandline-bundle.tar.gz").contains(lacks));
}
