//! The ERROR lines that each kind of fault can cause. Timing decides which of them a run logs, so a
//! test that injects the fault allows them all.

use strandline_tests::allow_error;

fn allow_all(texts: &[&str]) {
    texts.iter().copied().for_each(allow_error);
}

/// A file of a log is corrupt or missing.
pub fn allow_corrupt_log() {
    allow_all(&[
        "a fetch failed",
        "a corrupt segment is not repaired yet",
        "the replica is offline",
        "a log cannot be cleaned",
        "a log cannot be read",
    ]);
}

/// A log directory, or a partition's directory, cannot be written.
pub fn allow_failed_directory() {
    allow_corrupt_log();
    allow_all(&[
        "the log directory has failed",
        "the log directory cannot be opened",
        "checkpoints were not written",
        "the leader epochs were not written",
        "a segment was not rolled",
        "retention failed",
        "not closed cleanly",
        "could not be renamed",
        "the clean-shutdown marker was not written",
        "the replica cannot be created",
    ]);
}

pub fn allow_full_directory() {
    allow_all(&[
        "the log directory is full",
        "the disk has no space to clean a log",
    ]);
}

/// Another cluster or quorum has the bucket prefix.
pub fn allow_lost_prefix() {
    allow_all(&[
        "the cluster has lost its bucket prefix",
        "the bucket prefix is not in use",
    ]);
}

/// A broker starts, or a restored partition gets its records, while the store fails.
pub fn allow_failing_store() {
    allow_all(&[
        "the object store does not respond",
        "the bucket prefix is not in use",
        "its records were not restored from the restore point",
    ]);
}
