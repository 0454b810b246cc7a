//! Remote reads. A consumer's fetch needs only the store and a metadata image, so most of its path is
//! in `strandline-tiering`:
//!
//! | step | file |
//! |---|---|
//! | a fetch takes the records that have arrived | `src/api/src/fetch/remote.rs` |
//! | the consumer's stream requests more | `tiering/src/read/streams` |
//! | the scheduler grants read-ahead memory | `tiering/src/read/scheduler` |
//! | the reader finds the chunks of the batches | `tiering/src/read/reader` |
//! | the cache serves the chunks, or sends GETs | `tiering/src/read/cache` |
//! | the governor slows the GETs down for producers | `tiering/src/read/governor` |
//!
//! This module connects that path to the broker:
//!
//! | module | job |
//! |---|---|
//! | `records` | single reads and timestamp lookups, and the count of failed reads |
//! | `failing` | remembers the reads that keep meeting a missing or corrupt object |
//! | `pages` | reads manifest pages, and has the leader rebuild a lost one |
//! | `state` | the leader epochs and producers for a log that begins after remote segments |
//! | `cache_reserve` | shrinks the disk cache when the logs need its space |

pub(crate) mod cache_reserve;
pub(crate) mod failing;
mod pages;
mod records;
pub(crate) mod state;
