//! Decommissions, balances and their moves.

use super::*;
use crate::balancing::PlannedMove;

impl Cluster {
    fn balancing(&mut self, command: BalancingCommand) -> Result<(), String> {
        let result = self.run(Command::Balancing(command));
        let snapshot = self.image.base_records(std::iter::empty());
        let mut restored = ClusterImage::default();
        snapshot.for_each(|record| restored.apply(record));
        assert_eq!(restored.balancing(), self.image.balancing());
        result.map(drop).map_err(|refusal| refusal.to_string())
    }

    fn decommission(&mut self, id: i32) -> Result<(), String> {
        self.balancing(BalancingCommand::StartDecommission(BrokerId(id)))
    }

    /// Returns whether the move has started.
    fn start_move(&mut self, name: &str, from: &[i32], to: &[i32]) -> bool {
        let (partition, before) = (self.tp(name), self.partition(name).clone());
        let planned = PlannedMove {
            partition,
            from: ids(from),
            to: ids(to),
        };
        self.balancing(BalancingCommand::StartMoves(vec![planned]))
            .unwrap();
        *self.partition(name) != before
    }

    fn end_move(&mut self, name: &str) {
        let command = BalancingCommand::EndMoves(vec![self.tp(name)]);
        self.balancing(command).unwrap();
    }
}

#[test]
fn a_decommission_must_leave_enough_brokers_for_every_topic() {
    let mut cluster = Cluster::new(4);
    cluster.create("a", &[1, 2, 3], &[]);
    assert!(
        cluster
            .decommission(9)
            .unwrap_err()
            .contains("not currently registered")
    );
    cluster.decommission(1).unwrap();
    cluster.decommission(1).unwrap();
    assert_eq!(
        cluster.decommission(4).unwrap_err(),
        "topic a has a replication factor of 3, and only 2 broker(s) would remain"
    );
    assert_eq!(
        Cluster::new(1).decommission(1).unwrap_err(),
        "broker 1 is the last broker"
    );
}

#[test]
fn a_draining_broker_gets_no_new_replicas() {
    let mut cluster = Cluster::new(3);
    cluster.create("a", &[1, 2], &[]);
    cluster.create("b", &[2, 3], &[]);
    cluster.decommission(3).unwrap();
    cluster.run(Command::CreateTopic(topic("c", 6))).unwrap();
    let created = &cluster.image.topic("c").unwrap().partitions;
    assert!(created.values().all(|p| p.replicas != ids(&[3])));
    let wide = NewTopic {
        replication_factor: 3,
        ..topic("d", 1)
    };
    for refusal in [
        cluster.run(Command::CreateTopic(wide)).unwrap_err(),
        cluster.reassign("a", Some(&[1, 3])).unwrap_err(),
    ] {
        assert!(
            refusal.to_string().contains("being decommissioned"),
            "{refusal}"
        );
    }
    cluster.reassign("b", Some(&[3, 2])).unwrap();
}

#[test]
fn a_broker_is_unregistered_after_its_last_replica_and_returns_only_on_request() {
    let mut cluster = Cluster::new(3);
    cluster.create("a", &[3, 1], &[]);
    cluster.decommission(3).unwrap();
    assert!(cluster.start_move("a", &[3, 1], &[2, 1]));
    let finish = BalancingCommand::FinishDecommission(BrokerId(3));
    assert_eq!(
        cluster.balancing(finish.clone()).unwrap_err(),
        "broker 3 still has replicas"
    );
    cluster.set_isr(3, "a", &[3, 1, 2]);
    cluster.end_move("a");
    cluster.balancing(finish).unwrap();
    assert!(cluster.image.balancing().is_idle());
    assert!(!cluster.image.brokers.contains_key(&BrokerId(3)));

    let again = Command::RegisterBroker(cluster.registration(3, &[3], true), Vec::new());
    let refusal = cluster.run(again.clone()).unwrap_err();
    assert!(
        refusal.to_string().contains("was decommissioned"),
        "{refusal}"
    );
    let decommissioned = cluster.image.clone();
    let cancel = BalancingCommand::CancelDecommission(BrokerId(3));
    cluster.balancing(cancel).unwrap();
    cluster.run(again).unwrap();

    cluster.image = decommissioned;
    cluster.start(3, &[33], true);
    assert!(cluster.image.balancing().decommissions.is_empty());
}

