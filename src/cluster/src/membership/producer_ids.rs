//! Assigns producer ids from blocks that the quorum reserves. One request at a time reserves a
//! block. The others share its outcome, so none waits for more than one failed reservation.

use std::future::Future;
use std::ops::Range;
use std::sync::Arc;

use strandline_metadata::controller::{Answer, Command, PRODUCER_ID_BLOCK};
use strandline_quorum::{Quorum, SubmitError};
use strandline_types::sync::Mutex;
use thiserror::Error;
use tokio::sync::watch;

#[derive(Clone, Debug, Error)]
pub enum ProducerIdError {
    #[error(transparent)]
    Quorum(Arc<SubmitError>),
    #[error("unexpected response from the controller")]
    UnexpectedResponse,
    #[error("the request that reserved producer ids was cancelled")]
    Cancelled,
}

/// Assigns producer ids. No id is assigned twice in a cluster.
pub struct ProducerIds {
    block: Mutex<Block>,
    /// The outcome of the last reservation.
    reserved: watch::Sender<Result<(), ProducerIdError>>,
}

#[derive(Default)]
struct Block {
    left: Range<i64>,
    is_being_reserved: bool,
}

/// The next step of a request that finds no id in the block.
enum NextStep {
    Reserve,
    Wait(watch::Receiver<Result<(), ProducerIdError>>),
}

impl Default for ProducerIds {
    fn default() -> Self {
        Self {
            block: Mutex::default(),
            reserved: watch::Sender::new(Ok(())),
        }
    }
}

/// Ends a reservation, also if its request was cancelled.
struct Reservation<'a> {
    ids: &'a ProducerIds,
    outcome: Result<i64, ProducerIdError>,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        {
            let mut block = self.ids.block.lock();
            block.is_being_reserved = false;
            if let Ok(first) = self.outcome {
                block.left = first..first.saturating_add(PRODUCER_ID_BLOCK);
            }
        }
        let outcome = self.outcome.as_ref().map(|_| ()).map_err(Clone::clone);
        let _ = self.ids.reserved.send_replace(outcome);
    }
}

impl ProducerIds {
    pub async fn next(&self, quorum: &Quorum) -> Result<i64, ProducerIdError> {
        // A block from before a rise of the level has ids that other clusters use too.
        let base = quorum.image().producer_id_base();
        {
            let mut block = self.block.lock();
            block.left.start = block.left.start.max(base);
        }
        self.next_by(|| async {
            let change = quorum.submit(Command::AllocateProducerIds).await;
            let change = change.map_err(|e| ProducerIdError::Quorum(Arc::new(e)))?;
            match change.answer {
                Answer::FirstProducerId(first) => Ok(first),
                _ => Err(ProducerIdError::UnexpectedResponse),
            }
        })
        .await
    }

    /// `reserve` returns the first id of a new block.
    async fn next_by<F>(&self, reserve: impl Fn() -> F) -> Result<i64, ProducerIdError>
    where
        F: Future<Output = Result<i64, ProducerIdError>>,
    {
        loop {
            let step = {
                let mut block = self.block.lock();
                if let Some(id) = block.left.next() {
                    return Ok(id);
                }
                if block.is_being_reserved {
                    NextStep::Wait(self.reserved.subscribe())
                } else {
                    block.is_being_reserved = true;
                    NextStep::Reserve
                }
            };
            match step {
                NextStep::Reserve => {
                    let mut reservation = Reservation {
                        ids: self,
                        outcome: Err(ProducerIdError::Cancelled),
                    };
                    reservation.outcome = reserve().await;
                    let outcome = reservation.outcome.clone();
                    drop(reservation);
                    outcome?;
                }
                NextStep::Wait(mut reserved) => {
                    // The sender lives as long as `self`.
                    let _ = reserved.changed().await;
                    reserved.borrow().clone()?;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::atomic::{AtomicI64, Ordering};
    use std::time::Duration;

    use futures::future::join_all;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_controller_that_does_not_respond_delays_every_request_once() {
        let ids = ProducerIds::default();
        let began = Instant::now();
        let reserve = || async {
            tokio::time::sleep(Duration::from_secs(15)).await;
            Err::<i64, _>(ProducerIdError::UnexpectedResponse)
        };
        let all = join_all((0..10).map(|_| ids.next_by(reserve))).await;
        assert!(all.iter().all(Result::is_err));
        assert_eq!(began.elapsed(), Duration::from_secs(15));
    }

    #[tokio::test(start_paused = true)]
    async fn no_id_is_handed_out_twice_and_a_request_that_goes_away_blocks_nobody() {
        let ids = Arc::new(ProducerIds::default());
        let next_block = AtomicI64::new(0);
        let hangs = || async {
            std::future::pending::<()>().await;
            Err(ProducerIdError::Cancelled)
        };
        let gone = tokio::time::timeout(Duration::from_secs(1), ids.next_by(hangs)).await;
        assert!(gone.is_err());
        let reserve = || async {
            tokio::task::yield_now().await;
            Ok(next_block.fetch_add(PRODUCER_ID_BLOCK, Ordering::Relaxed))
        };
        let wanted = PRODUCER_ID_BLOCK * 2 + 7;
        let all = join_all((0..wanted).map(|_| ids.next_by(reserve))).await;
        let all: BTreeSet<i64> = all.into_iter().map(Result::unwrap).collect();
        assert_eq!(all, (0..wanted).collect());
    }
}
