//! Takes one restore point.
//!
//! | last step before a crash | left behind | who repairs |
//! |---|---|---|
//! | `StartPoint` committed | an entry that keeps released objects | the next start expires it |
//! | pause | paused brokers | each resumes by itself |
//! | uploads | bundles that nothing names | the garbage collector |
//! | object written | a restore point that can be restored | the next start expires it |
//! | `FinishPoint` committed | nothing | – |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use strandline_metadata::config::topic_value;
use strandline_metadata::controller::RecoveryCommand;
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_metadata::recovery::{POINT_KEY, PointRequest};
use strandline_metadata::{ClusterImage, encode_records};
use strandline_node::config::secret;
use strandline_node::runtime::clock::now_ms;
use strandline_replica::peer::to_bytes;
use strandline_security::sealed::seal;
use strandline_tiering::restore_point::{
    Draft, MetadataBase, PauseReport, PointKey, PointObject, RestorePoint, Rewrites, Tail,
    TailBundleId, TieredRuns, list_tail_bundles, read_point_object,
};
use strandline_types::{BrokerId, TopicIdPartition};

use super::parts::MessagePart;
use super::tail_bundles::Uploaded;
use crate::backup::peer::{Attempt, CALL_TIMEOUT, Request, Response};
use crate::{Recovery, RecoveryError};

/// The longest pause of each attempt, without the round trips.
const PAUSES_MS: [u64; 3] = [50, 150, 450];
const PAUSE_ROUND_TRIPS: u32 = 3;

/// Lets an election end.
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(100);
const PREPARE_TIMEOUT: Duration = Duration::from_secs(3);

/// Partitions that an error names.
const NAMED: usize = 5;

/// A new base costs two PUTs, so restore points first repeat this many bytes.
const MIN_REPEATED_BYTES: u64 = 64 << 10;

/// The state that one restore point passes to the next. Without it, the next one uploads more.
#[derive(Default)]
pub(crate) struct Predecessor {
    point: Option<RestorePoint>,
    base: MetadataBase,
    tiered: TieredRuns,
}

impl Recovery {
    pub(crate) async fn take_point(
        self: &Arc<Self>,
        previous: &mut Predecessor,
    ) -> Result<(), RecoveryError> {
        self.check_enabled()?;
        let config = self.node.config();
        let key = tokio::task::spawn_blocking(move || secret(&config, POINT_KEY)).await??;
        let before = self.verify_owner().await?;
        let id = before.newest_upload().saturating_add(1);
        let time_ms = now_ms();
        let began = Instant::now();
        let start = RecoveryCommand::StartPoint { id, time_ms };
        let started = self.commit(start).await?;
        self.load_previous(&started, before.recovery().state.request, previous)
            .await?;
        let rewrites = self.rewrites(&started, previous);
        let (attempt, mut draft, mut errors) = self.capture(id, previous.point.as_ref()).await?;
        let image = draft.image.clone();
        let uploads = std::mem::take(&mut draft.uploads)
            .into_iter()
            .map(|(broker, tails)| {
                self.upload_on(broker, attempt, &image, tails, rewrites.clone())
            });
        for uploaded in join_all(uploads).await {
            match uploaded {
                Ok(uploaded) => draft.add(uploaded.tails, uploaded.bundles),
                Err(error) => errors.push(error),
            }
        }
        let base = self.upload_base(id, began, &image, previous).await?;
        // The key derivation takes seconds on these low-priority threads if the CPUs are busy, and
        // a stop must not wait for it.
        let encoding = tokio::task::spawn_blocking(move || {
            let (mut point, secrets) = draft.finish_on(&base, id, time_ms);
            let mut object = PointObject::new(&point);
            if let Some(key) = key {
                object.secrets = Some(seal(&key, &object.body, encode_records(&secrets))?);
            }
            point.image = Vec::new();
            Some((point, base, object.encode()))
        });
        let (point, base, encoded) = encoding
            .await?
            .ok_or_else(|| RecoveryError::Unavailable("the secrets cannot be encrypted".into()))?;
        if !self.current_image().await?.recovery().is_started(id) {
            return Err(RecoveryError::Abandoned);
        }
        let object = point.key.object();
        self.tier.upload_for_point(&object, encoded, began).await?;
        let error =
            (!point.key.is_complete).then(|| describe_partial(&point, &image, errors.first()));
        self.commit(RecoveryCommand::FinishPoint {
            id,
            newest_upload: image.newest_upload(),
            error,
        })
        .await?;
        if let Err(error) = self.forget_saved(&point, &image).await {
            tracing::debug!(%error, "the logs of deleted topics stay until the next restore point");
        }
        if let Some(before) = &previous.point {
            previous.tiered.note(before, &point);
        }
        previous.point = Some(point);
        previous.base = base;
        Ok(())
    }

