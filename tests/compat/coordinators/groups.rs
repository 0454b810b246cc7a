//! Our group coordinator, asked by `CompareGroups.java` the same commands as Kafka's; `main.rs` describes the line protocol.
//!
//! | command, behind its time in ms | meaning |
//! |---|---|
//! | `new INITIAL-DELAY` | an empty coordinator |
//! | `join TOKEN GROUP MEMBER INSTANCE SESSION REBALANCE TYPE PROTOCOLS VERSION SUFFIX` | JoinGroup; `SUFFIX` ends a new member's id |
//! | `sync TOKEN GROUP MEMBER INSTANCE GENERATION TYPE PROTOCOL ASSIGNMENTS` | SyncGroup |
//! | `heartbeat TOKEN GROUP MEMBER INSTANCE GENERATION` | Heartbeat |
//! | `leave TOKEN GROUP MEMBER:INSTANCE,…` | LeaveGroup |
//! | `commit TOKEN GROUP MEMBER INSTANCE GENERATION RETENTION POSITIONS` | OffsetCommit |
//! | `txn TOKEN GROUP MEMBER INSTANCE GENERATION PRODUCER POSITIONS` | TxnOffsetCommit |
//! | `end PRODUCER commit\|abort` | the marker of a transaction |
//! | `offsets TOKEN GROUP PARTITIONS`, `delete TOKEN GROUP` | OffsetDelete, DeleteGroups |
//! | `topic TOPIC`, `expire`, `pass` | a topic is deleted, positions expire, time passes |
//! | `list` | ListGroups |
//! | `log` | answers with the log since the last load |
//! | `load LOG` | a new coordinator loads this log |
//!
//! The log refuses the records of a command whose name ends with `!`. Before a command, everything happens that is due until
//! then. Bytes are hexadecimal; `-` is an empty word.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use strandline_coordinator::{
    BatchKind, CommitPartition, CoordinatorRecord, GroupConfig, GroupCoordinator, GroupMemory,
    JoinRequest, LeaveMember, MemberIdentity, OffsetAndMetadata, Outcome, Producer, ProducerMarker,
    Reply, SyncRequest,
};
use strandline_types::{MonotonicMs, Now, TopicPartition};
use strandline_wire::ErrorCode;
use strandline_wire::batch::TransactionResult;

use crate::Words;

const GROUPS: [&str; 2] = ["g", "h"];
const PARTITIONS: [(&str, i32); 3] = [("t", 0), ("t", 1), ("u", 0)];
/// The first version of JoinGroup whose clients ask for a member id before they join.
const ASKS_FOR_ID: i16 = 4;
pub const CLIENT: (&str, &str) = ("c", "/127.0.0.1");

pub struct OurGroups {
    config: GroupConfig,
    coordinator: GroupCoordinator,
    now: Now,
    log: Vec<String>,
    answer: BTreeSet<String>,
}

impl OurGroups {
    pub fn new(initial_rebalance_delay_ms: i64) -> Self {
        let config = GroupConfig {
            min_session_timeout_ms: 1,
            max_session_timeout_ms: i32::MAX,
            initial_rebalance_delay_ms,
            max_size: usize::MAX,
            offset_metadata_max_bytes: 4,
            offsets_retention_ms: 60_000,
        };
        Self {
            config,
            coordinator: coordinator(config),
            now: Now::default(),
            log: Vec::new(),
            answer: BTreeSet::new(),
        }
    }

