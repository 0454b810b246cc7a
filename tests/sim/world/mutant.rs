//! The defects that the replication simulator must find.

/// A defect that is put in on purpose: each must be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    None,
    /// A leader answers when it has the record itself.
    AcknowledgeBeforeIsr,
    /// A follower truncates its log to its high watermark when it learns of another leader, and nowhere else.
    TruncateToHighWatermark,
    /// A follower never truncates its log.
    NeverTruncate,
    /// A replica vouches for records that it has not flushed.
    VouchUnflushed,
    /// A follower believes its whole log to be committed.
    CommitAtLogEnd,
}
