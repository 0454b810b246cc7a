//! The liveness of the processes that have connected to a controller, by `node.id` and incarnation.
//!
//! Two processes with one `node.id` are a mistake of an operator. Each has a presence of its own,
//! so the second one cannot hide the first.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use uuid::Uuid;

use crate::heartbeat::{Heartbeat, SlowDisk};

/// A process is live if its last heartbeat arrived within this time.
pub(crate) const LIVENESS_TIMEOUT: Duration = Duration::from_secs(3);
/// Incarnations that are remembered for each `node.id`.
const MAX_INCARNATIONS: usize = 4;

/// The state of a process as a controller sees it through its connection.
#[derive(Clone, Debug)]
pub struct Presence {
    pub incarnation: Uuid,
    pub applied_index: u64,
    pub last_heard: Instant,
    /// When the last connection closed; `None` while one is open.
    pub gone_since: Option<Instant>,
    /// The leaders, by `node.id`, whose response to a fetch of the process is overdue.
    pub suspects: BTreeSet<i32>,
    /// The time between two heartbeats; `None` before the first heartbeat.
    pub speaks_every: Option<Duration>,
    /// The location of the process, for messages.
    pub place: String,
}

impl Presence {
    pub fn new(incarnation: Uuid, place: String) -> Self {
        Self {
            incarnation,
            applied_index: 0,
            last_heard: Instant::now(),
            gone_since: None,
            suspects: BTreeSet::new(),
            speaks_every: None,
            place,
        }
    }

    /// Returns whether the heartbeat changes anything but the time of the last one.
    pub(crate) fn record_heartbeat(&mut self, heartbeat: &Heartbeat) -> bool {
        let now = Instant::now();
        let has_changed = heartbeat.applied_index > self.applied_index
            || heartbeat.suspects != self.suspects
            || !self.is_live(now);
        self.last_heard = now;
        // The heartbeat shows that the process has an open connection.
        self.gone_since = None;
        self.applied_index = self.applied_index.max(heartbeat.applied_index);
        self.suspects.clone_from(&heartbeat.suspects);
        let every = Duration::from_millis(heartbeat.interval_ms.into());
        self.speaks_every = Some(every).filter(|every| !every.is_zero());
        has_changed
    }

    fn is_live(&self, now: Instant) -> bool {
        self.gone_since.is_none()
            && now.saturating_duration_since(self.last_heard) < LIVENESS_TIMEOUT
    }
}

/// All presences of one controller.
#[derive(Clone, Debug, Default)]
pub struct Presences {
    processes: HashMap<i32, Vec<Presence>>,
    /// With the incarnation that has sent the report.
    slow_disks: HashMap<i32, (Uuid, SlowDisk)>,
}

impl Presences {
    #[doc(hidden)]
    pub fn slow_disk(&self, node_id: i32, incarnation: Uuid) -> Option<SlowDisk> {
        let (sender, report) = self.slow_disks.get(&node_id)?;
        (*sender == incarnation).then_some(*report)
    }

    pub(crate) fn note_disk(&mut self, node_id: i32, incarnation: Uuid, report: Option<SlowDisk>) {
        match report.filter(|_| self.of(node_id, incarnation).is_some()) {
            Some(report) => self.slow_disks.insert(node_id, (incarnation, report)),
            None => self.slow_disks.remove(&node_id),
        };
    }

    pub fn of(&self, node_id: i32, incarnation: Uuid) -> Option<&Presence> {
        let all = self.processes.get(&node_id)?;
        all.iter().find(|p| p.incarnation == incarnation)
    }

    /// The process with the newest heartbeat.
    pub fn newest(&self, node_id: i32) -> Option<&Presence> {
        self.processes
            .get(&node_id)?
            .iter()
            .max_by_key(|p| p.last_heard)
    }

    pub fn iter(&self) -> impl Iterator<Item = (i32, &Presence)> {
        let all = self.processes.iter();
        all.flat_map(|(id, known)| known.iter().map(move |p| (*id, p)))
    }

    pub(crate) fn of_mut(&mut self, node_id: i32, incarnation: Uuid) -> Option<&mut Presence> {
        let all = self.processes.get_mut(&node_id)?;
        all.iter_mut().find(|p| p.incarnation == incarnation)
    }

    /// A process has connected, for the first time or again.
    pub(crate) fn record_hello(&mut self, node_id: i32, presence: Presence) {
        if let Some(known) = self.of_mut(node_id, presence.incarnation) {
            known.gone_since = None;
            known.last_heard = presence.last_heard;
            known.place = presence.place;
            return;
        }
        let all = self.processes.entry(node_id).or_default();
        all.push(presence);
        if all.len() > MAX_INCARNATIONS {
            all.sort_by_key(|p| std::cmp::Reverse(p.last_heard));
            all.truncate(MAX_INCARNATIONS);
        }
    }

    /// Stores a presence unchanged.
    pub(crate) fn replace(&mut self, node_id: i32, presence: Presence) {
        let all = self.processes.entry(node_id).or_default();
        all.retain(|p| p.incarnation != presence.incarnation);
        all.push(presence);
    }

    /// The other live processes with this `node.id`.
    pub(crate) fn duplicates(
        &self,
        node_id: i32,
        incarnation: Uuid,
        now: Instant,
    ) -> impl Iterator<Item = &Presence> {
        let all = self.processes.get(&node_id).into_iter().flatten();
        all.filter(move |p| p.incarnation != incarnation && p.is_live(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(number: u128) -> Presence {
        Presence::new(Uuid::from_u128(number), "here".into())
    }

    #[test]
    fn a_second_process_hides_no_first_and_only_a_live_one_is_a_duplicate() {
        let mut all = Presences::default();
        let (first, second) = (process(1), process(2));
        let (old, new) = (first.incarnation, second.incarnation);
        let now = first.last_heard;
        all.record_hello(7, first);
        assert!(all.duplicates(7, old, now).next().is_none());
        assert_eq!(
            all.duplicates(7, new, now).next().map(|p| p.incarnation),
            Some(old)
        );
        all.record_hello(7, second);
        assert!(all.of(7, old).is_some() && all.of(7, new).is_some());
        assert!(all.duplicates(8, new, now).next().is_none());
        assert!(
            all.duplicates(7, new, now + LIVENESS_TIMEOUT * 2)
                .next()
                .is_none()
        );
        all.of_mut(7, old).unwrap().gone_since = Some(now);
        assert!(all.duplicates(7, new, now).next().is_none());
        all.record_hello(7, process(1));
        assert!(all.of(7, old).unwrap().gone_since.is_none());
    }

    #[test]
    fn a_heartbeat_shows_a_live_process_whichever_of_its_connections_has_closed() {
        let mut process = process(1);
        let heartbeat = Heartbeat {
            node_id: 7,
            incarnation: process.incarnation,
            applied_index: 0,
            suspects: BTreeSet::new(),
            interval_ms: 100,
            slow_disk: None,
        };
        assert!(!process.record_heartbeat(&heartbeat));
        process.gone_since = Some(Instant::now());
        assert!(
            process.record_heartbeat(&heartbeat),
            "its return is a change"
        );
        assert!(process.gone_since.is_none());
    }

    #[test]
    fn a_few_incarnations_are_remembered() {
        let mut all = Presences::default();
        for number in 0..100 {
            all.record_hello(7, process(number));
        }
        assert_eq!(all.iter().count(), MAX_INCARNATIONS);
        assert!(all.of(7, Uuid::from_u128(99)).is_some());
    }
}