    /// Leaves in `previous` the restore point that the new one continues, if any.
    async fn load_previous(
        &self,
        image: &ClusterImage,
        request: Option<PointRequest>,
        previous: &mut Predecessor,
    ) -> Result<(), RecoveryError> {
        let store = &self.tier.store;
        let key = image.recovery().newest_finished().map(PointKey::of);
        let key = key.filter(|_| request != Some(PointRequest::Full));
        if previous.point.as_ref().map(|point| point.key) != key {
            *previous = Predecessor::default();
        }
        if let Some(key) = key.filter(|_| previous.point.is_none()) {
            match read_point_object(store, key).await {
                Err(error) if error.is_loss() => {
                    tracing::warn!(%error, "the last restore point is lost; the next one uploads all tails again");
                }
                read => previous.point = Some(read?.1),
            }
        }
        // An operator relies on this one, so it does not wait for the listing of the next cleanup.
        if let Some(point) = previous.point.as_ref().filter(|_| request.is_some()) {
            let listed = list_tail_bundles(store).await?;
            if point
                .bundles
                .keys()
                .any(|bundle| listed.binary_search(bundle).is_err())
            {
                *previous = Predecessor::default();
            }
        }
        Ok(())
    }

    fn rewrites(&self, image: &ClusterImage, previous: &mut Predecessor) -> Rewrites {
        let Some(point) = &previous.point else {
            return Rewrites::default();
        };
        let oldest = image.recovery().points().find(|point| point.is_finished());
        let broker = self.node.config();
        let is_compacted = |id| {
            let overrides = image
                .topic_by_id(id)
                .map(|topic| image.topic_configs(&topic.name));
            let policy =
                overrides.and_then(|overrides| topic_value("cleanup.policy", overrides, &broker));
            policy.is_none_or(|policy| policy.to_lowercase().contains("compact"))
        };
        previous
            .tiered
            .rewrites(point, oldest.map_or(0, |point| point.id), is_compacted)
    }

    /// The base for the restore point of `image`.
    async fn upload_base(
        &self,
        point: u64,
        began: Instant,
        image: &Arc<ClusterImage>,
        previous: &Predecessor,
    ) -> Result<MetadataBase, RecoveryError> {
        if image.feature_level(STRANDLINE_VERSION) < LEVEL_4 {
            return Ok(MetadataBase::default());
        }
        let mut base = previous.base.clone();
        let image = image.clone();
        let advancing = tokio::task::spawn_blocking(move || {
            let new_id = || TailBundleId::settled(point, rand::random());
            let objects = base.advance(&image, MIN_REPEATED_BYTES, new_id);
            (base, objects)
        });
        let (base, objects) = advancing.await?;
        for (id, bytes) in objects {
            self.tier
                .upload_for_point(&id.object(), bytes, began)
                .await?;
        }
        Ok(base)
    }

