//! `strandline tier restore`: prepares the empty directories of one controller from the bucket (ADR 66).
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

mod directories;
mod error;
mod objections;
mod report;

use std::sync::Arc;

use strandline_metadata::{MetadataRecord, UnplacedTopics};
use strandline_node::config::{Settings, open_stores};
use strandline_tiering::marker::read_marks;
use strandline_tiering::restore::{
    ListedUpload, RestoreClaim, StoreHandover, list_uploads, read_claims,
};
use strandline_tiering::store::RemoteStore;
use strandline_tiering::throttle::Throttle;
use strandline_types::base64_id;
use uuid::Uuid;

use self::directories::Directories;
pub(super) use self::directories::check_no_restore;
pub use self::error::RestoreError;
use self::objections::objections;
pub use self::report::{OffsetRange, RestoreReport, RestoredPartition, RestoredTopic};
use crate::remote::salvage::{self, Salvage};
use crate::remote::uploader;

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
    /// Writes nothing.
    pub is_dry_run: bool,
    /// Overrules [`RestoreError::Objections`].
    pub is_forced: bool,
}

/// `progress` gets the number of inspected segments, and that of all.
pub async fn restore(
    settings: &Settings,
    options: &RestoreOptions,
    progress: &dyn Fn(usize, usize),
) -> Result<RestoreReport, RestoreError> {
    let stores = open_stores(settings).await?.ok_or(RestoreError::NoStore)?;
    for (id, store) in stores.all() {
        store
            .find_prefix(false)
            .await
            .map_err(|error| error.of_any_store(id))?;
    }
    Box::pin(
        Restore {
            settings,
            options,
            progress,
            stores,
        }
        .run(),
    )
    .await
}

struct Restore<'a> {
    settings: &'a Settings,
    options: &'a RestoreOptions,
    progress: &'a dyn Fn(usize, usize),
    stores: RemoteStore,
}

