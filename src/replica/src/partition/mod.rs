//! Partitions at run time: the owners of logs, the flushers, and the views that the rest of the
//! broker reads.

mod admission;
mod append;
mod append_group;
mod by_name;
mod checkpoints;
mod cleaned;
mod closing;
mod commit_queue;
mod corrupt;
mod deadlines;
mod directories;
mod directory_jobs;
mod disk_states;
mod diverged;
mod due_checkpoint;
mod effects;
mod failed;
mod flusher;
mod gaps;
mod gate;
mod gathering;
mod handle;
mod health;
mod housekeeping;
mod idle;
#[cfg(test)]
mod late_job_tests;
mod late_jobs;
mod leadership;
mod log_dirs;
mod lost_records;
mod mailbox;
mod membership;
mod message;
mod mirrored;
mod open_transactions;
mod opening;
mod other_disks;
mod owned;
mod probation;
mod producer_admission;
mod producer_expiry;
mod producer_pool;
mod read;
mod read_threads;
mod rejected_batches;
mod relocate;
mod removal;
mod replica_health;
mod requests;
mod restoring;
mod shard;
mod table;
mod takeover;
mod thread_pool;
mod unlinker;
mod unsaved;
mod updates;
mod watch;

#[cfg(test)]
mod checkpoint_tests;
#[cfg(test)]
mod creation_tests;
#[cfg(all(test, target_os = "linux"))]
mod flusher_tests;
#[cfg(test)]
mod mailbox_tests;
#[cfg(test)]
mod reassignment_tests;
#[cfg(test)]
mod table_tests;

pub use cleaned::CleaningScope;
pub(crate) use deadlines::LastVisit;
#[doc(hidden)]
pub use disk_states::TaskGrace;
pub(crate) use disk_states::metadata_disk;
pub use gaps::{Wait, has_gaps};
pub use gate::{AppendPause, LeaderLog};
#[doc(hidden)]
pub use handle::log_range;
pub use handle::{
    Acks, AppendReply, FetchedRecords, Partition, PartitionError, ReplicaFetch, Role,
};
pub(crate) use health::Health;
pub use housekeeping::PeriodicCheck;
pub use idle::PartitionActivation;
pub(crate) use late_jobs::LateJobs;
pub use leadership::IsrRequest;
#[doc(hidden)]
pub use leadership::leadership_of;
pub use log_dirs::{LogDirs, ReservedSpace, UntouchedLogDirs};
pub use open_transactions::{OpenTransaction, TransactionTrust};
pub use owned::OwnedPartition;
pub use read::read_batches;
pub use replica_health::ReplicaReport;
pub(crate) use replica_health::{ReplicaHealth, report_for};
#[doc(hidden)]
pub use replica_health::{hung_replica_resigns, may_return};
pub use table::PartitionManager;
pub use unsaved::UnsavedLogRemoval;
pub use watch::{Interest, WaitingFollower, Watch};

pub use crate::released::{Look, Reach, SetApart, Standing, Statement, Trust, statement};
