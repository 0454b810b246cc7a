//! An outage of the store, as the disk and the status see it. A reserve above the size of the disk
//! makes a broker reject writes.

use std::time::Duration;

use bytes::Bytes;
use strandline_broker::operations::{ClusterHealth, ClusterReport, OutageTolerance};
use strandline_tests::{Fault, PATIENCE, S3Server, TestBroker, TestCluster, eventually, within};
use strandline_wire::special_timestamp::LATEST_TIERED;

use crate::expected_errors::{allow_failing_store, allow_full_directory, allow_lost_prefix};
use crate::{TIERED, fetch_until_result, offloaded, produce, read_all, run_tool, topic_id};

const DURING_OUTAGE: (&str, &str) = ("strandline.log.dir.eviction.during.outage", "true");
/// A busy machine must not fence a broker, because the tests' clients keep their leader.
const STEADY_LEADERS: [(&str, &str); 2] = [
    ("strandline.broker.silence.timeout.ms", "0"),
    ("broker.session.timeout.ms", "120000"),
];
const FULL: &str = "9000000000000000";
const TOLERANCE: &str = "strandline_log_dir_outage_tolerance_seconds";
const UNCONFIRMED: &str = "strandline_log_evicted_unconfirmed_bytes_total";
const MARKER: &str = "strandline-store.json";

/// Three brokers. Each has the offsets of `t` from 0 on, and those below 990 are uploaded.
struct Site {
    s3: S3Server,
    cluster: TestCluster,
    written: Vec<Bytes>,
}

impl Site {
    async fn start(properties: &[(&str, &str)]) -> Self {
        allow_full_directory();
        allow_failing_store();
        let s3 = S3Server::start().await;
        let endpoint = s3.endpoint();
        let properties = [&STEADY_LEADERS, properties].concat();
        let cluster =
            TestCluster::start(3, &TestBroker::s3_properties(&endpoint, &properties)).await;
        let leader = cluster.create_in_sync("t", &TIERED[..2]).await;
        let written = produce(&mut cluster.client(leader).await, "t", 1000, 200).await;
        eventually("the uploads are committed", || async {
            let mut client = cluster.client(leader).await;
            let uploaded = client.list_offset("t", 0, LATEST_TIERED).await.ok()?;
            (uploaded == 989).then_some(())
        })
        .await;
        Self {
            s3,
            cluster,
            written,
        }
    }

    async fn alter(&self, arguments: &str) -> bool {
        let address = self.cluster.address(1);
        run_tool(&address, "kafka-configs", &format!("--alter {arguments}")).await
    }

    async fn set_reserve(&self, bytes: &str) {
        for id in 1..=3 {
            let change =
                format!("--broker {id} --add-config strandline.log.dir.reserved.bytes={bytes}");
            assert!(
                run_tool(
                    &self.cluster.address(id),
                    "kafka-configs",
                    &format!("--alter {change}")
                )
                .await
            );
        }
    }

    fn fail(&self, fault: Fault) {
        self.s3.inject("*", "", u32::MAX, fault);
    }

    /// The base offset and the size of each local segment of `t`.
    fn segments(&self, id: i32) -> Vec<(i64, u64)> {
        let files = std::fs::read_dir(self.cluster.path(id).join("log/t-0")).unwrap();
        let segments = files.flatten().filter_map(|file| {
            let name = file.file_name().into_string().ok()?;
            let base_offset = name.strip_suffix(".log")?.parse().ok()?;
            Some((base_offset, file.metadata().ok()?.len()))
        });
        let mut segments: Vec<_> = segments.collect();
        segments.sort_unstable();
        segments
    }

    fn first_offsets(&self) -> [i64; 3] {
        [1, 2, 3].map(|id| self.segments(id)[0].0)
    }

    async fn metric(&self, id: i32, name: &str) -> f64 {
        let page = self.cluster.http_get(id, "/metrics").await;
        let line = page.lines().find(|line| line.starts_with(name)).unwrap();
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }

