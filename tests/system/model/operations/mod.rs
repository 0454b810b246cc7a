//! The table of operations, and the workers that run them.
//!
//! To add an operation, write a method of [`Worker`] and list it in [`OPERATIONS`]. The method tells the model what it
//! permits before it sends the request, and what it has achieved after the response.

mod admin;
mod console;
mod erasure;
mod faults;
mod flood;
mod formats;
mod mirror;
mod power;
mod reads;
mod recovery;
mod registry;
mod relay;
mod scaling;
mod security;
mod share;
mod store;
mod tiering;
mod transactions;
mod writes;

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

pub use self::registry::Schemas;
use crate::client::{Batch, Client, Session};
use crate::model::TopicId;
use crate::options::Options;
use crate::random::pick;
use crate::run::Run;

const RECORDS_BETWEEN_FAULTS: usize = 250;
const POLL: Duration = Duration::from_millis(10);

/// A kind of worker. Each worker is a thread that runs one operation of its role after another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Producer,
    Transactor,
    Reader,
    SlowReader,
    Sharer,
    Admin,
    Faults,
    Store,
    Users,
    Operator,
    Scaler,
    Eraser,
    Source,
    Linker,
    Offender,
    Registrar,
}

use Role::{
    Admin, Eraser, Faults, Linker, Offender, Operator, Producer, Reader, Registrar, Scaler, Sharer,
    SlowReader, Source, Store, Transactor, Users,
};

impl Role {
    /// The number of workers of each role. Topic settings, processes and the store have one each, so their changes have an order.
    pub const WORKERS: &[(Self, usize)] = &[
        (Producer, 3),
        (Transactor, 3),
        (Reader, 2),
        (SlowReader, 2),
        (Sharer, 2),
        (Admin, 1),
        (Faults, 1),
        (Store, 1),
        (Users, 1),
        (Operator, 1),
        (Scaler, 1),
        (Eraser, 2),
        (Source, 1),
        (Linker, 1),
        (Offender, 1),
        (Registrar, 2),
    ];

    /// The longest pause before an operation.
    fn pause_ms(self) -> u64 {
        match self {
            Producer | Transactor | Reader => 25,
            SlowReader | Sharer | Eraser | Source => 100,
            Admin | Users | Linker | Registrar => 500,
            Faults | Operator => 1_500,
            Store | Scaler | Offender => 3_000,
        }
    }
}

pub struct Operation {
    pub name: &'static str,
    role: Role,
    /// The frequency among the operations of the role.
    weight: u32,
    run: fn(&mut Worker) -> Result<()>,
    is_enabled: fn(&Options) -> bool,
}

macro_rules! operation {
    ($role:ident, $weight:literal, $method:ident) => {
        operation!($role, $weight, $method, |_| true)
    };
    ($role:ident, $weight:literal, $method:ident, $is_enabled:expr) => {
        Operation {
            name: stringify!($method),
            role: $role,
            weight: $weight,
            run: |worker| worker.$method(),
            is_enabled: $is_enabled,
        }
    };
}

pub const OPERATIONS: &[Operation] = &[
    operation!(Producer, 8, produce_plain),
    operation!(Producer, 8, produce_idempotent),
    operation!(Producer, 1, fill_segment),
    operation!(Producer, 2, repeat_last_batch),
    operation!(Producer, 3, reconnect),
    operation!(Producer, 2, commit_offset),
    operation!(Producer, 2, commit_as_member),
    operation!(Producer, 1, commit_as_streams_member),
    operation!(Transactor, 20, commit_transaction),
    operation!(Transactor, 12, abort_transaction),
    operation!(Transactor, 2, fence_open_transaction),
    operation!(Transactor, 1, hold_transaction_open),
    operation!(Transactor, 1, let_transaction_time_out),
    operation!(Reader, 4, read_from_log_start),
    operation!(Reader, 8, read_oldest_local),
    operation!(Reader, 4, read_tier_boundary),
    operation!(Reader, 2, read_anywhere),
    operation!(Reader, 2, read_tail),
    operation!(Reader, 3, look_up_timestamp),
    operation!(SlowReader, 1, read_slowly),
    operation!(SlowReader, 2, search_in_console),
    operation!(Sharer, 9, consume_as_share_member),
    operation!(Sharer, 1, check_share_start),
    operation!(Admin, 6, change_settings),
    operation!(Admin, 4, switch_relay),
    operation!(Admin, 2, switch_bootstrap),
    operation!(Admin, 6, switch_format),
    operation!(Admin, 3, delete_records),
    operation!(Admin, 5, elect_leader),
    operation!(Admin, 3, reassign),
    operation!(Admin, 3, add_partition),
    operation!(Admin, 3, move_between_log_dirs),
    operation!(Admin, 2, disable_tiering),
    operation!(Admin, 4, disable_tiering_and_elect),
    operation!(Admin, 4, disable_and_enable_tiering),
    operation!(Admin, 4, enable_tiering),
    operation!(Faults, 4, restart_cleanly),
    operation!(Faults, 1, restart_in_turn),
    operation!(Faults, 4, kill),
    operation!(Faults, 2, kill_while_starting),
    operation!(Faults, 1, kill_all),
    operation!(Faults, 1, freeze),
    operation!(Faults, 1, slow_disk),
    operation!(Faults, 2, hang_disk),
    operation!(Faults, 12, cut_power, cuts_power),
    operation!(Faults, 12, cut_power_of_all, cuts_power),
    operation!(Faults, 16, cut_power_during_roll, cuts_power),
    operation!(Faults, 16, cut_power_in_recycled_segment, cuts_power),
    operation!(Faults, 16, fail_during_recovery, cuts_power),
    operation!(Operator, 3, clone_topic),
    operation!(Operator, 1, scrub),
    operation!(Scaler, 1, add_and_decommission_broker),
    operation!(Eraser, 1, erase_value),
    operation!(Offender, 1, flood_with_producer_ids),
    operation!(Registrar, 6, register_and_produce),
    operation!(Registrar, 2, register_and_delete),
    operation!(Registrar, 3, read_schema),
    operation!(Source, 60, write_to_source),
    operation!(Source, 10, commit_at_source, has_link),
    operation!(Source, 1, kill_source, has_link),
    operation!(Linker, 6, read_mirror, has_link),
    operation!(Linker, 3, move_mirror, has_link),
    operation!(Linker, 1, pause_link, has_link),
    operation!(Store, 3, slow_store),
    operation!(Store, 1, hang_store),
    operation!(Store, 3, fail_requests),
    operation!(Store, 2, lose_relay_objects),
    operation!(Store, 1, store_outage),
    operation!(Store, 1, rotate_store_key),
    operation!(Users, 1, rotate_password, |options| options.secured),
];

