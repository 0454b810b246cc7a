//! The errors of a price sheet and of a cost report.

use std::path::PathBuf;

use strandline_metadata::config::{FORMAT_KEY, RELAY_KEY, STORAGE_CLASS_KEY};
use thiserror::Error;

pub(super) const PRICES_FILE_KEY: &str = "strandline.cost.prices.file";

/// The reason why a price sheet cannot be loaded.
#[derive(Debug, Error)]
#[doc(hidden)]
pub enum PriceError {
    #[error("{PRICES_FILE_KEY}: {0}")]
    InSetting(Box<Self>),
    #[error("{}: {}", .0.display(), .1)]
    InFile(PathBuf, Box<Self>),
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error("invalid JSON: {0}")]
    Syntax(serde_json::Error),
    #[error(transparent)]
    Shape(#[from] serde_json::Error),
    #[error("unknown key {key:?}; the keys are {known}")]
    UnknownKey { key: String, known: String },
    #[error("{key} must be {expected}")]
    InvalidValue { key: String, expected: &'static str },
}

/// The reason why the topic or the `--what-if` of a cost report is invalid.
#[derive(Debug, Error)]
#[doc(hidden)]
pub enum CostQueryError {
    #[error("{0:?} is not KEY=VALUE")]
    NotAPair(String),
    #[error("{0:?} is given twice")]
    Duplicate(String),
    #[error(
        "unknown key {0:?}; the keys are retention.ms, retention.bytes, local.retention.ms, \
         local.retention.bytes, segment.ms, segment.bytes, remote.storage.enable, {RELAY_KEY}, \
         {FORMAT_KEY} and \
         {STORAGE_CLASS_KEY}"
    )]
    UnknownKey(String),
    #[error("{key}: {reason}")]
    InvalidUnit { key: String, reason: String },
    #[error("{key}: {value:?} is not a whole number of at least {least}")]
    InvalidNumber {
        key: String,
        value: String,
        least: i64,
    },
    #[error("{key}: {value:?} is neither true nor false")]
    InvalidBoolean { key: String, value: String },
    /// The topic setting's own validation has rejected the value, with this text.
    #[error("{0}")]
    Rejected(String),
    #[error("--what-if does not apply to the internal topic {0:?}")]
    InternalTopic(String),
    #[error("topic {0:?} does not exist")]
    UnknownTopic(String),
}
