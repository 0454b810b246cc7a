//! `strandline tier restore`: prepares the empty directories of one controller from the bucket (ADR 66, ADR 67).
//!
//! Crash consistency: the same command resumes after a crash at any step.
//!
//! | last step | left behind | the next run |
//! |---|---|---|
//! | scan of the bucket | nothing | begins anew |
//! | local copy of the claim | a node that refuses to start | takes the same claim |
//! | claim in the bucket | the same; other restores need `--force` | writes the claim again |
//! | generations and markers | an old cluster that has lost its prefix | writes the same ones again |
//! | side objects and pages | orphans | uses or replaces them |
//! | quorum files | a node that still refuses to start | replaces the files |
//! | removal of the local claim | a node that can start | finds directories that are not empty |

pub(crate) mod choices;
mod directories;
mod error;
mod from_point;
mod identity;
mod objections;
mod owner;
pub(crate) mod progress;
mod report;
pub mod salvage;
mod salvaging;
#[cfg(test)]
mod simulation;
pub(crate) mod tails;
mod undo;
mod verification;

use std::fs::File;

use futures::future::LocalBoxFuture;
use strandline_metadata::config::keys;
use strandline_metadata::recovery::{POINT_INTERVAL, RecoveryRecord, RecoveryState, RestoreState};
use strandline_metadata::{ClusterImage, MetadataRecord};
use strandline_node::config::{Settings, open_stores};
use strandline_tiering::marker::{Marks, read_marks};
use strandline_tiering::restore::{
    RestoreClaim, RestoreEntry, RestoreHistory, StoreHandover, branch_of,
};
use strandline_tiering::restore_point::{PointKey, list_points};
use strandline_tiering::store::{Caller, RemoteStore, StoreError};
use strandline_types::sync::Mutex;
use strandline_types::{TimestampMs, base64_id};
use uuid::Uuid;

use self::directories::Directories;
use self::identity::{add_identity, first_leader_epoch};
use self::objections::{even_quorum, objections, stop_reason};
use crate::{PointList, ensure};

pub use self::directories::check_no_restore;
pub use self::error::RestoreError;
pub use self::report::{OffsetRange, RestoreReport, RestoredPartition, RestoredTopic};
pub use self::undo::{UndoReport, undo};

#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// Each is `ID=NAME`.
    pub names: Vec<String>,
    /// The topics are placed when so many brokers are up.
    pub brokers: Option<u16>,
    pub replication_factor: Option<u16>,
    /// Further metadata of the new cluster, such as its first users.
    pub records: Vec<MetadataRecord>,
    /// Writes nothing. The report has the objections and unusable directories as warnings.
    pub is_dry_run: bool,
    /// Overrules [`RestoreError::Objections`].
    pub is_forced: bool,
    pub point: PointChoice,
    /// Accepts a partial restore point, and one whose bundles are lost.
    pub allows_partial: bool,
    /// Restores without SCRAM credentials and dynamic passwords, and so without their key.
    pub skips_secrets: bool,
    /// Neither the restore nor the restored cluster writes to the bucket.
    pub is_read_only: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PointChoice {
    /// A salvage if the bucket has no restore point.
    #[default]
    Newest,
    Id(u64),
    /// The newest one that is not later.
    Time(TimestampMs),
    /// Ignores restore points.
    Salvage,
}

/// `progress` gets the number of inspected objects, and that of all.
#[inline(never)]
pub fn restore<'a>(
    settings: &'a Settings,
    options: &'a RestoreOptions,
    progress: &'a dyn Fn(usize, usize),
) -> LocalBoxFuture<'a, Result<RestoreReport, RestoreError>> {
    let restoring =
        async move { restore_from(open(settings).await?, settings, options, progress).await };
    Box::pin(Caller::Operator.scope(restoring))
}

async fn restore_from(
    stores: RemoteStore,
    settings: &Settings,
    options: &RestoreOptions,
    progress: &dyn Fn(usize, usize),
) -> Result<RestoreReport, RestoreError> {
    Restore {
        settings,
        options,
        progress,
        history: RestoreHistory::read(&stores).await?,
        stores,
        is_resumed: false,
        unaccepted: Mutex::default(),
    }
    .run()
    .await
}

/// Lists the restore points from the bucket alone.
pub async fn list_restore_points(settings: &Settings) -> Result<PointList, RestoreError> {
    Caller::Operator.scope(list_in_bucket(settings)).await
}

