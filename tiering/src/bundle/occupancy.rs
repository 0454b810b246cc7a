//! How much of a bundle is still read. Pure.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Occupancy {
    /// The rest should move soon, to save storage.
    Sparse,
    /// The dead bytes may be deleted records, so the rest must move in time.
    WithDeadBytes,
    Full,
}

impl Occupancy {
    /// A bundle is sparse with fewer than `sparse_bytes` live bytes.
    pub fn of(live_bytes: u64, sparse_bytes: u64, all_bytes: u64) -> Self {
        match live_bytes {
            live if live >= all_bytes => Self::Full,
            live if live < sparse_bytes => Self::Sparse,
            _ => Self::WithDeadBytes,
        }
    }
}
