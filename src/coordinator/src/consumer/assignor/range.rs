//! The range assignor. Static members come first, by instance id, so that a restart moves nothing.

use super::{Assignee, Partitions, Subscription, topics};

pub(super) fn assign(members: &[Assignee], subscriptions: &[Subscription]) -> Vec<Partitions> {
    let mut order: Vec<_> = members.iter().enumerate().collect();
    order.sort_by_key(|(_, member)| (member.instance_id.is_none(), member.instance_id));
    let mut targets = vec![Partitions::new(); members.len()];
    for topic in topics(order.into_iter(), subscriptions) {
        let mut left = 0..topic.partitions;
        for (served, member) in topic.subscribers.iter().enumerate() {
            let share = left.len().div_ceil(topic.subscribers.len() - served);
            let range = left.by_ref().take(share).map(|p| topic.partition(p));
            if let Some(target) = targets.get_mut(*member) {
                target.extend(range);
            }
        }
    }
    targets
}
