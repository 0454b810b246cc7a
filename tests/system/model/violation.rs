//! The rules of the test, and the error that reports a broken one.

use std::fmt;

/// A rule that the cluster must keep. `docs/TESTING.md` describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    WrongRecord,
    DuplicateRecord,
    MissingRecord,
    AbortedRead,
    CommittedHidden,
    DeletedKeyReturned,
    MissedTombstone,
    NotErased,
    LogStart,
    EarliestOffset,
    TieringDisabled,
    LeakedObject,
    TimestampLookup,
    CommittedOffset,
    /// A member epoch that the coordinator has sent is durable, and valid for a commit.
    MemberEpoch,
    ShareRedelivery,
    ShareRecordLost,
    DeadLetter,
    MirrorDiffers,
    SchemaId,
    SchemaLost,
    RevokedPassword,
    BrokerFailure,
    Liveness,
}

/// A broken rule.
#[derive(Debug)]
pub struct Violation {
    pub rule: Rule,
    pub detail: String,
    /// Acknowledged records that the failed check found to be gone.
    pub lost_records: usize,
}

impl Rule {
    pub fn broken(self, detail: impl Into<String>) -> Violation {
        Violation {
            rule: self,
            detail: detail.into(),
            lost_records: 0,
        }
    }
}

impl Violation {
    pub fn losing(self, lost_records: usize) -> Self {
        Self {
            lost_records,
            ..self
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.detail)
    }
}

impl std::error::Error for Violation {}
