//! The coordinators of groups, on partitions of `__consumer_offsets`.

use std::sync::Arc;
use std::time::Duration;

use strandline_coordinator::{
    BatchKind, CoordinatorRecord, GroupConfig, GroupCoordinator, GroupMemory, Outcome,
    PendingAppend, Reply,
};
use strandline_metadata::config::BrokerConfig;
use strandline_replica::partition::Partition;
use strandline_types::{MonotonicMs, Now};
use strandline_wire::ErrorCode;
use strandline_wire::batch::{Record, RecordToWrite, TransactionResult};

use super::machine::{LoadError, Machine, Token, Turn};
use super::table::Coordinators;

/// All group coordinators of this broker.
pub type Groups = Coordinators<GroupCoordinator>;

/// Kafka's choice of the partition that keeps a group: the absolute value of Java's string hash, modulo.
pub fn partition_for(group: &str, partitions: i32) -> i32 {
    let hash = group
        .encode_utf16()
        .fold(0i32, |h, c| h.wrapping_mul(31).wrapping_add(i32::from(c)));
    hash.checked_abs().unwrap_or(0) % partitions.max(1)
}

pub fn group_config(broker: &BrokerConfig) -> GroupConfig {
    GroupConfig {
        min_session_timeout_ms: broker.number("group.min.session.timeout.ms") as i32,
        max_session_timeout_ms: broker.number("group.max.session.timeout.ms") as i32,
        initial_rebalance_delay_ms: broker.number("group.initial.rebalance.delay.ms"),
        max_size: broker.number("group.max.size").max(1) as usize,
        offset_metadata_max_bytes: broker.number("offset.metadata.max.bytes").max(0) as usize,
        offsets_retention_ms: broker.number("offsets.retention.minutes") * 60_000,
    }
}

impl Groups {
    /// Starts and ends coordinators for the partitions that the metadata gives this broker to lead. Does not wait.
    pub fn follow_partitions(
        &self,
        led: &[Arc<Partition>],
        broker: &BrokerConfig,
        memory: &Arc<GroupMemory>,
    ) {
        let interval = broker.number("offsets.retention.check.interval.ms").max(1);
        let config = group_config(broker);
        let memory = memory.clone();
        self.follow(led, Duration::from_millis(interval as u64), move |_| {
            GroupCoordinator::new(config, memory.clone())
        });
    }

    /// Runs a command on the coordinator of `partition` and waits for its answer, however long the group takes.
    pub async fn ask(
        &self,
        partition: i32,
        command: impl FnOnce(&mut GroupCoordinator, Token, Now) -> Outcome + Send + 'static,
    ) -> Result<Reply, ErrorCode> {
        let command = |groups: &mut GroupCoordinator, token, now| turn(command(groups, token, now));
        self.command(partition, command).await
    }
}

fn turn(outcome: Outcome) -> Turn<GroupCoordinator> {
    Turn {
        replies: outcome.replies,
        appends: outcome.appends,
    }
}

impl Machine for GroupCoordinator {
    type Reply = Reply;
    type Append = PendingAppend;

    fn load(&mut self, record: &Record, producer: Option<i64>, now: Now) -> Result<(), LoadError> {
        let key = record.key.as_ref().ok_or(LoadError::NoKey)?;
        let record = CoordinatorRecord::decode(key, record.value.as_ref())?;
        match producer {
            Some(producer_id) => self.load_in_transaction(record, producer_id),
            None => GroupCoordinator::load(self, record, now),
        }
        Ok(())
    }

    fn load_end(&mut self, producer_id: i64, result: TransactionResult, _: Now) {
        self.end_transaction(producer_id, result);
    }

    fn finish_load(&mut self, _: Now) -> Turn<Self> {
        GroupCoordinator::finish_load(self);
        Turn::default()
    }

    fn records(append: &PendingAppend) -> Vec<RecordToWrite> {
        let records = append.records.iter().map(CoordinatorRecord::encode);
        let records = records.map(|(key, value)| RecordToWrite {
            key: Some(key),
            value,
            ..RecordToWrite::default()
        });
        records.collect()
    }

    fn kind(append: &PendingAppend) -> BatchKind {
        append.kind
    }

    fn committed(&mut self, append: PendingAppend, now: Now) -> Turn<Self> {
        turn(GroupCoordinator::committed(self, append, now))
    }

    fn failed(&mut self, append: PendingAppend, error: ErrorCode, now: Now) -> Turn<Self> {
        turn(GroupCoordinator::failed(self, append, error, now))
    }

    fn next_deadline(&self) -> Option<MonotonicMs> {
        GroupCoordinator::next_deadline(self)
    }

    fn tick(&mut self, now: Now) -> Turn<Self> {
        turn(GroupCoordinator::tick(self, now))
    }

    fn upkeep(&mut self, now: Now) -> Turn<Self> {
        turn(self.expire_offsets(now.wall_ms))
    }

    fn topic_deleted(&mut self, topic: &str) -> Turn<Self> {
        turn(self.forget_topic(topic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_spread_as_kafka_spreads_them() {
        // "g".hashCode() is 103; "zzzzzz".hashCode() is -685785664.
        assert_eq!(partition_for("g", 50), 3);
        assert_eq!(partition_for("", 50), 0);
        assert_eq!(partition_for("zzzzzz", 1000), 664);
    }

    #[test]
    fn the_longest_retention_of_offsets_does_not_overflow() {
        let broker = BrokerConfig {
            file: [("offsets.retention.minutes".to_owned(), i32::MAX.to_string())].into(),
            ..BrokerConfig::default()
        };
        let retention_ms = group_config(&broker).offsets_retention_ms;
        assert_eq!(retention_ms, i64::from(i32::MAX) * 60_000);
    }
}
