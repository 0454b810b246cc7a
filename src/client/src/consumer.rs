//! A consumer: alone with partitions that it was given, or a member of a group.
//!
//! One fetch is under way to each leader; its answer is handed out by [`Consumer::poll`], which sends the next one first.
//! How it is a member of a group is in `group_member`.

mod fetches;

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_wire::ErrorCode;
use strandline_wire::batch::Record;
use strandline_wire::special_timestamp::{EARLIEST, LATEST};
use tokio::task::JoinSet;

use self::fetches::Fetched;
use crate::aborted::AbortedTransactions;
use crate::cluster::Cluster;
use crate::error::ClientError;
use crate::group_member::{GroupMember, GroupOptions, GroupProtocol};
use crate::heartbeat_membership::HeartbeatMembership;
use crate::membership::{MemberTimes, Membership};
use crate::offsets::{Key, list_offsets_of};
use crate::producer::GroupMetadata;

const RETRY: Duration = Duration::from_millis(100);

/// Where to begin without a committed offset (`auto.offset.reset`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    None,
}

#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    pub reset: OffsetReset,
    /// `fetch.max.wait.ms`
    pub max_wait: Duration,
    /// `fetch.min.bytes`
    pub min_bytes: i32,
    /// `fetch.max.bytes`
    pub max_bytes: i32,
    /// `max.partition.fetch.bytes`
    pub max_partition_bytes: i32,
    /// `session.timeout.ms`
    pub session_timeout: Duration,
    /// `heartbeat.interval.ms`
    pub heartbeat_interval: Duration,
    /// `max.poll.interval.ms`
    pub max_poll_interval: Duration,
    /// `auto.commit.interval.ms`; `None`: `enable.auto.commit=false`.
    pub auto_commit: Option<Duration>,
    /// `isolation.level=read_committed`
    pub read_committed: bool,
    /// `client.rack`
    pub rack: String,
    /// `check.crcs`
    pub check_crcs: bool,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        Self {
            reset: OffsetReset::Latest,
            max_wait: Duration::from_millis(500),
            min_bytes: 1,
            max_bytes: 50 << 20,
            max_partition_bytes: 1 << 20,
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(3),
            max_poll_interval: Duration::from_secs(300),
            auto_commit: Some(Duration::from_secs(5)),
            read_committed: false,
            rack: String::new(),
            check_crcs: true,
        }
    }
}

/// A record and where it was.
#[derive(Clone, Debug)]
pub struct Consumed {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The topic stamps its records itself.
    pub log_append_time: bool,
    pub record: Record,
}

struct Position {
    offset: Option<i64>,
    /// Or the follower that the leader has named (KIP-392).
    leader: i32,
    is_on_follower: bool,
    /// Of the topic that `offset` belongs to, once it is known.
    topic_id: Option<u128>,
    /// Where `offset` is not known: the timestamp to look it up by.
    begin: i64,
    busy: bool,
    not_before: Instant,
}

pub struct Consumer {
    cluster: Arc<Cluster>,
    options: ConsumerOptions,
    membership: Option<GroupMember>,
    keeps_positions: bool,
    joining: Duration,
    positions: BTreeMap<Key, Position>,
    /// Which assignment of the group the positions belong to. A fetch of an earlier one began elsewhere.
    assignment: u64,
    fetches: JoinSet<Fetched>,
    /// Leaders with a fetch under way.
    busy: HashSet<i32>,
    ready: VecDeque<Consumed>,
    /// The end offsets of the records that the caller has received and that are not committed, exclusive.
    consumed: BTreeMap<Key, i64>,
    /// The ends of the batches that `ready` comes from: markers and emptied batches behind the last record included.
    passed: BTreeMap<Key, i64>,
    committed_at: Instant,
    aborted: HashMap<Key, AbortedTransactions>,
    /// The leader epochs of the fetched batches, by the first offset of each.
    epochs: HashMap<Key, BTreeMap<i64, i32>>,
}

impl Consumer {
    fn new(cluster: Arc<Cluster>, options: ConsumerOptions) -> Self {
        Self {
            cluster,
            options,
            membership: None,
            keeps_positions: false,
            joining: Duration::ZERO,
            positions: BTreeMap::new(),
            assignment: 0,
            fetches: JoinSet::new(),
            busy: HashSet::new(),
            ready: VecDeque::new(),
            consumed: BTreeMap::new(),
            passed: BTreeMap::new(),
            committed_at: Instant::now(),
            aborted: HashMap::new(),
            epochs: HashMap::new(),
        }
    }

    /// A member of `group` that reads `topics`.
    pub fn subscribe(
        cluster: Arc<Cluster>,
        group: &str,
        topics: &[String],
        options: ConsumerOptions,
    ) -> Self {
        Self::subscribe_with(cluster, group, topics, options, &GroupOptions::default())
    }

