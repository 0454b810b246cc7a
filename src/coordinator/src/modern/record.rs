//! The six records of a share group or a streams group, in Kafka's encoding. A key is its type and
//! fixed-width strings; a value is version 0 and flexible fields.

use std::fmt::Debug;

use bytes::Bytes;
use strandline_wire::flexible;
use strandline_wire::flexible::Field;
use strandline_wire::primitive::{Reader, Writer};

use crate::record::RecordDecodeError;
use crate::value::{decode_value, encode_value, key_text};

pub trait Value: Field + Clone + Debug + Default + Eq + serde::Serialize {}
impl<T: Field + Clone + Debug + Default + Eq + serde::Serialize> Value for T {}

/// The values of one type of group.
pub trait Schema: Clone + Debug + Default + Eq {
    /// The key types, in the order of the variants of [`Record`].
    const KEYS: [i16; 6];
    type Epoch: Value;
    type Member: Value;
    type Target: Value;
    type Current: Value;
    /// A further record of the whole group.
    type Extra: Value;
}

flexible! {
    /// The group epoch for which the target assignment was computed.
    #[derive(serde::Serialize)]
    pub struct TargetEpoch {
        epoch: i32,
        @tag 0 timestamp_ms: i64 = 0,
    }
}

/// `None` is a tombstone; the text is a member id.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(bound = "")]
pub enum Record<S: Schema> {
    Epoch(Option<S::Epoch>),
    Member(String, Option<S::Member>),
    TargetEpoch(Option<TargetEpoch>),
    Target(String, Option<S::Target>),
    Current(String, Option<S::Current>),
    Extra(Option<S::Extra>),
}

impl<S: Schema> Record<S> {
    pub(crate) fn encode(&self, group: &str) -> (Bytes, Option<Bytes>) {
        let [epoch, member, target_epoch, target, current, extra] = S::KEYS;
        let (kind, member_id, value) = match self {
            Self::Epoch(value) => (epoch, None, value.as_ref().map(encode_value)),
            Self::Member(id, value) => (member, Some(id), value.as_ref().map(encode_value)),
            Self::TargetEpoch(value) => (target_epoch, None, value.as_ref().map(encode_value)),
            Self::Target(id, value) => (target, Some(id), value.as_ref().map(encode_value)),
            Self::Current(id, value) => (current, Some(id), value.as_ref().map(encode_value)),
            Self::Extra(value) => (extra, None, value.as_ref().map(encode_value)),
        };
        let mut key = Writer::with_capacity(64);
        key.i16(kind);
        key.string(group.as_bytes(), false);
        if let Some(id) = member_id {
            key.string(id.as_bytes(), false);
        }
        (key.split(), value)
    }

    /// The group and its record.
    pub(crate) fn decode(
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<(String, Self), RecordDecodeError> {
        let mut key = Reader::new(key.clone());
        let kind = key.i16()?;
        let variant = S::KEYS.iter().position(|known| *known == kind);
        let variant = variant.ok_or(RecordDecodeError::ForeignKey(kind))?;
        let group = key_text(&mut key)?;
        let record = match variant {
            0 => Self::Epoch(decode_value(value)?),
            1 => Self::Member(key_text(&mut key)?, decode_value(value)?),
            2 => Self::TargetEpoch(decode_value(value)?),
            3 => Self::Target(key_text(&mut key)?, decode_value(value)?),
            4 => Self::Current(key_text(&mut key)?, decode_value(value)?),
            _ => Self::Extra(decode_value(value)?),
        };
        Ok((group, record))
    }
}
