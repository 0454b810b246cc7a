//! Brokers join the quorum as members without a vote.

use super::*;

pub(super) async fn open_broker(cluster: &Cluster, directory: &Path) -> Quorum {
    let options = QuorumOptions {
        founds: false,
        listener: None,
        voters: cluster.addresses.clone(),
        ..options(directory, 9)
    };
    Quorum::open(options).await.unwrap()
}

#[tokio::test]
async fn a_broker_that_does_not_vote_follows_and_submits() {
    let cluster = Cluster::start().await;
    let directory = TempDir::new().unwrap();
    let broker = open_broker(&cluster, directory.path()).await;
    write(&broker, "k").await;
    assert_eq!(configs(&broker), 1);
    let description = broker.describe().await.unwrap();
    assert_eq!(
        (description.voters.len(), description.observers.len()),
        (3, 1)
    );
    assert_eq!(description.observers[0].node_id, 9);
}

#[tokio::test]
async fn a_broker_joins_again_if_its_membership_was_never_committed() {
    let mut cluster = Cluster::start().await;
    let leader = loop {
        let leader = cluster.leader().await;
        write(&cluster.running[&leader], "before").await;
        let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
        for id in &others {
            cluster.stop(*id).await;
        }
        if cluster.running[&leader].node().leads() {
            break leader;
        }
        // A busy machine has caused an election.
        for id in others {
            cluster.restart(id).await;
        }
    };
    let directory = TempDir::new().unwrap();
    let broker = open_broker(&cluster, directory.path()).await;
    let (id, member) = (broker.node().id, broker.node().member.clone());
    // The leader no longer accepts a request to join, because it has noticed the loss.
    let raft = cluster.running[&leader].raft().clone();
    let adding = tokio::spawn(async move { raft.add_learner(id, member, false).await.is_ok() });
    let names_broker =
        |m: &openraft::RaftMetrics<_, _>| m.membership_config.membership().get_node(&id).is_some();
    let waiting = broker.raft().wait(Some(PATIENCE));
    waiting.metrics(names_broker, "the entry").await.unwrap();
    cluster.stop(leader).await;
    adding.abort();

    for id in (1..=3).filter(|id| *id != leader) {
        cluster.restart(id).await;
    }
    write(&broker, "after").await;
    assert_eq!(configs(&broker), 2);
}
