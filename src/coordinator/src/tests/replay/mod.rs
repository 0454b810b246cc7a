//! Records first, then replay: whatever commands come, and whatever the log does with their records, the durable state of
//! the live coordinator is what the log says, and so is the state of a coordinator that replays the log.
//!
//! The random runs compare three things after each commit: the last record of each key (`durable.rs`), the live
//! coordinator, and a coordinator that has loaded the log. A group in the middle of a rebalance runs ahead of its last
//! record, so it is compared when its record has just been replayed and no request has been served since; a stable
//! or an empty group is compared after every command.

mod durable;
mod races;
pub mod random;
mod world;

use random::Random;
use world::{Seen, World};

const SEEDS: u64 = 300;
const STEPS: usize = 450;

#[test]
fn a_replay_of_the_log_gives_the_durable_state_of_the_live_coordinator() {
    let mut seen = Seen::default();
    for seed in 1..=SEEDS {
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            world.step();
        }
        world.settle_everything();
        seen.add(&world.seen);
    }
    // The runs would prove little if they did not get this far.
    seen.assert_at_least(SEEDS as usize);
}
