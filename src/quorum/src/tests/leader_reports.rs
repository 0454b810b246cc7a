//! The leader's reports to other members are true: its description of the voters, and its read
//! index.

use super::*;

#[tokio::test]
async fn a_lost_voter_is_not_described_as_alive_because_its_node_id_is_back() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    write(&cluster.running[&leader], "before").await;
    let lost = (1..=3).find(|id| *id != leader).unwrap();
    cluster.stop(lost).await;
    let stopped = Instant::now();
    // Without a listener, the successor cannot take the voter's place.
    let directory = TempDir::new().unwrap();
    let options = QuorumOptions {
        founds: false,
        listener: None,
        voters: cluster.addresses.clone(),
        ..options(directory.path(), lost)
    };
    let successor = Quorum::open(options).await.unwrap();
    write(&successor, "after").await;
    let down_ms = stopped.elapsed().as_millis() as i64;
    let description = cluster.wait_for_members(&[lost], |d| &d.observers).await;
    let voter = description
        .voters
        .iter()
        .find(|v| v.node_id == lost)
        .unwrap();
    assert!(
        voter.silent_ms.is_none_or(|ms| ms > down_ms - 100),
        "{voter:?}"
    );
    assert!(voter.log_end_offset < description.high_watermark);
}

#[tokio::test]
async fn an_image_is_confirmed_only_with_a_majority_and_then_has_every_commit() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    for count in 1..=10 {
        write(&cluster.running[&leader], &format!("k{count}")).await;
        for quorum in cluster.running.values() {
            let deadline = Instant::now() + PATIENCE;
            while !quorum.confirm_image(Instant::now()).await {
                assert!(Instant::now() < deadline, "never confirmed");
            }
            assert_eq!(configs(quorum), count);
        }
    }
    for other in (1..=3).filter(|id| *id != leader) {
        cluster.stop(other).await;
    }
    let alone = &cluster.running[&leader];
    assert!(!alone.confirm_image(Instant::now()).await);
}

/// Such a leader continues its term, and does not know its commit index yet.
#[tokio::test]
async fn a_leader_that_has_restarted_confirms_and_decides_only_with_every_commit() {
    let mut cluster = Cluster::start().await;
    let mut count = 0;
    for round in 0..6 {
        let leader = cluster.leader().await;
        write(&cluster.running[&leader], "first").await;
        snapshot_and_purge(&cluster.running[&leader]).await;
        for _ in 0..20 {
            count += 1;
            write(&cluster.running[&leader], &format!("k{count}")).await;
        }
        let committed = cluster.running[&leader].image().applied_index as i64;
        let others = || (1..=3).filter(|id| *id != leader);
        for id in others().chain([leader]) {
            cluster.stop(id).await;
        }
        cluster.restart(leader).await;
        if round == 5 {
            // Alone, it cannot know that its recovered entries are committed.
            let alone = &cluster.running[&leader];
            let reported = alone.describe().await.map_or(0, |q| q.high_watermark);
            assert!(reported <= alone.image().applied_index as i64 + 1);
        }
        for id in others() {
            cluster.restart(id).await;
        }
        let restarted = &cluster.running[&leader];
        match round % 3 {
            0 => drop(restarted.current_image(PATIENCE).await.unwrap()),
            // This changes nothing, so no commit brings the image up to date.
            1 => write(restarted, "first").await,
            _ => {
                let description = cluster.description().await;
                assert!(description.leaders_end() > committed, "{description:?}");
                // On a busy machine, another member may have been elected.
                let is_ready = |q: &Quorum| {
                    q.active_controller_term().is_some()
                        || q.image().applied_index > committed as u64
                };
                cluster
                    .wait_for(leader, "a controller acts", is_ready)
                    .await;
            }
        }
        assert_eq!(configs(restarted), count + 1, "round {round}");
    }
}

#[tokio::test]
async fn a_leader_without_a_majority_is_not_reported_and_a_single_voter_is() {
    let directory = TempDir::new().unwrap();
    let single = open(directory.path()).await.unwrap();
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    write(&cluster.running[&leader], "before").await;
    for other in (1..=3).filter(|id| *id != leader) {
        cluster.stop(other).await;
    }
    let alone = &cluster.running[&leader];
    let deadline = Instant::now() + PATIENCE;
    while alone.reports_leader() {
        assert!(Instant::now() < deadline, "the leader is still reported");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(!alone.is_active_controller() && alone.describe().await.is_none());
    // The single voter has heard from no other voter for longer.
    assert!(single.is_active_controller() && single.describe().await.is_some());
}

/// Forwards connections to `target` until the task is aborted, and then closes them.
async fn forward(listener: tokio::net::TcpListener, target: String) {
    let mut connections = tokio::task::JoinSet::new();
    while let Ok((mut near, _)) = listener.accept().await {
        let target = target.clone();
        connections.spawn(async move {
            let mut far = tokio::net::TcpStream::connect(target).await?;
            tokio::io::copy_bidirectional(&mut near, &mut far).await
        });
    }
}

#[tokio::test]
async fn a_leader_that_accepts_no_connections_is_reported_over_those_that_it_opens() {
    let directories = [1, 2, 3].map(|id| (id, TempDir::new().unwrap()));
    let (mut all, mut forwarders, mut voters) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
    for (id, directory) in &directories {
        let mut options = options(directory.path(), *id);
        let front = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = front.local_addr().unwrap().to_string();
        voters.insert(*id, address.clone());
        let target = std::mem::replace(&mut options.listener.as_mut().unwrap().address, address);
        forwarders.insert(*id, tokio::spawn(forward(front, target)));
        all.push(options);
    }
    let mut cluster = Cluster {
        directories: directories.into(),
        addresses: voters.clone(),
        running: BTreeMap::new(),
    };
    for mut options in all {
        options.voters = voters.clone();
        let id = options.node_id.0;
        let quorum = Quorum::open(options).await.unwrap();
        cluster.running.insert(id, Arc::new(quorum));
    }
    cluster.wait_for_voters(&[1, 2, 3]).await;
    let leader = cluster.leader().await;
    forwarders[&leader].abort();

    // Longer than the silence after which a leader counts as lost.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let follower = &cluster.running[&(leader % 3 + 1)];
    let deadline = Instant::now() + PATIENCE;
    while !follower.reports_leader() || follower.describe().await.is_none() {
        assert!(Instant::now() < deadline, "no leader is reported");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
