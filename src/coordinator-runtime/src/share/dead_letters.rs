//! Writes the dead letters of one share partition, and then archives their records.
//!
//! A failure is retried without end. The records stay in the window meanwhile, so the partition
//! stops when its window is full, and no record is lost.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::TryFutureExt;
use futures::future::BoxFuture;
use strandline_coordinator::share::{DeadRecords, ShareKey};
use strandline_metadata::ConfigResource;
use strandline_metadata::config::dead_letters::DeadLetterTopic;
use strandline_net::Backoff;
use strandline_node::limits::fair_slots::KeyedSlots;
use strandline_replica::partition::Partition;
use strandline_types::{LeaderEpoch, Offset};
use strandline_wire::ErrorCode;
use thiserror::Error;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{LedShare, ShareService};

const FIRST_BACK_OFF: Duration = Duration::from_millis(100);
const LAST_BACK_OFF: Duration = Duration::from_secs(5);
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);
/// The timeout of the wait for a permit, and again of the attempt with its local or remote read.
const DEADLINE: Duration = Duration::from_secs(60);

/// An attempt that takes longer releases its prompt permit.
const PROMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// Attempts of one broker at a time, by their state. Each holds a batch and a connection.
const PROMPT_PERMITS: usize = 16;
const OVERDUE_PERMITS: usize = 32;
const RETRY_PERMITS: usize = 8;
const PERMITS_PER_TOPIC: usize = 4;

/// Why an attempt to write dead letters has failed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
enum WriteError {
    #[error("Other dead letters have held the writers for {DEADLINE:?}.")]
    NoPermit,
    #[error("No result within {PROMPT_TIMEOUT:?}, and {OVERDUE_PERMITS} other writes are slow.")]
    TooManySlowWrites,
    #[error("No result within {DEADLINE:?}.")]
    TimedOut,
    /// The released [`DeadLetterWriter`] returns only a text.
    #[error("{0}")]
    Writer(String),
}

/// The outcome of a share partition's last attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastAttempt {
    /// The attempt has succeeded, or has failed at once.
    Prompt,
    Hung,
}

/// No attempt holds a prompt permit for longer than [`PROMPT_TIMEOUT`], however many topics hang.
pub(super) struct WriterPermits {
    topics: KeyedSlots<String>,
    prompt: Semaphore,
    overdue: Semaphore,
    retries: Semaphore,
}

impl WriterPermits {
    pub fn new() -> Self {
        Self {
            topics: KeyedSlots::new(PERMITS_PER_TOPIC),
            prompt: Semaphore::new(PROMPT_PERMITS),
            overdue: Semaphore::new(OVERDUE_PERMITS),
            retries: Semaphore::new(RETRY_PERMITS),
        }
    }

    /// Runs `writing` with a permit, and updates `last`. Cancel safe.
    async fn write(
        &self,
        topic: String,
        last: &mut LastAttempt,
        writing: impl Future<Output = Result<Offset, WriteError>>,
    ) -> Result<Offset, WriteError> {
        let mut writing = pin!(writing);
        let permits = match last {
            LastAttempt::Prompt => &self.prompt,
            LastAttempt::Hung => &self.retries,
        };
        let taking = async { (self.topics.take(topic).await, permits.acquire().await.ok()) };
        let (_of_topic, mut permit) = timeout(DEADLINE, taking)
            .await
            .map_err(|_| WriteError::NoPermit)?;
        if let Ok(result) = timeout(PROMPT_TIMEOUT, &mut writing).await {
            *last = LastAttempt::Prompt;
            return result;
        }
        if std::mem::replace(last, LastAttempt::Hung) == LastAttempt::Prompt {
            let overdue = self
                .overdue
                .try_acquire()
                .map_err(|_| WriteError::TooManySlowWrites)?;
            drop(permit.replace(overdue));
        }
        let result = timeout(DEADLINE, writing).await;
        let end = result.map_err(|_| WriteError::TimedOut)??;
        *last = LastAttempt::Prompt;
        Ok(end)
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
    let mut logged: Option<(WriteError, Instant)> = None;
    let mut last = LastAttempt::Prompt;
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
        let writing = writing.map_err(WriteError::Writer);
        let permits = &service.dead_letter_permits;
        let result = permits.write(name.clone(), &mut last, writing).await;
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
                // A partition that repeats its reason must not use up the log lines of the others.
                let is_known = logged
                    .as_ref()
                    .is_some_and(|(known, at)| *known == error && at.elapsed() < REPEAT_INTERVAL);
                if !is_known && service.dead_letter_failures.admit().is_some() {
                    logged = Some((error.clone(), Instant::now()));
                    let partition = &source.topic_partition;
                    tracing::warn!(group = led.key.group, %partition, topic = name, error = error.to_string(), "dead letters cannot be written; their records wait");
                }
                tokio::time::sleep(backoff.next_pause()).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn topics_that_hang_leave_turns_for_the_others() {
        for topics in [4, 40] {
            let permits = Arc::new(WriterPermits::new());
            let mut hung = JoinSet::<()>::new();
            for partition in 0..topics * PERMITS_PER_TOPIC {
                let permits = permits.clone();
                hung.spawn(async move {
                    let mut last = LastAttempt::Prompt;
                    loop {
                        let topic = (partition % topics).to_string();
                        let _ = permits.write(topic, &mut last, pending()).await;
                    }
                });
            }
            let mut last = LastAttempt::Prompt;
            // Only the first write waits, while the hung ones are told from the prompt ones.
            let mut limit =
                PROMPT_TIMEOUT * (topics * PERMITS_PER_TOPIC / PROMPT_PERMITS + 1) as u32;
            for result in [
                Ok(1),
                Err(WriteError::Writer("No leader.".into())),
                Ok(2),
                Ok(3),
            ] {
                tokio::time::sleep(Duration::from_millis(10)).await;
                let writing = ready(result.clone());
                let written = timeout(limit, permits.write("healthy".into(), &mut last, writing));
                assert_eq!(written.await, Ok(result));
                limit = Duration::from_millis(1);
                tokio::time::sleep(DEADLINE).await;
            }
        }
    }
}
