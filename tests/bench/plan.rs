//! Times the balance planner on a cluster that has grown by a tenth, without brokers.

use std::time::Instant;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline_metadata::balancing::{
    BrokerLayout, BrokerRole, Goal, Layout, PartitionLayout, plan,
};
use strandline_types::{BrokerId, TopicId, TopicIdPartition};

use crate::Figures;

#[derive(clap::Args)]
pub struct Plan {
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(i32).range(4..))]
    brokers: i32,
    #[arg(long, default_value_t = 100_000)]
    partitions: i32,
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(i32).range(1..))]
    racks: i32,
    /// Old brokers that are being decommissioned.
    #[arg(long, default_value_t = 0)]
    draining: i32,
}

/// Three replicas on neighbouring brokers. Sizes are log-uniform, from 1 MiB to 16 GiB.
fn layout(options: &Plan) -> Layout {
    let mut random = StdRng::seed_from_u64(0);
    let old = options.brokers * 9 / 10;
    let broker = |id: i32| BrokerLayout {
        id: BrokerId(id),
        rack: Some((id % options.racks).to_string()),
        role: if id < options.draining {
            BrokerRole::Draining
        } else {
            BrokerRole::Active
        },
        free_bytes: u64::MAX,
    };
    let partition = |partition| {
        let first = random.random_range(0..old);
        PartitionLayout {
            id: TopicIdPartition {
                topic_id: TopicId(uuid::Uuid::nil()),
                partition,
            },
            replicas: (first..first + 3).map(|id| BrokerId(id % old)).collect(),
            bytes: random.random_range(20.0..34.0_f64).exp2() as u64,
            is_movable: true,
        }
    };
    Layout {
        brokers: (0..options.brokers).map(broker).collect(),
        partitions: (0..options.partitions).map(partition).collect(),
    }
}

pub fn measure(options: &Plan) -> Figures {
    let layout = layout(options);
    let began = Instant::now();
    let moves = plan(&layout, Goal::Balance);
    let seconds = began.elapsed().as_secs_f64();
    let copies = moves.iter().map(|planned| planned.added().count());
    Figures::from([
        ("seconds", seconds),
        ("moves", moves.len() as f64),
        ("copies", copies.sum::<usize>() as f64),
    ])
}
