//! The Iceberg table of a topic whose remote segments are Parquet files (ADR 92).
//!
//! The table is derived from the cluster image, so no commit can fail halfway, and lost metadata
//! are written again. Nothing here changes or deletes a segment.
//!
//! | module | job |
//! |---|---|
//! | `spans` | gives each offset to one segment, and decides whether a file fits its offsets |
//! | `manifests` | makes the manifest of a manifest page, or of a partition's newest segments |
//! | `publisher` | writes the versions of one table, and deletes its old metadata |
//! | `catalog` | finds the current version in the bucket |

mod catalog;
mod manifests;
mod publisher;
mod spans;
#[cfg(test)]
mod tests;

use strandline_types::TopicId;
use thiserror::Error;

pub use catalog::{PublishedTable, TableSummary, load_table};
pub use manifests::{MissingOffsets, facts_of};
pub use publisher::{Condition, Publisher, TableStore, drop_other_tables};
pub(crate) use spans::mark_for_examination;
pub use spans::{Fit, Span, rows_start, spans_of_log};

use crate::cache::FetchError;
use crate::keys::TABLES;
use crate::store::{ObjectError, describe};

#[derive(Debug, Error)]
pub enum TableError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Object(#[from] ObjectError),
    #[error("{}", describe(.0))]
    Store(#[from] object_store::Error),
    #[error(transparent)]
    Encode(#[from] std::io::Error),
}

/// The folder of a table, below the store's prefix.
fn folder_of(topic: TopicId) -> String {
    format!("{TABLES}/{topic}")
}

/// The key of a metadata file.
fn key_of(topic: TopicId, name: &str) -> String {
    format!("{}/metadata/{name}", folder_of(topic))
}
