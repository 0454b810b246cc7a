//! Restore points of an old cluster: their shared base, erasure, and those that the quorum does not know.

use std::time::{Duration, SystemTime};

use strandline_broker::restore::ScrubReport;
use strandline_tiering::restore_point::TailBundleId;

use super::scrub::scrub;
use super::*;
use crate::remote::compaction::{becomes, erased, has, write};

fn make_old(path: &Path) {
    let file = fs::File::options().write(true).open(path).unwrap();
    file.set_modified(SystemTime::now() - Duration::from_hours(48))
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_points_share_a_base_of_which_one_copy_is_enough() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    let mut values = filled(&broker, "t", &TINY_SEGMENTS[..2], 600).await;
    wait_for_offset(&broker, "t", LATEST_TIERED, 589).await;
    let newest_size = |broker: &TestBroker| {
        listed(broker, "restore-points")
            .pop()
            .unwrap()
            .metadata()
            .unwrap()
            .len()
    };
    take_point(&broker.http_address()).await;
    let whole = newest_size(&broker);
    eventually("a restore point has a base", || async {
        take_point(&broker.http_address()).await;
        (newest_size(&broker) < whole / 4).then_some(())
    })
    .await;
    let bundles = listed(&broker, "bundles");
    let is_copy = |path: &&PathBuf| {
        bundles
            .iter()
            .any(|other| other != *path && fs::read(other).unwrap() == fs::read(path).unwrap())
    };
    let copies: Vec<_> = bundles.iter().filter(is_copy).collect();
    assert_eq!(copies.len(), 2);
    for copy in &copies {
        fs::write(copy, "corrupt").unwrap();
        let faults = scrub(&broker, "POST").await.faults;
        assert!(
            faults.len() == 1 && faults[0].repaired_from.is_some(),
            "{faults:?}"
        );
    }
    values.extend(produce(&mut broker.client().await, "t", 30, 200).await);
    wait_for_offset(&broker, "t", LATEST_TIERED, 619).await;
    take_point(&broker.http_address()).await;
    post(&broker, "/tier/clone?topic=t&to=clone").await;
    assert!(values_of(&broker, "clone").await == values);
    fs::remove_file(copies[0]).unwrap();
    lose(&mut broker).await;
    run(&broker.settings(), |_| {}).await.unwrap();
    broker.resume().await;
    assert!(values_of(&broker, "t").await == values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_leaves_the_restore_points_although_compaction_has_not_shrunk_the_log() {
    let properties = [
        (INTERVAL, "50"),
        (RETENTION, "200"),
        ("log.cleaner.backoff.ms", "20"),
    ];
    let mut broker = TestBroker::start_tiered(&properties).await;
    filled(&broker, "t", &[("cleanup.policy", "compact")], 0).await;
    write(&broker, "t", &["k=SECRET", "first=x"]).await;
    // The delete horizon lengthens the timestamp of each record in the tombstone's batch.
    let others = (0..49).map(|number| format!("k{number}=x"));
    let lines: Vec<_> = ["k".to_owned()].into_iter().chain(others).collect();
    write(&broker, "t", &lines).await;
    take_point(&broker.http_address()).await;
    assert!(has(&broker.path().join("remote"), "SECRET"));
    set(
        &broker,
        TOPIC_RESOURCE,
        "t",
        &[("max.compaction.lag.ms", "100")],
    )
    .await;
    erased(&broker, "SECRET").await;
    lose(&mut broker).await;
    run(&broker.settings(), |_| {}).await.unwrap();
    broker.resume().await;
    becomes(
        &broker,
        "t",
        &[&["first=x".to_owned()], &lines[..]].concat(),
    )
    .await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_restore_points_are_orphans_and_staged_files_go() {
    let mut broker = TestBroker::start_tiered(&[(INTERVAL, "50"), (RETENTION, "0")]).await;
    for (topic, line) in [("kept", "k=KEPT"), ("t", "k=SECRET")] {
        filled(&broker, topic, &[], 0).await;
        write(&broker, topic, &[line]).await;
        take_point(&broker.http_address()).await;
    }
    broker.stop().await;
    let all = || {
        [
            listed(&broker, "restore-points"),
            listed(&broker, "bundles"),
        ]
        .concat()
    };
    let copy: Vec<_> = all()
        .into_iter()
        .map(|path| (fs::read(&path).unwrap(), path))
        .collect();
    let staged = format!("{}#1", listed(&broker, "bundles")[0].display());
    fs::write(staged, "SECRET").unwrap();
    broker.resume().await;
    delete_topic(&broker.address(), "t").await;
    erased(&broker, "SECRET").await;

    broker.stop().await;
    for (bytes, path) in &copy {
        fs::write(path, bytes).unwrap();
        make_old(path);
    }
    let folder = copy[0].1.parent().unwrap();
    let staged = folder.with_file_name("strandline-generation.json#9");
    fs::write(&staged, "{").unwrap();
    make_old(&staged);
    broker.resume().await;
    for _ in 0..2 {
        let id = take_point(&broker.http_address()).await;
        let name = format!("{id:020}");
        let has_expired = || {
            !listed(&broker, "restore-points")
                .iter()
                .any(|path| path.to_string_lossy().contains(&name))
        };
        eventually("an expiry has run", || async {
            has_expired().then_some(())
        })
        .await;
    }
    let (_, report) = request(&broker.http_address(), "GET /tier/orphans", "").await;
    let named = report["named"].to_string();
    assert!(
        named.contains("restore-points/") && named.contains("bundles/"),
        "{report}"
    );
    assert_eq!(report["open_uploads"], 1);
    let (status, _) = request(&broker.http_address(), "DELETE /tier/orphans", "").await;
    assert_eq!(status, 409);
    assert!(has(&broker.path().join("remote"), "SECRET"));
    let (status, report) = request(
        &broker.http_address(),
        "DELETE /tier/orphans?force=true",
        "",
    )
    .await;
    assert_eq!(
        (status, &report["deleted"]),
        (200, &report["orphans"]),
        "{report}"
    );
    assert!(!has(&broker.path().join("remote"), "SECRET"));
    lose(&mut broker).await;
    run(&broker.settings(), |_| {}).await.unwrap();
    broker.resume().await;
    becomes(&broker, "kept", &["k=KEPT"]).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tail_bundle_that_arrives_late_waits_for_its_restore_point() {
    let mut broker = TestBroker::start_tiered(&[(INTERVAL, "50")]).await;
    filled(&broker, "t", &[], 0).await;
    let id = take_point(&broker.http_address()).await;
    write(&broker, "t", &["k=v"]).await;
    take_point(&broker.http_address()).await;
    let folder = listed(&broker, "bundles")[0].with_file_name("");
    let [garbage, late] = [1, 2].map(|random| {
        let key = TailBundleId { point: id, random }.object().key;
        folder.join(key.rsplit('/').next().unwrap())
    });
    broker.stop().await;
    fs::write(&garbage, "garbage").unwrap();
    broker.resume().await;
    let is_gone = |path: &Path| (!path.exists()).then_some(());
    eventually("the garbage is deleted", || async { is_gone(&garbage) }).await;
    fs::write(&late, "late").unwrap();
    // Each expiry ends with the staged files.
    let staged = PathBuf::from(format!("{}#1", garbage.display()));
    for _ in 0..2 {
        fs::write(&staged, "staged").unwrap();
        eventually("an expiry has run", || async { is_gone(&staged) }).await;
    }
    assert!(late.exists());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_reads_the_tails_of_a_restore_point_that_expires_between_its_steps() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST, (RETENTION, "0")]).await;
    filled(&broker, "t", &[], 0).await;
    produce(&mut broker.client().await, "t", 2400, 50_000).await;
    take_point(&broker.http_address()).await;
    let first = listed(&broker, "restore-points").pop().unwrap();
    let step = async |query: String| {
        let (_, body) = request(
            &broker.http_address(),
            &format!("GET /tier/scrub{query}"),
            "",
        )
        .await;
        let report: ScrubReport = serde_json::from_value(body).unwrap();
        (
            report.next.map(|next| format!("?cursor={next}")),
            report.faults.len(),
        )
    };
    let (at_points, _) = step(String::new()).await;
    let (within, faults) = step(at_points.unwrap()).await;
    assert_eq!(faults, 0);
    take_point(&broker.http_address()).await;
    eventually("the first restore point expires", || async {
        (!first.exists()).then_some(())
    })
    .await;
    for bundle in listed(&broker, "bundles") {
        fs::write(bundle, "corrupt").unwrap();
    }
    assert_ne!(step(within.unwrap()).await.1, 0);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_finds_missing_and_truncated_objects_and_the_status_has_the_coverage() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    filled(&broker, "t", &TINY_SEGMENTS[..2], 2000).await;
    wait_for_offset(&broker, "t", LATEST_TIERED, 1989).await;
    eventually("a page is written", || async {
        objects(&broker, "page").pop()
    })
    .await;
    let faults = async || {
        request(&broker.http_address(), "GET /tier/orphans", "")
            .await
            .1["faults"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(faults().await, 0);
    let mut logs = objects(&broker, "log");
    logs.sort();
    fs::remove_file(&logs[0]).unwrap();
    fs::write(&logs[198], "short").unwrap();
    assert_eq!(faults().await, 2);
    let coverage = async || {
        request(&broker.http_address(), "GET /cluster/tier", "")
            .await
            .1["scrub"]
            .clone()
    };
    let before = coverage().await;
    assert!(
        before["segments"] == 199 && before["faults"] == 2 && before["finished_ms"].is_null(),
        "{before}"
    );
    set(
        &broker,
        BROKER_RESOURCE,
        "",
        &[("strandline.remote.scrub.interval.ms", "1")],
    )
    .await;
    eventually("a pass has ended", || async {
        coverage().await["finished_ms"].as_i64()
    })
    .await;
    assert_eq!(coverage().await["faults"], 2);
    broker.stop().await;
}