    async fn report(&self) -> ClusterReport {
        serde_json::from_str(&self.cluster.http_get(1, "/cluster/status").await).unwrap()
    }

    async fn report_with(
        &self,
        what: &str,
        holds: impl Fn(&ClusterReport) -> bool,
    ) -> ClusterReport {
        let mut last = None;
        let found = within(PATIENCE, what, async || {
            last = Some(self.report().await);
            last.clone().filter(&holds)
        })
        .await;
        found.unwrap_or_else(|error| panic!("{error}: {last:#?}"))
    }

    async fn until_healthy(&self) -> ClusterReport {
        let is_healthy = |report: &ClusterReport| report.status.health == ClusterHealth::Healthy;
        self.report_with("a healthy cluster", is_healthy).await
    }

    async fn disks_with(
        &self,
        what: &str,
        holds: impl Fn(&OutageTolerance) -> bool,
    ) -> Vec<OutageTolerance> {
        let report = self.report_with(what, |report| {
            let disks = &report.stores.as_ref().unwrap().disks;
            disks.len() == 3 && disks.iter().all(&holds)
        });
        report.await.stores.unwrap().disks
    }

    /// Waits until every broker gives this reason in `tier status`, and checks that all segments are there.
    async fn expect_no_eviction(&self, reason: &str) {
        let mut page = String::new();
        let found = within(PATIENCE, reason, async || {
            page = self.cluster.http_get(1, "/cluster/tier").await;
            let status: serde_json::Value = serde_json::from_str(&page).unwrap();
            let lines = status["evictions"].as_array().unwrap().iter();
            let lines = lines.filter(|line| line.as_str().unwrap().contains(reason));
            assert_eq!(self.first_offsets(), [0; 3], "{page}");
            (lines.count() == 3).then_some(())
        })
        .await;
        found.unwrap_or_else(|error| panic!("{error}: {page}"));
    }

    /// A consumer of the new topic `gone` meets a missing object.
    async fn miss_an_object(&self) {
        let leader = self.cluster.create_in_sync("gone", &TIERED).await;
        let mut client = self.cluster.client(leader).await;
        produce(&mut client, "gone", 1000, 200).await;
        offloaded(&mut client, "gone").await;
        let id = topic_id(&mut self.cluster.connection(leader).await, "gone").await;
        let folder = format!("/{}/", strandline_types::TopicId(id));
        let keys = self.s3.keys();
        let first = keys
            .iter()
            .find(|key| key.contains(&folder) && key.ends_with(".log"));
        self.s3
            .remove(first.unwrap_or_else(|| panic!("{folder}: {keys:?}")));
        let fetched = fetch_until_result(&mut client, "gone", 0, 1000).await;
        assert!(fetched.is_err(), "{fetched:?}");
    }

    /// Frees the disks, compares the records of `t`, and stops the brokers.
    async fn finish(mut self) {
        self.set_reserve("0").await;
        let end = self.written.len();
        let read = eventually("all records are read", || async {
            let leader = self.cluster.wait_until_in_sync("t").await;
            let mut client = self.cluster.client(leader).await;
            let mut values = Vec::new();
            while values.len() < end {
                let offset = values.len() as i64;
                let fetching = client.fetch("t", 0, offset, 100_000, Duration::from_millis(500));
                for record in fetching.await.ok()? {
                    assert_eq!(record.offset, values.len() as i64);
                    values.push(record.value.unwrap());
                }
            }
            Some(values)
        })
        .await;
        assert!(read == self.written, "the records differ");
        self.s3.heal();
        self.cluster.stop_all().await;
    }
}