    pub fn run(&mut self, command: &str) -> Result<String> {
        let mut words = Words(command.split(' '));
        let ms = words.number()?;
        let name = words.text()?;
        let is_refused = name.ends_with('!');
        let name = name.trim_end_matches('!');
        match name {
            "new" => *self = Self::new(words.number()?),
            "log" => return Ok(self.log.join(",")),
            _ => self.answer.clear(),
        }
        self.pass(ms)?;
        let out = match name {
            "new" | "pass" => Outcome::default(),
            "join" => self.join(&mut words)?,
            "sync" => self.sync(&mut words)?,
            "heartbeat" => {
                let (token, group): (u64, _) = (words.number()?, words.text()?);
                let member = member(&mut words)?;
                let code = self.coordinator.heartbeat(group, &member, self.now).code();
                self.answer.insert(format!("reply {token} {code}"));
                Outcome::default()
            }
            "leave" => {
                let (token, group) = (words.number()?, words.text()?);
                let leaving = words.list()?.into_iter().map(leaving);
                let leaving: Result<Vec<_>> = leaving.collect();
                self.coordinator.leave(token, group, &leaving?, self.now)
            }
            "commit" | "txn" => self.commit(name, &mut words)?,
            "end" => {
                let producer = producer(words.number()?);
                let result = match words.text()? {
                    "commit" => TransactionResult::Commit,
                    _ => TransactionResult::Abort,
                };
                let marker = ProducerMarker {
                    producer,
                    result,
                    coordinator_epoch: 0,
                    transaction_version: 2,
                };
                GroupCoordinator::append_marker(0, marker)
            }
            "offsets" => {
                let (token, group) = (words.number()?, words.text()?);
                let partitions = words.partitions()?;
                self.coordinator.delete_offsets(token, group, &partitions)
            }
            "delete" => {
                let (token, group) = (words.number()?, words.text()?);
                self.coordinator.delete_group(token, group)
            }
            "list" => {
                for group in self.coordinator.list() {
                    let (id, state) = (group.group, group.state.name());
                    self.answer
                        .insert(format!("listed {id} {state} {}", group.protocol_type));
                }
                Outcome::default()
            }
            "topic" => self.coordinator.forget_topic(words.text()?),
            "expire" => self.coordinator.expire_offsets(self.now.wall_ms),
            "load" => {
                self.load(&words.list()?)?;
                Outcome::default()
            }
            other => bail!("{other} is no command"),
        };
        if is_refused {
            self.refuse(out)?;
        } else {
            self.note(out)?;
        }
        self.pass(ms)?;
        for group in GROUPS {
            self.state(group);
        }
        let lines: Vec<&str> = self.answer.iter().map(String::as_str).collect();
        Ok(lines.join("\t"))
    }

    /// Everything that is due until `until_ms` happens at its own time.
    fn pass(&mut self, until_ms: i64) -> Result<()> {
        let until = MonotonicMs::new(until_ms);
        let mut before = None;
        while let Some(due) = self.coordinator.next_deadline().filter(|at| *at <= until) {
            ensure!(before.replace(due) != Some(due), "a deadline stays due");
            self.now = at(due.max(self.now.monotonic).get());
            let out = self.coordinator.tick(self.now);
            self.note(out)?;
        }
        self.now = at(until_ms);
        Ok(())
    }

    fn join(&mut self, words: &mut Words) -> Result<Outcome> {
        let token = words.number()?;
        let group = words.text()?.to_owned();
        let (member_id, instance_id) = (words.optional()?, words.optional()?);
        let (session_timeout_ms, rebalance_timeout_ms) = (words.number()?, words.number()?);
        let protocol_type = words.optional()?.unwrap_or_default();
        let protocols = words.list()?.into_iter().map(named_bytes);
        let protocols: Result<Vec<_>> = protocols.collect();
        let request = JoinRequest {
            group,
            member_id: member_id.unwrap_or_default(),
            instance_id,
            client_id: CLIENT.0.to_owned(),
            client_host: CLIENT.1.to_owned(),
            session_timeout_ms,
            rebalance_timeout_ms,
            protocol_type,
            protocols: protocols?,
            require_known_member_id: words.number::<i16>()? >= ASKS_FOR_ID,
            new_member_suffix: words.text()?.to_owned(),
        };
        Ok(self.coordinator.join(token, request, self.now))
    }

    fn sync(&mut self, words: &mut Words) -> Result<Outcome> {
        let token = words.number()?;
        let group = words.text()?.to_owned();
        let member = member(words)?;
        let (protocol_type, protocol) = (words.optional()?, words.optional()?);
        let assignments = words.list()?.into_iter().map(named_bytes);
        let assignments: Result<Vec<_>> = assignments.collect();
        let request = SyncRequest {
            group,
            member,
            protocol_type,
            protocol,
            assignments: assignments?,
        };
        Ok(self.coordinator.sync(token, request, self.now))
    }

