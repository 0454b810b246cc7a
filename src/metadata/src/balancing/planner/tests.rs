//! Properties of plans for random layouts, and plans for the layouts that operators meet.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use strandline_types::TopicId;
use uuid::Uuid;

use super::*;
use crate::balancing::{BrokerLayout, BrokerRole, PartitionLayout};

const MIB: u64 = 1 << 20;

fn broker(id: i32, rack: Option<i32>, role: BrokerRole) -> BrokerLayout {
    BrokerLayout {
        id: BrokerId(id),
        rack: rack.map(|rack| rack.to_string()),
        role,
        free_bytes: u64::MAX,
    }
}

fn partition(number: usize, replicas: &[i32], bytes: u64) -> PartitionLayout {
    PartitionLayout {
        id: TopicIdPartition {
            topic_id: TopicId(Uuid::from_u128(number as u128 / 100)),
            partition: number as i32,
        },
        replicas: replicas.iter().copied().map(BrokerId).collect(),
        bytes,
        is_movable: true,
    }
}

fn of_topic(topic: u128, mut partition: PartitionLayout) -> PartitionLayout {
    partition.id.topic_id = TopicId(Uuid::from_u128(topic));
    partition
}

/// A layout for each topic.
fn topics(layout: &Layout) -> Vec<Layout> {
    let ids: BTreeSet<_> = layout.partitions.iter().map(|p| p.id.topic_id).collect();
    let only = |id| {
        let mut topic = layout.clone();
        topic.partitions.retain(|p| p.id.topic_id == id);
        topic
    };
    ids.into_iter().map(only).collect()
}

/// Three topics of 100 partitions on the first three of `brokers`, which have no racks.
fn grown(brokers: i32) -> Layout {
    let striped = |n: usize| [0, 1, 2].map(|replica| (n as i32 + replica) % 3);
    Layout {
        brokers: (0..brokers)
            .map(|id| broker(id, None, BrokerRole::Active))
            .collect(),
        partitions: (0..300).map(|n| partition(n, &striped(n), MIB)).collect(),
    }
}

fn apply(layout: &Layout, moves: &[PlannedMove]) -> Layout {
    let mut after = layout.clone();
    for planned in moves {
        let partition = &mut after.partitions[planned.partition.partition as usize];
        assert_eq!(partition.replicas, planned.from);
        partition.replicas.clone_from(&planned.to);
    }
    after
}

/// A sum for each active broker, of what `weight` gives for a partition and the place of a replica.
fn totals(layout: &Layout, weight: impl Fn(&PartitionLayout, usize) -> u64) -> Vec<u64> {
    let active = layout
        .brokers
        .iter()
        .filter(|b| b.role == BrokerRole::Active);
    let of = |id| {
        let place = |p: &PartitionLayout| p.replicas.iter().position(|r| *r == id);
        let all = layout.partitions.iter();
        all.filter_map(|p| Some(weight(p, place(p)?))).sum()
    };
    active.map(|broker| of(broker.id)).collect()
}

fn replicas(layout: &Layout) -> Vec<u64> {
    totals(layout, |_, _| 1)
}

fn leaders(layout: &Layout) -> Vec<u64> {
    totals(layout, |_, place| u64::from(place == 0))
}

fn spread(totals: &[u64]) -> u64 {
    totals.iter().max().unwrap() - totals.iter().min().unwrap()
}

fn copies(moves: &[PlannedMove]) -> u64 {
    moves.iter().flat_map(PlannedMove::added).count() as u64
}

/// The number of racks that a partition is in, and the most replicas in one of them.
fn racks(layout: &Layout, replicas: &[BrokerId]) -> (usize, usize) {
    let mut counts = BTreeMap::<_, usize>::new();
    for id in replicas {
        *counts
            .entry(&layout.brokers[id.0 as usize].rack)
            .or_default() += 1;
    }
    (counts.len(), *counts.values().max().unwrap())
}

fn layouts(
    racks: i32,
    roles: &'static [BrokerRole],
    movable: f64,
) -> impl Strategy<Value = Layout> {
    let one = (0..racks, prop::sample::select(roles));
    prop::collection::vec(one, 1..10).prop_flat_map(move |brokers| {
        let ids: Vec<i32> = (0..brokers.len() as i32).collect();
        // Some brokers are new.
        let replicas = (1..=ids.len()).prop_flat_map(move |old| {
            prop::sample::subsequence(ids[..old].to_vec(), 1..=old.min(4)).prop_shuffle()
        });
        let bytes = prop_oneof![Just(0), 0..100 * MIB, 0..10_000 * MIB];
        let one = (replicas, bytes, prop::bool::weighted(movable), 0..60_u128);
        (prop::collection::vec(one, 0..80), 1..20_u128).prop_map(move |(partitions, topics)| {
            Layout {
                brokers: (brokers.iter().zip(0..))
                    .map(|((rack, role), id)| broker(id, Some(*rack).filter(|r| *r > 0), *role))
                    .collect(),
                partitions: (partitions.iter().enumerate())
                    .map(
                        |(number, (replicas, bytes, is_movable, topic))| PartitionLayout {
                            is_movable: *is_movable,
                            ..of_topic(topic % topics, partition(number, replicas, *bytes))
                        },
                    )
                    .collect(),
            }
        })
    })
}