    /// Pauses until all leaders are captured together, or the attempts are used up.
    async fn capture(
        self: &Arc<Self>,
        point: u64,
        previous: Option<&RestorePoint>,
    ) -> Result<(Attempt, Draft, Vec<RecoveryError>), RecoveryError> {
        let mut last = None;
        for (number, pause_ms) in (0..).zip(PAUSES_MS) {
            let attempt = Attempt { point, number };
            let before = self.image();
            let round_trip = self.node.quorum.round_trip();
            let limit = Duration::from_millis(pause_ms)
                .saturating_add(round_trip.saturating_mul(PAUSE_ROUND_TRIPS));
            let pausing = self.clone().pause_all(before.clone(), attempt, limit);
            let (reports, errors) = self.in_foreground(pausing).await?;
            let draft = Draft::new(&before, self.current_image().await?, &reports, previous);
            if last.insert((attempt, draft, errors)).1.has_all_leaders() {
                break;
            }
            tokio::time::sleep(BETWEEN_ATTEMPTS).await;
        }
        last.ok_or(RecoveryError::Abandoned)
    }

    /// Each round begins when the one before has ended on all brokers. A broker that fails one is left out.
    async fn pause_all(
        self: Arc<Self>,
        image: Arc<ClusterImage>,
        attempt: Attempt,
        limit: Duration,
    ) -> (BTreeMap<BrokerId, PauseReport>, Vec<RecoveryError>) {
        let mut brokers: Vec<_> = image.live_brokers().map(|broker| broker.id).collect();
        let mut reports = BTreeMap::new();
        let mut errors = Vec::new();
        // The first round opens the connections, and finds the brokers that would hold up the others.
        for (request, timeout) in [
            (Request::Prepare(image.applied_index), PREPARE_TIMEOUT),
            (Request::Pause(attempt, limit), limit),
            (Request::Resume(attempt), CALL_TIMEOUT),
        ] {
            let call = |broker| self.call(broker, request.clone(), timeout);
            let responses = join_all(brokers.iter().copied().map(call)).await;
            for (broker, response) in std::mem::take(&mut brokers).into_iter().zip(responses) {
                match response {
                    Ok(Response::Resumed(report)) => {
                        reports.insert(broker, report);
                    }
                    Ok(_) => brokers.push(broker),
                    Err(error) => errors.push(error),
                }
            }
        }
        (reports, errors)
    }

    /// Waits as long as the broker responds. Each of its requests to the store has a deadline.
    async fn upload_on(
        self: &Arc<Self>,
        broker: BrokerId,
        attempt: Attempt,
        image: &ClusterImage,
        tails: BTreeMap<TopicIdPartition, Tail>,
        rewrites: Rewrites,
    ) -> Result<Uploaded, RecoveryError> {
        let call = |request| self.call(broker, request, CALL_TIMEOUT);
        if image.feature_level(STRANDLINE_VERSION) < LEVEL_4 {
            call(Request::Upload(attempt, tails, rewrites)).await?;
            loop {
                if let Response::Uploaded(uploaded) = call(Request::Poll(attempt)).await? {
                    return Ok(uploaded);
                }
            }
        }
        let unsaved: BTreeSet<_> = image.unsaved_topics().map(|topic| topic.id).collect();
        let parts: Vec<_> = MessagePart::split(&to_bytes(&(tails, rewrites, unsaved))).collect();
        for part in parts {
            call(Request::UploadPart(attempt, part)).await?;
        }
        let mut received = Vec::new();
        loop {
            let response = call(Request::PollPart(attempt, received.len() as u64)).await?;
            if let Response::Part(part) = response
                && let Some(uploaded) = part.append_to(&mut received)?
            {
                return Ok(uploaded);
            }
        }
    }
}

fn describe_partial(
    point: &RestorePoint,
    image: &ClusterImage,
    cause: Option<&RecoveryError>,
) -> String {
    let name = |id: &TopicIdPartition| {
        let topic = image.topic_by_id(id.topic_id)?;
        Some(format!("{}-{}", topic.name, id.partition))
    };
    let mut named: Vec<_> = point.unavailable.iter().filter_map(name).collect();
    let count = named.len();
    named.truncate(NAMED);
    let cause = cause.map_or_default(|error| format!(" ({error})"));
    format!(
        "{count} partition(s) were unavailable, such as {}{cause}",
        named.join(", ")
    )
}
