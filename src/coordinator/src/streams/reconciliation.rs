//! Moves one member a step towards its target. The member first revokes the tasks that it must give
//! up. Then it gets the target's epoch, and each new task once that is free.

use super::group::StreamsGroup;
use super::record::{Current, STABLE, UNRELEASED, UNREVOKED};
use super::tasks::{Role, Task, TaskEpochs, Tasks, tasks_of};
use crate::modern::Record;

impl StreamsGroup {
    /// `owned` is the member's report; without one, the member may own all that it was given.
    /// Returns whether the member's assigned tasks have changed.
    pub(super) fn reconcile(&mut self, id: &str, owned: Option<&Tasks>) -> bool {
        let current = self.current(id);
        let next = match current.state {
            STABLE if current.epoch == self.target_epoch() => return false,
            STABLE | UNRELEASED => self.next_assignment(id, current.epoch, owned),
            _ if owns_any(owned, &current.revoking()) => return false,
            _ => self.next_assignment(id, current.epoch.saturating_add(1), owned),
        };
        if next == *current {
            return false;
        }
        let reassigned = !next.assigned().keys().eq(current.assigned().keys());
        self.sessions.clear_rebalance(id);
        self.write(Record::Current(id.to_owned(), Some(next)));
        reassigned
    }

    /// `revoking_epoch` is the member's epoch if it has tasks to revoke.
    fn next_assignment(&self, id: &str, revoking_epoch: i32, owned: Option<&Tasks>) -> Current {
        let current = self.current(id);
        let target = self.durable.targets.get(id);
        let target =
            target.map_or_default(|target| tasks_of(&target.active_tasks, &target.standby_tasks));
        let (mut assigned, revoking): (TaskEpochs, TaskEpochs) = current
            .assigned()
            .into_iter()
            .partition(|(task, _)| target.contains(task));
        if owns_any(owned, &revoking) {
            return Current::new(
                (current.epoch, revoking_epoch),
                UNREVOKED,
                &assigned,
                &revoking,
            );
        }
        let (epoch, mut state) = (self.target_epoch(), STABLE);
        let missing: Vec<_> = target
            .into_iter()
            .filter(|task| !assigned.contains_key(task))
            .collect();
        for wanted in missing {
            if self.is_unreleased(id, &wanted) {
                state = UNRELEASED;
            } else {
                assigned.insert(wanted, epoch);
            }
        }
        Current::new((current.epoch, epoch), state, &assigned, &TaskEpochs::new())
    }

    fn is_unreleased(&self, id: &str, (role, task): &(Role, Task)) -> bool {
        let process = |id: &str| {
            self.durable
                .members
                .get(id)
                .map(|member| &member.process_id)
        };
        let mut holders = self.volatile.holders.get(task).into_iter().flatten();
        holders.any(|(held_as, holder)| {
            (*role, *held_as) == (Role::Active, Role::Active) || process(holder) == process(id)
        })
    }
}

fn owns_any(owned: Option<&Tasks>, tasks: &TaskEpochs) -> bool {
    tasks
        .keys()
        .any(|task| owned.is_none_or(|owned| owned.contains(task)))
}
