//! The records and commands of all levels: the frozen types of level 3, and all later ones (ADR 72).

use std::sync::Arc;

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use strandline_types::{BrokerEpoch, BrokerId, TimestampMs, TopicId, TopicIdPartition};

use crate::ClusterImage;
use crate::controller::Command;
use crate::features::{LEVEL_4, LEVEL_5};
use crate::link::{Link, LinkCommand, Mirror, Truncations};
use crate::record::MetadataRecord;
use crate::recovery::{Activity, IdleMark, UnsavedTopic};
use crate::registry::RegistryCommand;
use crate::{Eviction, StopLease};

/// The frozen types have lower variant numbers.
const FIRST_EXTENSION: u32 = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(clippy::large_enum_variant)]
pub enum ClusterRecord {
    Base(MetadataRecord),
    Extension(RecordExtension),
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub enum RecordExtension {
    /// All log directories of the broker are cordoned (KIP-1066).
    #[n(64)]
    Cordoned(#[n(0)] BrokerId),
    #[n(65)]
    Uncordoned(#[n(0)] BrokerId),
    #[n(66)]
    Eviction(#[n(0)] Eviction),
    #[n(67)]
    Activity(#[n(0)] Activity),
    /// The log has this record only for a topic that has opted out. The image derives the others.
    #[n(68)]
    UnsavedTopic(#[n(0)] UnsavedTopic),
    #[n(69)]
    ForgetUnsavedTopic(#[n(0)] TopicId),
    #[n(70)]
    Link(#[n(0)] Link),
    /// Its mirrors go with it.
    #[n(71)]
    RemoveLink(#[n(0)] String),
    #[n(72)]
    Mirror(#[n(0)] Mirror),
    #[n(73)]
    #[doc(hidden)]
    Truncations(#[n(0)] Truncations),
    #[n(74)]
    #[doc(hidden)]
    StopLease(#[n(0)] StopLease),
    #[n(75)]
    #[doc(hidden)]
    StopLeaseEnded(#[n(0)] BrokerId),
    // Number 255 is taken by restore points, for the reference to their base.
}

#[derive(Clone, Debug)]
#[non_exhaustive]
#[allow(clippy::large_enum_variant)]
pub enum ControllerCommand {
    Base(Command),
    Extension(CommandExtension),
}

#[derive(Clone, Debug, Encode, Decode)]
#[non_exhaustive]
pub enum CommandExtension {
    #[n(64)]
    Cordon(#[n(0)] BrokerId, #[n(1)] BrokerEpoch),
    #[n(65)]
    Uncordon(#[n(0)] BrokerId, #[n(1)] BrokerEpoch),
    /// Requests that are out of date are ignored.
    #[n(66)]
    Evict(#[n(0)] Vec<Eviction>),
    /// Creates the restored topics on the active brokers, if these suffice. Needs no new record.
    #[n(67)]
    PlaceRestored,
    /// A leader's marks during a restore point. Marks that are out of date are ignored.
    #[n(68)]
    MarkIdle(#[n(0)] BrokerId, #[n(1)] u64, #[n(2)] Vec<IdleMark>),
    #[n(69)]
    MarkActive(#[n(0)] Vec<TopicIdPartition>),
    /// Lets the replicas delete the logs.
    #[n(70)]
    ForgetUnsavedTopics(#[n(0)] Vec<TopicId>),
    #[n(71)]
    Link(#[n(0)] Box<LinkCommand>),
    /// With the present time.
    #[n(72)]
    #[doc(hidden)]
    TakeStopLease(#[n(0)] StopLease, #[n(1)] TimestampMs),
    #[n(73)]
    #[doc(hidden)]
    EndStopLease(#[n(0)] StopLease),
    #[n(74)]
    #[doc(hidden)]
    Registry(#[n(0)] Box<RegistryCommand>),
}

impl ClusterRecord {
    /// The lowest `strandline.version` that has the record.
    pub fn level(&self) -> i16 {
        match self {
            Self::Base(record) => record.level(),
            Self::Extension(RecordExtension::Link(link)) => link.level(),
            Self::Extension(RecordExtension::Mirror(mirror)) => mirror.level(),
            Self::Extension(
                RecordExtension::Truncations(_)
                | RecordExtension::StopLease(_)
                | RecordExtension::StopLeaseEnded(_),
            ) => LEVEL_5,
            Self::Extension(
                RecordExtension::Cordoned(_)
                | RecordExtension::Uncordoned(_)
                | RecordExtension::Eviction(_)
                | RecordExtension::Activity(_)
                | RecordExtension::UnsavedTopic(_)
                | RecordExtension::ForgetUnsavedTopic(_)
                | RecordExtension::RemoveLink(_),
            ) => LEVEL_4,
        }
    }

    /// The record as a restored cluster gets it; `None` if it describes only the machines, or a link.
    pub fn into_restorable(self) -> Option<MetadataRecord> {
        match self {
            Self::Base(record) => Some(record),
            Self::Extension(
                RecordExtension::Cordoned(_)
                | RecordExtension::Uncordoned(_)
                | RecordExtension::Eviction(_)
                | RecordExtension::Activity(_)
                | RecordExtension::UnsavedTopic(_)
                | RecordExtension::ForgetUnsavedTopic(_)
                | RecordExtension::Link(_)
                | RecordExtension::RemoveLink(_)
                | RecordExtension::Mirror(_)
                | RecordExtension::Truncations(_)
                | RecordExtension::StopLease(_)
                | RecordExtension::StopLeaseEnded(_),
            ) => None,
        }
    }
}

impl ClusterImage {
    pub fn apply_record(&mut self, record: ClusterRecord) {
        match record {
            ClusterRecord::Base(record) => self.apply(record),
            ClusterRecord::Extension(RecordExtension::Cordoned(broker)) => {
                self.cordoned.insert(broker);
            }
            ClusterRecord::Extension(RecordExtension::Uncordoned(broker)) => {
                self.cordoned.remove(&broker);
            }
            ClusterRecord::Extension(RecordExtension::Eviction(eviction)) => {
                self.remote_mut(eviction.partition).eviction = Some(eviction);
            }
            ClusterRecord::Extension(RecordExtension::Activity(activity)) => {
                let recovery = Arc::make_mut(&mut self.recovery);
                recovery.activity.insert(activity.partition, activity);
            }
            ClusterRecord::Extension(RecordExtension::UnsavedTopic(topic)) => {
                let recovery = Arc::make_mut(&mut self.recovery);
                recovery.unsaved.insert(topic.id, Arc::new(topic));
            }
            ClusterRecord::Extension(RecordExtension::ForgetUnsavedTopic(id)) => {
                Arc::make_mut(&mut self.recovery).unsaved.remove(&id);
                self.remove_from_links(id);
            }
            ClusterRecord::Extension(RecordExtension::Link(link)) => {
                self.links.links.insert(link.name.clone(), Arc::new(link));
            }
            ClusterRecord::Extension(RecordExtension::RemoveLink(name)) => {
                self.links.remove_link(&name);
            }
            ClusterRecord::Extension(RecordExtension::Mirror(mirror)) => {
                self.links.mirrors.insert(mirror.topic_id, Arc::new(mirror));
            }
            ClusterRecord::Extension(RecordExtension::Truncations(all)) => {
                self.links.truncations.insert(all.partition, all);
            }
            ClusterRecord::Extension(RecordExtension::StopLease(lease)) => {
                self.stop_leases.insert(lease.node, lease);
            }
            ClusterRecord::Extension(RecordExtension::StopLeaseEnded(node)) => {
                self.stop_leases.remove(&node);
            }
        }
    }

    /// The records that lead from an empty image to this one.
    pub fn all_records(&self) -> impl Iterator<Item = ClusterRecord> {
        let elections = self.diverging_election_records();
        self.records_with(elections.chain(self.segment_records()))
    }

    /// The records that follow [`Self::segment_records`].
    pub fn records_without_segments(&self) -> impl Iterator<Item = ClusterRecord> {
        self.records_with(std::iter::empty())
    }

    fn records_with(
        &self,
        segments: impl Iterator<Item = MetadataRecord>,
    ) -> impl Iterator<Item = ClusterRecord> {
        let cordoned = self.cordoned.iter().copied().map(RecordExtension::Cordoned);
        let evictions = self
            .remote
            .values()
            .filter_map(|log| log.eviction)
            .map(RecordExtension::Eviction);
        let activity = self.recovery.activity.values().copied();
        let leases = self.stop_leases.values().copied();
        let extensions = cordoned
            .chain(leases.map(RecordExtension::StopLease))
            .chain(evictions)
            .chain(self.links.records())
            .chain(activity.map(RecordExtension::Activity))
            .chain(
                self.unsaved_topics()
                    .cloned()
                    .map(RecordExtension::UnsavedTopic),
            );
        self.base_records(segments)
            .map(ClusterRecord::Base)
            .chain(extensions.map(ClusterRecord::Extension))
    }
}

/// A superset has no tag of its own: the variant number says which part a value belongs to.
macro_rules! superset {
    ($superset:ty, $base:ty) => {
        impl From<$base> for $superset {
            fn from(base: $base) -> Self {
                Self::Base(base)
            }
        }

        impl<C> Encode<C> for $superset {
            fn encode<W: encode::Write>(
                &self,
                encoder: &mut Encoder<W>,
                context: &mut C,
            ) -> Result<(), encode::Error<W::Error>> {
                match self {
                    Self::Base(base) => base.encode(encoder, context),
                    Self::Extension(extension) => extension.encode(encoder, context),
                }
            }
        }

        impl<'b, C> Decode<'b, C> for $superset {
            fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Self, decode::Error> {
                let mut ahead = decoder.clone();
                ahead.array()?;
                if ahead.u32()? < FIRST_EXTENSION {
                    decoder.decode_with(context).map(Self::Base)
                } else {
                    decoder.decode_with(context).map(Self::Extension)
                }
            }
        }
    };
}

superset!(ClusterRecord, MetadataRecord);
superset!(ControllerCommand, Command);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RecordBatchError, decode_image, decode_records, encode_image, encode_records};

    #[test]
    fn a_frozen_record_keeps_its_bytes_and_an_older_release_recognises_a_newer_one() {
        let base = MetadataRecord::NextProducerId(7);
        let records = [
            base.clone().into(),
            ClusterRecord::Extension(RecordExtension::Cordoned(BrokerId(1))),
        ];
        assert_eq!(
            minicbor::to_vec(&records[..1]).unwrap(),
            encode_records(&[base])
        );
        let both = minicbor::to_vec(&records).unwrap();
        assert!(matches!(
            decode_records(&both),
            Err(RecordBatchError::Newer(_))
        ));
        let mut image = ClusterImage::default();
        records
            .into_iter()
            .for_each(|record| image.apply_record(record));
        let image = decode_image(&encode_image(&image)).unwrap();
        assert!(image.is_cordoned(BrokerId(1)) && image.next_producer_id == 7);
    }
}
