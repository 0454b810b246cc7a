//! The memory of a frame that is being read.
//!
//! A frame begins with the memory of its whole length. If it arrives slowly, it moves to the large
//! lane and returns the memory of the bytes that have not arrived. If that lane is full, a frame that
//! has barely begun keeps only its arrived bytes, and is not read until it can move. A brisk
//! frame may move to the slow connections' part of the ordinary lane instead.
//!
//! Partly read frames cannot deadlock, by the banker's algorithm: a frame returns memory only at a
//! moment when its whole length fits beside all other slow frames. So the frame that did this last
//! can always get its rest again, and its end leaves at least as much for the one before it.

use std::sync::Arc;

use bytes::Bytes;

use super::budget::Held;
use super::holder::Holder;
use super::ledger::Ledger;
use super::requests::{READ_BYTES, RequestMemory};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// Memory that was granted to a prompt connection, or that is left of a passing frame.
    Prompt,
    /// The slow connections' part of the ordinary lane.
    Passing,
    Large,
}

#[doc(hidden)]
pub struct FrameMemory {
    held: Held,
    length: usize,
    covered_bytes: usize,
    lane: Lane,
    /// Frames that hold most of the lane in parts could only finish one after the other.
    partial: Option<Held>,
    /// The turn of a large frame in [`Lane::Passing`].
    turn: Option<Held>,
}

impl FrameMemory {
    pub(super) fn new(held: Held, length: usize) -> Self {
        Self {
            held,
            length,
            covered_bytes: length,
            lane: Lane::Prompt,
            partial: None,
            turn: None,
        }
    }

    pub(super) fn in_lane(held: Held, length: usize, lane: Lane) -> Self {
        Self {
            lane,
            ..Self::new(held, length)
        }
    }

    pub(super) fn passing(held: Held, length: usize, turn: Option<Held>) -> Self {
        Self {
            turn,
            ..Self::in_lane(held, length, Lane::Passing)
        }
    }

    /// The bytes of the frame that may be read.
    pub fn covered_bytes(&self) -> usize {
        self.covered_bytes
    }

    /// Returns as much memory as is safe, but keeps a quarter more than has arrived. The holder must be slow.
    pub fn trim(&mut self, memory: &RequestMemory, holder: &Arc<Holder>, arrived_bytes: usize) {
        debug_assert!(holder.is_slow());
        if self.lane != Lane::Large {
            let Some(held) = memory.large.try_take_for(holder, self.length) else {
                let is_passing = self.lane == Lane::Passing && holder.may_pass_slow_senders();
                if !is_passing {
                    self.turn = None;
                }
                if !is_passing && arrived_bytes <= self.length / 2 {
                    self.lane = Lane::Prompt;
                    self.held.shrink(arrived_bytes);
                    self.covered_bytes = arrived_bytes;
                }
                return;
            };
            self.held = held;
            self.lane = Lane::Large;
            self.turn = None;
        }
        let kept = arrived_bytes + (arrived_bytes / 4).max(READ_BYTES);
        if kept >= self.covered_bytes || !memory.large.inspect(Ledger::is_within_slow_limit) {
            return;
        }
        if let Some(partial) = memory.partial.try_take(kept) {
            self.partial = Some(partial);
            self.held.shrink(kept);
            self.covered_bytes = kept;
        }
    }

    pub fn is_in_large_lane(&self) -> bool {
        self.lane == Lane::Large
    }

    /// Waits for the memory of the whole frame. A cancelled call changes nothing.
    pub async fn extend(&mut self, memory: &RequestMemory, holder: &Arc<Holder>) {
        if self.lane == Lane::Large {
            tokio::select! {
                biased;
                () = self.held.grow_to(self.length) => {}
                Some(frame) = memory.pass(holder, self.length) => *self = frame,
            }
        } else {
            *self = memory.take_for_slow(holder, self.length).await;
        }
        self.covered_bytes = self.length;
        self.partial = None;
    }

