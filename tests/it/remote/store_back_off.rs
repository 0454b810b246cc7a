//! A store that throttles or rejects requests.

use std::time::{Duration, Instant};

use serde_json::Value;
use strandline_tests::Fault;

use crate::recovery::scrub::scrub;
use crate::recovery::{INTERVAL, ON_REQUEST, beside, filled, request, take_point, values_of};
use crate::server::restore::run;
use crate::*;

/// Eleven remote segments in `t`, and a restore point.
async fn broker_with_point(s3: &S3Server) -> (TestBroker, Vec<Bytes>) {
    let broker = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
    let values = filled(&broker, "t", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    take_point(&broker.http_address()).await;
    (broker, values)
}

/// The marker stays readable, as when S3 throttles one prefix.
#[tokio::test(flavor = "multi_thread")]
async fn throttling_beyond_the_deadline_is_no_fault_and_is_not_repaired() {
    let check = async |part: &str, line: &str| {
        let s3 = S3Server::start().await;
        let (mut broker, values) = broker_with_point(&s3).await;
        let throttled = || {
            let mut keys = s3.keys();
            keys.retain(|key| key.contains(part));
            (keys, s3.count("PUT", part))
        };
        let before = throttled();
        s3.inject("GET", part, u32::MAX, Fault::SlowDown);
        s3.inject("HEAD", part, u32::MAX, Fault::SlowDown);
        let began = Instant::now();
        let body = if line == "restore" {
            let other = beside(&broker, &[]);
            let settings = other.settings();
            let restoring = run(&settings, |options| {
                options.is_read_only = true;
                options.is_forced = true;
                options.allows_partial = true;
            });
            restoring.await.unwrap_err().to_string()
        } else {
            let address = broker.http_address();
            let (mut status, mut body) = request(&address, line, "").await;
            while let Some(cursor) = body["next"].as_str() {
                assert_eq!(body["faults"], serde_json::json!([]), "{line}, {part}");
                let next = format!("{line}?cursor={cursor}");
                (status, body) = request(&address, &next, "").await;
            }
            assert_eq!(status, 503, "{line}, {part}: {body}");
            body.to_string()
        };
        assert!(
            body.contains("the object store is busy"),
            "{line}, {part}: {body}"
        );
        assert!(began.elapsed() > Duration::from_secs(25), "{line}, {part}");
        assert_eq!(throttled(), before, "{line}, {part}");
        s3.heal();
        let metrics = broker.http_get("/metrics").await;
        assert!(
            metrics.contains("\nstrandline_remote_scrub_faults 0\n"),
            "{line}, {part}"
        );
        assert_eq!(scrub(&broker, "GET").await.faults.len(), 0);
        assert_eq!(values_of(&broker, "t").await, values);
        broker.stop().await;
    };
    let cases = [
        (".log", "POST /tier/scrub"),
        (".complete", "POST /tier/scrub"),
        (".side", "GET /tier/verify"),
        (".log", "restore"),
        ("/bundles/", "restore"),
    ];
    futures::future::join_all(cases.map(|(part, line)| check(part, line))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_does_not_take_a_throttled_source_for_a_lost_one() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[(INTERVAL, "-1")]).await;
    filled(&broker, "t", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    let keys = s3.keys();
    s3.remove(keys.iter().find(|key| key.ends_with(".log")).unwrap());
    s3.inject("GET", "quarantine/", u32::MAX, Fault::SlowDown);
    let detail = async || -> Value {
        let (_, report) = request(&broker.http_address(), "POST /tier/scrub?topic=t", "").await;
        assert_eq!(report["faults"][0]["kind"], "missing", "{report}");
        report["faults"][0]["detail"].clone()
    };
    let throttled = detail().await.to_string();
    assert!(
        throttled.contains("the object store is busy"),
        "{throttled}"
    );
    s3.heal();
    assert_eq!(detail().await, "no replica and no bundle has these records");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verification_reports_no_fault_for_the_errors_of_a_server() {
    let s3 = S3Server::start().await;
    let (mut broker, _) = broker_with_point(&s3).await;
    s3.inject(
        "HEAD",
        ".side",
        u32::MAX,
        Fault::Error(500, "InternalError"),
    );
    let (status, body) = request(&broker.http_address(), "GET /tier/verify", "").await;
    assert_eq!(status, 503, "{body}");
    assert!(body.to_string().contains("status code: 500"), "{body}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_outlasts_a_passing_failure_and_reports_a_lasting_one() {
    let check = async |fault: Fault| {
        let s3 = S3Server::start().await;
        let (mut broker, _) = broker_with_point(&s3).await;
        s3.inject("GET", ".log", u32::MAX, fault.clone());
        let healing = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            s3.heal();
        };
        let (report, ()) = tokio::join!(scrub(&broker, "GET"), healing);
        assert_eq!(report.faults.len(), 0, "{fault:?}: {report:?}");
        let first = s3.keys().into_iter().find(|key| key.ends_with(".log"));
        s3.inject("GET", &first.unwrap(), u32::MAX, fault.clone());
        let report = scrub(&broker, "GET").await;
        assert_eq!(report.faults.len(), 1, "{fault:?}: {report:?}");
        broker.stop().await;
    };
    futures::future::join_all([Fault::Forbidden, Fault::DropAfter].map(check)).await;
}
