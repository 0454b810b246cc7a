//! The `sticky` assignor. Members get equal numbers of active tasks, give or take one. A task stays
//! where it ran, or else goes where its state is. Each standby of a task is on a process of its own.
//! The standbys of one process are spread over all others, so that all of them can take over its tasks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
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
    let mut placement = Placement::new(members, &stateful);
    placement.place(Role::Active, &all, 0);
    for _ in 0..standby_replicas.min(placement.threads.len().saturating_sub(1)) {
        placement.standby_rounds += 1;
        let placed = placement.targets.iter().map(Tasks::len).sum();
        placement.place(Role::Standby, &stateful, placed);
    }
    placement.targets
}

struct Placement<'a> {
    members: &'a [Assignee<'a>],
    /// The members of each process.
    threads: BTreeMap<&'a str, Vec<usize>>,
    stateful: BTreeSet<&'a Task>,
    /// The members that had each task, with the active one first.
    previous: BTreeMap<&'a Task, BTreeSet<(Role, usize)>>,
    targets: Vec<Tasks>,
    /// Members by their number of tasks, then by their rank within their process, so that
    /// neighbouring tasks go to different processes.
    by_load: BTreeSet<(usize, usize, usize)>,
    ranks: Vec<usize>,
    placed: BTreeSet<(Task, &'a str)>,
    /// The process of each stateful active task, and the number of those in each process.
    active_on: BTreeMap<Task, &'a str>,
    active_counts: BTreeMap<&'a str, usize>,
    /// The standbys that the tasks of one process have on another.
    standby_counts: BTreeMap<(&'a str, &'a str), usize>,
    standby_rounds: usize,
    /// Each member may have `least` tasks, and `spare` more members may get one more.
    least: usize,
    spare: usize,
}

