//! Faults are planted in the bucket, and a scrub finds and repairs them.

use strandline_broker::restore::{FaultKind, ScrubReport};

use super::*;

pub async fn scrub(broker: &TestBroker, method: &str) -> ScrubReport {
    let mut report = ScrubReport::default();
    loop {
        let query = report
            .next
            .as_ref()
            .map_or_default(|cursor| format!("?cursor={cursor}"));
        let (status, body) = request(
            &broker.http_address(),
            &format!("{method} /tier/scrub{query}"),
            "",
        )
        .await;
        assert_eq!(status, 200, "{body}");
        report.add(serde_json::from_value(body).unwrap());
        if report.next.is_none() {
            return report;
        }
    }
}

fn sorted(broker: &TestBroker, kind: &str) -> Vec<PathBuf> {
    let mut all = objects(broker, kind);
    all.sort();
    all
}

const KINDS: [FaultKind; 5] = [
    FaultKind::Missing,
    FaultKind::Truncated,
    FaultKind::Corrupt,
    FaultKind::Swapped,
    FaultKind::Swapped,
];

/// Gives the first five objects the faults of [`KINDS`].
fn plant(paths: &[PathBuf]) {
    let mut bytes: Vec<_> = paths.iter().map(|path| fs::read(path).unwrap()).collect();
    bytes[1].truncate(100);
    bytes[2][200] ^= 1;
    bytes.swap(3, 4);
    paths
        .iter()
        .zip(bytes)
        .for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    fs::remove_file(&paths[0]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_and_their_page_are_repaired_from_a_replica() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    let values = filled(&broker, "t", &TINY_SEGMENTS[..2], 2000).await;
    wait_for_offset(&broker, "t", LATEST_TIERED, 1989).await;
    let page = eventually("a page is written", || async {
        (scrub(&broker, "GET").await.objects == 2 * 199 + 1)
            .then(|| sorted(&broker, "page").remove(0))
    })
    .await;
    plant(&sorted(&broker, "log")[..5]);
    plant(&sorted(&broker, "side")[20..25]);
    let found = scrub(&broker, "GET").await;
    assert_eq!(
        found
            .faults
            .iter()
            .map(|fault| fault.kind)
            .collect::<Vec<_>>(),
        [KINDS, KINDS].concat()
    );
    broker.stop().await;
    fs::remove_file(page).unwrap();
    serve(&mut broker, "t").await;
    let repaired = scrub(&broker, "POST").await;
    assert_eq!(
        (repaired.faults.len(), repaired.unrepaired()),
        (11, 0),
        "{repaired:#?}"
    );
    assert!(scrub(&broker, "GET").await.faults.is_empty());
    set(&broker, TOPIC_RESOURCE, "t", &TINY_SEGMENTS).await;
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 1990).await;
    assert!(values_of(&broker, "t").await == values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_copy_the_lost_offsets_are_named_and_the_background_scrub_counts_them() {
    let mut broker =
        TestBroker::start_tiered(&[("strandline.remote.scrub.bytes.per.second", "1000000000")])
            .await;
    let values = filled(&broker, "t", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    plant(&sorted(&broker, "log")[..5]);
    set(
        &broker,
        BROKER_RESOURCE,
        "",
        &[("strandline.remote.scrub.interval.ms", "1")],
    )
    .await;
    eventually("the metric has the faults", || async {
        broker
            .http_get("/metrics")
            .await
            .find("\nstrandline_remote_scrub_faults 5")
    })
    .await;
    let lost = scrub(&broker, "POST")
        .await
        .faults
        .into_iter()
        .filter(|fault| fault.repaired_from.is_none())
        .flat_map(|fault| fault.offsets);
    assert_eq!(
        lost.map(|range| (range.first_offset, range.last_offset))
            .collect::<Vec<_>>(),
        [(0, 89), (90, 179), (180, 269)]
    );
    assert!(
        read_all(&mut broker.client().await, "t", 270).await == values[270..],
        "swapped objects repair each other"
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bundles_and_segments_repair_each_other() {
    expected_errors::allow_corrupt_log();
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    take_point(&broker.http_address()).await;
    let values = filled(&broker, "t", &TIERED[1..2], 1000).await;
    take_point(&broker.http_address()).await;
    set(&broker, TOPIC_RESOURCE, "t", &TIERED).await;
    offloaded(&mut broker.client().await, "t").await;
    for (path, source) in [
        (sorted(&broker, "log").remove(4), "bundles"),
        (listed(&broker, "bundles").remove(0), "remote segments"),
    ] {
        fs::write(path, "garbage").unwrap();
        let report = scrub(&broker, "POST").await;
        assert!(
            matches!(&report.faults[..], [fault] if fault.repaired_from.as_ref().is_some_and(|from| from.contains(source))),
            "{report:?}"
        );
    }
    fs::write(listed(&broker, "restore-points").pop().unwrap(), "garbage").unwrap();
    let report = scrub(&broker, "POST").await;
    assert!(
        matches!(&report.faults[..], [fault] if fault.dropped && fault.repaired_from.is_none()),
        "{report:?}"
    );
    assert!(scrub(&broker, "GET").await.faults.is_empty());
    lose(&mut broker).await;
    run(&broker.settings(), |_| {}).await.unwrap();
    broker.resume().await;
    assert!(values_of(&broker, "t").await == values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rebuilt_side_objects_hide_transactions_that_were_aborted_in_later_segments() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    filled(&broker, "t", &TINY_SEGMENTS, 0).await;
    let writer = producer(&broker.address(), "p", None).await;
    for text in ["commit", "abort", "commit", "abort"] {
        writer.begin_transaction().unwrap();
        for _ in 0..3 {
            writer
                .send("t", Some(0), &record(&text.repeat(300)), 0)
                .await
                .unwrap();
            writer.flush().await;
        }
        if text == "commit" {
            writer.commit_transaction().await.unwrap();
        } else {
            writer.abort_transaction().await.unwrap();
        }
    }
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 14).await;
    objects(&broker, "side")
        .iter()
        .for_each(|path| fs::remove_file(path).unwrap());
    let report = scrub(&broker, "POST").await;
    assert_eq!(
        (report.faults.len(), report.unrepaired()),
        (11, 0),
        "{report:#?}"
    );
    assert!(scrub(&broker, "GET").await.faults.is_empty());
    assert!(committed_values(&broker.address(), "t", 0).await == vec!["commit".repeat(300); 6]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_is_rebuilt_from_side_objects_in_two_stores() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    let mut values = filled(&broker, "t", &TINY_SEGMENTS, 500).await;
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 490).await;
    broker.stop().await;
    let (first, archive) = (broker.path().join("remote"), broker.path().join("archive"));
    broker.set_property(
        "strandline.remote.store.archive.url",
        &format!("file://{}", archive.display()),
    );
    broker.set_property("strandline.remote.copy.store", "archive");
    values.extend(produce(&mut serve(&mut broker, "t").await, "t", 1500, 200).await);
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 1990).await;
    eventually("a page is written", || async {
        (scrub(&broker, "GET").await.objects == 2 * 199 + 1).then_some(())
    })
    .await;
    broker.stop().await;
    let partition = archive.join(
        objects(&broker, "log")[0]
            .parent()
            .unwrap()
            .strip_prefix(first)
            .unwrap(),
    );
    for path in fs::read_dir(partition)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        let (name, kind) = (
            path.file_name().unwrap().to_str().unwrap(),
            path.extension().unwrap(),
        );
        if kind == "page" || kind == "side" && name[..20].parse() == Ok(600) {
            fs::remove_file(&path).unwrap();
        }
    }
    serve(&mut broker, "t").await;
    let repaired = scrub(&broker, "POST").await;
    assert_eq!(
        (repaired.faults.len(), repaired.unrepaired()),
        (2, 0),
        "{repaired:#?}"
    );
    assert!(values_of(&broker, "t").await == values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_length_in_a_head_response_is_no_fault() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[]).await;
    filled(&broker, "t", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    s3.inject(
        "HEAD",
        ".log",
        u32::MAX,
        strandline_tests::Fault::DropBefore,
    );
    s3.inject("GET", ".log", 1, strandline_tests::Fault::DropBefore);
    let report = scrub(&broker, "GET").await;
    assert_eq!(
        (report.objects, report.faults.len()),
        (22, 0),
        "{report:#?}"
    );
    broker.stop().await;
}