    fn commit(&mut self, name: &str, words: &mut Words) -> Result<Outcome> {
        let (token, group) = (words.number()?, words.text()?);
        let member = member(words)?;
        let number: i64 = words.number()?;
        let now_ms = self.now.wall_ms;
        let retention_ms = (name == "commit" && number >= 0).then_some(number);
        let expires = retention_ms.map(|ms| now_ms + ms);
        let positions = words.list()?;
        let positions = positions.into_iter().map(|word| {
            let mut words = Words(word.split(':'));
            let partition = words.partitions()?.remove(0);
            let offset = OffsetAndMetadata {
                offset: words.number()?,
                leader_epoch: words.number()?,
                metadata: words.optional()?.unwrap_or_default(),
                commit_timestamp_ms: now_ms,
                expire_timestamp_ms: expires,
            };
            Ok(CommitPartition {
                topic: partition.topic.to_string(),
                partition: partition.partition,
                offset,
            })
        });
        let positions: Result<Vec<_>> = positions.collect();
        let (positions, now) = (positions?, self.now);
        let coordinator = &mut self.coordinator;
        if name == "commit" {
            return Ok(coordinator.commit_offsets(token, group, &member, positions, now));
        }
        let kind = BatchKind::Transaction {
            producer: producer(number),
            verification: None,
        };
        Ok(coordinator.commit_offsets_in_transaction(token, group, &member, positions, kind, now))
    }

    /// The log refuses the records.
    fn refuse(&mut self, out: Outcome) -> Result<()> {
        self.reply(out.replies);
        for append in out.appends {
            let error = ErrorCode::CoordinatorNotAvailable;
            let mut next = self.coordinator.failed(append, error, self.now);
            for (_, reply) in &mut next.replies {
                // Kafka's answer has the error for each partition, also where the metadata is too long.
                if let Reply::OffsetCommit(codes) = reply {
                    codes.fill(error);
                }
            }
            self.note(next)?;
        }
        Ok(())
    }

    fn reply(&mut self, replies: Vec<(u64, Reply)>) {
        for (token, reply) in replies {
            if token > 0 {
                self.answer.insert(format!("reply {token} {}", show(reply)));
            }
        }
    }

    /// Commits the records at once.
    fn note(&mut self, out: Outcome) -> Result<()> {
        self.reply(out.replies);
        for append in out.appends {
            let producer_id = match append.kind {
                BatchKind::Plain => -1,
                BatchKind::Transaction { producer, .. } => producer.id,
                BatchKind::Marker(marker) => {
                    let result = match marker.result {
                        TransactionResult::Commit => "commit",
                        TransactionResult::Abort => "abort",
                    };
                    self.log.push(format!("{}:{result}", marker.producer.id));
                    marker.producer.id
                }
            };
            for record in &append.records {
                let (key, value) = record.encode();
                let value = value.map_or("-".to_owned(), |value| hex(&value));
                self.log
                    .push(format!("{producer_id}:{}:{value}", hex(&key)));
            }
            let next = self.coordinator.committed(append, self.now);
            self.note(next)?;
        }
        Ok(())
    }

    fn load(&mut self, log: &[&str]) -> Result<()> {
        self.coordinator = coordinator(self.config);
        self.log = log.iter().map(|entry| (*entry).to_owned()).collect();
        for entry in log {
            let mut words = Words(entry.split(':'));
            let producer_id = words.number()?;
            let result = match words.text()? {
                "commit" => TransactionResult::Commit,
                "abort" => TransactionResult::Abort,
                key => {
                    let value = words.optional()?.map(|value| bytes(&value)).transpose()?;
                    let record = CoordinatorRecord::decode(&bytes(key)?, value.as_ref())?;
                    if producer_id < 0 {
                        self.coordinator.load(record, self.now);
                    } else {
                        self.coordinator.load_in_transaction(record, producer_id);
                    }
                    continue;
                }
            };
            self.coordinator.end_transaction(producer_id, result);
        }
        self.coordinator.finish_load();
        Ok(())
    }

    /// A group as DescribeGroups and OffsetFetch show it. A group of which the log has nothing is forgotten, as on Kafka's side.
    fn state(&mut self, group: &str) {
        let mut is_nothing = true;
        for (topic, partition) in PARTITIONS {
            let partition = TopicPartition::new(topic, partition);
            if self.coordinator.is_unstable(group, &partition) {
                is_nothing = false;
                self.answer.insert(format!("unstable {group} {partition}"));
            }
            if let Some(position) = self.coordinator.offset(group, &partition) {
                is_nothing = false;
                let (offset, epoch) = (position.offset, position.leader_epoch);
                let metadata = &position.metadata;
                let line = format!("position {group} {partition} {offset} {epoch} {metadata}");
                self.answer.insert(line);
            }
        }
        let Some(described) = self.coordinator.describe(group) else {
            return;
        };
        if is_nothing && described.protocol_type.is_empty() {
            let group = group.to_owned();
            let tombstone = CoordinatorRecord::Group { group, value: None };
            self.coordinator.load(tombstone, self.now);
            return;
        }
        let (state, protocol_type) = (described.state.name(), &described.protocol_type);
        let protocol = described.protocol;
        self.answer
            .insert(format!("group {group} {state} {protocol_type} {protocol}"));
        for member in described.members {
            self.answer.insert(format!(
                "member {group} {} {} {} {} {} {}",
                member.member_id,
                member.instance_id.unwrap_or_default(),
                member.client_id,
                member.client_host,
                hex(&member.metadata),
                hex(&member.assignment)
            ));
        }
    }
}