    /// As [`Self::subscribe`], with a choice of the protocol.
    pub fn subscribe_with(
        cluster: Arc<Cluster>,
        group: &str,
        topics: &[String],
        options: ConsumerOptions,
        member: &GroupOptions,
    ) -> Self {
        let times = MemberTimes {
            session_timeout: options.session_timeout,
            rebalance_timeout: options.max_poll_interval,
            heartbeat_interval: options.heartbeat_interval,
        };
        let mut consumer = Self::new(cluster.clone(), options);
        consumer.membership = Some(match member.protocol {
            GroupProtocol::Classic => GroupMember::Classic(Membership::new(
                cluster,
                group,
                member.instance_id.as_deref(),
                times,
            )),
            GroupProtocol::Consumer => GroupMember::Consumer(HeartbeatMembership::new(
                cluster,
                group,
                times.rebalance_timeout,
                member,
            )),
        });
        consumer.keeps_positions = member.keeps_positions;
        consumer.resubscribe(topics);
        consumer
    }

    /// Changes the topics of a group's member. The new assignment has their present partitions.
    pub fn resubscribe(&mut self, topics: &[String]) {
        if let Some(membership) = &mut self.membership {
            membership.resubscribe(topics);
        }
    }

    /// The leader epoch of a record that [`Self::poll`] has returned.
    pub fn leader_epoch(&self, consumed: &Consumed) -> Option<i32> {
        let epochs = self
            .epochs
            .get(&(consumed.topic.clone(), consumed.partition))?;
        let (_, epoch) = epochs.range(..=consumed.record.offset).next_back()?;
        Some(*epoch).filter(|epoch| *epoch >= 0)
    }

    /// A consumer of one partition from an offset on, or from where a (special) timestamp of `ListOffsets` says.
    pub fn assign(
        cluster: Arc<Cluster>,
        topic: &str,
        partition: i32,
        offset: Option<i64>,
        timestamp: i64,
        options: ConsumerOptions,
    ) -> Self {
        let mut consumer = Self::new(cluster, options);
        consumer.place((topic.into(), partition), offset, timestamp);
        consumer
    }

    fn place(&mut self, key: Key, offset: Option<i64>, begin: i64) -> &mut Position {
        let position = Position {
            offset,
            leader: -1,
            is_on_follower: false,
            topic_id: None,
            begin,
            busy: false,
            not_before: Instant::now(),
        };
        self.positions.entry(key).insert_entry(position).into_mut()
    }

    /// This member of its group, for the offsets of a transaction; `None` without a group.
    pub fn group_metadata(&self) -> Option<GroupMetadata> {
        self.membership.as_ref().map(GroupMember::metadata)
    }

    /// Time spent joining its group so far.
    pub fn joining(&self) -> Duration {
        self.joining
    }

    /// Returns records as soon as there are some, or none when `max_wait` has passed. Records that the previous call
    /// returned count as consumed.
    pub async fn poll(&mut self, max_wait: Duration) -> Result<Vec<Consumed>, ClientError> {
        let deadline = Instant::now() + max_wait;
        loop {
            self.keep_membership().await?;
            self.commit_if_due().await?;
            self.find_positions().await?;
            self.send_fetches();
            if !self.ready.is_empty() {
                self.consumed.append(&mut self.passed);
                return Ok(std::mem::take(&mut self.ready).into());
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(Vec::new());
            }
            let pause = left.min(RETRY);
            if self.fetches.is_empty() {
                tokio::time::sleep(pause).await;
                continue;
            }
            let next = tokio::time::timeout(pause, self.fetches.join_next()).await;
            if let Ok(Some(Ok(fetched))) = next {
                self.take(fetched).await?;
            }
            if self.ready.is_empty() {
                // No record stood there: nothing waits for the caller.
                self.consumed.append(&mut self.passed);
            }
        }
    }

    /// The offset behind the batches that [`Self::poll`] has passed since the last commit.
    pub fn position(&self, topic: &str, partition: i32) -> Option<i64> {
        self.consumed.get(&(topic.into(), partition)).copied()
    }

    /// Of the records that were returned, only those before `offset` count as consumed.
    pub fn consumed_until(&mut self, topic: &Arc<str>, partition: i32, offset: i64) {
        if let Some(consumed) = self.consumed.get_mut(&(topic.clone(), partition)) {
            *consumed = (*consumed).min(offset);
        }
    }

