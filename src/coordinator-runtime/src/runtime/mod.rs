//! Runs one task for each partition of a coordinator's topic that this broker leads, as Kafka's
//! `CoordinatorRuntime` does. Each kind of coordinator implements [`Machine`].
//!
//! A task replays its partition, and then handles one request after the other. The task appends the
//! records that the pure state machine returns, and responds when they are committed. Appends are
//! pipelined: requests that need no record, above all heartbeats, get their responses while appends
//! are in flight. A task retries a failed replay with back-off. A task that has lost the leadership
//! replays the partition again when the leadership returns.
//!
//! | module | job |
//! |---|---|
//! | `machine` | the interface of a coordinator's state machine |
//! | `table` | the coordinators that run on this broker, and the requests to them |
//! | `task` | the life cycle of one coordinator |
//! | `replay` | loads the state from the log |
//! | `serving` | the event loop of a loaded coordinator |
//! | `pipeline` | the appends in flight |
//! | `notices` | the deleted topics that a coordinator has yet to handle |
//! | `partitioner` | maps a key to its partition |

mod machine;
mod notices;
mod partitioner;
mod pipeline;
mod replay;
mod serving;
mod table;
mod task;

pub use machine::{LoadError, Machine, Token, Turn};
pub use partitioner::partition_for;
pub(crate) use serving::sleep_until;
pub use table::Coordinators;
