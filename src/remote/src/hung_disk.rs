//! Ends the work on a log directory that hangs, so that the work frees what all directories share:
//! upload slots, upload memory, and the tasks that write bundles and compact (ADR 85).
//!
//! The work ends as it would in a crash, and is repeated when the disk has returned. A call that is
//! blocked keeps its thread until then, so file I/O must run on a blocking thread.

use strandline_replica::partition::{PartitionError, PartitionManager};
use strandline_wire::ErrorCode;

use crate::RemoteLogError;

/// Drops `work` and fails as soon as the directory hangs. `work` does not begin if it already does.
pub(crate) async fn unless_hung<T>(
    partitions: &PartitionManager,
    log_dir: usize,
    work: impl Future<Output = Result<T, RemoteLogError>>,
) -> Result<T, RemoteLogError> {
    let result = partitions.log_dirs.unless_hung(log_dir, work).await;
    result.unwrap_or_else(|| {
        Err(RemoteLogError::Partition(PartitionError::Refused {
            code: ErrorCode::KafkaStorageError,
            message: "the log directory hangs".into(),
        }))
    })
}
