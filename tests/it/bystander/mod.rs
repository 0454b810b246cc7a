//! The bystander suite: a wait is paid only by the one who causes it.
//!
//! In each scenario, one offender holds one shared resource for as long as the test likes, and a
//! [`Bystander`] must complete its work meanwhile. `tests/tidy/limits.tsv` names the scenario of each limit.

mod connections;
mod coordinators;
mod failing_store;
mod fetch_sessions;
mod full_pools;
mod gathered_flushes;
#[cfg(target_os = "linux")]
mod hung_checkpoints;
#[cfg(target_os = "linux")]
mod hung_disks;
#[cfg(target_os = "linux")]
mod hung_metadata_logs;
#[cfg(target_os = "linux")]
mod hung_uploads;
mod job;
#[cfg(target_os = "linux")]
mod journal_expiry;
mod lanes;
mod links;
mod long_requests;
mod new_replicas;
mod parquet;
mod producer_ids;
mod registry;
mod request_memory;
mod response_memory;
mod slow_parts;
mod storage;
mod tables;
mod time_seeks;
mod unread_responses;

use std::cell::OnceCell;
use std::sync::LazyLock;
use std::thread::available_parallelism;

use strandline_tests::{Bystander, TestBroker};
use tokio::sync::{Semaphore, SemaphorePermit};

pub(crate) use gathered_flushes::SETTINGS as GATHERING_SETTINGS;

/// Waits until fewer offenders run than the machine has cores. Each can keep a core busy, and more
/// would make the brokers of the other tests miss their deadlines. The turn ends with the test's thread.
async fn wait_for_turn() {
    static CORES: LazyLock<Semaphore> =
        LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, usize::from)));
    thread_local! {
        static TURN: OnceCell<SemaphorePermit<'static>> = const { OnceCell::new() };
    }
    if TURN.with(|turn| turn.get().is_none()) {
        let permit = CORES.acquire().await.unwrap();
        TURN.with(|turn| turn.set(permit)).unwrap();
    }
}

/// Starts a broker with a topic `t` for the offender, and a bystander that has begun to work.
async fn broker_with_bystander(properties: &[(&str, &str)]) -> (TestBroker, Bystander) {
    wait_for_turn().await;
    let transactions = [
        ("transaction.state.log.num.partitions", "3"),
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
    ];
    let broker = TestBroker::start(&[&transactions, properties].concat()).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let bystander = Bystander::start(&broker.address()).await;
    (broker, bystander)
}

/// The bystander keeps working, and an application that starts now can work too.
async fn expect_undisturbed(broker: &TestBroker, bystander: &mut Bystander) {
    for _ in 0..3 {
        bystander.work().await;
    }
    Bystander::start(&broker.address()).await;
}

/// The sum of the samples whose name and labels begin with `prefix`.
pub(crate) async fn metric(broker: &TestBroker, prefix: &str) -> f64 {
    let page = broker.http_get("/metrics").await;
    let samples = page.lines().filter(|line| line.starts_with(prefix));
    samples
        .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
        .sum()
}

/// Connections that the broker has closed for this cause.
async fn closed(broker: &TestBroker, cause: &str) -> usize {
    let prefix = format!("strandline_connections_closed_total{{cause=\"{cause}\"");
    metric(broker, &prefix).await as usize
}
