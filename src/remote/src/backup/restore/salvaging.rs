//! The restore of a bucket without restore points. `salvage` has the work on the objects.

use std::sync::Arc;

use strandline_metadata::UnplacedTopics;
use strandline_metadata::recovery::RecoveryImage;
use strandline_tiering::restore::{Inventory, RestoreClaim, RestoreEntry, list_uploads};
use strandline_tiering::restore_point::{PointKey, inherited_points};
use strandline_tiering::throttle::Throttle;

use super::Restore;
use super::directories::Directories;
use super::error::RestoreError;
use super::identity::{first_leader_epoch, number_above};
use super::owner::PointsSeen;
use super::report::RestoreReport;
use crate::backup::restore::salvage::{self, Salvage};
use crate::uploader;

impl Restore<'_> {
    /// `points` are the restore points that the operator has ruled out.
    pub(super) async fn salvage(
        &self,
        mut claim: RestoreClaim,
        points: &[PointKey],
        directories: &Directories<'_>,
    ) -> Result<RestoreReport, RestoreError> {
        let (brokers, replication_factor) = self.placement()?;
        let uploads = list_uploads(&self.stores).await?;
        let mut found = self.scan(&uploads).await?;
        number_above(&mut claim, found.highest_leader_epoch);
        let leader_epoch = first_leader_epoch(&claim)?;
        let unplaced = UnplacedTopics {
            brokers,
            replication_factor,
            leader_epoch,
            topics: Vec::new(),
        };
        let mut warnings = Vec::new();
        let newest = self.newest_metadata(points, None).await?;
        let seen = newest.as_ref().map(|(key, image)| PointsSeen {
            listed: points,
            newest: (*key, image),
        });
        self.check_owner(&claim, seen, &mut warnings).await?;
        if self.options.is_dry_run {
            let report = RestoreReport::of_salvage(&found, &unplaced);
            return Ok(RestoreReport { warnings, ..report });
        }
        let mut entry = RestoreEntry::from(claim.clone());
        // Without restore points, a salvage is finished at once.
        entry.has_milestones = !points.is_empty();
        let _locks = self.take_over(&entry, directories).await?;
        if self.options.is_read_only {
            let warning =
                "a read-only salvage cannot serve segments whose side objects are unusable";
            warnings.push(warning.to_owned());
        } else {
            // Until now, a running cluster could delete objects.
            let remaining = list_uploads(&self.stores).await?;
            if remaining != uploads {
                warnings.push("the bucket has changed during the restore: stop the old cluster, whose further records are not restored".to_owned());
                drop(found);
                found = self.scan(&remaining).await?;
            }
        }
        let mut report = RestoreReport::of_salvage(&found, &unplaced);
        report.warnings = warnings;
        let config = self.settings.file();
        if !self.options.is_read_only {
            let unlimited = Arc::new(Throttle::new(u64::MAX));
            let writer = uploader(self.stores.clone(), &config, unlimited);
            let scratch = directories.scratch();
            Box::pin(salvage::complete(&mut found, &writer, &scratch)).await?;
        }
        let mut image = salvage::first_image(found, unplaced, &config);
        inherited_points(&RecoveryImage::default(), points).for_each(|record| image.apply(record));
        self.format(image, &claim, directories, &mut report).await?;
        Ok(report)
    }

    async fn scan(&self, uploads: &Inventory) -> Result<Salvage, RestoreError> {
        let mut salvage = salvage::scan(&self.stores, uploads, self.progress).await?;
        if salvage.topics.is_empty() {
            let count = salvage.unusable.len();
            let place = self.stores.place().to_owned();
            return Err(match salvage.unusable.first().cloned() {
                Some(first) => RestoreError::OnlyUnusable { count, first },
                None => RestoreError::NoSegments { place },
            });
        }
        salvage::choose_names(&mut salvage.topics, &self.options.names)?;
        Ok(salvage)
    }
}
