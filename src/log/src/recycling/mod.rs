//! Reuses the files of deleted segments for new ones (ADR 90).
//!
//! The flush of a growing file also commits the file system's metadata. A flush over blocks that
//! were written before does not. So a busy partition keeps the files of its deleted segments as
//! *spares* (`spares.rs`), and writes its next segments over them.
//!
//! The length of a recycled file says nothing about its segment. Its last page has *end marks*
//! instead (`end_mark.rs`), and an empty *marker* file beside it has their salt in its name. A
//! *trim* truncates the file behind its last batch, which makes it an ordinary one. A segment is
//! trimmed before it is sealed, truncated or closed, and after a crash before anything reads it.
//!
//! | a crash behind | leaves | the next start |
//! |---|---|---|
//! | the rename of a deleted segment | a spare | removes it |
//! | the flush of the first mark, and of the marker | a spare and a marker | removes both |
//! | the rename of the spare | a segment of no bytes, by its mark | trims it |
//! | an append | old and new sectors in any mix | trims it at the last mark whose checksum holds |
//! | the truncation of a trim | a file without marks, all of which is durable | removes the marker |

mod end_mark;
mod marker;
mod recycled_file;
mod spares;
#[cfg(all(test, target_os = "linux"))]
mod tests;

pub use marker::segment_file_bytes;
pub(crate) use marker::{is_recycling_marker, remove_old_bytes};
pub(crate) use recycled_file::RecycledFile;
pub(crate) use spares::Spares;

/// Writes cover whole pages, because the kernel would read the old bytes of a partial one.
const PAGE_BYTES: u64 = 4096;
