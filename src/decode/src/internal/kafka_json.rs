//! Records of `__consumer_offsets` and `__transaction_state` as the JSON of Kafka's formatters.
//! Scripts compare this text, so the fields keep Kafka's order.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use strandline_coordinator::transaction::{
    TransactionMetadata, TransactionRecord, TransactionState,
};
use strandline_coordinator::{
    CoordinatorRecord, GroupRecord, OffsetAndMetadata, RecordDecodeError,
};
use strandline_wire::batch::Record;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordKind {
    OffsetCommit,
    GroupMetadata,
    Transaction,
}

impl RecordKind {
    /// The kind that one of Kafka's formatter classes prints.
    pub fn of_formatter(class: &str) -> Option<Self> {
        match class.rsplit(['.', '$']).next()? {
            "OffsetsMessageFormatter" => Some(Self::OffsetCommit),
            "GroupMetadataMessageFormatter" => Some(Self::GroupMetadata),
            "TransactionLogMessageFormatter" => Some(Self::Transaction),
            _ => None,
        }
    }
}

/// Key and value are JSON objects. A tombstone has no value.
#[non_exhaustive]
pub struct InternalRecord {
    pub kind: RecordKind,
    pub key_type: i16,
    pub key: String,
    pub version: i16,
    pub value: Option<String>,
}

impl InternalRecord {
    /// A record of `__consumer_offsets`; `None` for one of another group protocol.
    pub fn of_groups(record: &Record) -> Result<Option<Self>, String> {
        let key = record.key.as_ref().ok_or("the record has no key")?;
        let version = leading_number(record.value.as_deref());
        let (kind, key, value) = match CoordinatorRecord::decode(key, record.value.as_ref()) {
            Ok(CoordinatorRecord::Offset {
                group,
                partition,
                value,
            }) => (
                RecordKind::OffsetCommit,
                Object::default()
                    .with("group", group)
                    .with("topic", &*partition.topic)
                    .with("partition", partition.partition),
                value.map(|value| offset(&value, version)),
            ),
            Ok(CoordinatorRecord::Group { group: name, value }) => (
                RecordKind::GroupMetadata,
                Object::default().with("group", name),
                value.map(|value| group(&value, version)),
            ),
            Err(RecordDecodeError::ForeignKey(_)) => return Ok(None),
            Err(error) => return Err(error.to_string()),
        };
        Ok(Some(Self::new(kind, record, &key, value)))
    }

    /// A record of `__transaction_state`.
    pub fn of_transactions(record: &Record) -> Result<Self, String> {
        let key = record.key.as_ref().ok_or("the record has no key")?;
        let decoded = TransactionRecord::decode(key, record.value.as_ref(), &record.headers);
        let decoded = decoded.map_err(|error| error.to_string())?;
        let key = Object::default().with("transactionalId", decoded.transactional_id);
        Ok(Self::new(
            RecordKind::Transaction,
            record,
            &key,
            decoded.metadata.as_ref().map(transaction),
        ))
    }

