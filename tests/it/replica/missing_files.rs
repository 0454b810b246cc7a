//! A missing file takes its replica offline at most: never its log directory, and never records of other replicas.

use strandline_tests::TestCluster;

use crate::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_directory_was_removed_resigns_and_its_neighbours_go_on() {
    expected_errors::allow_failed_directory();
    let mut cluster = TestCluster::start(3, &[]).await;
    let leader = cluster.create_in_sync("t", &TIERED[1..2]).await;
    let other_leader = cluster.create_in_sync("other", &[]).await;
    let mut expected = produce(&mut cluster.client(leader).await, "t", 10, 200).await;
    std::fs::remove_dir_all(cluster.path(leader).join("log/t-0")).unwrap();
    // The next roll finds that out.
    let record = [RecordToWrite {
        value: Some(value_of(0, 19_000)),
        ..RecordToWrite::default()
    }];
    let mut client = cluster.client(leader).await;
    assert!(
        client
            .produce("t", 0, Compression::None, &record)
            .await
            .is_err()
    );
    let next = cluster
        .wait_for("t", "another leads", |p| p.leader != leader)
        .await
        .leader;
    let mut client = cluster.client(next).await;
    expected.extend(produce(&mut client, "t", 10, 200).await);
    assert_eq!(read_all(&mut client, "t", 0).await, expected);

    let others = produce(&mut cluster.client(other_leader).await, "other", 10, 200).await;
    assert_eq!(cluster.partition("other", 0).await.unwrap().isr.len(), 3);
    let directory = cluster.path(leader).join("log");
    let error = log_dir_error(&mut cluster.connection(leader).await, &directory).await;
    assert_eq!(error, Some(0));
    assert_eq!(
        read_all(&mut cluster.client(other_leader).await, "other", 0).await,
        others
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_leader_does_not_lead_again_without_its_committed_records() {
    expected_errors::allow_failed_directory();
    let losses: [fn(&Path); 2] = [
        |directory| std::fs::remove_dir_all(directory).unwrap(),
        |directory| std::fs::write(directory.join(format!("{:020}.log", 0)), "").unwrap(),
    ];
    for lose in losses {
        let mut cluster = TestCluster::start_apart(3, &[]).await;
        let last = cluster
            .create_in_sync("t", &[("min.insync.replicas", "2")])
            .await;
        let expected = produce(&mut cluster.client(last).await, "t", 300, 200).await;
        cluster.stop_all_but(last, "t").await;
        cluster.stop(last).await;
        lose(&cluster.path(last).join("log/t-0"));
        // The second start finds the empty log that the first one has made.
        for _ in 0..2 {
            cluster.resume(last).await;
            eventually("the replica resigns", || async {
                let page = cluster.http_get(last, "/metrics").await;
                let offline = "kafka_server_replicamanager_offlinereplicacount";
                (crate::admin::monitoring::sample(&page, offline) == 1).then_some(())
            })
            .await;
            cluster.stop(last).await;
        }
        let others: Vec<_> = (1..=3).filter(|id| *id != last).collect();
        cluster.resume_together(&others).await;
        cluster
            .wait_for("t", "the others are in sync", |p| p.isr.len() == 2)
            .await;
        cluster.resume(last).await;
        cluster.wait_until_in_sync("t").await;
        cluster.stop_all_but(last, "t").await;
        assert_eq!(
            read_all(&mut cluster.client(last).await, "t", 0).await,
            expected
        );
        cluster.stop_all().await;
    }
}
