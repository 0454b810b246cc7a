//! The requests of lookups by timestamp.
