//! Lookups by timestamp in remote segments.