async fn list_in_bucket(settings: &Settings) -> Result<PointList, RestoreError> {
    let stores = open(settings).await?;
    let keys = list_points(&stores).await?;
    let place = stores.place();
    let warning = keys
        .is_empty()
        .then(|| format!("{place} has no restore point; check the prefix, and {POINT_INTERVAL}"));
    let entries = RestoreHistory::read(&stores).await?.entries;
    Ok(PointList {
        restore_points: keys.into_iter().map(Into::into).collect(),
        branches: entries.iter().map(Into::into).collect(),
        warnings: warning.into_iter().collect(),
        ..PointList::default()
    })
}

async fn open(settings: &Settings) -> Result<RemoteStore, RestoreError> {
    let stores = open_stores(settings).await?.ok_or(RestoreError::NoStore)?;
    for (id, store) in stores.all() {
        let found = store.find_prefix(false).await;
        found.map_err(|error| error.of_any_store(id))?;
    }
    Ok(stores)
}

/// The error names the settings of this store.
async fn marks_of(id: Option<&str>, store: &RemoteStore) -> Result<Marks, RestoreError> {
    read_marks(store).await.map_err(|error| match id {
        Some(id) => StoreError::Url(error.to_string()).of_store(id).into(),
        None => error.into(),
    })
}

struct Restore<'a> {
    settings: &'a Settings,
    options: &'a RestoreOptions,
    progress: &'a dyn Fn(usize, usize),
    stores: RemoteStore,
    history: RestoreHistory,
    /// The operator has accepted the objections in an earlier run.
    is_resumed: bool,
    /// The objections that a dry run has passed, and at which the real restore would stop.
    unaccepted: Mutex<Vec<String>>,
}

