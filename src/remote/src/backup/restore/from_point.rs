//! The restore of a restore point. The command writes only metadata; the leaders download the tails.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use strandline_metadata::config::keys;
use strandline_metadata::features::{mismatch, supported};
use strandline_metadata::recovery::{POINT_INTERVAL, POINT_KEY};
use strandline_metadata::{
    ClusterImage, ConfigResource, MetadataRecord, TopicImage, UnplacedTopic, UnplacedTopics,
    decode_image, decode_records,
};
use strandline_node::config::secret;
use strandline_security::sealed::unseal;
use strandline_tiering::restore::{RestoreClaim, RestoreEntry};
use strandline_tiering::restore_point::{
    PointKey, PointObject, RestorePoint, inherited_points, list_points, read_point,
    restored_records,
};
use strandline_tiering::store::is_throttling;
use strandline_types::{Offset, TopicIdPartition};

use super::directories::Directories;
use super::error::RestoreError;
use super::identity::{first_leader_epoch, number_above};
use super::owner::PointsSeen;
use super::report::RestoreReport;
use super::salvage::UnusableObject;
use super::{PointChoice, Restore};
use crate::backup::restore_point::requests::superseded_points;

/// A restore point that has been read and checked.
pub(super) struct Chosen {
    pub point: RestorePoint,
    /// With the secrets, if `has_secrets`.
    pub image: ClusterImage,
    pub has_secrets: bool,
    /// The offsets of bundles that are lost.
    pub lost: BTreeMap<TopicIdPartition, Range<Offset>>,
    /// Newer restore points that are lost.
    pub unusable: Vec<UnusableObject>,
    pub warnings: Vec<String>,
}

