//! Decides which moves start or end now. Pure: the driver passes the image and the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use strandline_metadata::balancing::{Goal, PlannedMove};
use strandline_metadata::{ClusterImage, PartitionImage};
use strandline_types::{BrokerId, TopicIdPartition};

/// Replicas that one broker copies at a time.
const COPIES_PER_BROKER: usize = 32;
/// Keeps the entries of the metadata log small.
const MOVES_PER_COMMAND: usize = 500;
/// How long a move waits for an added replica that is down. The time covers a restart.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The facts that a plan depends on. A change of them needs a new plan.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PlanInputs {
    pub goal: Goal,
    draining: BTreeSet<BrokerId>,
    active: BTreeSet<BrokerId>,
}

impl PlanInputs {
    pub fn of(image: &ClusterImage) -> Self {
        let brokers = image.brokers.keys().copied();
        Self {
            goal: if image.balancing().is_balancing {
                Goal::Balance
            } else {
                Goal::Drain
            },
            draining: image.balancing().draining_brokers().collect(),
            active: brokers.filter(|id| image.is_active(*id)).collect(),
        }
    }
}

/// Removes the moves from `pending` whose brokers can take another copy.
pub(super) fn take_startable(
    image: &ClusterImage,
    pending: &mut Vec<PlannedMove>,
) -> Vec<PlannedMove> {
    let mut copies = BTreeMap::<BrokerId, usize>::new();
    let in_flight = image.balancing().moves.keys();
    for state in in_flight.filter_map(|id| image.partition(*id)) {
        let adding = state.adding_replicas.iter();
        for broker in adding.filter(|id| !state.isr.contains(id)) {
            *copies.entry(*broker).or_default() += 1;
        }
    }
    let startable = pending.extract_if(.., |planned| {
        let has_capacity = |broker| copies.get(&broker).is_none_or(|n| *n < COPIES_PER_BROKER);
        let starts = planned.added().all(has_capacity);
        for broker in planned.added().filter(|_| starts) {
            *copies.entry(broker).or_default() += 1;
        }
        starts
    });
    startable.take(MOVES_PER_COMMAND).collect()
}

/// Watches the moves in flight.
#[derive(Debug, Default)]
pub(super) struct MoveWatch {
    stalled_since: BTreeMap<TopicIdPartition, Instant>,
}

impl MoveWatch {
    /// The moves that are complete, were replaced by an operator, or cannot finish.
    pub fn due(&mut self, image: &ClusterImage, now: Instant) -> Vec<TopicIdPartition> {
        let before = std::mem::take(&mut self.stalled_since);
        let due = image.balancing().moves.iter().filter(|(id, target)| {
            let state = image.partition(**id);
            let Some(state) =
                state.filter(|p| p.is_reassigning() && p.target_replicas() == **target)
            else {
                return true;
            };
            if target.iter().any(|id| image.balancing().is_draining(*id)) {
                return true;
            }
            is_stalled(image, state) && {
                let since = before.get(*id).copied().unwrap_or(now);
                self.stalled_since.insert(**id, since);
                now.saturating_duration_since(since) >= STALL_TIMEOUT
            }
        });
        let mut due: Vec<_> = due.map(|(id, _)| *id).collect();
        due.truncate(MOVES_PER_COMMAND);
        due
    }
}

fn is_stalled(image: &ClusterImage, state: &PartitionImage) -> bool {
    let is_down = |id: &BrokerId| !image.is_active(*id) || state.offline_replicas.contains(id);
    state.adding_replicas.iter().any(is_down)
}

#[cfg(test)]
mod tests {
    use strandline_metadata::MetadataRecord;
    use strandline_metadata::balancing::BalancingRecord;
    use strandline_types::TopicId;

    use super::*;

    fn to_broker(partition: i32, broker: i32) -> PlannedMove {
        let topic_id = TopicId(uuid::Uuid::from_u128(1));
        PlannedMove {
            partition: TopicIdPartition {
                topic_id,
                partition,
            },
            from: vec![BrokerId(1)],
            to: vec![BrokerId(broker)],
        }
    }

    /// No broker is registered, so every target is down.
    fn with_moves(moves: &[PlannedMove]) -> ClusterImage {
        let mut image = ClusterImage::default();
        let id = moves[0].partition.topic_id;
        image.apply(MetadataRecord::Topic {
            id,
            name: "t".into(),
        });
        for planned in moves {
            image.apply(MetadataRecord::Partition {
                topic_id: id,
                partition: planned.partition.partition,
                state: PartitionImage {
                    replicas: [&planned.to[..], &planned.from].concat(),
                    adding_replicas: planned.to.clone(),
                    removing_replicas: planned.from.clone(),
                    ..PartitionImage::default()
                },
            });
            let started = BalancingRecord::Move(planned.partition, Some(planned.to.clone()));
            image.apply(MetadataRecord::Balancing(started));
        }
        image
    }

    #[test]
    fn a_busy_broker_does_not_hold_up_the_moves_to_another() {
        let image = with_moves(&[to_broker(0, 2), to_broker(1, 2)]);
        let mut pending: Vec<_> = (2..100).map(|number| to_broker(number, 2)).collect();
        pending.push(to_broker(100, 3));
        let started = take_startable(&image, &mut pending);
        assert_eq!(started.len(), COPIES_PER_BROKER - 2 + 1);
        assert_eq!(started.last(), Some(&to_broker(100, 3)));
        assert_eq!(started.len() + pending.len(), 99);
    }

    #[test]
    fn a_move_to_a_broker_that_stays_down_is_given_up() {
        let planned = [to_broker(0, 2)];
        let (image, began) = (with_moves(&planned), Instant::now());
        let mut watch = MoveWatch::default();
        assert_eq!(watch.due(&image, began), []);
        assert_eq!(watch.due(&image, began + STALL_TIMEOUT / 2), []);
        assert_eq!(
            watch.due(&image, began + STALL_TIMEOUT),
            [planned[0].partition]
        );
    }
}
