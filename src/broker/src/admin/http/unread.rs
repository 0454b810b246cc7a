//! Bounds the memory of responses that their clients have not read yet.
//!
//! A new response never waits, because a scrape must work while another client does not read.
//! Instead, the connections of older responses are closed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody, to_bytes};
use axum::response::Response;
use bytes::Bytes;
use strandline_node::limits::pool::{Holding, PoolUnit, PoolUsage, largest_user};
use strandline_node::telemetry::disconnects::{Cause, Disconnect};
use strandline_types::sync::Mutex;
use tokio::time::Instant;

use super::Pages;
use crate::network::Place;

const MAX_UNREAD_BYTES: usize = 64 << 20;
/// So many responses may have any size, so that the scrapers of a huge page do not close each other.
const GUARANTEED_RESPONSES: usize = 8;
/// A response of up to this size is a part of the cost of its connection.
const FREE_BYTES: u64 = 16 << 10;
/// Prometheus' default timeout of a scrape.
const STALE: Duration = Duration::from_secs(10);
/// The pool is reported as full for this long after it has closed a connection.
const REPORTED_AS_FULL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct UnreadResponses(Mutex<State>);

#[derive(Default)]
struct State {
    next_id: u64,
    closed_at: Option<Instant>,
    responses: BTreeMap<u64, Unread>,
}

struct Unread {
    place: Arc<Place>,
    bytes: usize,
    since: Instant,
}

/// A body that counts until the socket has its last byte, or the connection ends.
struct CountedBody {
    all: Arc<UnreadResponses>,
    id: u64,
    body: Bytes,
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for CountedBody {
    fn drop(&mut self) {
        self.all.0.lock().responses.remove(&self.id);
    }
}

impl Pages {
    pub(crate) fn response_pool(&self) -> PoolUsage {
        self.unread.usage()
    }
}

impl UnreadResponses {
    fn usage(&self) -> PoolUsage {
        let state = self.0.lock();
        let holding = |one: &Unread| Holding::new(None, one.place.address().to_string(), one.bytes);
        let holdings: Vec<_> = state.responses.values().map(holding).collect();
        let used = state.responses.values().map(|one| one.bytes).sum();
        let closed_at = state.closed_at;
        drop(state);
        PoolUsage {
            is_full: closed_at.is_some_and(|at| at.elapsed() < REPORTED_AS_FULL),
            largest_user: largest_user(&holdings),
            ..PoolUsage::new("http-responses", PoolUnit::Bytes, used, MAX_UNREAD_BYTES)
        }
    }

    /// Counts a response whose body is in memory.
    pub async fn count(
        self: &Arc<Self>,
        place: Arc<Place>,
        response: Response,
    ) -> Result<Response, axum::Error> {
        let bytes = response.body().size_hint().exact();
        if bytes.is_none_or(|bytes| bytes <= FREE_BYTES) {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = self.count_body(place, to_bytes(body, usize::MAX).await?);
        Ok(Response::from_parts(head, Body::from(body)))
    }

    fn count_body(self: &Arc<Self>, place: Arc<Place>, body: Bytes) -> Bytes {
        let mut state = self.0.lock();
        let id = state.next_id;
        state.next_id += 1;
        let unread = Unread {
            place,
            bytes: body.len(),
            since: Instant::now(),
        };
        state.responses.insert(id, unread);
        while let Some(surplus) = state.take_surplus() {
            state.closed_at = Some(Instant::now());
            surplus.place.close(Disconnect {
                cause: Cause::SlowReader,
                api: None,
                reason: "a response is not read, and newer ones need its memory".to_owned(),
            });
        }
        let all = self.clone();
        Bytes::from_owner(CountedBody { all, id, body })
    }
}

impl State {
    /// Above the bound: the oldest response of the address that has the most. Stale ones go first.
    fn take_surplus(&mut self) -> Option<Unread> {
        let bytes: usize = self.responses.values().map(|one| one.bytes).sum();
        if bytes <= MAX_UNREAD_BYTES || self.responses.len() <= GUARANTEED_RESPONSES {
            return None;
        }
        let mut counts = HashMap::<_, usize>::new();
        for one in self.responses.values() {
            *counts.entry(one.place.address()).or_default() += 1;
        }
        let (&id, _) = self.responses.iter().max_by_key(|(id, one)| {
            let is_stale = one.since.elapsed() >= STALE;
            (is_stale, counts.get(&one.place.address()), Reverse(**id))
        })?;
        self.responses.remove(&id)
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::network::ConnectionTable;

    const PAGE_BYTES: usize = MAX_UNREAD_BYTES / 16;

    fn respond(all: &Arc<UnreadResponses>, host: u8, bytes: usize) -> (Arc<Place>, Bytes) {
        let table = Arc::<ConnectionTable>::default();
        let address = [10, 0, 0, host].into();
        let place = Arc::new(table.place(address, "HTTP".into(), CancellationToken::new()));
        (place.clone(), all.count_body(place, vec![0; bytes].into()))
    }

    fn open(responses: &[(Arc<Place>, Bytes)]) -> usize {
        let places = responses.iter().map(|(place, _)| place);
        places.filter(|place| place.eviction().is_none()).count()
    }

    #[tokio::test(start_paused = true)]
    async fn unread_responses_close_only_connections_of_their_own_address() {
        let all = Arc::default();
        let scraper = [respond(&all, 2, PAGE_BYTES)];
        let flood = [1; 40].map(|host| respond(&all, host, PAGE_BYTES));
        assert_eq!((open(&scraper), open(&flood)), (1, 15));
        let usage = all.usage();
        assert!(usage.is_full && usage.used == MAX_UNREAD_BYTES);
        assert!(usage.dominant_user().unwrap().contains(".1"), "{usage:?}");
        drop((scraper, flood));
        assert!(all.0.lock().responses.is_empty());
        let huge = [1; 10].map(|host| respond(&all, host, MAX_UNREAD_BYTES));
        assert_eq!(open(&huge), GUARANTEED_RESPONSES);
    }

    #[tokio::test(start_paused = true)]
    async fn stale_responses_of_many_addresses_yield_to_the_scrapers_of_one() {
        let all = Arc::default();
        let stale: Vec<_> = (1..=16)
            .map(|host| respond(&all, host, PAGE_BYTES))
            .collect();
        tokio::time::advance(STALE).await;
        let scrapers = [0; 3].map(|host| respond(&all, host, PAGE_BYTES));
        assert_eq!((open(&scrapers), open(&stale)), (3, 13));
    }
}
