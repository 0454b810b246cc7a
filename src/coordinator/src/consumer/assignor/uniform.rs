//! The uniform assignor. With one subscription, loads differ by at most one and the fewest possible
//! partitions move. With several, partitions move until no single move improves the balance.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use strandline_types::TopicIdPartition;

use super::{Assignee, Partitions, Subscription, Topic, exists, topics};

/// Passes over all topics; Kafka has the same bound.
const MAX_ROUNDS: usize = 16;

pub(super) fn assign(members: &[Assignee], subscriptions: &[Subscription]) -> Vec<Partitions> {
    let mut taken = Partitions::new();
    let mut keep = |member: &Assignee| -> Partitions {
        let subscription = subscriptions.get(member.subscription);
        let valid = member
            .current
            .iter()
            .filter(|p| subscription.is_some_and(|s| exists(p, s)));
        valid.filter(|p| taken.insert(**p)).copied().collect()
    };
    let mut targets: Vec<Partitions> = members.iter().map(&mut keep).collect();
    match subscriptions.split_first() {
        None => {}
        Some((first, others)) if others.iter().all(|other| other == first) => {
            balance_equals(&mut targets, taken, first);
        }
        Some(_) => {
            let mut topics = topics(members.iter().enumerate(), subscriptions);
            // Topics with few subscribers leave the least choice.
            topics.sort_by_key(|topic| topic.subscribers.len());
            for topic in &topics {
                assign_free(&mut targets, &taken, topic);
            }
            for _ in 0..MAX_ROUNDS {
                let moves: usize = topics
                    .iter()
                    .map(|topic| balance(&mut targets, topic))
                    .sum();
                if moves == 0 {
                    break;
                }
            }
        }
    }
    targets
}

fn balance_equals(targets: &mut [Partitions], mut taken: Partitions, subscription: &Subscription) {
    let total: usize = subscription.values().map(|count| *count as usize).sum();
    let quota = total.checked_div(targets.len()).unwrap_or(0);
    let mut extras = total - quota * targets.len();
    // A member that already has an extra partition keeps it.
    for target in targets.iter_mut().filter(|target| target.len() > quota) {
        let limit = quota + extras.min(1);
        extras = extras.saturating_sub(1);
        while target.len() > limit
            && let Some(partition) = target.pop_last()
        {
            taken.remove(&partition);
        }
    }
    let all = subscription.iter().flat_map(|(&topic_id, &count)| {
        (0..count).map(move |partition| TopicIdPartition {
            topic_id,
            partition,
        })
    });
    let mut free = all.filter(|partition| !taken.contains(partition));
    for target in targets.iter_mut().filter(|target| target.len() <= quota) {
        let limit = quota + extras.min(1);
        extras = extras.saturating_sub(1);
        let missing = limit - target.len();
        target.extend(free.by_ref().take(missing));
    }
}

fn load(targets: &[Partitions], member: usize) -> usize {
    targets.get(member).map_or(0, Partitions::len)
}

/// Gives each partition without an owner to the subscriber with the fewest partitions.
fn assign_free(targets: &mut [Partitions], taken: &Partitions, topic: &Topic) {
    let subscribers = topic.subscribers.iter();
    let mut lightest: BinaryHeap<_> = subscribers
        .map(|&m| Reverse((load(targets, m), m)))
        .collect();
    let all = (0..topic.partitions).map(|partition| topic.partition(partition));
    for partition in all.filter(|partition| !taken.contains(partition)) {
        if let Some(Reverse((_, member))) = lightest.pop()
            && let Some(target) = targets.get_mut(member)
        {
            target.insert(partition);
            lightest.push(Reverse((target.len(), member)));
        }
    }
}

/// Moves partitions of one topic from its most to its least loaded subscribers. Returns how many.
fn balance(targets: &mut [Partitions], topic: &Topic) -> usize {
    let subscribers = topic.subscribers.iter();
    let mut by_load: BTreeSet<_> = subscribers.map(|&m| (load(targets, m), m)).collect();
    let mut moves = 0;
    // A subscriber leaves the set once it is the heaviest and has nothing of the topic to give.
    while let Some((heavy_load, heavy)) = by_load.pop_last()
        && let Some(&(light_load, light)) = by_load.first()
        && heavy_load > light_load + 1
    {
        let Ok([from, to]) = targets.get_disjoint_mut([heavy, light]) else {
            break;
        };
        let up_to_topic = from.range(..=topic.partition(i32::MAX)).next_back();
        if let Some(partition) = up_to_topic.copied().filter(|p| p.topic_id == topic.id) {
            from.remove(&partition);
            to.insert(partition);
            by_load.pop_first();
            by_load.extend([(heavy_load - 1, heavy), (light_load + 1, light)]);
            moves += 1;
        }
    }
    moves
}
