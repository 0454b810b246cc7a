//! The harness fails a test whose broker logs an unexpected ERROR.

use strandline_tests::allow_error;

use crate::*;

/// Logs from a thread that has no runtime, as a shard does.
fn log_in_a_thread(text: &'static str) {
    let thread = std::thread::spawn(move || tracing::error!(target: "strandline", "{text}"));
    thread.join().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "the replica is offline until the next start")]
async fn an_error_of_the_broker_fails_the_test() {
    let mut broker = TestBroker::start(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    produce(&mut client, "t", 10, 20).await;
    broker.stop().await;
    let segment = broker.path().join("log/t-0/00000000000000000000.log");
    std::fs::remove_file(&segment).unwrap();
    std::fs::create_dir(segment).unwrap();
    broker.resume().await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "the second error")]
async fn an_allowed_error_hides_no_other() {
    let _broker = TestBroker::prepare(&[]);
    allow_error("the first error");
    log_in_a_thread("the first error");
    log_in_a_thread("the second error");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has a timer slack")]
fn an_error_fails_only_the_test_that_has_caused_it() {
    let bystander = TestBroker::prepare(&[]);
    let offender = std::thread::spawn(|| {
        let _broker = TestBroker::prepare(&[]);
        log_in_a_thread("an error of another test");
    });
    assert!(offender.join().is_err());
    drop(bystander);
}