impl<'a> Placement<'a> {
    fn new(members: &'a [Assignee<'a>], stateful: &'a [Task]) -> Self {
        let mut previous: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        let mut threads: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut ranks = Vec::new();
        for (position, member) in members.iter().enumerate() {
            for (role, task) in &member.current {
                previous.entry(task).or_default().insert((*role, position));
            }
            let siblings = threads.entry(member.process_id).or_default();
            ranks.push(siblings.len());
            siblings.push(position);
        }
        Self {
            members,
            threads,
            stateful: stateful.iter().collect(),
            previous,
            targets: vec![Tasks::new(); members.len()],
            by_load: ranks
                .iter()
                .enumerate()
                .map(|(position, rank)| (0, *rank, position))
                .collect(),
            ranks,
            placed: BTreeSet::new(),
            active_on: BTreeMap::new(),
            active_counts: BTreeMap::new(),
            standby_counts: BTreeMap::new(),
            standby_rounds: 0,
            least: 0,
            spare: 0,
        }
    }

    /// Places one copy of each task. `before` copies have been placed already.
    fn place(&mut self, role: Role, tasks: &[Task], before: usize) {
        let total = before + tasks.len();
        self.least = total.checked_div(self.members.len()).unwrap_or(0);
        let above = self
            .targets
            .iter()
            .filter(|target| target.len() > self.least);
        let rest = total.checked_rem(self.members.len()).unwrap_or(0);
        self.spare = rest.saturating_sub(above.count());
        // In this order, a member that must give up tasks keeps some of each subtopology.
        let mut open: Vec<&Task> = tasks.iter().collect();
        open.sort_by_key(|task| task.partition);
        let searches: [fn(&Self, &Task) -> Vec<usize>; 3] = [
            |own, task| own.holders(task, Role::Active).collect(),
            |own, task| own.holders(task, Role::Standby).collect(),
            Self::members_with_state,
        ];
        for search in searches {
            open.retain(|task| {
                let mut found = search(self, task).into_iter();
                let found = found.find(|at| self.has_room(*at) && self.suits(*at, task));
                found.inspect(|at| self.give(*at, role, task)).is_none()
            });
        }
        if role == Role::Active {
            let mut dead_ends = BTreeSet::new();
            open.retain(|task| !self.displace_for(task, &mut dead_ends));
        }
        open.sort();
        for task in open {
            let lightest = || self.by_load.iter().map(|(_, _, position)| *position);
            let suited = lightest().find(|at| self.suits(*at, task));
            if let Some(at) = suited.or_else(|| lightest().find(|at| self.may_take(*at, task))) {
                self.give(at, role, task);
            }
        }
    }

    /// Gives a task whose member has left to a full member that has its state. Each member on the
    /// shortest path to one with room passes on a task that needs no restoration. Returns whether
    /// there is such a path. No path leads through the members in `dead_ends`.
    fn displace_for(&mut self, task: &Task, dead_ends: &mut BTreeSet<usize>) -> bool {
        if self.holders(task, Role::Active).next().is_some() {
            return false;
        }
        let lightest = self.by_load.first().map(|(_, _, position)| *position);
        // For each member that is reached, the task that it would get, and from whom.
        let mut reached = BTreeMap::new();
        let mut offers = VecDeque::from([(task, None)]);
        let mut end = None;
        while end.is_none()
            && let Some((offered, giver)) = offers.pop_front()
        {
            let anywhere = lightest.filter(|_| giver.is_some() && !self.stateful.contains(offered));
            for taker in self.members_with_state(offered).into_iter().chain(anywhere) {
                if dead_ends.contains(&taker) || reached.contains_key(&taker) {
                    continue;
                }
                reached.insert(taker, (offered.clone(), giver));
                end = end.or(self.has_room(taker).then_some(taker));
                let own = self.targets.get(taker).into_iter().flatten();
                offers.extend(own.map(|(_, own)| (own, Some(taker))));
            }
        }
        if end.is_none() {
            dead_ends.extend(reached.keys());
            return false;
        }
        while let Some((taker, (moved, giver))) = end.and_then(|at| reached.remove_entry(&at)) {
            if let Some(giver) = giver {
                self.take_back(giver, &moved);
            }
            self.give(taker, Role::Active, &moved);
            end = giver;
        }
        true
    }

    fn holders(&self, task: &Task, role: Role) -> impl Iterator<Item = usize> {
        let earlier = self.previous.get(task).into_iter().flatten();
        earlier.filter_map(move |(had, position)| (*had == role).then_some(*position))
    }

    /// The threads of a process share its state directory.
    fn members_with_state(&self, task: &Task) -> Vec<usize> {
        let earlier = self
            .previous
            .get(task)
            .filter(|_| self.stateful.contains(task));
        let processes = earlier
            .into_iter()
            .flatten()
            .map(|(_, at)| self.process(*at));
        let threads = processes.filter_map(|process| self.threads.get(process));
        threads.flatten().copied().collect()
    }

    fn process(&self, position: usize) -> &'a str {
        self.members
            .get(position)
            .map_or("", |member| member.process_id)
    }

    fn has_room(&self, position: usize) -> bool {
        let load = self.targets.get(position).map_or(0, Tasks::len);
        load < self.least + usize::from(self.spare > 0)
    }

    fn may_take(&self, position: usize, task: &Task) -> bool {
        !self
            .placed
            .contains(&(task.clone(), self.process(position)))
    }

    /// As [`Self::may_take`], and the member's process lacks its share of the standbys of the
    /// task's process.
    fn suits(&self, position: usize, task: &Task) -> bool {
        let size = |process| self.threads.get(process).map_or(0, Vec::len);
        let standby = self.process(position);
        self.may_take(position, task)
            && self.active_on.get(task).is_none_or(|&active| {
                let copies = self
                    .active_counts
                    .get(active)
                    .map_or(0, |count| count * self.standby_rounds);
                let has = self
                    .standby_counts
                    .get(&(active, standby))
                    .map_or(0, |count| *count);
                has * (self.members.len() - size(active)) < copies * size(standby)
            })
    }

    fn give(&mut self, position: usize, role: Role, task: &Task) {
        let process = self.process(position);
        self.change_target(position, |target| target.insert((role, task.clone())));
        self.placed.insert((task.clone(), process));
        if role == Role::Standby {
            let active = self.active_on.get(task).copied().unwrap_or_default();
            *self.standby_counts.entry((active, process)).or_default() += 1;
        } else if self.stateful.contains(task) {
            self.active_on.insert(task.clone(), process);
            *self.active_counts.entry(process).or_default() += 1;
        }
    }

    fn take_back(&mut self, position: usize, task: &Task) {
        let process = self.process(position);
        self.change_target(position, |target| {
            target.remove(&(Role::Active, task.clone()))
        });
        self.placed.remove(&(task.clone(), process));
        if self.active_on.remove(task).is_some() {
            self.active_counts
                .entry(process)
                .and_modify(|count| *count -= 1);
        }
    }

    fn change_target(&mut self, position: usize, change: impl FnOnce(&mut Tasks) -> bool) {
        let found = self.ranks.get(position).zip(self.targets.get_mut(position));
        if let Some((&rank, target)) = found {
            self.by_load.remove(&(target.len(), rank, position));
            let was_above = target.len() > self.least;
            change(target);
            let is_above = target.len() > self.least;
            self.spare = (self.spare + usize::from(was_above)).saturating_sub(is_above.into());
            self.by_load.insert((target.len(), rank, position));
        }
    }
}
