//! Both assignors on examples that Kafka 4.3.1 has computed, and on random groups.

use super::super::assignor::{Assignee, Subscription};
use super::*;
use crate::tests::replay::random::Random;

fn assign(
    assignor: Assignor,
    members: &[(Option<&str>, &Subscription, &Partitions)],
) -> Vec<Partitions> {
    let subscriptions: Vec<_> = members
        .iter()
        .map(|(_, topics, _)| (*topics).clone())
        .collect();
    let assignees = members.iter().enumerate();
    let assignees = assignees.map(|(subscription, &(instance_id, _, current))| Assignee {
        instance_id,
        subscription,
        current,
    });
    assignor.assign(&assignees.collect::<Vec<_>>(), &subscriptions)
}

fn both(first: &[i32], second: &[i32]) -> Partitions {
    &of_topic(1, first) | &of_topic(2, second)
}

#[test]
fn the_examples_of_kafka_have_the_same_results() {
    let (none, topics) = (
        &Partitions::new(),
        &Subscription::from([(topic(1), 3), (topic(2), 3)]),
    );
    let fresh = [(None, topics, none); 2];
    assert_eq!(
        assign(Assignor::Range, &fresh),
        [both(&[0, 1], &[0, 1]), both(&[2], &[2])]
    );
    let two = assign(Assignor::Uniform, &fresh);
    assert_eq!(two, [both(&[0, 1, 2], &[]), both(&[], &[0, 1, 2])]);
    let three = assign(
        Assignor::Uniform,
        &[&two[0], &two[1], none].map(|own| (None, topics, own)),
    );
    assert_eq!(
        three,
        [both(&[0, 1], &[]), both(&[], &[0, 1]), both(&[2], &[2])]
    );
    let left = assign(
        Assignor::Uniform,
        &[&three[0], &three[2]].map(|own| (None, topics, own)),
    );
    assert_eq!(left, [both(&[0, 1], &[0]), both(&[2], &[1, 2])]);
    let topics = &Subscription::from([(topic(1), 4), (topic(2), 2)]);
    let members = [None, Some("i1"), Some("i0")].map(|instance| (instance, topics, none));
    assert_eq!(
        assign(Assignor::Range, &members),
        [both(&[3], &[]), both(&[2], &[1]), both(&[0, 1], &[0])]
    );
}

#[test]
fn each_partition_gets_one_subscriber_and_uniform_is_balanced_and_sticky() {
    for seed in 0..3000 {
        let mut random = Random::new(seed);
        let all: Subscription = (1..=4)
            .map(|id| (topic(id), 1 + random.below(12) as i32))
            .collect();
        let is_homogeneous = random.one_in(2);
        let mut members: Vec<(Subscription, Partitions)> = Vec::new();
        for _ in 0..12 {
            let joins = members.is_empty() || !random.one_in(3);
            if joins {
                let own = all
                    .clone()
                    .into_iter()
                    .filter(|_| is_homogeneous || random.one_in(2));
                let own = own.collect();
                members.insert(random.below(members.len()), (own, Partitions::new()));
            } else {
                members.remove(random.below(members.len()));
            }
            let input: Vec<_> = members
                .iter()
                .map(|(topics, own)| (None, topics, own))
                .collect();
            let uniform = assign(Assignor::Uniform, &input);
            for targets in [&assign(Assignor::Range, &input), &uniform] {
                let subscribed: Subscription = members
                    .iter()
                    .flat_map(|(topics, _)| topics.clone())
                    .collect();
                let expected = subscribed.values().sum::<i32>() as usize;
                let distinct: Partitions = targets.iter().flatten().copied().collect();
                assert_eq!(
                    (targets.iter().flatten().count(), distinct.len()),
                    (expected, expected),
                    "seed {seed}"
                );
                for ((topics, _), target) in members.iter().zip(targets) {
                    assert!(
                        target.iter().all(|p| p.partition < topics[&p.topic_id]),
                        "seed {seed}"
                    );
                }
            }
            for (heavy, ((topics, _), light)) in uniform
                .iter()
                .flat_map(|h| members.iter().zip(&uniform).map(move |l| (h, l)))
            {
                let could_move = heavy.iter().any(|p| topics.contains_key(&p.topic_id));
                assert!(!could_move || heavy.len() <= light.len() + 1, "seed {seed}");
            }
            for ((_, before), after) in members.iter_mut().zip(uniform) {
                let is_sticky = if joins {
                    before.is_empty() || after.is_subset(before)
                } else {
                    before.is_subset(&after)
                };
                assert!(is_sticky || !is_homogeneous, "seed {seed}");
                *before = after;
            }
        }
    }
}
