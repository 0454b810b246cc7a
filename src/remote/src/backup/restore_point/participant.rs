//! One broker's part in a restore point: it pauses its appends, keeps the views of its logs, and
//! uploads from them. Nothing here is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, TryFutureExt};
use strandline_log::LogView;
use strandline_replica::partition::LeaderLog;
use strandline_replica::peer::to_bytes;
use strandline_tiering::restore_point::{Capture, PauseReport, Rewrites, Tail};
use strandline_types::{LeaderEpoch, TopicId, TopicIdPartition};
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

use super::parts::MessagePart;
use super::tail_upload::TailUpload;
use crate::backup::peer::Attempt;
use crate::{Recovery, RecoveryError};

/// No request pauses appends for longer.
const MAX_PAUSE: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_secs(2);

/// Dropping a session resumes the appends and cancels the upload.
pub(crate) struct Session {
    pub attempt: Attempt,
    logs: Vec<LeaderLog>,
    /// Before the logs were captured.
    began: Instant,
    /// The task holds the pause, and returns whether the sender has ended it.
    pause: Option<(oneshot::Sender<()>, AbortOnDropHandle<bool>)>,
    was_paused: bool,
    /// The parts of the request to upload.
    received: Vec<u8>,
    upload: Option<Shared<BoxFuture<'static, UploadResult>>>,
}

/// The tails, the runs that move, and the deleted topics among the tails.
type UploadOrder = (
    BTreeMap<TopicIdPartition, Tail>,
    Rewrites,
    BTreeSet<TopicId>,
);
type UploadResult = Result<Bytes, Arc<RecoveryError>>;

fn session_of(
    session: &mut Option<Session>,
    attempt: Attempt,
) -> Result<&mut Session, RecoveryError> {
    session
        .as_mut()
        .filter(|session| session.attempt == attempt)
        .ok_or(RecoveryError::Abandoned)
}

impl Recovery {
    pub(crate) async fn pause(
        &self,
        attempt: Attempt,
        limit: Duration,
    ) -> Result<(), RecoveryError> {
        let mut session = self.session.lock().await;
        let last = session.as_ref().map(|session| session.attempt);
        if last == Some(attempt) {
            return Ok(());
        }
        if last > Some(attempt) || !self.image().recovery().is_started(attempt.point) {
            return Err(RecoveryError::Abandoned);
        }
        session.take();
        let began = Instant::now();
        let deadline = tokio::time::Instant::now() + limit.min(MAX_PAUSE);
        let capturing = async {
            let pause = self.partitions.pause_appends().await;
            (pause, self.partitions.leader_logs().await)
        };
        let Ok((pause, Some(logs))) = tokio::time::timeout_at(deadline, capturing).await else {
            return Err(RecoveryError::TimedOut("the appends in progress"));
        };
        for log in &logs {
            log.partition.note_pause();
        }
        let (resume, resumed) = oneshot::channel();
        let holding = self.in_foreground(async move {
            let _pause = pause;
            matches!(tokio::time::timeout_at(deadline, resumed).await, Ok(Ok(())))
        });
        *session = Some(Session {
            attempt,
            logs,
            began,
            pause: Some((resume, holding)),
            was_paused: false,
            received: Vec::new(),
            upload: None,
        });
        Ok(())
    }

    pub(crate) async fn resume(&self, attempt: Attempt) -> Result<PauseReport, RecoveryError> {
        let mut session = self.session.lock().await;
        let session = session_of(&mut session, attempt)?;
        if let Some((resume, holding)) = session.pause.take() {
            session.was_paused = resume.send(()).is_ok() && holding.await?;
        }
        let captures = session.logs.iter().map(|log| {
            let capture = capture(log.leader_epoch, &log.view, log.open_producers.clone());
            (log.partition.id(), capture)
        });
        Ok(PauseReport {
            was_paused: session.was_paused,
            captures: captures.collect(),
        })
    }

    pub(crate) async fn begin_upload(
        self: &Arc<Self>,
        attempt: Attempt,
        (mut tails, rewrites, unsaved): UploadOrder,
    ) -> Result<(), RecoveryError> {
        let mut session = self.session.lock().await;
        let session = session_of(&mut session, attempt)?;
        if session.upload.is_none() {
            let is_unsaved = |id: &TopicIdPartition, _: &mut Tail| unsaved.contains(&id.topic_id);
            let earlier = tails.extract_if(.., is_unsaved).collect();
            let logs: Vec<_> = session
                .logs
                .drain(..)
                .filter_map(|log| Some((tails.remove(&log.partition.id())?, log)))
                .collect();
            let upload = TailUpload {
                tier: self.tier.clone(),
                comparisons: self.comparisons.clone(),
                point: attempt.point,
                began: session.began,
                rewrites,
            };
            let marks = self.hold_idle(&logs);
            let recovery = self.clone();
            let uploading = self.tier.spawn(async move {
                let (point, began) = (upload.point, upload.began);
                let mut uploaded = upload.run(logs).await?;
                recovery
                    .upload_unsaved(point, began, earlier, &mut uploaded)
                    .await?;
                recovery.commit_idle_marks(point, &marks).await;
                Ok::<_, RecoveryError>(uploaded)
            });
            let response = async { Ok(to_bytes(&uploading.await??).into()) };
            let response = response.map_err(Arc::new);
            session.upload = Some(response.boxed().shared());
        }
        Ok(())
    }

    pub(crate) async fn receive_part(
        self: &Arc<Self>,
        attempt: Attempt,
        part: MessagePart,
    ) -> Result<(), RecoveryError> {
        let whole =
            part.append_to(&mut session_of(&mut *self.session.lock().await, attempt)?.received)?;
        match whole {
            Some(order) => self.begin_upload(attempt, order).await,
            None => Ok(()),
        }
    }

    /// The encoded result; `None` while the upload runs.
    pub(crate) async fn poll_upload(
        &self,
        attempt: Attempt,
    ) -> Result<Option<Bytes>, RecoveryError> {
        let upload = session_of(&mut *self.session.lock().await, attempt)?
            .upload
            .clone();
        let result = tokio::time::timeout(POLL, upload.ok_or(RecoveryError::Abandoned)?).await;
        result.ok().transpose().map_err(RecoveryError::Tails)
    }
}

pub(super) fn capture(
    leader_epoch: LeaderEpoch,
    view: &LogView,
    open_producers: Vec<i64>,
) -> Capture {
    Capture {
        leader_epoch,
        log_start_offset: view.log_start_offset,
        local_start_offset: view.local_log_start_offset,
        last_stable_offset: view.last_stable_offset,
        high_watermark: view.high_watermark,
        log_end_offset: view.log_end_offset,
        epochs: view.epochs.entries().to_vec(),
        open_producers,
    }
}
