//! The part of Apache Parquet that the files use: one data page (version 1) for each column chunk,
//! plain values, run-length levels and zstd. Every reader of Parquet supports these.
//!
//! The schema never changes, and its field ids are those of the Iceberg table.

mod footer;
mod page;
mod thrift;

pub(crate) use footer::{Footer, PageSizes, RowBounds, page_header};
pub(crate) use page::{PageReader, PageWriter};

pub(crate) const MAGIC: &[u8; 4] = b"PAR1";

/// The leaf columns, in the order of their pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Column {
    Partition,
    Offset,
    Timestamp,
    Key,
    Value,
    ValueBytes,
    HeaderKey,
    HeaderValue,
    ValueJson,
}

pub(crate) const COLUMNS: usize = 9;

impl Column {
    pub const ALL: [Self; COLUMNS] = [
        Self::Partition,
        Self::Offset,
        Self::Timestamp,
        Self::Key,
        Self::Value,
        Self::ValueBytes,
        Self::HeaderKey,
        Self::HeaderValue,
        Self::ValueJson,
    ];

    fn has_repetitions(self) -> bool {
        matches!(self, Self::HeaderKey | Self::HeaderValue)
    }

    fn has_definitions(self) -> bool {
        !matches!(self, Self::Partition | Self::Offset)
    }

    pub fn is_numeric(self) -> bool {
        matches!(self, Self::Partition | Self::Offset | Self::Timestamp)
    }
}