impl Words<'_> {
    pub fn optional(&mut self) -> Result<Option<String>> {
        let word = self.text()?;
        Ok((word != "-").then(|| word.to_owned()))
    }
}

fn coordinator(config: GroupConfig) -> GroupCoordinator {
    GroupCoordinator::new(config, Arc::new(GroupMemory::new(usize::MAX)))
}

pub fn at(ms: i64) -> Now {
    Now {
        monotonic: MonotonicMs::new(ms),
        wall_ms: ms,
    }
}

fn producer(id: i64) -> Producer {
    Producer { id, epoch: 0 }
}

fn member(words: &mut Words) -> Result<MemberIdentity> {
    Ok(MemberIdentity {
        member_id: words.optional()?.unwrap_or_default(),
        instance_id: words.optional()?,
        generation: words.number()?,
    })
}

fn leaving(word: &str) -> Result<LeaveMember> {
    let mut words = Words(word.split(':'));
    Ok(LeaveMember {
        member_id: words.optional()?.unwrap_or_default(),
        instance_id: words.optional()?,
    })
}

/// Reads `NAME:BYTES`.
fn named_bytes(word: &str) -> Result<(String, Bytes)> {
    let (name, value) = word.split_once(':').context("no name")?;
    Ok((name.to_owned(), bytes(value)?))
}

pub fn bytes(hex: &str) -> Result<Bytes> {
    let digits = (0..hex.len()).step_by(2);
    let bytes: Result<Vec<u8>, _> = digits
        .map(|at| u8::from_str_radix(&hex[at..at + 2], 16))
        .collect();
    Ok(Bytes::from(bytes?))
}

pub fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write;
    bytes.iter().fold(String::new(), |mut out, byte| {
        let _ = write!(out, "{byte:02x}");
        out
    })
}

/// An error is shown without the rest of the answer, but for the new member's id.
fn show(reply: Reply) -> String {
    let codes = |all: Vec<ErrorCode>| {
        let codes: Vec<String> = all.iter().map(|error| error.code().to_string()).collect();
        codes.join(",")
    };
    match reply {
        Reply::Join {
            error: ErrorCode::None,
            generation,
            protocol_type,
            protocol,
            leader,
            member_id,
            members,
            led_as,
        } => {
            // The requests are older than version 9.
            let (leader, members) = match led_as {
                Some(id) => (id, Vec::new()),
                None => (leader, members),
            };
            let members = members.into_iter().map(|member| {
                let instance = member.instance_id.unwrap_or_default();
                format!("{}:{instance}:{}", member.member_id, hex(&member.metadata))
            });
            let members: Vec<String> = members.collect();
            let (of, name) = (
                protocol_type.unwrap_or_default(),
                protocol.unwrap_or_default(),
            );
            let members = members.join(",");
            format!("0 {member_id} {generation} {leader} {of} {name} {members}")
        }
        Reply::Join {
            error: ErrorCode::MemberIdRequired,
            member_id,
            ..
        } => format!("{} {member_id}", ErrorCode::MemberIdRequired.code()),
        Reply::Sync {
            error: ErrorCode::None,
            protocol_type,
            protocol,
            assignment,
        } => {
            let (of, name) = (
                protocol_type.unwrap_or_default(),
                protocol.unwrap_or_default(),
            );
            format!("0 {of} {name} {}", hex(&assignment))
        }
        Reply::Leave { error, members } => format!("{} {}", error.code(), codes(members)),
        Reply::OffsetCommit(each) => codes(each),
        Reply::OffsetDelete(ErrorCode::None, each) => format!("0 {}", codes(each)),
        Reply::OffsetDelete(error, _)
        | Reply::Join { error, .. }
        | Reply::Sync { error, .. }
        | Reply::Heartbeat(error)
        | Reply::Delete(error)
        | Reply::Marker(error) => error.code().to_string(),
    }
}
