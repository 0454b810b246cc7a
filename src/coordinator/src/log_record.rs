//! The records of `__consumer_offsets` for groups of every type.

use bytes::Bytes;

use crate::consumer::{self, ConsumerRecord};
use crate::modern::{Record, Schema};
use crate::record::{CoordinatorRecord, RecordDecodeError};
use crate::share::Share;
use crate::streams::Streams;

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogRecord {
    /// A committed offset, or a classic group.
    Classic(CoordinatorRecord),
    Consumer {
        group: String,
        record: ConsumerRecord,
    },
    Share {
        group: String,
        record: Record<Share>,
    },
    Streams {
        group: String,
        record: Record<Streams>,
    },
}

impl LogRecord {
    /// The key and the value.
    pub fn encode(&self) -> (Bytes, Option<Bytes>) {
        match self {
            Self::Classic(record) => record.encode(),
            Self::Consumer { group, record } => consumer::encode(group, record),
            Self::Share { group, record } => record.encode(group),
            Self::Streams { group, record } => record.encode(group),
        }
    }

    pub fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, RecordDecodeError> {
        match CoordinatorRecord::decode(key, value) {
            Err(RecordDecodeError::ForeignKey(kind)) if Share::KEYS.contains(&kind) => {
                Record::decode(key, value).map(|(group, record)| Self::Share { group, record })
            }
            Err(RecordDecodeError::ForeignKey(kind)) if Streams::KEYS.contains(&kind) => {
                Record::decode(key, value).map(|(group, record)| Self::Streams { group, record })
            }
            Err(RecordDecodeError::ForeignKey(_)) => {
                let (group, record) = consumer::decode(key, value)?;
                Ok(Self::Consumer { group, record })
            }
            classic => classic.map(Self::Classic),
        }
    }
}
