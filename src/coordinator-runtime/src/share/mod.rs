//! Share groups at run time: the share sessions and share partitions of this broker, and the share
//! coordinators that store their state. The decisions are in `strandline_coordinator::share`.
//!
//! | module | job |
//! |---|---|
//! | this one | sessions; finds or starts the share partition of a group |
//! | `leader` | one share partition, with the task that loads it, writes it and expires its locks |
//! | `lineage` | the offsets at which the logs of earlier leaders may differ from this one |
//! | `dead_letters` | the loop of that task that has dead letters written |
//! | `last_attempts` | keeps the last attempts of two records apart |
//! | `peer` | requests to the leaders of partitions and to group coordinators |
//! | `states`, `remote` | commands to a share coordinator on this broker or on another |
//! | `machine`, `cleanup` | the coordinator on the common runtime; its periodic work |

#![expect(
    clippy::disallowed_types,
    reason = "a released signature has the standard lock's guard"
)]

mod cleanup;
mod dead_letters;
mod last_attempts;
mod leader;
mod lineage;
mod machine;
mod peer;
mod remote;
mod states;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use strandline_coordinator::GroupMemory;
use strandline_coordinator::share::{DeliveryConfig, SessionKey, ShareKey, ShareSessions};
use strandline_metadata::config::keys;
use strandline_node::limits::fair_slots::KeyedSlots;
use strandline_node::limits::pool::{PoolUnit, PoolUsage};
use strandline_replica::partition::Partition;
use strandline_types::sync::Mutex;
use strandline_types::{BrokerId, SharedLogWindow, TopicIdPartition};
use strandline_wire::ErrorCode;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use cleanup::ShareStateCleanup;
pub use dead_letters::{DeadLetterWriter, DeadLetters};
pub use leader::LedShare;
pub use peer::{ShareRequest, ShareResponse};
pub use states::ShareStates;

use crate::groups::Groups;

/// The memory of a share partition and its task, without the states of its records.
const LED_BYTES: usize = 4 << 10;

type Led = HashMap<String, BTreeMap<TopicIdPartition, Arc<LedShare>>>;

pub struct ShareService {
    pub states: ShareStates,
    /// The number of acknowledged offsets, by the code of their acknowledge type.
    pub acknowledged: [AtomicU64; 5],
    /// Records whose dead letters this broker has written.
    pub dead_letters: AtomicU64,
    pub dead_letter_writer: OnceLock<Weak<dyn DeadLetterWriter>>,
    dead_letter_permits: dead_letters::WriterPermits,
    dead_letter_failures: SharedLogWindow,
    last_attempts: Mutex<last_attempts::LastAttempts>,
    claim_permits: Arc<KeyedSlots<BrokerId>>,
    groups: Arc<Groups>,
    memory: Arc<GroupMemory>,
    /// The released [`Self::sessions`] returns the guard of this type.
    sessions: std::sync::Mutex<ShareSessions>,
    led: Mutex<Led>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl ShareService {
    pub fn new(states: ShareStates, groups: Arc<Groups>, memory: Arc<GroupMemory>) -> Self {
        Self {
            states,
            acknowledged: Default::default(),
            dead_letters: AtomicU64::new(0),
            dead_letter_writer: OnceLock::new(),
            dead_letter_permits: dead_letters::WriterPermits::new(),
            dead_letter_failures: SharedLogWindow::new(10, Duration::from_secs(60)),
            last_attempts: Mutex::default(),
            claim_permits: Arc::new(KeyedSlots::new(last_attempts::CLAIMS_IN_FLIGHT)),
            groups,
            memory,
            sessions: std::sync::Mutex::default(),
            led: Mutex::default(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        }
    }

    pub fn sessions(&self) -> MutexGuard<'_, ShareSessions> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The share partition, if it is in memory.
    pub fn find(&self, group: &str, partition: TopicIdPartition) -> Option<Arc<LedShare>> {
        self.led.lock().get(group)?.get(&partition).cloned()
    }

    /// The share partition of the partition's current leader epoch. Starts to load it if need be.
    pub fn find_or_load(
        self: &Arc<Self>,
        group: &str,
        partition: &Arc<Partition>,
    ) -> Result<Arc<LedShare>, ErrorCode> {
        let mut all = self.led.lock();
        let known = all
            .get(group)
            .and_then(|of_group| of_group.get(&partition.id()));
        match known {
            Some(led) if led.is_open_in(partition.leader_epoch()) => return Ok(led.clone()),
            Some(led) => led.close(ErrorCode::NotLeaderOrFollower),
            None => {}
        }
        let memory = self.memory.reserve_for(group, LED_BYTES + 3 * group.len());
        let memory = memory.ok_or(ErrorCode::GroupMaxSizeReached)?;
        let key = ShareKey {
            group: group.to_owned(),
            partition: partition.id(),
        };
        let led = Arc::new(LedShare::new(key, partition.leader_epoch()));
        all.entry(group.to_owned())
            .or_default()
            .insert(partition.id(), led.clone());
        let task = leader::run(self.clone(), led.clone(), partition.clone(), memory);
        self.tasks.spawn(task);
        Ok(led)
    }

    /// Releases the records of a member whose session has ended.
    pub fn release(&self, member: &SessionKey) {
        self.forget_last_attempt(member);
        let of_group = self
            .led
            .lock()
            .get(&*member.group)
            .cloned()
            .unwrap_or_default();
        let config = self.delivery_config(&member.group);
        for led in of_group.values() {
            // A share partition that is loading or closed has no locks.
            let _ = led.change(&config, |share| {
                share.release_member(&member.member_id, &config);
            });
        }
    }

    /// For each group, the share partitions whose dead letters cannot be written.
    pub fn blocked_dead_letters(&self) -> BTreeMap<String, usize> {
        let all = self.led.lock();
        let counts = all.iter().map(|(group, of_group)| {
            let blocked = of_group
                .values()
                .filter(|led| led.is_blocked.load(Ordering::Relaxed));
            (group.clone(), blocked.count())
        });
        counts.collect()
    }

    /// The report of the share sessions.
    #[doc(hidden)]
    pub fn pool(&self) -> PoolUsage {
        let limit = self.groups.cluster().max_share_sessions;
        let sessions = self.sessions();
        let usage = PoolUsage::new("share-sessions", PoolUnit::Slots, sessions.count(), limit);
        PoolUsage {
            is_full: sessions.count() >= limit.max(1),
            largest_user: sessions.largest_user(),
            ..usage.set_by(keys::GROUP_SHARE_MAX_SHARE_SESSIONS.name())
        }
    }

    pub fn connection_closed(&self, connection: u64) {
        let ended = self.sessions().disconnect(connection);
        ended.iter().for_each(|member| self.release(member));
    }

    pub async fn shutdown(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.states.running.shutdown().await;
    }

    fn delivery_config(&self, group: &str) -> DeliveryConfig {
        self.groups.cluster().share_fetch_config(group).delivery
    }

    fn forget(&self, led: &Arc<LedShare>) {
        let mut all = self.led.lock();
        let key = &led.key;
        if let Some(of_group) = all.get_mut(&key.group)
            && of_group
                .get(&key.partition)
                .is_some_and(|known| Arc::ptr_eq(known, led))
        {
            of_group.remove(&key.partition);
            if of_group.is_empty() {
                all.remove(&key.group);
            }
        }
    }
}
