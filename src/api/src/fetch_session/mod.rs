//! Fetch sessions (KIP-227): the broker remembers what a client fetches, and answers only what changed.
//!
//! A session looks only at partitions that may have something to say: partitions that the request names, partitions
//! that had more when they were looked at last, and partitions that have announced news since. So the cost of a fetch
//! depends on how much has changed, not on the number of its partitions. At intervals a session looks at all its
//! partitions, for changes that no partition announces: a replica nearer to the client, a topic that is back, or a
//! follower that has nothing to fetch and is still alive.
//!
//! Followers and consumers have separate caches (`cache.rs`). A client that gets no session sends full fetch requests.

mod cache;
mod context;
mod session;

use std::sync::Arc;

use strandline_node::limits::pool::PoolUsage;
use strandline_node::runtime::clock::monotonic;
use strandline_node::security::peer::Peer;
use strandline_types::MonotonicMs;
use strandline_types::sync::{Mutex, MutexGuard};
use strandline_wire::ErrorCode;
use strandline_wire::fetch::FetchRequest;

use cache::Cache;
use context::Answer;
pub use context::FetchContext;
use session::Session;
pub use session::Visit;
use strandline_replica::partition::Interest;

/// Bytes of the sessions of consumers, and again of those of followers.
const SESSIONS_BYTES: usize = 64 << 20;
/// A follower has one session.
const FOLLOWER_SLOTS: usize = 1024;
/// The lowest bit of an id says which cache has the session.
const CONSUMER_PARITY: i32 = 0;
const FOLLOWER_PARITY: i32 = 1;
/// The epoch that asks for no session, and the one that begins one.
const FINAL_EPOCH: i32 = -1;
const INITIAL_EPOCH: i32 = 0;

/// All sessions of a broker.
pub struct FetchSessions {
    consumers: Mutex<Cache>,
    followers: Mutex<Cache>,
}

/// The sender of a fetch request.
pub(crate) struct Fetcher<'a> {
    pub peer: &'a Peer,
    pub interest: Interest,
    /// The sender is a registered broker, and may replicate.
    pub is_broker: bool,
}

impl FetchSessions {
    /// `slots` is `max.incremental.fetch.session.cache.slots`.
    pub fn new(slots: i64) -> Self {
        let slots = usize::try_from(slots).unwrap_or(0);
        Self {
            consumers: Cache::new(slots, SESSIONS_BYTES, CONSUMER_PARITY).into(),
            followers: Cache::new(FOLLOWER_SLOTS, SESSIONS_BYTES, FOLLOWER_PARITY).into(),
        }
    }

    /// Bytes that all sessions have, and the limit.
    pub fn usage(&self) -> (usize, usize) {
        let caches = [CONSUMER_PARITY, FOLLOWER_PARITY].into_iter();
        caches.fold((0, 0), |(used, limit), parity| {
            let cache = self.cache_of(parity);
            (used + cache.bytes, limit + cache.most_bytes)
        })
    }

    /// The slots and the bytes of consumers.
    #[doc(hidden)]
    pub fn pools(&self) -> [PoolUsage; 2] {
        self.cache_of(CONSUMER_PARITY).pools(monotonic())
    }

    /// Determines the partitions that a request fetches.
    pub(crate) fn begin_fetch(
        &self,
        request: &FetchRequest,
        uses_topic_ids: bool,
        fetcher: &Fetcher<'_>,
        now: MonotonicMs,
    ) -> Result<FetchContext, ErrorCode> {
        let id = request.session_id;
        if request.session_epoch == FINAL_EPOCH || request.session_epoch == INITIAL_EPOCH {
            if id != 0 {
                self.cache_of(id).remove(id);
            }
            let mut session = Session::new(uses_topic_ids, fetcher.interest);
            session.update(request);
            let is_kept = request.session_epoch == INITIAL_EPOCH && !session.slots.is_empty();
            let session = Arc::new(Mutex::new(session));
            let id = is_kept.then(|| self.keep(&session, fetcher, now)).flatten();
            return Ok(FetchContext {
                session,
                kept: id.map(|id| (id, Answer::Full)),
            });
        }
        let connection = fetcher.peer.connection_id();
        let found = self.cache_of(id).find(id, connection, now);
        let found = found.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let new_bytes = {
            let mut session = found.lock();
            if session.next_epoch != request.session_epoch {
                return Err(ErrorCode::InvalidFetchSessionEpoch);
            }
            if session.uses_topic_ids != uses_topic_ids {
                return Err(ErrorCode::FetchSessionTopicIdError);
            }
            session.next_epoch = if session.next_epoch == i32::MAX {
                1
            } else {
                session.next_epoch + 1
            };
            let before = session.bytes;
            session.update(request);
            (session.bytes != before).then_some(session.bytes)
        };
        // The client of a session that has grown too much begins another one, or continues without.
        if new_bytes.is_some_and(|bytes| !self.cache_of(id).resize(id, bytes, now)) {
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(FetchContext {
            session: found,
            kept: Some((id, Answer::Incremental)),
        })
    }

    /// Lets other clients take the room of the connection's session.
    pub(crate) fn connection_closed(&self, connection: u64) {
        for parity in [CONSUMER_PARITY, FOLLOWER_PARITY] {
            self.cache_of(parity).abandon_session_of(connection);
        }
    }

    fn cache_of(&self, id: i32) -> MutexGuard<'_, Cache> {
        let cache = if id & 1 == FOLLOWER_PARITY {
            &self.followers
        } else {
            &self.consumers
        };
        cache.lock()
    }

