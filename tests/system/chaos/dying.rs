//! Measured instead of histories: how long a partition is silent when the disk of its leader dies, becomes read-only, fills
//! up, is unmounted, or does not flush; and that nothing is lost.

use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::direct::Direct;
use crate::disks::DiskFault;
use crate::history::PROBED;
use crate::measures::{begin_probing, print_times};
use crate::nemesis::Nemesis;
use crate::workload::PROBE;
use crate::{Options, RECOVERY};

/// Strikes the disk of the leader again and again, each fault in its turn. `--faults` names some of them.
pub async fn run(options: &Options, named: &[Nemesis], count: usize) -> Result<(), String> {
    let all = DiskFault::ALL.to_vec();
    let faults = match options.faults[..] {
        [] => all,
        _ => named.iter().map(|n| n.of_disk()).collect(),
    };
    let mut history = begin_probing(options, "directories").await?;
    let mut gaps = Vec::new();
    for number in 0..count {
        let fault = faults[number % faults.len()];
        history.cluster.wait_until_in_sync(RECOVERY).await?;
        let (_, leader) = history.cluster.controller_and_leader(PROBED).await;
        let leader = leader.ok_or("the topic has no leader")?;
        let struck = Instant::now();
        history.cluster.strike_disk(leader, fault)?;
        loop {
            let (_, next) = history.cluster.controller_and_leader(PROBED).await;
            // Answers of the old leader may still arrive.
            let in_flight = struck + Duration::from_millis(30);
            let goes_on = history.notes.next_acknowledged(PROBE, in_flight).is_some();
            if next.is_some_and(|id| id != leader) && goes_on {
                break;
            }
            if struck.elapsed() > RECOVERY {
                return Err(format!(
                    "{fault:?}: node {leader} still leads after {RECOVERY:?}"
                ));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        // Acknowledgements that come meanwhile show that the gap is over.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let gap = history.notes.gap_since(PROBE, struck).as_millis();
        println!("  {fault:?}: leader {leader}: {gap} ms");
        gaps.push(gap);
        if fault == DiskFault::Full {
            create_on_full_disk(&history.cluster, &format!("new-{number}")).await?;
        }
        history.cluster.heal_disk(leader, fault)?;
    }
    println!("the disk of a leader fails, {count} times:");
    print_times("longest pause of its partition", gaps);
    history.end().await.map(|_| ())
}

/// Creates a topic of which the full disk cannot take all replicas. They must get in sync without a restart, like all others.
async fn create_on_full_disk(cluster: &Cluster, topic: &str) -> Result<(), String> {
    // A full ext4 still has some blocks for directories.
    const PARTITIONS: i32 = 50;
    let (mut direct, began) = (Direct::new(cluster.addresses()), Instant::now());
    while began.elapsed() < RECOVERY {
        if direct.create_topic(topic, PARTITIONS, &[]).await.is_ok() {
            let topics = cluster
                .metadata()
                .await
                .into_iter()
                .flat_map(|all| all.topics);
            let own = topics.filter(|t| t.name.as_ref().is_some_and(|name| name.as_str() == topic));
            if own
                .flat_map(|t| t.partitions)
                .any(|p| !p.offline_replicas.is_empty())
            {
                return Ok(());
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Err(format!("{topic} has no offline replica after {RECOVERY:?}"))
}
