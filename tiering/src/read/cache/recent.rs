//! A bounded set of the chunks that were downloaded recently. The oldest leaves first.

use std::collections::{HashSet, VecDeque};

use strandline_types::sync::Mutex;

use super::ChunkKey;

pub(super) struct RecentKeys {
    limit: usize,
    state: Mutex<(HashSet<ChunkKey>, VecDeque<ChunkKey>)>,
}

impl RecentKeys {
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            state: Mutex::default(),
        }
    }

    /// An estimate of the set's memory.
    pub fn heap_bytes(&self) -> u64 {
        let state = self.state.lock();
        ((state.0.capacity() + state.1.capacity()) * size_of::<ChunkKey>()) as u64
    }

    /// Notes a fetch; returns whether the key was there before.
    pub fn insert(&self, key: ChunkKey) -> bool {
        let mut state = self.state.lock();
        let (set, order) = &mut *state;
        if !set.insert(key) {
            return true;
        }
        order.push_back(key);
        if order.len() > self.limit
            && let Some(oldest) = order.pop_front()
        {
            set.remove(&oldest);
        }
        false
    }
}