    /// Gives a session an id, if there is room.
    fn keep(
        &self,
        session: &Arc<Mutex<Session>>,
        fetcher: &Fetcher<'_>,
        now: MonotonicMs,
    ) -> Option<i32> {
        let peer = fetcher.peer;
        let connection = peer.connection_id();
        // Followers may share a principal and an address, and must not limit each other.
        let (parity, owner) = if fetcher.is_broker {
            (FOLLOWER_PARITY, connection.to_string())
        } else {
            let host = peer.host.trim_start_matches('/');
            (CONSUMER_PARITY, format!("{} at {host}", peer.principal))
        };
        let sized = (session, session.lock().bytes);
        let owner = owner.into();
        self.cache_of(parity).insert(sized, owner, peer, now)
    }
}

#[cfg(test)]
mod tests {
    use strandline_wire::fetch::{FetchPartition, FetchPartitionResponse, FetchTopic};
    use strandline_wire::produce::TopicKey;

    use super::*;

    /// A request for `partitions` partitions of a topic whose name is a slice of a large buffer.
    fn request(session: (i32, i32), partitions: std::ops::Range<i32>) -> FetchRequest {
        let partition = |partition| FetchPartition {
            partition,
            current_leader_epoch: -1,
            fetch_offset: 0,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            max_bytes: 1,
        };
        let topic = FetchTopic {
            topic: TopicKey::Name("t".into()),
            partitions: partitions.map(partition).collect(),
        };
        FetchRequest {
            replica_id: -1,
            replica_epoch: -1,
            max_wait_ms: 0,
            min_bytes: 0,
            max_bytes: 1,
            isolation_level: 0,
            session_id: session.0,
            session_epoch: session.1,
            topics: vec![topic],
            forgotten: Vec::new(),
            rack_id: bytes::Bytes::new(),
            elements: 0,
        }
    }

    fn peer(host: &str) -> Peer {
        Peer::new(host.into(), "A".into())
    }