const ALL_ROLES: &[BrokerRole] = &[
    BrokerRole::Active,
    BrokerRole::Active,
    BrokerRole::Active,
    BrokerRole::Draining,
    BrokerRole::Down,
];

proptest! {
    #[test]
    fn a_second_plan_is_empty(layout in layouts(4, ALL_ROLES, 0.9)) {
        for goal in [Goal::Drain, Goal::Balance] {
            let after = apply(&layout, &plan(&layout, goal));
            prop_assert_eq!(plan(&after, goal), []);
        }
    }

    #[test]
    fn a_move_keeps_the_replication_factor_and_adds_only_active_brokers(
        layout in layouts(4, ALL_ROLES, 0.9),
        goal in prop::sample::select(&[Goal::Drain, Goal::Balance]),
    ) {
        let role = |id: &BrokerId| layout.brokers[id.0 as usize].role;
        let drains = |replicas: &[BrokerId]| replicas.iter().any(|id| role(id) == BrokerRole::Draining);
        for planned in plan(&layout, goal) {
            prop_assert!(layout.partitions[planned.partition.partition as usize].is_movable);
            prop_assert_eq!(planned.to.iter().collect::<BTreeSet<_>>().len(), planned.from.len());
            prop_assert!(planned.added().all(|id| role(&id) == BrokerRole::Active));
            prop_assert!(!drains(&planned.to));
            prop_assert!(goal == Goal::Balance || drains(&planned.from));
        }
    }

    #[test]
    fn a_balance_never_weakens_rack_placement(
        layout in layouts(4, &[BrokerRole::Active, BrokerRole::Active, BrokerRole::Down], 0.9),
    ) {
        for planned in plan(&layout, Goal::Balance) {
            let (before, after) = (racks(&layout, &planned.from), racks(&layout, &planned.to));
            prop_assert!(after.0 >= before.0 && after.1 <= before.1, "{planned:?}");
        }
    }

    #[test]
    fn a_drain_loses_a_rack_only_if_no_other_is_left(layout in layouts(4, ALL_ROLES, 0.9)) {
        let staying = layout.brokers.iter().filter(|b| b.role != BrokerRole::Draining);
        let left = staying.map(|b| &b.rack).collect::<BTreeSet<_>>().len();
        for planned in plan(&layout, Goal::Drain) {
            let (before, after) = (racks(&layout, &planned.from), racks(&layout, &planned.to));
            prop_assert!(after.0 >= before.0.min(left), "{planned:?}");
        }
    }

    #[test]
    fn a_drain_empties_its_brokers_if_enough_others_are_active(
        layout in layouts(4, &[BrokerRole::Active, BrokerRole::Draining], 1.0),
    ) {
        let after = apply(&layout, &plan(&layout, Goal::Drain));
        let is_active = |id: &BrokerId| layout.brokers[id.0 as usize].role == BrokerRole::Active;
        let active = replicas(&layout).len();
        for partition in after.partitions.iter().filter(|p| p.replicas.len() <= active) {
            prop_assert!(partition.replicas.iter().all(is_active), "{partition:?}");
        }
    }

    #[test]
    fn without_racks_the_fewest_moves_make_the_numbers_differ_by_one_at_most(
        mut layout in layouts(1, &[BrokerRole::Active], 1.0),
    ) {
        let after = apply(&layout, &plan(&layout, Goal::Balance));
        for part in topics(&after).iter().chain([&after]) {
            prop_assert!(spread(&replicas(part)) <= 1, "{:?}", replicas(part));
        }
        for partition in &mut layout.partitions {
            partition.bytes = 0;
            partition.id.topic_id = TopicId(Uuid::nil());
        }
        let moves = plan(&layout, Goal::Balance);
        let (mut before, mut after) = (replicas(&layout), replicas(&apply(&layout, &moves)));
        before.sort_unstable();
        after.sort_unstable();
        let least: u64 = after.iter().zip(before).map(|(a, b)| a.saturating_sub(b)).sum();
        prop_assert_eq!(copies(&moves), least);
    }

    #[test]
    fn a_grown_cluster_has_even_leaders_in_each_topic(
        sizes in prop::collection::vec(1..40_usize, 1..12),
        brokers in 3..13,
    ) {
        let mut layout = grown(brokers);
        let of_partitions = sizes.iter().zip(0..).flat_map(|(size, topic)| vec![topic; *size]);
        let partitions = layout.partitions.into_iter().zip(of_partitions);
        layout.partitions = partitions.map(|(partition, topic)| of_topic(topic, partition)).collect();
        let after = apply(&layout, &plan(&layout, Goal::Balance));
        for topic in topics(&after) {
            prop_assert!(spread(&leaders(&topic)) <= 1, "{:?}", leaders(&topic));
        }
        prop_assert!(spread(&leaders(&after)) <= 2, "{:?}", leaders(&after));
    }

    #[test]
    fn a_plan_fills_no_disk(mut layout in layouts(4, ALL_ROLES, 0.9), free in 0..20_000 * MIB) {
        layout.brokers.iter_mut().for_each(|broker| broker.free_bytes = free);
        let moves = plan(&layout, Goal::Balance);
        for broker in &layout.brokers {
            let to_it = moves.iter().filter(|m| m.added().any(|id| id == broker.id));
            let bytes = to_it.map(|m| layout.partitions[m.partition.partition as usize].bytes);
            prop_assert!(bytes.sum::<u64>() <= free);
        }
    }
}

