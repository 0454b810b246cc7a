//! The records of `__consumer_offsets` for groups of every type.

use bytes::Bytes;

use crate::consumer::{self, ConsumerRecord};
use crate::record::{CoordinatorRecord, RecordDecodeError};

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogRecord {
    /// A committed offset, or a classic group.
    Classic(CoordinatorRecord),
    Consumer {
        group: String,
        record: ConsumerRecord,
    },
}

impl LogRecord {
    /// The key and the value.
    pub fn encode(&self) -> (Bytes, Option<Bytes>) {
        match self {
            Self::Classic(record) => record.encode(),
            Self::Consumer { group, record } => consumer::encode(group, record),
        }
    }

    pub fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, RecordDecodeError> {
        match CoordinatorRecord::decode(key, value) {
            Err(RecordDecodeError::ForeignKey(_)) => {
                let (group, record) = consumer::decode(key, value)?;
                Ok(Self::Consumer { group, record })
            }
            classic => classic.map(Self::Classic),
        }
    }
}