    fn follower(peer: &Peer) -> Fetcher<'_> {
        Fetcher {
            peer,
            interest: Interest::Appended,
            is_broker: true,
        }
    }

    /// The session id in the response to a consumer.
    fn fetch(
        sessions: &FetchSessions,
        peer: &Peer,
        request: &FetchRequest,
        now_ms: i64,
    ) -> Result<i32, ErrorCode> {
        let fetcher = Fetcher {
            peer,
            interest: Interest::Committed,
            is_broker: false,
        };
        let context = sessions.begin_fetch(request, false, &fetcher, MonotonicMs::new(now_ms))?;
        Ok(context.finish(Vec::new()).0)
    }

    fn pools_at(sessions: &FetchSessions, now_ms: i64) -> [PoolUsage; 2] {
        let cache = sessions.cache_of(CONSUMER_PARITY);
        cache.pools(MonotonicMs::new(now_ms))
    }

    #[test]
    fn a_lack_of_bytes_names_the_user_with_the_most_bytes() {
        let sessions = FetchSessions::new(100);
        sessions.cache_of(CONSUMER_PARITY).most_bytes = 1000 * (session::SLOT_BYTES + 2);
        let begin = |host, count| fetch(&sessions, &peer(host), &request((0, 0), 0..count), 0);
        assert!((0..10).all(|_| begin("/small", 1).unwrap() > 0));
        assert!(begin("/large", 400).unwrap() > 0);
        assert_eq!(begin("/large", 400), Ok(0));
        let [slots, bytes] = pools_at(&sessions, 0);
        assert!(!slots.is_full && bytes.is_full && bytes.setting.is_none());
        assert_eq!(bytes.dominant_user(), Some("large"));
    }

    #[test]
    fn only_a_stale_or_abandoned_session_is_evicted() {
        let sessions = FetchSessions::new(2);
        let [a, b, c, d] = ["/h"; 4].map(peer);
        let begin = |peer, now| fetch(&sessions, peer, &request((0, 0), 0..4), now).unwrap();
        let next = |peer, session, now| fetch(&sessions, peer, &request(session, 0..0), now);
        let lost = Err(ErrorCode::FetchSessionIdNotFound);
        let of_a = begin(&a, 0);
        let of_b = begin(&b, 0);
        let stale = cache::STALE_MS;
        assert_eq!(begin(&c, stale - 1), 0);
        let [slots, bytes] = pools_at(&sessions, stale);
        assert!(slots.is_full && slots.setting.is_some() && !bytes.is_full);
        assert_eq!(next(&a, (of_a, 1), stale), Ok(of_a));
        let of_c = begin(&c, stale);
        assert_eq!(next(&b, (of_b, 1), stale), lost);
        // A session may move to another connection.
        sessions.connection_closed(c.connection_id());
        assert_eq!(next(&d, (of_c, 1), stale), Ok(of_c));
        assert_eq!(begin(&b, stale), 0);
        sessions.connection_closed(d.connection_id());
        // One connection holds one slot, however many sessions it begins.
        assert!((0..10).all(|_| begin(&b, stale) > 0));
        assert_eq!(next(&c, (of_c, 2), stale), lost);
        assert_eq!(next(&a, (of_a, 2), stale), Ok(of_a));
    }

    #[test]
    fn sessions_stay_within_their_slots_and_bytes() {
        let sessions = FetchSessions::new(100);
        sessions.cache_of(CONSUMER_PARITY).most_bytes = 1000 * (session::SLOT_BYTES + 2);
        let begin = |peer, count| fetch(&sessions, peer, &request((0, 0), 0..count), 0).unwrap();
        let [a, b, c, d] = ["/large"; 4].map(peer);
        let other = peer("/other");
        assert_eq!(begin(&a, 501), 0);
        let of_a = begin(&a, 300);
        let of_b = begin(&b, 200);
        // The address has half of the bytes. The rest is for others, and for small sessions.
        assert_eq!(begin(&c, 100), 0);
        let of_d = begin(&d, 4);
        let of_other = begin(&other, 200);
        let grown = fetch(&sessions, &b, &request((of_b, 1), 200..300), 0);
        assert_eq!(grown, Err(ErrorCode::FetchSessionIdNotFound));
        for id in [of_a, of_d, of_other] {
            assert!(id > 0 && sessions.usage().0 > 0);
            assert_eq!(fetch(&sessions, &c, &request((id, -1), 0..0), 0), Ok(0));
        }
        assert_eq!(sessions.usage().0, 0);
    }

    /// A follower that lacks the leader's log start offset cannot join the ISR.
    #[test]
    fn an_idle_partition_repeats_its_offsets_once_after_a_diverging_epoch() {
        let sessions = FetchSessions::new(1);
        let peer = peer("/h");
        let (mut id, mut sent) = (0, Vec::new());
        for (epoch, diverging_epoch) in (0..).zip([Some((3, 156)), None, None]) {
            let request = request((id, epoch), 0..1);
            let context = sessions.begin_fetch(&request, false, &follower(&peer), monotonic());
            let context = context.unwrap();
            let number = *context.session().slots.keys().next().unwrap();
            let mut answer = FetchPartitionResponse::error(0, ErrorCode::None);
            (answer.high_watermark, answer.log_start_offset) = (152, 111);
            answer.diverging_epoch = diverging_epoch;
            let kept;
            (id, kept) = context.finish(vec![(number, TopicKey::Name("t".into()), answer)]);
            sent.push(kept.len());
        }
        assert_eq!(sent, [1, 1, 0]);
    }

    #[test]
    fn without_slots_only_followers_have_sessions() {
        let sessions = FetchSessions::new(0);
        let peer = peer("/h");
        let request = request((0, 0), 0..4);
        assert_eq!(fetch(&sessions, &peer, &request, 0), Ok(0));
        let context = sessions.begin_fetch(&request, false, &follower(&peer), monotonic());
        assert!(context.unwrap().finish(Vec::new()).0 > 0);
    }
}
