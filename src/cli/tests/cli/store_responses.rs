//! No response of a store ends the process with a panic, and a working store adds no log line.

use strandline_tests::{Fault, S3Server};

use crate::node::Node;
use crate::secrets::tiered;

#[tokio::test(flavor = "multi_thread")]
async fn unknown_keys_and_endless_tokens_are_errors() {
    let token = "x".repeat(70_000);
    let unknown_key = "<DeleteResult><Error><Key>other</Key><Code>c</Code><Message>m</Message>\
                       </Error></DeleteResult>";
    let endless_token = format!(
        "<ListBucketResult><NextContinuationToken>{token}</NextContinuationToken>\
         </ListBucketResult>"
    );
    for (method, part, body) in [
        ("DELETE", "delete", unknown_key.to_owned()),
        ("GET", "list-type", endless_token),
    ] {
        let store = S3Server::start().await;
        let node = Node::new();
        node.configure(&tiered(&store.endpoint()));
        store.inject(method, part, u32::MAX, Fault::Body(200, body));
        let output = node.check().unwrap_or_else(|error| error);
        assert!(
            store.requests().iter().any(|(_, url)| url.contains(part))
                && !output.contains("panicked"),
            "{part}: {output}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_of_a_working_store_prints_no_log_line() {
    let store = S3Server::start().await;
    let node = Node::new();
    node.configure(&tiered(&store.endpoint()));
    let output = node.check().unwrap();
    assert!(output.contains("supports put"), "{output}");
    assert!(!output.contains(" INFO "), "{output}");
}