impl Restore<'_> {
    async fn run(self) -> Result<RestoreReport, RestoreError> {
        let (settings, options) = (self.settings, self.options);
        let (brokers, replication_factor) = self.placement()?;
        let directories = Directories::of(settings);
        let (interrupted, mut warnings) = match directories.check() {
            Err(error) if options.is_dry_run => (None, vec![error.to_string()]),
            checked => (checked?, Vec::new()),
        };
        let mut claim = match interrupted.clone() {
            Some(claim) => self.resumed(claim).await?,
            None => self.new_claim(&mut warnings).await?,
        };
        let uploads = list_uploads(&self.stores).await?;
        let mut salvage = self.scan(&uploads).await?;
        if interrupted.is_none() {
            claim.number = claim
                .number
                .max(salvage::restores_before(salvage.highest_leader_epoch).saturating_add(1));
        }
        let leader_epoch =
            salvage::first_leader_epoch(&claim).ok_or(RestoreError::NoLeaderEpochs)?;
        let unplaced = UnplacedTopics {
            brokers,
            replication_factor,
            leader_epoch,
            topics: Vec::new(),
        };
        if options.is_dry_run {
            return Ok(RestoreReport::new(&salvage, &unplaced, None, warnings));
        }

        for (id, store) in self.stores.all() {
            store
                .prepare()
                .await
                .map_err(|error| error.of_any_store(id))?;
        }
        let _locks = directories.begin(&claim)?;
        self.check_rivals(&claim, &directories).await?;
        claim.write(&self.stores).await?;
        self.check_rivals(&claim, &directories).await?;
        claim.take_prefixes(&self.stores).await?;
        // Until now, a running cluster could delete objects.
        let remaining = list_uploads(&self.stores).await?;
        if remaining != uploads {
            warnings.push("the bucket has changed during the restore: stop the old cluster, whose further records are not restored".to_owned());
            drop(salvage);
            salvage = self.scan(&remaining).await?;
        }
        let report = RestoreReport::new(
            &salvage,
            &unplaced,
            Some(claim.cluster_id.clone()),
            warnings,
        );
        let uploader = uploader(
            self.stores.clone(),
            &settings.file(),
            Arc::new(Throttle::new(u64::MAX)),
        );
        Box::pin(salvage::complete(
            &mut salvage,
            &uploader,
            &directories.scratch(),
        ))
        .await?;
        let mut image = salvage::first_image(salvage, &claim, unplaced, &settings.file());
        options
            .records
            .iter()
            .for_each(|record| image.apply(record.clone()));
        self.check_rivals(&claim, &directories).await?;
        directories.format(image)?;
        directories.end()?;
        Ok(report)
    }

    /// The number of brokers, and the replication factor.
    fn placement(&self) -> Result<(u16, u16), RestoreError> {
        let configured = self.settings.file().number("default.replication.factor");
        let replication_factor = self
            .options
            .replication_factor
            .unwrap_or(configured.try_into().unwrap_or(1));
        let voters = if self.settings.roles.broker {
            self.settings.voters.len()
        } else {
            0
        };
        let brokers = self
            .options
            .brokers
            .unwrap_or(replication_factor.max(voters.try_into().unwrap_or(0)));
        if !(1..=brokers).contains(&replication_factor) {
            return Err(RestoreError::ReplicationFactor {
                replication_factor,
                brokers,
            });
        }
        Ok((brokers, replication_factor))
    }

    async fn new_claim(&self, warnings: &mut Vec<String>) -> Result<RestoreClaim, RestoreError> {
        let last = read_claims(&self.stores)
            .await?
            .into_iter()
            .max_by_key(|claim| claim.number);
        let mut stores = Vec::new();
        for (id, store) in self.stores.all() {
            stores.push(StoreHandover::new(id, read_marks(store).await?));
        }
        let claim = RestoreClaim {
            id: Uuid::new_v4(),
            number: last
                .as_ref()
                .map_or(0, |last| last.number)
                .saturating_add(1),
            cluster_id: self
                .settings
                .cluster_id
                .clone()
                .unwrap_or_else(|| base64_id(Uuid::new_v4())),
            node_id: self.settings.node_id,
            stores,
        };
        let objections = objections(self.settings, &claim, last.as_ref()).await;
        if !objections.is_empty() && !self.options.is_forced && !self.options.is_dry_run {
            return Err(RestoreError::Objections(objections));
        }
        warnings.extend(objections);
        Ok(claim)
    }

    /// The operator has accepted the objections to this claim, but not those to another prefix.
    async fn resumed(&self, claim: RestoreClaim) -> Result<RestoreClaim, RestoreError> {
        let mut fits = self.stores.all().map(|(id, _)| id).eq(claim
            .stores
            .iter()
            .map(|handover| handover.store.as_deref()))
            && self
                .settings
                .cluster_id
                .as_ref()
                .is_none_or(|id| *id == claim.cluster_id);
        for ((_, store), handover) in self.stores.all().zip(&claim.stores) {
            let marker = read_marks(store).await?.marker;
            fits &= marker == handover.previous_marker
                || marker.is_some_and(|marker| marker.store_id == handover.store_id);
        }
        fits.then_some(claim).ok_or(RestoreError::CannotResume)
    }

    async fn scan(&self, uploads: &[ListedUpload]) -> Result<Salvage, RestoreError> {
        let mut salvage = salvage::scan(&self.stores, uploads, self.progress).await?;
        if salvage.topics.is_empty() {
            return Err(match salvage.unusable.first().cloned() {
                Some(first) => RestoreError::OnlyUnusable {
                    count: salvage.unusable.len(),
                    first,
                },
                None => RestoreError::NoSegments {
                    place: self.stores.place().to_owned(),
                },
            });
        }
        salvage::choose_names(&mut salvage.topics, &self.options.names)?;
        Ok(salvage)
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
