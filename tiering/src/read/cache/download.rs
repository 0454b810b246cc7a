//! One GET for several ranges of an object. The request is hedged when it is slow, and continued when its
//! response breaks off. The bytes are not checked here.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::{Buf, Bytes};
use futures::FutureExt;
use futures::stream::BoxStream;
use object_store::{GetOptions, ObjectStore};
use strandline_types::ObjectName;
use tokio::sync::oneshot;

use super::buffer::Buffer;
use super::loading::fetch_error;
use super::permits::GetPermit;
use super::{FetchError, Inner};
use crate::meter::Operation;
use crate::read::governor::Way;
use crate::store::Caller;

/// The sender is dropped if the response ends before the range does.
pub(super) type WantedRange = (Range<u64>, oneshot::Sender<Result<Bytes, FetchError>>);

type Body = BoxStream<'static, object_store::Result<Bytes>>;

struct Download<'a> {
    cache: &'a Inner,
    object: &'a ObjectName,
    permit: GetPermit<'a>,
    /// The bytes that have not been received.
    range: Range<u64>,
    body: Option<Body>,
    received: Bytes,
}

impl Inner {
    /// `wanted` is ascending and disjoint. Ends as soon as nobody waits for the rest.
    pub(super) async fn download(&self, object: &ObjectName, wanted: Vec<WantedRange>) {
        let Some(range) = wanted
            .first()
            .zip(wanted.last())
            .map(|(first, last)| first.0.start..last.0.end)
        else {
            return;
        };
        let mut wanted = VecDeque::from(wanted);
        let admitted = async {
            self.throttle.acquire(range.end - range.start).await;
            let permits = self.permits.of_store(object.store.as_deref());
            permits.admit(&object.key).await
        };
        let permit = tokio::select! {
            biased;
            () = abandoned(&mut wanted) => return,
            permit = admitted => permit,
        };
        let mut download = Download {
            cache: self,
            object,
            permit,
            range,
            body: None,
            received: Bytes::new(),
        };
        let mut failure = None;
        while let Some((range, mut sender)) = wanted.pop_front() {
            if sender.is_closed() {
                continue;
            }
            if let Some(error) = &failure {
                drop(sender.send(Err(FetchError::clone(error))));
                continue;
            }
            let read = tokio::select! {
                biased;
                read = download.read(range) => read,
                () = sender.closed().then(|()| abandoned(&mut wanted)) => return,
            };
            let Some(read) = read.transpose() else {
                self.stats.damaged.fetch_add(1, Ordering::Relaxed);
                return;
            };
            failure = read.as_ref().err().cloned();
            drop(sender.send(read));
        }
    }
}

async fn abandoned(wanted: &mut VecDeque<WantedRange>) {
    for (_, sender) in wanted {
        sender.closed().await;
    }
}

impl Download<'_> {
    async fn read(&mut self, wanted: Range<u64>) -> Result<Option<Bytes>, FetchError> {
        // A request that waits for the store holds no memory yet.
        let mut buffer = None;
        loop {
            let position = self.range.start - self.received.len() as u64;
            let end = (wanted.end.min(self.range.start) - position) as usize;
            let start = wanted.start.saturating_sub(position) as usize;
            if let Some(part @ [_, ..]) = self.received.get(start..end) {
                buffer
                    .get_or_insert_with(|| Buffer::new((wanted.end - wanted.start) as usize))
                    .fill_from(position.saturating_sub(wanted.start) as usize, part);
            }
            self.received.advance(end);
            if wanted.end <= self.range.start {
                return Ok(Some(buffer.map_or_default(Bytes::from_owner)));
            }
            let Some(received) = self.receive_hedged().await? else {
                return Ok(None);
            };
            self.cache
                .governor
                .pass(Way::FromBucket, received.len())
                .await;
            self.range.start += received.len() as u64;
            self.received = received;
        }
    }

    async fn receive_hedged(&mut self) -> Result<Option<Bytes>, FetchError> {
        let Self { cache, object, .. } = *self;
        let range = &self.range;
        let body = self.body.take();
        let store = cache.store_of(object)?;
        let caller = Caller::in_effect();
        let original = async {
            if let Some(mut body) = body
                && let Ok(received) = store.next_bytes(&object.key, &mut body).await
            {
                return Ok((received, body));
            }
            store
                .timed(caller, Operation::Get, request(cache, object, range))
                .await
        };
        let hedge = || {
            cache
                .read_stats
                .hedged_requests
                .fetch_add(1, Ordering::Relaxed);
            request(cache, object, range)
        };
        let racing = store.race(caller, Operation::Get, original, hedge);
        let (received, body) = self.permit.watch(racing).await?;
        self.body = Some(body);
        Ok(received)
    }
}

/// The first bytes of a response, and its rest.
async fn request(
    cache: &Inner,
    object: &ObjectName,
    range: &Range<u64>,
) -> Result<(Option<Bytes>, Body), FetchError> {
    let store = cache.store_of(object)?;
    let path = store.keys.object(&object.key);
    let failed = |error| fetch_error(path.to_string(), &error);
    let options = GetOptions {
        range: Some(range.clone().into()),
        ..GetOptions::default()
    };
    let mut body = store
        .reads
        .get_opts(&path, options)
        .await
        .map_err(failed)?
        .into_stream();
    let received = store.next_bytes(&object.key, &mut body).await;
    Ok((received.map_err(failed)?, body))
}