#[test]
fn a_move_from_a_stale_plan_is_skipped() {
    let mut cluster = Cluster::new(5);
    cluster.create("a", &[1, 2], &[]);
    assert!(
        !cluster.start_move("a", &[1, 2], &[3, 2]),
        "nobody asked for it"
    );
    cluster.balancing(BalancingCommand::StartBalance).unwrap();
    cluster.decommission(4).unwrap();
    cluster.fence(5);
    for (from, to) in [
        (&[2, 1], &[3, 1][..]),
        (&[1, 2], &[4, 2]),
        (&[1, 2], &[5, 2]),
        (&[1, 2], &[2, 2]),
        (&[1, 2], &[2]),
    ] {
        assert!(!cluster.start_move("a", from, to), "{from:?} {to:?}");
    }
    cluster.set_isr(1, "a", &[1]);
    assert!(!cluster.start_move("a", &[1, 2], &[3, 2]));
    cluster.set_isr(1, "a", &[1, 2]);
    assert!(cluster.start_move("a", &[1, 2], &[2, 3]));
}

#[test]
fn the_preferred_leader_is_elected_when_a_move_ends() {
    let mut cluster = Cluster::new(3);
    cluster.create("a", &[1, 2], &[]);
    cluster.balancing(BalancingCommand::StartBalance).unwrap();
    assert!(cluster.start_move("a", &[1, 2], &[3, 1]));
    cluster.set_isr(1, "a", &[1, 2, 3]);
    assert_eq!(cluster.partition("a").leader, Some(BrokerId(1)));
    cluster.end_move("a");
    assert_eq!(cluster.partition("a").leader, Some(BrokerId(3)));
}

#[test]
fn a_cancellation_takes_back_its_own_moves_only() {
    let mut cluster = Cluster::new(4);
    for (name, replica) in [("a", 1), ("b", 2), ("c", 2)] {
        cluster.create(name, &[replica], &[]);
    }
    cluster.decommission(1).unwrap();
    cluster.balancing(BalancingCommand::StartBalance).unwrap();
    assert!(cluster.start_move("a", &[1], &[3]));
    assert!(cluster.start_move("b", &[2], &[3]) && cluster.start_move("c", &[2], &[3]));
    cluster.reassign("c", Some(&[4])).unwrap();
    let replicas =
        |cluster: &Cluster| ["a", "b", "c"].map(|n| cluster.partition(n).replicas.clone());
    cluster.balancing(BalancingCommand::CancelBalance).unwrap();
    assert_eq!(replicas(&cluster), [ids(&[3, 1]), ids(&[2]), ids(&[4, 2])]);
    let cancel = BalancingCommand::CancelDecommission(BrokerId(1));
    cluster.balancing(cancel).unwrap();
    assert_eq!(replicas(&cluster), [ids(&[1]), ids(&[2]), ids(&[4, 2])]);
    assert!(cluster.image.balancing().is_idle());
}

#[test]
fn the_only_in_sync_replica_survives_a_cancellation_and_a_new_target() {
    let mut cluster = Cluster::new(4);
    cluster.create("a", &[1, 2], &[]);
    cluster.balancing(BalancingCommand::StartBalance).unwrap();
    assert!(cluster.start_move("a", &[1, 2], &[3, 4]));
    cluster.set_isr(1, "a", &[1, 2, 3]);
    cluster.fence(1);
    cluster.fence(2);
    cluster.balancing(BalancingCommand::CancelBalance).unwrap();
    assert_eq!(cluster.partition("a").isr, ids(&[3]));
    cluster.reassign("a", Some(&[1, 4])).unwrap();
    assert_eq!(cluster.partition("a").leader, Some(BrokerId(3)));
    cluster.unfence(1);
    cluster.set_isr(3, "a", &[3, 1, 4]);
    assert_eq!(cluster.partition("a").replicas, ids(&[1, 4]));
}

#[test]
fn a_cancelled_move_restores_the_preferred_leader() {
    let mut cluster = Cluster::new(4);
    cluster.create("a", &[1, 2, 3], &[]);
    cluster.decommission(1).unwrap();
    assert!(cluster.start_move("a", &[1, 2, 3], &[3, 4, 2]));
    cluster
        .balancing(BalancingCommand::CancelDecommission(BrokerId(1)))
        .unwrap();
    assert_eq!(cluster.partition("a").replicas, ids(&[1, 2, 3]));
    assert!(cluster.image.balancing().origins.is_empty());
}
