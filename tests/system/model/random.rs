//! Random choices that several operations share.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const POOL_BYTES: usize = 1 << 20;

/// All values are slices of this buffer, so the model keeps them at no cost. No byte is zero.
static POOL: LazyLock<Bytes> = LazyLock::new(|| {
    let mut rng = StdRng::seed_from_u64(0);
    let bytes = (0..POOL_BYTES).map(|_| rng.random_range(1..=u8::MAX));
    bytes.collect()
});

pub fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

/// A value of at most `max_bytes`, possibly empty.
pub fn value(rng: &mut StdRng, max_bytes: usize) -> Bytes {
    let bytes = rng.random_range(0..=max_bytes);
    let start = rng.random_range(0..=POOL_BYTES - bytes);
    POOL.slice(start..start + bytes)
}

/// Sleeps for up to `max_ms`. Pauses shape the schedule; no check depends on one.
pub fn pause(rng: &mut StdRng, max_ms: u64) {
    std::thread::sleep(Duration::from_micros(rng.random_range(0..=max_ms * 1000)));
}
