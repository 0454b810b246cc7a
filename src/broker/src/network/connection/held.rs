//! The queue of a connection whose requests wait for the relay (ADR 83).
//!
//! Invariant: requests begin in the order of their arrival, whichever wait ends first, so the
//! sequence checks of a partition see what they would see without the relay. The connection reads
//! on meanwhile. When it ends, the requests that it has read begin at once.

use std::pin::pin;

use futures::{Stream, TryStreamExt};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Requests that wait, and again those that have begun. librdkafka sends one for each partition.
const MAX_HELD: usize = 1024;

/// Begins each step once its wait is over, and sends the results to `queue`. `closed` ends the reading.
pub(super) async fn begin_in_order<S, W, B, T, E>(
    steps: impl Stream<Item = Result<(S, Option<W>), E>>,
    mut begin: impl FnMut(S) -> B,
    queue: mpsc::Sender<T>,
    closed: &CancellationToken,
) -> Result<(), E>
where
    W: Future<Output = ()>,
    B: Future<Output = Result<T, E>>,
{
    let (hold, mut held) = mpsc::channel(MAX_HELD);
    let (answer, mut begun) = mpsc::channel(MAX_HELD);
    let ended = &closed.child_token();
    let reading = async move {
        let _end = ended.drop_guard_ref();
        let mut steps = pin!(steps);
        while let Some(next) = ended.run_until_cancelled(steps.try_next()).await
            && let Some(step) = next?
            && hold.send(step).await.is_ok()
        {}
        Ok(())
    };
    let beginning = async move {
        let _end = ended.drop_guard_ref();
        while let Some((step, wait)) = held.recv().await {
            if let Some(wait) = wait {
                ended.run_until_cancelled(wait).await;
            }
            // A client with `acks=0` repeats nothing, so a request begins even if it gets no answer.
            if answer.send(begin(step).await?).await.is_err() {
                ended.cancel();
            }
        }
        Ok(())
    };
    // The writer's queue is short, and must not limit the appends that share a flush.
    let forwarding = async move {
        while let Some(result) = begun.recv().await
            && queue.send(result).await.is_ok()
        {}
    };
    let (read, began, ()) = tokio::join!(reading, beginning, forwarding);
    began.and(read)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::StreamExt;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use strandline_types::sync::Mutex;
    use tokio::time::{Instant, sleep, sleep_until};

    use super::*;

    const LONGEST_WAIT_MS: u64 = 1000;

    /// Returns the first broken rule. The mutant begins each request when its own wait is over.
    async fn simulate(seed: u64, is_mutant: bool) -> Result<(), &'static str> {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (began, count) = (Instant::now(), rng.random_range(1..200));
        let at = |ms| began + Duration::from_millis(ms);
        let mut arrival = 0;
        let plan: Vec<_> = (0..count)
            .map(|number| {
                arrival += rng.random_range(0..20);
                let release = rng
                    .random_bool(0.7)
                    .then(|| arrival + rng.random_range(0..LONGEST_WAIT_MS));
                (number, arrival, release)
            })
            .collect();
        let end = arrival + rng.random_range(0..2 * LONGEST_WAIT_MS);
        // A malformed frame at the end, or a request that cannot begin.
        let (is_torn, rejected) = (rng.random(), rng.random_range(0..3 * count));
        let steps = futures::stream::iter(plan.clone()).then(async |(number, arrival, release)| {
            sleep_until(at(arrival)).await;
            Ok((number, release.map(|ms| sleep_until(at(ms)))))
        });
        let closing = futures::stream::once(sleep_until(at(end)))
            .filter_map(async |()| bool::then_some(is_torn, Err(count)));
        let mut steps = steps.chain(closing).boxed_local();
        if is_mutant {
            let released = steps.map_ok(async |(number, wait)| {
                futures::future::OptionFuture::from(wait).await;
                Ok((number, None))
            });
            steps = released.try_buffer_unordered(MAX_HELD).boxed_local();
        }
        let appended = Mutex::new(Vec::new());
        let begin = |number| {
            appended.lock().push((number, Instant::now()));
            std::future::ready(if number == rejected {
                Err(number)
            } else {
                Ok(number)
            })
        };
        let (queue, mut answers) = mpsc::channel(1);
        let writing = async {
            let mut written = Vec::new();
            while let Some(number) = answers.recv().await {
                sleep(Duration::from_millis(30)).await;
                written.push(number);
            }
            written
        };
        let open = CancellationToken::new();
        let (result, written) = tokio::join!(begin_in_order(steps, begin, queue, &open), writing);
        let appended = appended.into_inner();
        let mut due = 0;
        let is_timely = appended
            .iter()
            .zip(plan)
            .all(|((_, time), (_, arrival, release))| {
                due = release.unwrap_or(arrival).min(end).max(due);
                (at(due)..=at(due + 1)).contains(time)
            });
        let error = Some(rejected)
            .filter(|number| *number < count)
            .or(is_torn.then_some(count));
        [
            (
                appended
                    .iter()
                    .map(|(number, _)| *number)
                    .eq(0..count.min(rejected + 1)),
                "appends in order",
            ),
            (
                written.into_iter().eq(0..count.min(rejected)),
                "responses in order",
            ),
            (
                is_timely,
                "a request begins when it and all before it are released",
            ),
            (result.err() == error, "the first error ends the connection"),
        ]
        .into_iter()
        .try_for_each(|(holds, rule)| holds.then_some(()).ok_or(rule))
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_requests_begin_when_the_writer_closes_the_connection() {
        let steps =
            futures::stream::iter(0..100).map(|number| Ok((number, Some(std::future::pending()))));
        let (mut appended, closed) = (Vec::new(), CancellationToken::new());
        let begin = |number| {
            appended.push(number);
            std::future::ready(Ok::<_, ()>(()))
        };
        let (queue, answers) = mpsc::channel(1);
        let writing = async {
            sleep(Duration::from_millis(30)).await;
            drop(answers);
            closed.cancel();
        };
        let steps = steps.chain(futures::stream::pending());
        let (result, ()) = tokio::join!(begin_in_order(steps, begin, queue, &closed), writing);
        assert_eq!((result, appended), (Ok(()), (0..100).collect()));
    }

    #[tokio::test(start_paused = true)]
    async fn requests_begin_in_order_whichever_wait_ends_first() {
        let mut caught = 0;
        for seed in 0..200 {
            assert_eq!(simulate(seed, false).await, Ok(()), "seed {seed}");
            caught += usize::from(simulate(seed, true).await == Err("appends in order"));
        }
        assert!(caught > 150, "the mutant was caught {caught} times");
    }
}
