//! The loop of a ShareFetch: reads each partition from its first available record, acquires what is
//! still available then, and waits for news while there is nothing.
//!
//! No lock is held during a read, and no read waits for the object store. Two members may
//! read the same batches; the one that comes second reads again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use strandline_coordinator::share::{
    AcquireLimit, BatchSpan, ReadBatches, SessionKey, SharePartition,
};
use strandline_log::{LogView, without_disk_wait};
use strandline_metadata::config::OffsetReset;
use strandline_node::limits::memory::AnswerMemory;
use strandline_node::limits::quotas::QuotaKind;
use strandline_node::runtime::clock::{monotonic, now_ms};
use strandline_node::runtime::stop::patience;
use strandline_replica::partition::{Interest, Partition, Watch};
use strandline_replica::{Freshness, LeaderClaim};
use strandline_types::{Offset, Piece, TopicIdPartition};
use strandline_wire::ErrorCode;
use strandline_wire::share::{AcquiredRecords, FetchedPartition, RECORD_LIMIT, ShareFetchRequest};
use tokio::time::Instant;

use super::acknowledge::readable;
use super::reading::{REMOTE_BYTES, ReadRequest, read, remote_records};
use crate::Call;
use crate::by_timestamp::{LookupError, Reach, find_timestamp, within_timeout};
use crate::fetch::{RemoteReads, reader_id};
use strandline_coordinator_runtime::groups::ShareFetchConfig;
use strandline_coordinator_runtime::share::LedShare;

/// Before a fetch checks again, in memory, whether its member may claim a last attempt.
const CLAIM_RETRY: Duration = Duration::from_millis(50);

/// A partition of the session that has had no error in this request.
struct Source {
    partition: Arc<Partition>,
    led: Arc<LedShare>,
}

struct Delivery<'a> {
    call: &'a Call,
    member: &'a SessionKey,
    request: &'a ShareFetchRequest,
    config: &'a ShareFetchConfig,
    records_left: i64,
    bytes_left: usize,
    /// One for each partition with acquired records.
    claims: Vec<LeaderClaim>,
    results: BTreeMap<TopicIdPartition, FetchedPartition>,
    records: BTreeMap<TopicIdPartition, Piece>,
    /// The client cannot react to an error, so the response waits and the client does not spin.
    has_state_error: bool,
    /// The member has another last attempt, so this look at the partitions gives it none.
    is_claimed: bool,
    remote: RemoteReads,
}

/// Whether another look may find records without news of the partition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Look {
    Again,
    Wait,
}

/// The partitions that have records or an error, and the records.
pub(super) async fn deliver(
    call: &Call,
    member: &SessionKey,
    request: &ShareFetchRequest,
    config: &ShareFetchConfig,
    partitions: Vec<TopicIdPartition>,
    deadline: Instant,
) -> (
    BTreeMap<TopicIdPartition, FetchedPartition>,
    BTreeMap<TopicIdPartition, Piece>,
) {
    let services = &call.services;
    let allowance = services
        .quotas
        .fetch_allowance(call.spender())
        .map_or(usize::MAX, |bytes| bytes as usize);
    let most = services
        .node
        .hot()
        .fetch_max_bytes
        .min(AnswerMemory::share(&services.memory.answers.records));
    let is_in_debt = !services
        .quotas
        .debt(QuotaKind::Fetch, call.spender())
        .is_zero();
    if request.max_records <= 0 || request.max_bytes <= 0 || is_in_debt {
        return Default::default();
    }
    let mut delivery = Delivery {
        call,
        member,
        request,
        config,
        records_left: request.max_records.into(),
        bytes_left: (request.max_bytes as usize).min(most).min(allowance).max(1),
        claims: Vec::new(),
        results: BTreeMap::new(),
        records: BTreeMap::new(),
        has_state_error: false,
        is_claimed: false,
        remote: RemoteReads::default(),
    };
    let sources = partitions.into_iter().filter_map(|id| {
        let source = readable(call, id).and_then(|partition| delivery.source(partition));
        source.map_err(|error| delivery.fail(id, error)).ok()
    });
    let sources = sources.collect();
    delivery.run(sources, deadline).await;
    delivery.remote.start_downloads();
    if let Some(first) = delivery.claims.first() {
        services
            .share
            .sessions()
            .served(member, first.partition.id());
    }
    // A replaced leader could deliver a record whose acceptance its successor has confirmed.
    for id in services
        .leadership
        .unconfirmed(std::mem::take(&mut delivery.claims), Freshness::Leased)
        .await
    {
        delivery.fail(id, ErrorCode::NotLeaderOrFollower);
    }
    (delivery.results, delivery.records)
}

