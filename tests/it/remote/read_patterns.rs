//! Consumers that pause, read short ranges, or read slowly.
