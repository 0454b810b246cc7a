//! The leader finishes a change of the members that has stopped between two entries.

use super::brokers::open_broker;
use super::*;

#[tokio::test]
async fn a_joint_membership_ends_without_the_request_that_began_it() {
    let cluster = Cluster::start().await;
    let leader = &cluster.running[&cluster.leader().await];
    write(leader, "before").await;
    let before = leader.raft().metrics().borrow().membership_config.clone();
    let mut voters: std::collections::BTreeSet<_> = before.voter_ids().collect();
    let other = *voters.iter().find(|id| **id != leader.node().id).unwrap();
    voters.remove(&other);
    // The first poll sends the joint entry, and only a later one would send the last.
    let changing = leader.raft().change_membership(voters, false);
    tokio::select! {
        biased;
        result = changing => panic!("the change has ended at once: {result:?}"),
        () = std::future::ready(()) => {}
    }

    let is_whole = |m: &openraft::RaftMetrics<_, _>| {
        let sets = m.membership_config.membership().get_joint_config();
        m.membership_config.log_id() > before.log_id() && sets.len() == 1
    };
    let waiting = leader.raft().wait(Some(PATIENCE));
    waiting
        .metrics(is_whole, "one set of voters")
        .await
        .unwrap();
    // The configuration still names the removed voter.
    cluster.wait_for_voters(&[1, 2, 3]).await;
}

#[tokio::test]
async fn the_former_member_of_a_running_broker_is_removed() {
    let cluster = Cluster::start().await;
    let directory = TempDir::new().unwrap();
    let broker = open_broker(&cluster, directory.path()).await;
    write(&broker, "before").await;
    let former = broker.node().id ^ 1 << 40;
    let leader = &cluster.running[&cluster.leader().await];
    let member = broker.node().member.clone();
    let added = leader.raft().add_learner(former, member, false).await;
    let added = Some(added.unwrap().log_id);

    let is_gone = |m: &openraft::RaftMetrics<_, _>| {
        let names = |id| m.membership_config.membership().get_node(id).is_some();
        *m.membership_config.log_id() > added && !names(&former) && names(&broker.node().id)
    };
    let waiting = leader.raft().wait(Some(PATIENCE));
    waiting.metrics(is_gone, "the removal").await.unwrap();
}
