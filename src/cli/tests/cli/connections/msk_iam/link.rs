//! A cluster link whose source is the mock of MSK.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use super::{IAM, KEYS, MockMsk, SESSION_MS};
use crate::node::{Node, eventually};

/// A broker with the settings of the link `old`, and these variables beside the region.
fn start_target(msk: &MockMsk, variables: &[(&str, &str)]) -> Node {
    let client = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\n{IAM};",
        msk.address
    );
    let mut target = Node::new();
    target.configure(&format!("\n{client}").replace('\n', "\nstrandline.link.old."));
    target.set_variable("AWS_REGION", "us-east-2");
    for (name, value) in variables {
        target.set_variable(name, value);
    }
    target.start();
    target
}

/// Appends these numbers at the source, and waits until the mirror ends with the last one.
fn copy(msk: &MockMsk, target: &Node, numbers: RangeInclusive<u32>) {
    let (first, last) = numbers.into_inner();
    msk.shell.ok(&format!(
        "{}; {KEYS}; seq {first} {last} | strandline kafka-console-producer --topic t",
        msk.client(IAM)
    ));
    let offsets = format!(
        "strandline kafka-get-offsets --bootstrap-server {}:9092 --topic t",
        target.host
    );
    eventually("the mirror has all records", || {
        (msk.shell.run(&offsets).stdout == format!("t:0:{last}\n")).then_some(())
    });
}

#[test]
fn a_link_copies_records_with_the_credentials_of_its_broker_and_outlasts_its_sessions() {
    let msk = MockMsk::start();
    let keys = [
        ("AWS_ACCESS_KEY_ID", "OFBROKER"),
        ("AWS_SECRET_ACCESS_KEY", "s"),
    ];
    let target = start_target(&msk, &keys);
    let host = &target.host;
    msk.shell.ok(&format!(
        "strandline link create old --topics t --http {host}:9644"
    ));
    let mut last = 10;
    copy(&msk, &target, 1..=last);
    let mut urls = msk.take_urls();
    // The last records are written after the end of every session that has copied the first ones.
    let expiry = Instant::now() + Duration::from_millis(SESSION_MS);
    let mut has_expired = false;
    while !has_expired {
        has_expired = Instant::now() > expiry;
        copy(&msk, &target, last + 1..=last + 10);
        last += 10;
    }
    let copied = msk.shell.ok(&format!(
        "strandline kafka-console-consumer --bootstrap-server {host}:9092 --topic t --partition 0 --offset 0 --max-messages {last} --timeout-ms 30000"
    ));
    assert_eq!(copied.stdout, msk.shell.ok(&format!("seq {last}")).stdout);
    let verified = msk
        .shell
        .ok(&format!("strandline link verify old --http {host}:9644"));
    let equal = format!("t: {last} equal record(s); 0 offset(s)");
    assert!(verified.stdout.contains(&equal), "{verified:?}");

    urls.extend(msk.take_urls());
    urls.retain(|url| !url.contains("X-Amz-Credential=OFVARIABLE%2F"));
    assert!(urls.len() >= 2, "{urls:?}");
    for url in urls {
        let is_of_broker = url.starts_with("https://kafka.us-east-2.amazonaws.com/?Action=")
            && url.contains("X-Amz-Credential=OFBROKER%2F");
        assert!(is_of_broker, "{url}");
    }
}

#[test]
fn a_broker_without_credentials_creates_no_link_and_names_the_cause() {
    let msk = MockMsk::start();
    let target = start_target(&msk, &[]);
    let http = format!("--http {}:9644", target.host);
    let create = format!("strandline link create old --topics t {http}");
    msk.shell.fails(&create, "no AWS credentials");
    let status = msk.shell.ok(&format!("strandline link status {http}"));
    assert_eq!(status.stdout, "The cluster has no link.\n");
    assert_eq!(msk.take_urls(), [""; 0]);
}
