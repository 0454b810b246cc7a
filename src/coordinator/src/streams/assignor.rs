//! The `sticky` assignor. Members get equal numbers of active tasks, give or take one. A task stays
//! where it ran, or else goes where its state is. Each standby of a task is on a process of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::tasks::{Role, Task, Tasks};
use super::topics::ConfiguredSubtopology;

pub(super) struct Assignee<'a> {
    pub process_id: &'a str,
    /// The last target.
    pub current: Tasks,
}

/// The new target of each member.
pub(super) fn assign(
    members: &[Assignee],
    subtopologies: &BTreeMap<String, ConfiguredSubtopology>,
    standby_replicas: usize,
) -> Vec<Tasks> {
    let (mut all, mut stateful) = (Vec::new(), Vec::new());
    for (id, configured) in subtopologies {
        let subtopology: Arc<str> = id.as_str().into();
        let tasks = (0..configured.tasks).map(|partition| Task {
            subtopology: subtopology.clone(),
            partition,
        });
        stateful.extend(tasks.clone().filter(|_| configured.is_stateful));
        all.extend(tasks);
    }
    let mut placement = Placement::new(members);
    placement.place(Role::Active, &all, 0);
    for _ in 0..standby_replicas.min(placement.processes.saturating_sub(1)) {
        let placed = placement.targets.iter().map(Tasks::len).sum();
        placement.place(Role::Standby, &stateful, placed);
    }
    placement.targets
}

struct Placement<'a> {
    members: &'a [Assignee<'a>],
    processes: usize,
    /// The members that had each task, with the active one first.
    previous: BTreeMap<&'a Task, BTreeSet<(Role, usize)>>,
    targets: Vec<Tasks>,
    /// Members by their number of tasks, then by their rank within their process, so that
    /// neighbouring tasks go to different processes.
    by_load: BTreeSet<(usize, usize, usize)>,
    ranks: Vec<usize>,
    placed: BTreeSet<(Task, &'a str)>,
}

impl<'a> Placement<'a> {
    fn new(members: &'a [Assignee<'a>]) -> Self {
        let mut previous: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        let (mut sizes, mut ranks) = (BTreeMap::new(), Vec::new());
        for (position, member) in members.iter().enumerate() {
            for (role, task) in &member.current {
                previous.entry(task).or_default().insert((*role, position));
            }
            let size = sizes.entry(member.process_id).or_insert(0);
            ranks.push(*size);
            *size += 1;
        }
        Self {
            members,
            processes: sizes.len(),
            previous,
            targets: vec![Tasks::new(); members.len()],
            by_load: ranks
                .iter()
                .enumerate()
                .map(|(position, rank)| (0, *rank, position))
                .collect(),
            ranks,
            placed: BTreeSet::new(),
        }
    }

    /// Places one copy of each task. `before` copies have been placed already.
    fn place(&mut self, role: Role, tasks: &[Task], before: usize) {
        let total = before + tasks.len();
        let least = total.checked_div(self.members.len()).unwrap_or(0);
        let above = self
            .targets
            .iter()
            .filter(|target| target.len() > least)
            .count();
        // So many more members may get one task above `least`.
        let mut spare = total
            .checked_rem(self.members.len())
            .unwrap_or(0)
            .saturating_sub(above);
        // In this order, a member that must give up tasks keeps some of each subtopology.
        let mut open: Vec<&Task> = tasks.iter().collect();
        open.sort_by_key(|task| task.partition);
        for had_as in [Role::Active, Role::Standby] {
            open.retain(|task| {
                let earlier = self.previous.get(task).into_iter().flatten();
                let mut earlier = earlier
                    .filter(|(had, _)| *had == had_as)
                    .map(|(_, position)| *position);
                let has_room =
                    |position: usize| self.load(position) < least + usize::from(spare > 0);
                let Some(position) = earlier.find(|at| has_room(*at) && self.may_take(*at, task))
                else {
                    return true;
                };
                spare -= usize::from(self.load(position) == least);
                self.give(position, role, task);
                false
            });
        }
        open.sort();
        for task in open {
            let mut lightest = self.by_load.iter().map(|(_, _, position)| *position);
            if let Some(position) = lightest.find(|position| self.may_take(*position, task)) {
                self.give(position, role, task);
            }
        }
    }

    fn load(&self, position: usize) -> usize {
        self.targets.get(position).map_or(0, Tasks::len)
    }

    fn may_take(&self, position: usize, task: &Task) -> bool {
        let member = self.members.get(position);
        member.is_some_and(|member| !self.placed.contains(&(task.clone(), member.process_id)))
    }

    fn give(&mut self, position: usize, role: Role, task: &Task) {
        let found = (
            self.members.get(position),
            self.ranks.get(position),
            self.targets.get_mut(position),
        );
        if let (Some(member), Some(&rank), Some(target)) = found {
            self.by_load.remove(&(target.len(), rank, position));
            target.insert((role, task.clone()));
            self.by_load.insert((target.len(), rank, position));
            self.placed.insert((task.clone(), member.process_id));
        }
    }
}
