//! Replicas that are created, removed and created again.