impl Restore<'_> {
    pub(super) async fn restore_point(
        &self,
        mut claim: RestoreClaim,
        mut listed: Vec<PointKey>,
        directories: &Directories<'_>,
    ) -> Result<RestoreReport, RestoreError> {
        if !self.options.names.is_empty() {
            return Err(RestoreError::NamesWithPoint);
        }
        let mut chosen = self.choose(&listed).await?;
        let topics = chosen.image.topics();
        let states = topics.flat_map(|topic| topic.partitions.values());
        let epochs = states.map(|state| state.leader_epoch);
        let earlier = chosen.image.recovery().state.restore;
        let first = earlier.map(|restore| restore.first_leader_epoch);
        number_above(&mut claim, epochs.chain(first).max().unwrap_or_default());
        let mut unplaced = self.place(&chosen.image, &claim)?;
        let of_point = chosen.warnings.len();
        self.check_owner_of(&claim, &mut chosen, &listed).await?;
        if self.options.is_dry_run {
            return Ok(RestoreReport::of_point(&chosen, &unplaced));
        }
        let mut entry = RestoreEntry::from(claim.clone());
        entry.restore_point = Some(chosen.point.key.id);
        entry.has_milestones = true;
        let _locks = self.take_over(&entry, directories).await?;
        // Until now, a running cluster could expire the restore point, or take a newer one.
        let before = std::mem::replace(&mut listed, list_points(&self.stores).await?);
        if listed != before && !self.options.is_read_only || !listed.contains(&chosen.point.key) {
            let of_owner = chosen.warnings.split_off(of_point);
            chosen = self.choose(&listed).await.map_err(|error| match error {
                RestoreError::Choices { .. } | RestoreError::Objections(_) => {
                    RestoreError::ChangedMeanwhile
                }
                error => error,
            })?;
            unplaced = self.place(&chosen.image, &claim)?;
            chosen.warnings.extend(of_owner);
            chosen.warnings.push(
                "the old cluster is still running, and its further records are not restored".into(),
            );
            entry.restore_point = Some(chosen.point.key.id);
            if !self.options.is_read_only {
                entry.write(&self.stores).await?;
            }
        }
        let mut report = RestoreReport::of_point(&chosen, &unplaced);
        let mut image = ClusterImage::default();
        restored_records(&chosen.point, &chosen.image)
            .chain(inherited_points(chosen.image.recovery(), &listed))
            .chain([MetadataRecord::UnplacedTopics(Some(unplaced))])
            .for_each(|record| image.apply(record));
        let with_gaps = report
            .topics
            .iter()
            .filter(|topic| topic.partitions.iter().any(|one| !one.lost.is_empty()));
        let with_gaps: Vec<_> = with_gaps
            .filter_map(|topic| Some(chosen.image.topic(&topic.topic)?.id))
            .collect();
        let unsaved = chosen.image.unsaved_topics().map(|topic| topic.id);
        let links = chosen.image.links().without_truncations_of(unsaved);
        for record in links.paused_records(|id| with_gaps.contains(&id)) {
            image.apply_record(strandline_metadata::ClusterRecord::Extension(record));
        }
        self.format(image, &claim, directories, &mut report).await?;
        Ok(report)
    }

    /// The newest restore point tells most about the owner, whichever one is restored.
    async fn check_owner_of(
        &self,
        claim: &RestoreClaim,
        chosen: &mut Chosen,
        listed: &[PointKey],
    ) -> Result<(), RestoreError> {
        let key = chosen.point.key;
        let other = self.newest_metadata(listed, Some(key)).await?;
        let newest = other
            .as_ref()
            .map_or((key, &chosen.image), |(key, image)| (*key, image));
        let seen = PointsSeen { listed, newest };
        self.check_owner(claim, Some(seen), &mut chosen.warnings)
            .await
    }

    /// `None` if the newest restore point is `known` already, or cannot be read.
    pub(super) async fn newest_metadata(
        &self,
        listed: &[PointKey],
        known: Option<PointKey>,
    ) -> Result<Option<(PointKey, ClusterImage)>, RestoreError> {
        let newest = listed.iter().rfind(|key| !self.history.is_given_up(key.id));
        let Some(&newest) = newest.filter(|newest| Some(**newest) != known) else {
            return Ok(None);
        };
        let read = self.read_if_usable(newest).await?;
        Ok(read.map(|(_, image)| (newest, image)))
    }

    /// A restore can do without a restore point that it has not chosen. Throttling fails the
    /// restore, because the warnings from that restore point would be lost.
    async fn read_if_usable(
        &self,
        key: PointKey,
    ) -> Result<Option<(PointObject, ClusterImage)>, RestoreError> {
        match read_point(&self.stores, key).await {
            Ok((object, point)) => Ok(decode_image(&point.image).ok().map(|image| (object, image))),
            Err(error) if is_throttling(&error) => Err(error.into()),
            Err(_) => Ok(None),
        }
    }

    /// The newest restore point that the options admit, and whose object is whole.
    async fn choose(&self, listed: &[PointKey]) -> Result<Chosen, RestoreError> {
        let mut admitted = listed.to_vec();
        admitted.retain(|key| match self.options.point {
            PointChoice::Id(id) => key.id == id,
            _ if self.history.is_given_up(key.id) => false,
            PointChoice::Time(time_ms) => key.time_ms <= time_ms,
            _ => true,
        });
        let mut skipped = Vec::new();
        let mut unusable = Vec::new();
        let mut partial = None;
        for key in admitted.iter().rev() {
            if !key.is_complete && !self.options.allows_partial {
                let id = key.id;
                partial.get_or_insert_with(|| {
                    format!("restore point {id} is partial, and needs --allow-partial")
                });
                continue;
            }
            let (object, point) = match read_point(&self.stores, *key).await {
                Err(error) if error.is_loss() => {
                    skipped.push(format!("{error}, and is skipped"));
                    unusable.push(UnusableObject {
                        object: key.object().to_string(),
                        reason: error.to_string(),
                    });
                    continue;
                }
                read => read?,
            };
            skipped.extend(partial);
            let mut chosen = Chosen {
                image: decode_image(&point.image)?,
                point,
                has_secrets: false,
                lost: BTreeMap::new(),
                unusable,
                warnings: skipped,
            };
            chosen.point.drop_unsaved_topics(&chosen.image);
            if let Some(reason) = mismatch(&chosen.image, &supported()) {
                return Err(RestoreError::Unsupported(reason));
            }
            chosen.has_secrets = self.add_secrets(&object, &mut chosen.image)?;
            self.check_choice(&mut chosen, &admitted).await?;
            self.verify(&mut chosen, listed).await?;
            if !self.options.is_read_only {
                let expiring = self.expiry_warnings(&chosen, listed);
                chosen.warnings.extend(expiring);
            }
            if let Some(newest) = listed.last().filter(|newest| *newest != key)
                && let Some((object, newer)) = self.read_if_usable(*newest).await?
            {
                let revived = self.revived_access(&chosen.image, &object, newer);
                chosen.warnings.extend(revived);
            }
            return Ok(chosen);
        }
        let reasons = skipped.into_iter().chain(partial);
        Err(RestoreError::NoPoint {
            place: self.stores.place().to_owned(),
            reasons: reasons.map(|reason| format!("; {reason}")).collect(),
        })
    }

    /// The restore points that the new cluster does not keep.
    fn expiry_warnings(&self, chosen: &Chosen, listed: &[PointKey]) -> Vec<String> {
        let mut config = self.settings.file();
        config.dynamic_default = chosen.image.configs(&ConfigResource::Broker(None)).clone();
        let disabled = (config.number_of(keys::STRANDLINE_REMOTE_RESTORE_POINT_INTERVAL_MS) <= 0)
            .then(|| {
                format!(
                    "{POINT_INTERVAL} is not set on this node. Unless the brokers set it, \
                 they take no restore points, and all old ones expire"
                )
            });
        let inherited = inherited_points(chosen.image.recovery(), listed);
        let mut image = ClusterImage::default();
        inherited.for_each(|record| image.apply(record));
        let superseded = superseded_points(&image);
        let newer = superseded.last().map(|newest| {
            format!(
                "{} newer or abandoned restore point(s), up to {}, can be restored until --finish, which deletes them",
                superseded.len(),
                newest.id
            )
        });
        disabled.into_iter().chain(newer).collect()
    }

    /// Returns whether the restore point has secrets, and they are wanted.
    fn add_secrets(
        &self,
        object: &PointObject,
        image: &mut ClusterImage,
    ) -> Result<bool, RestoreError> {
        let is_wanted = !self.options.skips_secrets;
        let Some(sealed) = object.secrets.as_ref().filter(|_| is_wanted) else {
            return Ok(false);
        };
        let key = secret(&self.settings.file(), POINT_KEY)?.ok_or(RestoreError::NoKey)?;
        let plain = unseal(&key, &object.body, sealed).ok_or(RestoreError::WrongKey)?;
        decode_records(&plain)?
            .into_iter()
            .for_each(|record| image.apply(record));
        Ok(true)
    }

    /// The changes of ACLs and users that an older restore point undoes.
    fn revived_access(
        &self,
        older: &ClusterImage,
        object: &PointObject,
        mut image: ClusterImage,
    ) -> Vec<String> {
        let has_users = self.add_secrets(object, &mut image).unwrap_or(false);
        let older = &older.security;
        let newer = &image.security;
        let acls = older.acls().symmetric_difference(newer.acls()).map(|acl| {
            let effect = if older.acls().contains(acl) {
                "a deleted ACL comes back"
            } else {
                "a newer ACL is not restored"
            };
            format!(
                "{effect}: {} {} {} for {} {:?}",
                acl.permission,
                acl.principal,
                acl.operation,
                acl.pattern.resource_type,
                acl.pattern.name
            )
        });
        let users = older.scram().iter().filter(|(user, credentials)| {
            has_users && newer.scram().get(*user) != Some(credentials)
        });
        let users = users
            .map(|(user, _)| format!("a changed or deleted password of user {user:?} comes back"));
        acls.chain(users).collect()
    }

    /// The number of brokers to wait for, and the fewest that will do. `needed` is the highest
    /// replication factor.
    fn brokers_for(&self, image: &ClusterImage, needed: u16) -> Result<(u16, u16), RestoreError> {
        let count = |number: usize| u16::try_from(number).unwrap_or(u16::MAX);
        let given = self.options.replication_factor;
        let (configured, _) = self.placement()?;
        if self.options.brokers.is_some() {
            return Ok((configured, configured));
        }
        let settings = self.settings;
        let old = count(image.brokers.len());
        let needed = given.unwrap_or(needed);
        let is_dynamic = settings.voters.is_empty() && !settings.controller_contacts.is_empty();
        if is_dynamic || !settings.roles.broker {
            return Ok((old.max(needed), needed));
        }
        // Static voters that are brokers too may be the whole cluster.
        let more = if settings.voters.len() > 1 { old } else { 0 };
        Ok((configured.max(more), configured))
    }

    /// Each topic keeps its replication factor, as far as the brokers allow.
    fn place(
        &self,
        image: &ClusterImage,
        claim: &RestoreClaim,
    ) -> Result<UnplacedTopics, RestoreError> {
        let factor =
            |topic: &Arc<TopicImage>| u16::try_from(topic.replication_factor()).unwrap_or(u16::MAX);
        let needed = image.topics().map(factor).max().unwrap_or(1);
        let (brokers, fewest) = self.brokers_for(image, needed)?;
        let given = self.options.replication_factor;
        let topics = image.topics().map(|topic| UnplacedTopic {
            id: topic.id,
            name: topic.name.to_string(),
            partitions: topic.partitions.len() as i32,
            replication_factor: Some(given.unwrap_or(factor(topic).min(fewest))),
        });
        Ok(UnplacedTopics {
            brokers,
            replication_factor: fewest,
            leader_epoch: first_leader_epoch(claim)?,
            topics: topics.collect(),
        })
    }
}