async fn evict_during(fault: Fault) {
    let mut site = Site::start(&[DURING_OUTAGE]).await;
    site.fail(fault);
    let leader = site.cluster.wait_until_in_sync("t").await;
    let more = produce(&mut site.cluster.client(leader).await, "t", 500, 199).await;
    site.written.extend(more);
    assert_eq!(site.first_offsets(), [0; 3], "the disks have space");

    site.set_reserve(FULL).await;
    eventually(
        "every replica has evicted the uploaded segments",
        || async { (site.first_offsets() == [990; 3]).then_some(()) },
    )
    .await;
    for id in 1..=3 {
        eventually("the eviction is counted", || async {
            (site.metric(id, UNCONFIRMED).await > 198_000.0).then_some(())
        })
        .await;
    }
    let disable = "remote.storage.enable=false,remote.log.delete.on.disable=true";
    let is_disabled = site
        .alter(&format!("--topic t --add-config {disable}"))
        .await;
    assert!(!is_disabled, "the controller knows of the eviction");
    assert_eq!(site.first_offsets(), [990; 3], "the rest has no copy");
    site.s3.heal();
    site.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_leaders_and_followers_evict_what_a_failing_store_has_and_lose_nothing() {
    evict_during(Fault::SlowDown).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_leaders_and_followers_evict_what_a_hung_store_has_and_lose_nothing() {
    evict_during(Fault::Hang).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_evicts_nothing_until_the_setting_allows_it() {
    let site = Site::start(&[]).await;
    site.fail(Fault::SlowDown);
    site.set_reserve(FULL).await;
    site.expect_no_eviction("t-0 keeps its segments").await;
    let change = format!(
        "--entity-type brokers --entity-default --add-config {}=true",
        DURING_OUTAGE.0
    );
    assert!(site.alter(&change).await);
    eventually("the segments are evicted", || async {
        (site.first_offsets() == [990; 3]).then_some(())
    })
    .await;
    site.s3.heal();
    site.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_fails_only_writes_still_confirms_each_eviction() {
    let site = Site::start(&[DURING_OUTAGE]).await;
    let leader = site.cluster.create_in_sync("late", &TIERED[..2]).await;
    site.s3.inject("PUT", "segments", u32::MAX, Fault::SlowDown);
    produce(&mut site.cluster.client(leader).await, "late", 200, 200).await;
    let report = site.report_with("the writes fail", |report| {
        let mut problems = report.status.problems.iter();
        problems.any(|problem| problem.starts_with("writes to the store s3://cold/prefix"))
    });
    assert_eq!(report.await.status.health, ClusterHealth::Degraded);
    site.set_reserve(FULL).await;
    eventually("the segments are evicted", || async {
        (site.first_offsets() == [990; 3]).then_some(())
    })
    .await;
    for id in 1..=3 {
        assert!(site.metric(id, UNCONFIRMED).await < 1.0);
    }
    site.s3.heal();
    site.finish().await;
}

/// Only one broker has met the missing object, in another topic, and the store has worked since.
#[tokio::test(flavor = "multi_thread")]
async fn a_missing_object_prevents_eviction_on_every_broker() {
    let site = Site::start(&[DURING_OUTAGE]).await;
    site.miss_an_object().await;
    let missing = "the store has reported a missing or faulty object";
    let disks = site.disks_with(missing, |disk| disk.obstacle.as_deref() == Some(missing));
    assert!(
        disks
            .await
            .iter()
            .all(|disk| disk.evictable_bytes == Some(0))
    );

    site.fail(Fault::SlowDown);
    site.set_reserve(FULL).await;
    site.expect_no_eviction(&format!("nothing is evicted, because {missing}"))
        .await;
    site.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_prevents_eviction_also_when_an_outage_follows() {
    let site = Site::start(&[DURING_OUTAGE]).await;
    site.s3
        .inject("GET", "segments", u32::MAX, Fault::Forbidden);
    let denied = "the store has denied a request";
    site.disks_with(denied, |disk| disk.obstacle.as_deref() == Some(denied))
        .await;
    // A change of the retention makes a broker read the marker, which the store allows.
    let reads = site.s3.count("GET", MARKER);
    assert!(
        site.alter("--topic t --add-config retention.ms=999999999999")
            .await
    );
    eventually("the marker is read", || async {
        (site.s3.count("GET", MARKER) > reads).then_some(())
    })
    .await;
    site.fail(Fault::SlowDown);
    site.set_reserve(FULL).await;
    site.expect_no_eviction(&format!("nothing is evicted, because {denied}"))
        .await;
    site.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn archived_objects_are_not_confirmed_for_an_eviction() {
    let site = Site::start(&[]).await;
    let archived = Fault::Error(403, "InvalidObjectState");
    site.s3.inject("GET", ".log", u32::MAX, archived);
    site.set_reserve(FULL).await;
    site.expect_no_eviction("InvalidObjectState").await;
    site.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_owner_prevents_eviction() {
    allow_lost_prefix();
    let site = Site::start(&[DURING_OUTAGE]).await;
    let url = ("strandline.remote.store.url", "s3://cold/rival");
    let mut rival = TestBroker::start_on_s3(&site.s3.endpoint(), &[url]).await;
    rival.stop().await;
    site.s3.remove(&format!("cold/prefix/{MARKER}"));
    site.s3.rename(
        &format!("cold/rival/{MARKER}"),
        &format!("cold/prefix/{MARKER}"),
    );
    // A change of the retention makes a broker check the prefix.
    assert!(
        site.alter("--topic t --add-config retention.ms=999999999999")
            .await
    );
    let other = "the bucket prefix has another owner";
    site.disks_with(other, |disk| disk.obstacle.as_deref() == Some(other))
        .await;
    site.report_with("no broker uses the prefix", |report| {
        report.stores.as_ref().unwrap().checked[0].failing.len() == 3
    })
    .await;
    site.fail(Fault::SlowDown);
    site.set_reserve(FULL).await;
    site.expect_no_eviction("nothing is evicted, because").await;
    site.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_and_the_metric_tell_how_long_an_outage_each_disk_can_last() {
    let site = Site::start(&[]).await;
    // Followers have a write rate too.
    for disk in site
        .disks_with("a time", |disk| disk.seconds.is_some())
        .await
    {
        let rate = disk.write_bytes_per_second.unwrap();
        assert_eq!(disk.seconds, Some(disk.free_bytes.unwrap() / rate));
        assert_eq!((disk.evictable_bytes, disk.is_unlimited), (None, false));
        let seconds = site.metric(disk.broker, TOLERANCE).await;
        assert!(seconds > 0.0, "{seconds}");
    }
    let change = format!(
        "--entity-type brokers --entity-default --add-config {}=true",
        DURING_OUTAGE.0
    );
    assert!(site.alter(&change).await);
    for disk in site
        .disks_with("evictable bytes", |disk| disk.evictable_bytes.is_some())
        .await
    {
        let segments = site.segments(disk.broker).into_iter();
        let uploaded = segments.filter(|(base_offset, _)| *base_offset < 990);
        assert_eq!(
            disk.evictable_bytes,
            Some(uploaded.map(|(_, bytes)| bytes).sum())
        );
    }
    site.set_reserve(FULL).await;
    site.disks_with("no time is left", |disk| disk.seconds == Some(0))
        .await;
    assert!(site.metric(1, TOLERANCE).await < 1.0);
    site.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_status_after_reads_begin_to_fail_names_the_store_and_the_brokers() {
    let mut site = Site::start(&[]).await;
    let leader = site.cluster.create_in_sync("remote", &TIERED).await;
    let mut client = site.cluster.client(leader).await;
    let written = produce(&mut client, "remote", 1000, 200).await;
    offloaded(&mut client, "remote").await;
    for fault in [Fault::SlowDown, Fault::Hang, Fault::Forbidden] {
        let stores = site.until_healthy().await.stores.unwrap();
        assert_eq!(stores.checked[0].working, [1, 2, 3]);
        site.s3.inject("GET", "segments", u32::MAX, fault);
        let first = site.report().await;
        assert_ne!(first.status.health, ClusterHealth::Healthy, "{first:#?}");
        // On a busy machine, a broker's report may miss its deadline.
        let report = site.report_with("all brokers have reported", |report| {
            let problems = &report.status.problems;
            problems.len() == 1 && problems[0].contains(" fail on broker(s) 1, 2, 3: ")
        });
        let status = report.await.status;
        assert_eq!(status.health, ClusterHealth::Unavailable);
        let store = format!(
            "reads from the store s3://cold/prefix ({})",
            site.s3.endpoint()
        );
        assert!(status.problems[0].starts_with(&store), "{status:#?}");
        site.s3.heal();
    }
    site.until_healthy().await;
    assert_eq!(read_all(&mut client, "remote", 0).await, written);

    site.cluster.stop(3).await;
    let report = site.report().await;
    assert_ne!(report.status.health, ClusterHealth::Healthy);
    let stores = report.stores.unwrap();
    assert!(stores.unreported.contains(&3), "{stores:#?}");
    assert!(!stores.checked[0].working.contains(&3), "{stores:#?}");
    assert!(stores.disks.iter().all(|disk| disk.broker != 3));
    site.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_object_that_the_quorum_has_released_prevents_nothing() {
    let site = Site::start(&[DURING_OUTAGE]).await;
    site.miss_an_object().await;
    site.disks_with("an obstacle", |disk| disk.obstacle.is_some())
        .await;
    crate::delete_topic(&site.cluster.address(1), "gone").await;
    site.disks_with("no obstacle", |disk| disk.obstacle.is_none())
        .await;
    site.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_failing_reads_of_objects_that_it_does_not_test() {
    expect_report_of_single_objects(Fault::SlowDown).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_hanging_reads_of_objects_that_it_does_not_test() {
    expect_report_of_single_objects(Fault::Hang).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_responses_that_stall() {
    expect_report_of_single_objects(Fault::StallBody).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_responses_without_their_bodies() {
    expect_report_of_single_objects(Fault::DropAfter).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_truncated_responses() {
    expect_report_of_single_objects(Fault::TruncateBody).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_corrupt_responses() {
    expect_report_of_single_objects(Fault::FlipBit).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_a_missing_object_that_a_consumer_needs() {
    expect_report_of_single_objects(Fault::Error(404, "NoSuchKey")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_rejected_reads() {
    expect_report_of_single_objects(Fault::Error(400, "InvalidRequest")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_a_bucket_without_segments_while_no_client_reads() {
    let site = Site::start(&[]).await;
    let missing = Fault::Error(404, "NoSuchKey");
    site.s3.inject("GET", "/segments/", u32::MAX, missing);
    let status = site.report().await.status;
    assert_eq!(status.health, ClusterHealth::Unavailable);
    assert!(status.problems[0].ends_with(" is missing"), "{status:?}");
    site.s3.heal();
    site.until_healthy().await;
    site.finish().await;
}

async fn expect_report_of_single_objects(fault: Fault) {
    let site = Site::start(&[]).await;
    let leader = site.cluster.create_in_sync("remote", &TIERED).await;
    let mut client = site.cluster.client(leader).await;
    produce(&mut client, "remote", 1000, 200).await;
    offloaded(&mut client, "remote").await;
    let first_segments = format!("/{:020}-", 0);
    site.s3.inject("GET", &first_segments, u32::MAX, fault);
    let consuming = async {
        for _ in 0..usize::MAX {
            let _ = client
                .fetch("remote", 0, 0, 1000, Duration::from_millis(500))
                .await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let shown = site.report_with("the failing reads", |report| {
        let mut problems = report.status.problems.iter();
        problems.any(|problem| problem.contains(&format!("on broker(s) {leader}: ")))
    });
    tokio::select! {
        () = consuming => panic!("the consumer has ended"),
        report = shown => assert_eq!(report.status.health, ClusterHealth::Unavailable),
    }
    site.s3.heal();
    site.until_healthy().await;
    site.finish().await;
}