#[test]
fn new_brokers_get_their_share_of_each_topic_and_give_it_back() {
    let before = grown(5);
    let moves = plan(&before, Goal::Balance);
    let mut layout = apply(&before, &moves);
    assert_eq!((replicas(&layout), copies(&moves)), (vec![180; 5], 360));
    assert_eq!(leaders(&layout), [60; 5]);
    for topic in topics(&layout) {
        assert_eq!(
            (replicas(&topic), leaders(&topic)),
            (vec![60; 5], vec![20; 5])
        );
    }
    for leaving in [4, 3] {
        layout.brokers[leaving].role = BrokerRole::Draining;
        layout = apply(&layout, &plan(&layout, Goal::Drain));
        assert!(spread(&replicas(&layout)) <= 4, "{:?}", replicas(&layout));
        assert!(spread(&leaders(&layout)) <= 1, "{:?}", leaders(&layout));
    }
}

#[test]
fn topics_are_evened_out_even_if_the_totals_are_even() {
    let mut layout = grown(6);
    for (rack, broker) in (0..3).cycle().zip(&mut layout.brokers) {
        broker.rack = Some(rack.to_string());
    }
    let striped = |n: usize| [0, 1, 2].map(|replica| (n as i32 + replica) % 3 + n as i32 / 12 * 3);
    let one = |n: usize| of_topic(n as u128 / 12, partition(n, &striped(n), MIB));
    layout.partitions = (0..24).map(one).collect();
    let moves = plan(&layout, Goal::Balance);
    assert_eq!(copies(&moves), 36);
    for topic in topics(&apply(&layout, &moves)) {
        assert_eq!(
            (replicas(&topic), leaders(&topic)),
            (vec![6; 6], vec![2; 6])
        );
    }
}

#[test]
fn large_partitions_are_swapped_for_small_ones() {
    let mut layout = grown(4);
    let size = |n: usize| if n.is_multiple_of(4) { 1000 * MIB } else { MIB };
    layout.partitions = (0..80)
        .map(|n| partition(n, &[n as i32 % 4], size(n)))
        .collect();
    let moves = plan(&layout, Goal::Balance);
    let after = apply(&layout, &moves);
    assert_eq!((replicas(&after), copies(&moves)), (vec![20; 4], 30));
    assert_eq!(spread(&totals(&after, |p, _| p.bytes)), 0);
}

#[test]
fn replicas_that_share_a_rack_move_to_a_new_one() {
    let mut layout = grown(4);
    layout.brokers[3].rack = Some("new".into());
    let after = apply(&layout, &plan(&layout, Goal::Balance));
    assert_eq!(replicas(&after), [200, 200, 200, 300]);
    assert_eq!(leaders(&after), [75; 4]);
}

#[test]
fn a_drain_waits_for_the_only_other_broker_of_a_rack() {
    use BrokerRole::{Active, Down, Draining};
    let brokers = [(0, Draining), (0, Down), (1, Active), (1, Active)];
    let mut layout = Layout {
        brokers: (brokers.into_iter().zip(0..))
            .map(|((rack, role), id)| broker(id, Some(rack), role))
            .collect(),
        partitions: vec![partition(0, &[0, 2], 0)],
    };
    assert_eq!(plan(&layout, Goal::Drain), []);
    let mut both = layout.clone();
    both.brokers[2].role = Draining;
    both.brokers.push(broker(4, Some(1), Active));
    assert_eq!(plan(&both, Goal::Drain), []);
    layout.brokers[1].role = Active;
    assert_eq!(plan(&layout, Goal::Drain)[0].to, [BrokerId(1), BrokerId(2)]);
}