    /// The line of a formatter for `kind`; `None` for a record of another kind.
    pub fn formatted(kind: RecordKind, record: &Record) -> Result<Option<String>, String> {
        let decoded = match kind {
            RecordKind::Transaction => Some(Self::of_transactions(record)?),
            RecordKind::OffsetCommit | RecordKind::GroupMetadata => Self::of_groups(record)?,
        };
        Ok(decoded
            .filter(|decoded| decoded.kind == kind)
            .map(|decoded| {
                let Self {
                    key_type,
                    key,
                    version,
                    value,
                    ..
                } = decoded;
                let value = value.map_or("null".into(), |data| {
                    format!(r#"{{"version":{version},"data":{data}}}"#)
                });
                format!(r#"{{"key":{{"type":{key_type},"data":{key}}},"value":{value}}}"#)
            }))
    }

    fn new(kind: RecordKind, record: &Record, key: &Object, value: Option<Object>) -> Self {
        Self {
            kind,
            key_type: leading_number(record.key.as_deref()),
            key: key.text(),
            version: leading_number(record.value.as_deref()),
            value: value.as_ref().map(Object::text),
        }
    }
}

fn leading_number(bytes: Option<&[u8]>) -> i16 {
    let first = bytes.and_then(<[u8]>::first_chunk);
    first.map_or(-1, |first| i16::from_be_bytes(*first))
}

fn offset(value: &OffsetAndMetadata, version: i16) -> Object {
    Object::default()
        .with("offset", value.offset)
        .with_some("leaderEpoch", (version >= 3).then_some(value.leader_epoch))
        .with("metadata", &*value.metadata)
        .with("commitTimestamp", value.commit_timestamp_ms)
        .with_some(
            "expireTimestamp",
            (version == 1).then(|| value.expire_timestamp_ms.unwrap_or(-1)),
        )
}

fn group(value: &GroupRecord, version: i16) -> Object {
    let members = value.members.iter().map(|member| {
        Object::default()
            .with("memberId", &*member.member_id)
            .with_some(
                "groupInstanceId",
                (version >= 3).then(|| json!(member.instance_id)),
            )
            .with("clientId", &*member.client_id)
            .with("clientHost", &*member.client_host)
            .with_some(
                "rebalanceTimeout",
                (version >= 1).then_some(member.rebalance_timeout_ms),
            )
            .with("sessionTimeout", member.session_timeout_ms)
            .with("subscription", STANDARD.encode(&member.subscription))
            .with("assignment", STANDARD.encode(&member.assignment))
    });
    Object::default()
        .with("protocolType", &*value.protocol_type)
        .with("generation", value.generation)
        .with("protocol", value.protocol.as_deref())
        .with("leader", value.leader.as_deref())
        .with_some(
            "currentStateTimestamp",
            (version >= 2).then_some(value.state_since_ms),
        )
        .with_list("members", Some(members))
}

/// Tagged fields are left out while they have their defaults.
fn transaction(value: &TransactionMetadata) -> Object {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in &value.partitions {
        topics
            .entry(&partition.topic)
            .or_default()
            .push(partition.partition);
    }
    let topics = topics.into_iter().map(|(topic, ids)| {
        Object::default()
            .with("topic", topic)
            .with("partitionIds", ids)
    });
    let id = |id: i64| (id != -1).then_some(id);
    Object::default()
        .with("producerId", value.producer.id)
        .with_some("previousProducerId", id(value.previous_producer_id))
        .with_some("nextProducerId", id(value.next_producer_id))
        .with("producerEpoch", value.producer.epoch)
        .with("transactionTimeoutMs", value.timeout_ms)
        .with("transactionStatus", value.state.code())
        .with_list(
            "transactionPartitions",
            (value.state != TransactionState::Empty).then_some(topics),
        )
        .with("transactionLastUpdateTimestampMs", value.last_update_ms)
        .with("transactionStartTimestampMs", value.start_ms)
        .with_some(
            "clientTransactionVersion",
            Some(value.client_version.level()).filter(|level| *level != 0),
        )
}

/// A JSON object whose fields keep their order.
#[derive(Default)]
struct Object(Vec<String>);

impl Object {
    fn with(self, name: &str, value: impl Into<serde_json::Value>) -> Self {
        self.with_some(name, Some(value))
    }

    fn with_some(mut self, name: &str, value: Option<impl Into<serde_json::Value>>) -> Self {
        self.0
            .extend(value.map(|value| format!("\"{name}\":{}", value.into())));
        self
    }

    fn with_list(mut self, name: &str, items: Option<impl Iterator<Item = Self>>) -> Self {
        let items = items.map(|items| items.map(|item| item.text()).collect::<Vec<_>>());
        let list = items.map_or("null".into(), |items| format!("[{}]", items.join(",")));
        self.0.push(format!("\"{name}\":{list}"));
        self
    }

    fn text(&self) -> String {
        format!("{{{}}}", self.0.join(","))
    }
}