pub fn has_link(options: &Options) -> bool {
    options.includes("write_to_source")
}

fn cuts_power(options: &Options) -> bool {
    !options.power_loss.is_empty()
}

/// The weights of one seed. Seeds that stress different operations find more than seeds with one mix.
pub fn choose_weights(options: &Options, rng: &mut StdRng) -> Vec<(&'static Operation, u32)> {
    let weighted = OPERATIONS.iter();
    let weighted = weighted.map(|o| (o, o.weight * pick(rng, &[1, 3, 3, 9])));
    weighted
        .filter(|(o, _)| (o.is_enabled)(options) && options.includes(o.name))
        .collect()
}

pub struct Worker<'a> {
    pub run: &'a Run,
    pub client: Client<'a>,
    pub rng: StdRng,
    /// Also the worker's transactional id and consumer group.
    name: String,
    session: Option<Session>,
    last_idempotent_batch: Option<Batch>,
    /// The last epoch in each of the worker's groups.
    member_epochs: HashMap<String, i32>,
    /// The acknowledged offset of each producer of the flood.
    flood_offsets: HashMap<i64, i64>,
}

impl<'a> Worker<'a> {
    pub fn new(run: &'a Run, name: String, seed: u64) -> Self {
        Self {
            run,
            client: Client::new(run),
            rng: StdRng::seed_from_u64(seed),
            name,
            session: None,
            last_idempotent_batch: None,
            member_epochs: HashMap::new(),
            flood_offsets: HashMap::new(),
        }
    }

    /// Runs operations of `role` until the workload is over, and finishes the last one.
    pub fn work(&mut self, role: Role, weights: &[(&Operation, u32)]) -> Result<()> {
        let own: Vec<_> = weights.iter().filter(|(o, _)| o.role == role).collect();
        while let Ok((operation, _)) = own.choose_weighted(&mut self.rng, |(_, weight)| *weight) {
            self.wait_for_turn(role);
            if self.run.is_over() {
                break;
            }
            (operation.run)(self).with_context(|| format!("{} {}", self.name, operation.name))?;
            self.run.count(operation.name);
        }
        Ok(())
    }

    pub fn event(&self, text: impl AsRef<str>) {
        self.run.history.event(text);
    }

    /// Pauses. A fault also waits for new records, so that a slow machine does not spend the run recovering.
    fn wait_for_turn(&mut self, role: Role) {
        let due =
            Instant::now() + Duration::from_millis(self.rng.random_range(0..=role.pause_ms()));
        let new_records = match role {
            Faults => self.rng.random_range(0..RECORDS_BETWEEN_FAULTS),
            _ => 0,
        };
        let records = self.run.model().acknowledged_records() + new_records;
        while !self.run.is_over()
            && (Instant::now() < due || self.run.model().acknowledged_records() < records)
        {
            std::thread::sleep(POLL);
        }
    }

    fn detail(&self, text: impl AsRef<str>) {
        let line = format!("{}: {}", self.name, text.as_ref());
        self.run.history.detail(line);
    }

    fn any_stream(&mut self) -> Option<TopicId> {
        let is_stream = |log: &TopicId| self.run.topic(*log).profile.is_stream;
        let streams: Vec<_> = self.run.logs().filter(is_stream).collect();
        streams.choose(&mut self.rng).copied()
    }

    fn any_topic(&mut self) -> TopicId {
        self.rng.random_range(self.run.logs())
    }
}
