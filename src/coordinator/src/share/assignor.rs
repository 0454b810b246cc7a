//! The `simple` assignor. Every partition gets a member and every member a partition, with loads as
//! even as the numbers allow. Members keep their partitions where that does not upset the balance.

use std::collections::{BTreeMap, BTreeSet};

use strandline_types::{TopicId, TopicIdPartition};

use crate::consumer::Partitions;

pub(super) struct Assignee {
    pub topics: BTreeSet<TopicId>,
    /// The last target.
    pub current: Partitions,
}

/// The new target of each member. Topics that have the same subscribers are balanced together.
pub(super) fn assign(members: &[Assignee], assignable: &Partitions) -> Vec<Partitions> {
    let mut subscribers: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for (position, member) in members.iter().enumerate() {
        member
            .topics
            .iter()
            .for_each(|topic| subscribers.entry(*topic).or_default().push(position));
    }
    let mut pools: BTreeMap<&[usize], Vec<TopicIdPartition>> = BTreeMap::new();
    for partition in assignable {
        if let Some(positions) = subscribers.get(&partition.topic_id) {
            pools.entry(positions).or_default().push(*partition);
        }
    }
    let mut targets = vec![Partitions::new(); members.len()];
    for (positions, partitions) in pools {
        let current = positions
            .iter()
            .filter_map(|position| members.get(*position));
        let shares = share_out(
            &current.map(|member| &member.current).collect::<Vec<_>>(),
            &partitions,
        );
        for (position, share) in positions.iter().zip(shares) {
            if let Some(target) = targets.get_mut(*position) {
                target.extend(share);
            }
        }
    }
    targets
}

fn share_out(current: &[&Partitions], partitions: &[TopicIdPartition]) -> Vec<Partitions> {
    let sharing = current.len().div_ceil(partitions.len().max(1));
    let slots = sharing * partitions.len();
    let least = slots.checked_div(current.len()).unwrap_or(0);
    // So many members get one partition more. Members that already have it come first.
    let mut spare = slots.checked_rem(current.len()).unwrap_or(0);
    let mut holders: BTreeMap<TopicIdPartition, usize> =
        partitions.iter().map(|each| (*each, 0)).collect();
    let mut shares = Vec::new();
    for before in current {
        let mut share = Partitions::new();
        for partition in *before {
            let count = holders.get_mut(partition).filter(|count| **count < sharing);
            if let Some(count) = count.filter(|_| share.len() < least + usize::from(spare > 0)) {
                *count += 1;
                share.insert(*partition);
            }
        }
        spare -= usize::from(share.len() > least);
        shares.push(share);
    }
    let mut by_load: BTreeSet<_> = holders
        .into_iter()
        .map(|(partition, count)| (count, partition))
        .collect();
    let mut add_one = |share: &mut Partitions| {
        let found = by_load
            .iter()
            .find(|(_, partition)| !share.contains(partition))
            .copied();
        found.is_some_and(|(count, partition)| {
            by_load.remove(&(count, partition));
            by_load.insert((count + 1, partition));
            share.insert(partition)
        })
    };
    for share in &mut shares {
        while share.len() < least && add_one(share) {}
    }
    for share in shares
        .iter_mut()
        .filter(|share| share.len() == least)
        .take(spare)
    {
        add_one(share);
    }
    shares
}
