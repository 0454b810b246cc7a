//! Defects on purpose, only in a build with the feature `mutants`: `STRANDLINE_MUTANT=acknowledge-before-isr` turns one
//! on, so that the tests that look for defects can show that they find them. Other builds contain none of this.

/// A defect that loses or damages records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// `acks=all` is answered when the leader has appended.
    AcknowledgeBeforeIsr,
    /// A follower truncates its log to its high watermark instead of asking where the epochs diverge.
    TruncateToHighWatermark,
    /// A new leader knows no producer.
    ForgetProducers,
    /// Segments go to the cold tier before they are committed.
    CopyAboveHighWatermark,
    /// A controller's vote is not on disk when it is given.
    ForgetVote,
    /// A marker ends the verification of the producer's next transaction (KAFKA-18575).
    EndNextVerification,
    /// A batch is appended although the transaction for which it was verified has ended (KAFKA-14884).
    AppendAfterEnd,
    /// A marker of version 2 is refused when it comes a second time (KAFKA-19999).
    RefuseRepeatedMarkers,
    /// The last stable offset rises before the marker is committed (as in Redpanda 7143).
    TrustUncommittedMarkers,
    /// A coordinator that fences a producer raises the epoch twice (KAFKA-19367).
    FenceTwice,
    /// A new coordinator does not send the markers of transactions that are decided (KAFKA-9777).
    ForgetMarkers,
    /// A bucket prefix counts as the quorum's because its marker has the same cluster id.
    TrustClusterId,
    /// A rolled-back quorum overlooks segments that were uploaded after its snapshot.
    IgnoreNewerUploads,
    /// A restore aborts transactions whose commit is decided.
    AbortDecidedTransactions,
    /// A restore point takes logs whose pauses did not overlap.
    CaptureWithoutPause,
    /// A restore point ends at the high watermarks.
    CaptureHighWatermark,
    /// A restore point ends at the last stable offsets, as remote segments do.
    CaptureLastStableOffset,
    /// The garbage collector deletes objects that a restore point names.
    IgnoreRestorePoints,
    /// A cluster expires restore points without checking that the prefix is still its own.
    ExpireWithoutOwnerCheck,
    /// A restored cluster accepts the transactional producers of the lost one.
    AcceptLostProducers,
}

/// The defects for which the released [`Mutant`] has no variant.
#[cfg(feature = "mutants")]
const NAMED: [&str; 3] = [
    "never-truncate",
    "trust-unflushed-records",
    "commit-at-log-end",
];

/// Whether this process has the defect of this name.
#[cfg(feature = "mutants")]
#[doc(hidden)]
pub fn is_named_mutant(name: &str) -> bool {
    static CHOSEN: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    debug_assert!(NAMED.contains(&name));
    CHOSEN.get_or_init(|| std::env::var("STRANDLINE_MUTANT").unwrap_or_default()) == name
}

#[cfg(not(feature = "mutants"))]
#[inline]
#[doc(hidden)]
pub const fn is_named_mutant(_: &str) -> bool {
    false
}

/// Whether this process has the defect.
#[cfg(feature = "mutants")]
pub fn is_mutant(mutant: Mutant) -> bool {
    static CHOSEN: std::sync::OnceLock<Option<Mutant>> = std::sync::OnceLock::new();
    let chosen = CHOSEN.get_or_init(|| {
        let name = std::env::var("STRANDLINE_MUTANT").ok()?;
        Some(match name.as_str() {
            "acknowledge-before-isr" => Mutant::AcknowledgeBeforeIsr,
            "truncate-to-high-watermark" => Mutant::TruncateToHighWatermark,
            "forget-producers" => Mutant::ForgetProducers,
            "copy-above-high-watermark" => Mutant::CopyAboveHighWatermark,
            "forget-vote" => Mutant::ForgetVote,
            "end-next-verification" => Mutant::EndNextVerification,
            "append-after-end" => Mutant::AppendAfterEnd,
            "refuse-repeated-markers" => Mutant::RefuseRepeatedMarkers,
            "trust-uncommitted-markers" => Mutant::TrustUncommittedMarkers,
            "fence-twice" => Mutant::FenceTwice,
            "forget-markers" => Mutant::ForgetMarkers,
            "trust-cluster-id" => Mutant::TrustClusterId,
            "ignore-newer-uploads" => Mutant::IgnoreNewerUploads,
            "abort-decided-transactions" => Mutant::AbortDecidedTransactions,
            "capture-without-pause" => Mutant::CaptureWithoutPause,
            "capture-high-watermark" => Mutant::CaptureHighWatermark,
            "capture-last-stable-offset" => Mutant::CaptureLastStableOffset,
            "ignore-restore-points" => Mutant::IgnoreRestorePoints,
            "expire-without-owner-check" => Mutant::ExpireWithoutOwnerCheck,
            "accept-lost-producers" => Mutant::AcceptLostProducers,
            other if NAMED.contains(&other) => return None,
            other => panic!("STRANDLINE_MUTANT: no defect is called {other}"),
        })
    });
    *chosen == Some(mutant)
}

/// Whether this process has the defect: never.
#[cfg(not(feature = "mutants"))]
#[inline]
pub const fn is_mutant(_: Mutant) -> bool {
    false
}