    /// Commits the positions of all records that count as consumed.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.committed_at = Instant::now();
        let Some(membership) = &mut self.membership else {
            return Ok(());
        };
        if !self.consumed.is_empty() && membership.is_joined() {
            membership.commit(&self.consumed).await?;
            self.consumed.clear();
        }
        Ok(())
    }

    /// Commits, if it commits by itself, and leaves its group.
    pub async fn close(mut self) -> Result<(), ClientError> {
        if self.options.auto_commit.is_some() {
            self.auto_commit().await?;
        }
        match &mut self.membership {
            Some(membership) => membership.leave().await,
            None => Ok(()),
        }
    }

    /// An automatic commit leaves out the offsets of a deleted topic, which would end the consumer.
    async fn auto_commit(&mut self) -> Result<(), ClientError> {
        match self.commit().await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                self.consumed.clear();
                Ok(())
            }
            committed => committed,
        }
    }

    async fn commit_if_due(&mut self) -> Result<(), ClientError> {
        match self.options.auto_commit {
            Some(interval) if self.committed_at.elapsed() >= interval => self.auto_commit().await,
            _ => Ok(()),
        }
    }

    /// Joins the group, again if its coordinator wants that.
    async fn keep_membership(&mut self) -> Result<(), ClientError> {
        // The positions are past the records that are ready, so these go to the caller first.
        let Some(membership) = self.membership.as_mut().filter(|_| self.ready.is_empty()) else {
            return Ok(());
        };
        if !membership.must_join().await? {
            return Ok(());
        }
        if self.options.auto_commit.is_some() {
            // The next owner of these partitions begins at the offsets that are committed here.
            self.auto_commit().await?;
        }
        let mut before = std::mem::take(&mut self.positions);
        before.retain(|_, _| self.keeps_positions);
        self.assignment += 1;
        self.aborted.clear();
        self.consumed.clear();
        self.passed.clear();
        let began = Instant::now();
        let membership = self.membership.as_mut().expect("it was looked at");
        let assignment = membership.join().await?;
        let group = membership.metadata().group_id;
        let offsets = self.committed(&group, &assignment).await?;
        let begin = match self.options.reset {
            OffsetReset::Earliest => EARLIEST,
            OffsetReset::Latest | OffsetReset::None => LATEST,
        };
        for key in assignment {
            let own = before.get(&key).and_then(|position| position.offset);
            let offset = offsets.get(&key).copied().max(own);
            if offset.is_none() && self.options.reset == OffsetReset::None {
                return Err(ClientError::Broker {
                    what: format!("{}-{}", key.0, key.1),
                    code: ErrorCode::OffsetOutOfRange,
                    message: Some(format!(
                        "Undefined offset with no reset policy for partitions: [{}-{}]",
                        key.0, key.1
                    )),
                });
            }
            let topic_id = before.get(&key).and_then(|position| position.topic_id);
            self.place(key, offset, begin).topic_id = topic_id;
        }
        self.joining += began.elapsed();
        Ok(())
    }

    async fn committed(&self, group: &str, keys: &[Key]) -> Result<HashMap<Key, i64>, ClientError> {
        if keys.is_empty() {
            return Ok(HashMap::new());
        }
        let mut topics: BTreeMap<Arc<str>, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in keys {
            topics.entry(topic.clone()).or_default().push(*partition);
        }
        let found = crate::offsets::committed(&self.cluster, group, Some(&topics)).await?;
        Ok(found.into_iter().map(|(key, c)| (key, c.offset)).collect())
    }

    /// Learns leaders, and offsets where only a timestamp is known.
    async fn find_positions(&mut self) -> Result<(), ClientError> {
        let now = Instant::now();
        let lost = |p: &Position| p.not_before <= now && (p.leader < 0 || p.offset.is_none());
        if !self.positions.values().any(lost) {
            return Ok(());
        }
        let names: HashSet<String> = self.positions.keys().map(|(t, _)| t.to_string()).collect();
        let names: Vec<String> = names.into_iter().collect();
        let metadata = match self.cluster.metadata_creating(&names).await {
            Ok(metadata) => metadata,
            Err(error) if error.is_retriable() => return Ok(()),
            Err(error) => return Err(error),
        };
        for topic in &metadata.topics {
            let Some(name) = &topic.name else { continue };
            for p in &topic.partitions {
                let key = (Arc::from(name.as_str()), p.partition_index);
                if let Some(position) = self.positions.get_mut(&key) {
                    position.leader = p.leader_id.0;
                    position.is_on_follower = false;
                    let id = topic.topic_id.as_u128();
                    // All records of a topic that was created again are new to this consumer.
                    if position
                        .topic_id
                        .replace(id)
                        .is_some_and(|known| known != id)
                    {
                        position.offset = None;
                        position.begin = EARLIEST;
                        self.consumed.remove(&key);
                        self.aborted.remove(&key);
                        self.epochs.remove(&key);
                    }
                }
            }
        }
        let mut to_find: BTreeMap<i32, Vec<(Key, i64)>> = BTreeMap::new();
        for (key, position) in &mut self.positions {
            if position.leader < 0 {
                position.not_before = now + RETRY;
            } else if position.offset.is_none() && position.not_before <= now {
                to_find
                    .entry(position.leader)
                    .or_default()
                    .push((key.clone(), position.begin));
            }
        }
        for (leader, keys) in to_find {
            let isolation = crate::offsets::Isolation::ReadUncommitted;
            let found = list_offsets_of(&self.cluster, leader, &keys, isolation).await;
            for (key, _) in &keys {
                let position = self.positions.get_mut(key).expect("it is asked for");
                let known = found.as_ref().ok().and_then(|f| f.get(key));
                let known = known.and_then(|k| k.as_ref().ok());
                position.offset = known.map(|(offset, _)| *offset);
                if known.is_none() {
                    position.leader = -1;
                    position.not_before = now + RETRY;
                }
            }
            if let Err(error) = found
                && !error.is_retriable()
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
