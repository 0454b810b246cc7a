//! The metadata of an Iceberg table, in version 2 of its specification.
//!
//! A table has no partition spec and no history: each version has one snapshot, whose id and sequence
//! number are the version. Queries skip files by their bounds of partition, offset and timestamp.
//!
//! A manifest and a manifest list also carry a *note* in their Avro header, which other readers
//! ignore. From the notes, a broker continues the table without reading the segments again.

mod avro;
mod manifests;
mod metadata;

pub use avro::note_of;
pub use manifests::{DataFile, ManifestFile, manifest, manifest_list};
pub use metadata::{Snapshot, table_metadata};
