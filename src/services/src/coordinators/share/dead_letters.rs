//! Has the dead letters of one share partition written, and then archives their records.
//!
//! A failure is retried without end. The records stay in the window meanwhile, so the partition
//! stops when its window is full, and no record is lost.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use strandline_coordinator::share::{DeadRecords, ShareKey};
use strandline_metadata::ConfigResource;
use strandline_metadata::config::dead_letters::DeadLetterTopic;
use strandline_net::Backoff;
use strandline_replica::partition::Partition;
use strandline_types::{LeaderEpoch, Offset};
use strandline_wire::ErrorCode;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::turns::Turns;
use super::{LedShare, ShareService};

const FIRST_BACK_OFF: Duration = Duration::from_millis(100);
const LAST_BACK_OFF: Duration = Duration::from_secs(5);
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);
/// For the wait for a turn, and again for the attempt with its read of either tier.
const DEADLINE: Duration = Duration::from_secs(60);

/// Attempts of one broker at a time. Each holds a batch and a connection.
const TURNS: usize = 16;
const TURNS_OF_A_TOPIC: usize = 4;
/// The other turns stay free for the topics that work, however many topics hang.
const TURNS_OF_RETRIES: usize = 8;

#[derive(Clone, Copy)]
enum Attempt {
    First,
    Retry,
}

pub(super) struct WriterTurns {
    topics: Turns<String>,
    retries: Semaphore,
    all: Semaphore,
}

impl WriterTurns {
    pub fn new() -> Self {
        Self {
            topics: Turns::new(TURNS_OF_A_TOPIC),
            retries: Semaphore::new(TURNS_OF_RETRIES),
            all: Semaphore::new(TURNS),
        }
    }

    /// The turn lasts until the result is dropped. Cancel safe.
    async fn take(&self, topic: String, attempt: Attempt) -> impl Send {
        let of_topic = self.topics.take(topic).await;
        let of_retries = match attempt {
            Attempt::First => None,
            Attempt::Retry => self.retries.acquire().await.ok(),
        };
        (of_topic, of_retries, self.all.acquire().await)
    }
}

/// The dead letters that one share partition has to write.
#[non_exhaustive]
pub struct DeadLetters {
    pub group: String,
    pub topic: DeadLetterTopic,
    pub source: Arc<Partition>,
    pub leader_epoch: LeaderEpoch,
    pub records: Vec<DeadRecords>,
}

pub trait DeadLetterWriter: Send + Sync {
    /// Writes the first dead letters, and returns the offset below which all are durable. An error
    /// is a sentence for the operator.
    fn write(self: Arc<Self>, letters: DeadLetters) -> BoxFuture<'static, Result<Offset, String>>;
}

/// A record of the dead-letter topic itself gets no second dead letter, which could fail again.
pub(super) fn topic_of(
    service: &ShareService,
    key: &ShareKey,
    source: &Partition,
) -> Option<DeadLetterTopic> {
    let image = service.states.node.quorum.image();
    let topic = DeadLetterTopic::of_group(image.configs(&ConfigResource::Group(key.group.clone())));
    topic.filter(|topic| *topic.name != *source.topic_partition.topic)
}

/// Returns only when the share partition is closed.
pub(super) async fn write_all(
    service: &ShareService,
    led: &LedShare,
    source: &Arc<Partition>,
) -> Result<(), ErrorCode> {
    let mut backoff = Backoff::new(FIRST_BACK_OFF, LAST_BACK_OFF);
    let mut logged: Option<(String, Instant)> = None;
    loop {
        let written = led.written.notified();
        let (ticket, records) = led.inspect(|share| {
            let dead = share
                .has_dead_records()
                .then(|| service.delivery_config(&led.key.group));
            (
                share.ticket(),
                dead.map(|config| (share.dead_records(&config), config)),
            )
        })?;
        let due = records.and_then(|records| Some((records, topic_of(service, &led.key, source)?)));
        let Some(((records, config), topic)) = due else {
            led.is_blocked.store(false, Ordering::Relaxed);
            written.await;
            continue;
        };
        // Otherwise the next leader could deliver a record that has a dead letter.
        led.durable(ticket).await?;
        let name = topic.name.clone();
        let letters = DeadLetters {
            group: led.key.group.clone(),
            topic,
            source: source.clone(),
            leader_epoch: led.leader_epoch,
            records: records.clone(),
        };
        let writer = service
            .dead_letter_writer
            .get()
            .and_then(std::sync::Weak::upgrade);
        let writing = writer.ok_or(ErrorCode::NotLeaderOrFollower)?.write(letters);
        let attempt = if led.is_blocked.load(Ordering::Relaxed) {
            Attempt::Retry
        } else {
            Attempt::First
        };
        let turn = service.dead_letter_turns.take(name.clone(), attempt);
        let result = match timeout(DEADLINE, turn).await {
            Ok(_turn) => {
                let result = timeout(DEADLINE, writing).await;
                result.unwrap_or_else(|_| Err(format!("No result within {DEADLINE:?}.")))
            }
            Err(_) => Err(format!(
                "Other dead letters have held the writers for {DEADLINE:?}."
            )),
        };
        led.is_blocked.store(result.is_err(), Ordering::Relaxed);
        match result {
            Ok(end) => {
                let runs = records
                    .iter()
                    .map(|run| run.offsets.start..run.offsets.end.min(end));
                let count: usize = runs.map(Iterator::count).sum();
                service
                    .dead_letters
                    .fetch_add(count as u64, Ordering::Relaxed);
                led.change(&config, |share| share.archive_below(&records, end))?;
                backoff = Backoff::new(FIRST_BACK_OFF, LAST_BACK_OFF);
            }
            Err(error) => {
                // A partition that repeats its reason must not use up the lines of the others.
                let is_known = logged
                    .as_ref()
                    .is_some_and(|(known, at)| *known == error && at.elapsed() < REPEAT_INTERVAL);
                if !is_known && service.dead_letter_failures.admit().is_some() {
                    logged = Some((error.clone(), Instant::now()));
                    let partition = &source.topic_partition;
                    tracing::warn!(group = led.key.group, %partition, topic = name, error, "dead letters cannot be written; their records wait");
                }
                tokio::time::sleep(backoff.next_pause()).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn topics_that_hang_leave_turns_for_the_others() {
        let turns = WriterTurns::new();
        let take = |topic: &str, attempt| turns.take(topic.into(), attempt).now_or_never();
        let first: Vec<_> = (0..100)
            .filter_map(|_| take("hung", Attempt::First))
            .collect();
        let retries = (0..100).filter_map(|topic| take(&topic.to_string(), Attempt::Retry));
        let retries: Vec<_> = retries.collect();
        assert_eq!(
            (first.len(), retries.len()),
            (TURNS_OF_A_TOPIC, TURNS_OF_RETRIES)
        );
        assert!(take("healthy", Attempt::First).is_some());
    }
}