    /// Returns the memory when the last slice of `frame` is dropped.
    pub fn until_dropped(self, frame: Bytes) -> Bytes {
        debug_assert_eq!(frame.len(), self.covered_bytes);
        self.held.until_dropped(frame)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use futures::future::join_all;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::limits::memory::{Allowance, Slowness};

    const LIMIT_BYTES: usize = 16 << 20;

    fn turn_slow(memory: &RequestMemory, holder: &Holder) {
        holder.add(Slowness::Sending);
        memory.lanes().iter().for_each(|lane| lane.follow(holder));
    }

    /// Sends frames that arrive in random pieces. One in twenty is abandoned.
    async fn send(memory: &RequestMemory, mut rng: StdRng, longest: usize) {
        let holder = Arc::<Holder>::default();
        holder.set_name(&format!("User:{}", rng.random_range(0..5)), "");
        let allowance = Allowance::default();
        for _ in 0..3 {
            let length = rng.random_range(READ_BYTES + 1..longest);
            let mut frame = memory.take_frame(&holder, &allowance, length).await;
            let abandoned_at = rng.random_range(0..20 * length);
            let mut arrived = 0;
            while arrived < length.min(abandoned_at) {
                if arrived == frame.covered_bytes() {
                    frame.extend(memory, &holder).await;
                }
                sleep(Duration::from_millis(rng.random_range(1..200))).await;
                arrived += rng.random_range(0..length / 3);
                arrived = arrived.min(frame.covered_bytes());
                turn_slow(memory, &holder);
                holder.set_brisk(rng.random());
                frame.trim(memory, &holder, arrived);
                assert!(memory.usage().0 <= LIMIT_BYTES);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn partly_read_frames_never_deadlock() {
        for seed in 0..150 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let memory = RequestMemory::new(LIMIT_BYTES as i64);
            let senders = (0..rng.random_range(2..40)).map(|_| {
                let longest = [1 << 20, 4 << 20, 14 << 20][rng.random_range(0..3)];
                send(&memory, StdRng::seed_from_u64(rng.random()), longest)
            });
            let all = timeout(Duration::from_secs(86_400), join_all(senders)).await;
            assert!(all.is_ok(), "seed {seed}");
            assert_eq!((memory.usage().0, memory.partial.used_bytes()), (0, 0));
        }
    }

    fn brisk_connection(memory: &RequestMemory, principal: &str) -> Arc<Holder> {
        let holder = Arc::<Holder>::default();
        holder.set_name(principal, "");
        holder.set_brisk(true);
        turn_slow(memory, &holder);
        holder
    }

    async fn take(memory: &RequestMemory, principal: &str, length: usize) -> FrameMemory {
        let holder = brisk_connection(memory, principal);
        memory.take_for_slow(&holder, length).await
    }

    /// Fills the large lane, and lets a passing frame of `User:a` stop just before its end.
    async fn stop_beside_a_crowd(memory: &RequestMemory, length: usize) -> Vec<FrameMemory> {
        let crowd = || take(memory, "User:crowd", 2 << 20).now_or_never();
        let mut frames: Vec<_> = std::iter::from_fn(crowd).collect();
        let holder = brisk_connection(memory, "User:a");
        let mut stopped = memory.take_for_slow(&holder, length).await;
        holder.set_brisk(false);
        stopped.trim(memory, &holder, length - 1);
        assert_eq!(memory.ordinary.used_bytes(), length);
        frames.push(stopped);
        frames
    }

    #[tokio::test(start_paused = true)]
    async fn a_frame_beyond_its_share_delays_no_other_application() {
        let memory = RequestMemory::new(-1);
        let _frames = stop_beside_a_crowd(&memory, 8 << 20).await;
        let _passing = take(&memory, "User:b", 8 << 20).await;
        let mut beyond = std::pin::pin!(take(&memory, "User:a", 8 << 20));
        for _ in 0..50 {
            assert!((&mut beyond).now_or_never().is_none());
            assert!(take(&memory, "User:c", 2 << 20).now_or_never().is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn frames_that_waited_together_stay_within_their_share() {
        let memory = RequestMemory::new(-1);
        let _frames = stop_beside_a_crowd(&memory, 13 << 20).await;
        let prompt = memory.ordinary.try_take(22 << 20).unwrap();
        let minute = Duration::from_secs(60);
        let queued = (0..7).map(|_| timeout(minute, take(&memory, "User:a", 2 << 20)));
        let release = async {
            sleep(Duration::from_secs(1)).await;
            drop(prompt);
        };
        let (frames, ()) = tokio::join!(join_all(queued), release);
        assert_eq!(frames.iter().flatten().count(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn the_large_frames_of_a_distant_producer_pass_those_of_another_application() {
        let memory = RequestMemory::new(-1);
        let connect = |principal| brisk_connection(&memory, principal);
        let begin = |principal, length| {
            let holder = connect(principal);
            let frame = memory.take_for_slow(&holder, length).now_or_never()?;
            Some((holder, frame))
        };
        let (holder, mut begun) = begin("User:distant", 2 << 20).unwrap();
        begun.trim(&memory, &holder, 100_000);
        let crowd: Vec<_> = std::iter::from_fn(|| begin("User:crowd", 8 << 20)).collect();
        assert_eq!((crowd.len(), memory.ordinary.used_bytes()), (13, 0));
        assert!(begun.extend(&memory, &holder).now_or_never().is_some());
        assert_eq!(memory.usage().0, (13 * 8 + 2) << 20);
        let (holder, mut second) = begin("User:distant", 8 << 20).unwrap();
        assert!(begin("User:third", 8 << 20).is_none());
        assert!(begin("User:third", 1 << 20).is_some());
        let sibling = connect("User:distant");
        let mut next = std::pin::pin!(memory.take_for_slow(&sibling, 8 << 20));
        assert!((&mut next).now_or_never().is_none());
        holder.set_brisk(false);
        second.trim(&memory, &holder, 5 << 20);
        let minute = Duration::from_secs(60);
        assert!(
            timeout(minute, &mut next).await.is_err(),
            "the application has its share"
        );
        assert!(
            begin("User:third", 8 << 20).is_some(),
            "a frame that stops has no turn"
        );
        drop(second);
        assert!(timeout(minute, next).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_frame_holds_the_bytes_that_have_arrived() {
        let memory = RequestMemory::new(-1);
        let allowance = Allowance::default();
        for length in [900_000, 100 << 20] {
            let holder = Arc::default();
            let mut frame = memory.take_frame(&holder, &allowance, length).await;
            turn_slow(&memory, &holder);
            frame.trim(&memory, &holder, 400 << 10);
            assert_eq!(memory.usage().0, 500 << 10);
            assert_eq!(memory.ordinary.used_bytes(), 0);
        }
    }
}