impl Restore<'_> {
    async fn run(mut self) -> Result<RestoreReport, RestoreError> {
        let options = self.options;
        let directories = Directories::of(self.settings);
        self.placement()?;
        let (interrupted, directory_error) = match directories.check() {
            Err(error) if options.is_dry_run => (None, Some(error.to_string())),
            checked => (checked?, None),
        };
        let mut warnings = Vec::from_iter(directory_error.clone());
        let points = list_points(&self.stores).await?;
        self.is_resumed = interrupted.is_some();
        let claim = match interrupted {
            Some(claim) => self.resumed(claim).await?,
            None => self.new_claim(&points, &mut warnings).await?,
        };
        let mut report = if options.point == PointChoice::Salvage
            || options.point == PointChoice::Newest && points.is_empty()
        {
            self.salvage(claim, &points, &directories).await?
        } else {
            self.restore_point(claim, points, &directories).await?
        };
        warnings.extend(even_quorum(self.settings));
        report.warnings.splice(..0, warnings);
        report.read_only = options.is_read_only;
        report.stop_reason = stop_reason(directory_error, self.unaccepted.lock().clone());
        Ok(report)
    }

    /// The number of brokers and the default replication factor, by the options and the settings alone.
    fn placement(&self) -> Result<(u16, u16), RestoreError> {
        let options = self.options;
        let config = self.settings.file();
        let configured = config.number_of(keys::DEFAULT_REPLICATION_FACTOR);
        let configured = u16::try_from(configured).unwrap_or(1);
        let possible = configured.min(options.brokers.unwrap_or(u16::MAX));
        let replication_factor = options.replication_factor.unwrap_or(possible);
        let expected = if self.settings.roles.broker {
            self.settings.voters.len().try_into().unwrap_or(0)
        } else {
            1
        };
        let brokers = options.brokers.unwrap_or(replication_factor.max(expected));
        if !(1..=brokers).contains(&replication_factor) {
            return Err(RestoreError::ReplicationFactor {
                replication_factor,
                brokers,
            });
        }
        Ok((brokers, replication_factor))
    }

    /// Locks the directories and takes the prefixes, unless the restore is read-only.
    async fn take_over(
        &self,
        entry: &RestoreEntry,
        directories: &Directories<'_>,
    ) -> Result<Vec<File>, RestoreError> {
        let claim = &entry.claim;
        if self.options.is_read_only {
            return directories.begin(claim);
        }
        for (id, store) in self.stores.all() {
            let prepared = store.prepare().await;
            prepared.map_err(|error| error.of_any_store(id))?;
        }
        let locks = directories.begin(claim)?;
        self.check_rivals(claim, directories).await?;
        entry.write(&self.stores).await?;
        self.check_rivals(claim, directories).await?;
        claim.take_prefixes(&self.stores).await?;
        Ok(locks)
    }

    /// Writes the first metadata, and lets the node start. A salvage pauses retention only for the sake of restore points.
    async fn format(
        &self,
        mut image: ClusterImage,
        claim: &RestoreClaim,
        directories: &Directories<'_>,
        report: &mut RestoreReport,
    ) -> Result<(), RestoreError> {
        let restore = add_identity(&mut image, claim, first_leader_epoch(claim)?);
        let is_read_only = self.options.is_read_only;
        let last = image.recovery().points().next_back();
        let last_id = last.map_or(0, |point| point.id);
        let restore = Some(RestoreState {
            is_read_only,
            is_finished: last_id == 0 && !is_read_only,
            ..restore
        });
        let state = RecoveryState {
            last_id,
            restore,
            ..RecoveryState::default()
        };
        image.apply(RecoveryRecord::State(state).into());
        for record in &self.options.records {
            image.apply(record.clone());
        }
        report.cluster_id = Some(claim.cluster_id.clone());
        report.retention_paused = image.recovery().pauses_retention();
        if !is_read_only {
            self.check_rivals(claim, directories).await?;
            let history = RestoreHistory::read(&self.stores).await?;
            ensure(
                !history.is_undone(claim.number),
                RestoreError::UndoneMeanwhile,
            )?;
        }
        #[cfg(test)]
        simulation::note_metadata(&image);
        directories.format(image)?;
        directories.end()
    }

    /// Fails unless the operator has accepted the objections, or nothing is written.
    fn overrule(
        &self,
        objections: Vec<String>,
        warnings: &mut Vec<String>,
    ) -> Result<(), RestoreError> {
        if !objections.is_empty() && !self.options.is_forced && !self.options.is_dry_run {
            return Err(RestoreError::Objections(objections));
        }
        let suffix = if self.options.is_forced {
            ""
        } else {
            self.unaccepted.lock().extend_from_slice(&objections);
            " (a real restore needs --force)"
        };
        warnings.extend(objections.into_iter().map(|objection| objection + suffix));
        Ok(())
    }

    async fn new_claim(
        &self,
        points: &[PointKey],
        warnings: &mut Vec<String>,
    ) -> Result<RestoreClaim, RestoreError> {
        let last = self.history.entries.last();
        let mut stores = Vec::new();
        for (id, store) in self.stores.all() {
            let marks = marks_of(id, store).await?;
            // A missing bucket looks like a missing marker, and a dry run does not probe the store.
            if marks.marker.is_none() && !self.options.is_read_only {
                let required = store.require_bucket().await;
                required.map_err(|error| error.of_any_store(id))?;
            }
            stores.push(StoreHandover::new(id, marks));
        }
        // The number names the branch, also in a copy of the bucket that lacks claims.
        let last_branch = points.last().map_or(0, |point| branch_of(point.id));
        let last_number = last.map_or(0, |last| last.claim.number).max(last_branch);
        let cluster_id = self.settings.cluster_id.clone();
        let claim = RestoreClaim {
            id: Uuid::new_v4(),
            number: last_number.saturating_add(1),
            cluster_id: cluster_id.unwrap_or_else(|| base64_id(Uuid::new_v4())),
            node_id: self.settings.node_id,
            stores,
        };
        let last = last.filter(|last| !self.options.is_read_only && !last.is_undone());
        let objections = objections(self.settings, &claim, last.map(|last| &last.claim)).await;
        self.overrule(objections, warnings)?;
        Ok(claim)
    }

    /// The operator has accepted the objections to this claim, but not those to another prefix.
    async fn resumed(&self, claim: RestoreClaim) -> Result<RestoreClaim, RestoreError> {
        let claimed = claim.stores.iter().map(|one| one.store.as_deref());
        let cluster_id = self.settings.cluster_id.as_ref();
        let mut fits = self.stores.all().map(|(id, _)| id).eq(claimed)
            && cluster_id.is_none_or(|id| *id == claim.cluster_id)
            && !self.history.is_undone(claim.number);
        for ((id, store), handover) in self.stores.all().zip(&claim.stores) {
            let marker = marks_of(id, store).await?.marker;
            fits &= marker == handover.previous_marker
                || marker.is_some_and(|marker| marker.store_id == handover.store_id);
        }
        fits.then_some(claim).ok_or(RestoreError::CannotResume)
    }

    async fn check_rivals(
        &self,
        claim: &RestoreClaim,
        directories: &Directories<'_>,
    ) -> Result<(), RestoreError> {
        let Some(rival) = claim.find_rival(&self.stores).await? else {
            return Ok(());
        };
        directories.withdraw()?;
        Err(RestoreError::Rival {
            node_id: rival.node_id,
        })
    }
}
