//! The relay on a store with a slow tail.