impl Delivery<'_> {
    async fn run(&mut self, mut sources: Vec<Source>, deadline: Instant) {
        let (call, mut watch) = (self.call, None);
        let mut is_due = false;

        loop {
            // The first look needs no subscription to news.
            let watched = sources.iter().filter(|_| watch.is_some());
            let mut news: FuturesUnordered<_> =
                watched.map(|source| source.led.deliverable()).collect();
            let looks = is_due || self.has_min_bytes(&sources);
            let look = if looks {
                self.look_at_all(&mut sources).await
            } else {
                Look::Wait
            };
            if !self.claims.is_empty()
                || is_due
                || sources.is_empty() && !self.has_state_error
                || call.peer.ended().is_cancelled()
            {
                return;
            }
            let Some(watch) = &watch else {
                let new = watch.insert(Watch::new(Interest::Committed));
                sources
                    .iter()
                    .for_each(|source| source.partition.watch(new, 0));
                continue;
            };

            is_due = tokio::select! {
                biased;
                () = call.peer.ended().cancelled() => return,
                () = patience(&call.services.node.stopping, deadline) => true,
                () = tokio::task::yield_now(), if look == Look::Again => false,
                () = tokio::time::sleep(CLAIM_RETRY), if self.is_claimed => false,
                () = watch.woken() => false,
                () = self.remote.arrival() => false,
                Some(()) = news.next() => false,
            };
        }
    }

    async fn look_at_all(&mut self, sources: &mut Vec<Source>) -> Look {
        let (mut all, mut kept) = (Look::Wait, Vec::new());
        self.is_claimed = false;
        for mut source in std::mem::take(sources) {
            if self.records_left <= 0 || self.bytes_left == 0 {
                self.keep_read_ahead(&source);
                continue;
            }
            let looked = match self.look(&source).await {
                Err(LedShare::LOADING) => Ok(Look::Wait),
                Err(LedShare::RESET) => continue,
                Err(LedShare::STALE | ErrorCode::CoordinatorNotAvailable) => {
                    self.source(source.partition.clone()).map(|new| {
                        source = new;
                        Look::Again
                    })
                }
                looked => looked,
            };
            match looked {
                Ok(look) => {
                    all = if look == Look::Again { look } else { all };
                    kept.push(source);
                }
                Err(error) => self.fail(source.partition.id(), error),
            }
        }
        *sources = kept;
        all
    }

    /// Without a read, the scheduler would take the partition for paused, and drop its remote records.
    fn keep_read_ahead(&mut self, Source { partition, led }: &Source) {
        let view = partition.view();
        let delivery = &self.config.delivery;
        if view.local_log_start_offset > view.log_start_offset
            && let Ok(Some(from)) = led.change(delivery, |share| share.next_fetch_offset(delivery))
            && (view.log_start_offset..view.local_log_start_offset).contains(&from)
        {
            let reader = reader_id(&self.member.group);
            drop(remote_records(
                self.call,
                partition,
                from,
                REMOTE_BYTES,
                reader,
                &mut self.remote,
            ));
        }
    }

    async fn look(&mut self, Source { partition, led }: &Source) -> Result<Look, ErrorCode> {
        let (view, delivery) = (partition.view(), &self.config.delivery);
        // Checked after the view is taken: the log of a follower may have been truncated.
        if !partition.is_leader() || partition.leader_epoch() != led.leader_epoch {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if led.change(delivery, |share| share.needs_start())? {
            let offset = self.first_offset(partition, &view).await?;
            led.change(delivery, |share| share.start_at(offset))?;
        }
        let next = |share: &mut SharePartition| {
            share.follow_log_start(view.log_start_offset);
            share.next_fetch_offset(delivery)
        };
        let limit = self.limit(&view);
        let Some(from) = led.change(delivery, next)?.filter(|from| *from < limit) else {
            return Ok(Look::Wait);
        };
        if self.is_held_back(led, from)? {
            self.is_claimed = true;
            return Ok(Look::Wait);
        }
        let is_first = self.claims.is_empty();
        let request = ReadRequest {
            offsets: from..limit,
            max_records: self.records_left,
            max_bytes: self.bytes_left,
            is_first,
            is_read_committed: self.config.is_read_committed,
            remote_reader: reader_id(&self.member.group),
        };
        let read = match read(self.call, partition, &view, request, &mut self.remote).await? {
            Poll::Ready(Some(read)) => read,
            Poll::Ready(None) => return Ok(Look::Again),
            Poll::Pending => return Ok(Look::Wait),
        };
        let Some((acquired, next)) = self.acquire(partition.id(), led, &read.batches).await? else {
            return Ok(Look::Wait);
        };
        let Some((first, last)) = acquired.first().zip(acquired.last()) else {
            return Ok(if next == Some(from) {
                Look::Wait
            } else {
                Look::Again
            });
        };
        self.remote.advance(partition, last.last_offset + 1);
        let records = read.into_batches_of(first.first_offset..=last.last_offset);
        if from < view.local_log_start_offset {
            let traffic = &self.call.services.traffic;
            traffic.count_remote_read(partition.id().topic_id, records.len());
        }
        self.records_left -= acquired
            .iter()
            .map(|run| run.last_offset - run.first_offset + 1)
            .sum::<i64>();
        self.bytes_left = self.bytes_left.saturating_sub(records.len());
        self.claims.push(LeaderClaim {
            partition: partition.clone(),
            leader_epoch: led.leader_epoch,
        });
        let id = partition.id();
        self.records.insert(id, records);
        self.results.insert(
            id,
            FetchedPartition {
                partition: id.partition,
                acquired,
                ..FetchedPartition::default()
            },
        );
        Ok(Look::Wait)
    }

    /// Whether the record at `offset` is due for a last attempt that the member cannot get now, so
    /// that a read would be wasted.
    fn is_held_back(&self, led: &LedShare, offset: Offset) -> Result<bool, ErrorCode> {
        if !self
            .call
            .services
            .share
            .holds_back_last_attempts(self.member)
        {
            return Ok(false);
        }
        let delivery = &self.config.delivery;
        let offsets = offset..offset + 1;
        let record = ReadBatches {
            offsets: offsets.clone(),
            batches: vec![BatchSpan {
                offsets,
                is_deliverable: true,
            }],
        };
        led.change(delivery, |share| {
            share.offers_last_attempt(&record, delivery)
        })
    }

    /// Also returns the next available offset. `None` if the first record must wait: a last attempt
    /// is alone in its response, and the member's only one.
    async fn acquire(
        &mut self,
        id: TopicIdPartition,
        led: &LedShare,
        batches: &ReadBatches,
    ) -> Result<Option<(Vec<AcquiredRecords>, Option<Offset>)>, ErrorCode> {
        let delivery = &self.config.delivery;
        let member = self.member;
        let most = if self.request.acquire_mode == RECORD_LIMIT {
            AcquireLimit::Strict(self.records_left)
        } else {
            AcquireLimit::Soft(self.records_left)
        };
        let acquire = |share: &mut SharePartition| {
            let acquired = share.acquire(&member.member_id, batches, most, delivery, monotonic());
            (acquired, share.next_fetch_offset(delivery))
        };
        let ordinary = led.change(delivery, |share| {
            (!share.offers_last_attempt(batches, delivery)).then(|| acquire(share))
        })?;
        if ordinary.is_some() || !self.claims.is_empty() || self.is_claimed {
            return Ok(ordinary);
        }
        let service = &self.call.services.share;
        self.is_claimed = !service
            .begin_last_attempt(member, id, delivery.lock_duration_ms)
            .await;
        if self.is_claimed {
            return Ok(None);
        }
        let last = led.change(delivery, |share| {
            (share.offers_last_attempt(batches, delivery), acquire(share))
        });
        if matches!(last, Ok((true, _))) {
            self.records_left = 0;
        } else {
            service.end_last_attempt(member, id);
        }
        last.map(|(_, acquired)| Some(acquired))
    }

    /// Applies `share.auto.offset.reset`.
    async fn first_offset(
        &self,
        partition: &Arc<Partition>,
        view: &Arc<LogView>,
    ) -> Result<Offset, ErrorCode> {
        match self.config.reset {
            OffsetReset::Earliest => Ok(view.log_start_offset),
            OffsetReset::Latest => Ok(view.high_watermark),
            OffsetReset::ByDuration { ms } => {
                let since = now_ms().saturating_sub(ms).max(0);
                let end = view.high_watermark;
                let finding = find_timestamp(self.call, partition, view, since, end, Reach::Store);
                let began = std::time::Instant::now();
                let found = within_timeout(self.call, 0, began, Box::pin(finding)).await;
                // As for a remote read that fails, the member fetches again.
                let found = found.ok_or(ErrorCode::KafkaStorageError)?;
                let (offset, _, _) = found.map_err(LookupError::code)?;
                Ok(if offset < 0 {
                    view.high_watermark
                } else {
                    offset
                })
            }
        }
    }

    /// Whether the logs have `MinBytes` to deliver. A partition that must be looked at first counts as enough.
    fn has_min_bytes(&self, sources: &[Source]) -> bool {
        let wanted = usize::try_from(self.request.min_bytes)
            .unwrap_or(0)
            .min(self.bytes_left);
        let delivery = &self.config.delivery;
        let available = sources.iter().map(|Source { partition, led }| {
            let view = partition.view();
            match led.change(delivery, |share| {
                (share.needs_start(), share.next_fetch_offset(delivery))
            }) {
                Ok((false, None)) => 0,
                Ok((false, Some(from))) if from >= self.limit(&view) => 0,
                Ok((false, Some(from))) => {
                    without_disk_wait(|| view.slice(from, wanted, self.limit(&view)))
                        .and_then(Result::ok)
                        .flatten()
                        .map_or(wanted, |slice| slice.length)
                }
                Ok((true, _)) | Err(_) => wanted,
            }
        });
        wanted <= 1 || sources.is_empty() || available.sum::<usize>() >= wanted
    }

    fn limit(&self, view: &LogView) -> Offset {
        if self.config.is_read_committed {
            view.last_stable_offset
        } else {
            view.high_watermark
        }
    }

    fn source(&self, partition: Arc<Partition>) -> Result<Source, ErrorCode> {
        let led = self
            .call
            .services
            .share
            .find_or_load(&self.member.group, &partition)?;
        Ok(Source { partition, led })
    }

    /// Java's share consumer stops at an error that a fetch is not known to have, so those are renamed.
    fn fail(&mut self, id: TopicIdPartition, error: ErrorCode) {
        let (code, message) = match error {
            ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::TopicAuthorizationFailed
            | ErrorCode::KafkaStorageError
            | ErrorCode::CorruptMessage => (error, None),
            ErrorCode::InvalidRequest => (
                ErrorCode::OffsetNotAvailable,
                Some("The share group has no state for the partition yet.".to_owned()),
            ),
            ErrorCode::GroupMaxSizeReached => (
                ErrorCode::UnknownServerError,
                Some("The broker has no memory for the share partition.".to_owned()),
            ),
            other => (
                ErrorCode::OffsetNotAvailable,
                Some(format!(
                    "The state of the share partition cannot be read: {other}"
                )),
            ),
        };
        self.has_state_error |= message.is_some();
        let result = FetchedPartition {
            partition: id.partition,
            error_code: code.code(),
            error_message: message,
            ..FetchedPartition::default()
        };
        self.results.insert(id, result);
        self.records.remove(&id);
    }
}
