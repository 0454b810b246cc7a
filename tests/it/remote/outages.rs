//! An outage of the store, as the disk and the status see it.
