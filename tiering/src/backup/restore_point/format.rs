//! The object of a restore point: `STRPNT01`, the CRC-32C of the rest, and CBOR (`docs/FORMATS.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use strandline_metadata::ClusterRecord;
use strandline_metadata::config::{ConfigDef, broker_or_listener_def};
use strandline_metadata::controller::{other_remote_stores, remote_store_key};
use strandline_metadata::{ClusterImage, ConfigResource, MetadataRecord, RecordExtension};
use strandline_types::{ObjectName, TopicIdPartition};

use super::tail::{Run, Tail};
use crate::crc32c;
use crate::keys::{BUNDLES, PointKey};

const MAGIC: &[u8; 8] = b"STRPNT01";

/// Marks the id of a settled bundle. A wrong mark costs uploads or space, but no record.
const SETTLED: u64 = 0xffff << 48;

/// `bundles/<point>-<random>`: record batches of many partitions, one run after the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct TailBundleId {
    /// The restore point that uploaded the bundle.
    #[n(0)]
    pub point: u64,
    #[n(1)]
    pub random: u64,
}

impl TailBundleId {
    /// A bundle of the new records of many topics.
    pub fn fresh(point: u64, random: u64) -> Self {
        Self {
            point,
            random: random >> 1,
        }
    }

    /// A bundle whose runs move only to erase records.
    pub fn settled(point: u64, random: u64) -> Self {
        Self {
            point,
            random: random | SETTLED,
        }
    }

    pub(super) fn is_settled(self) -> bool {
        self.random & SETTLED == SETTLED
    }

    pub fn object(self) -> ObjectName {
        ObjectName {
            store: None,
            key: self.to_string(),
        }
    }

    pub fn parse(key: &str) -> Option<Self> {
        let (point, random) = key.rsplit_once('/')?.1.split_once('-')?;
        let parsed = Self {
            point: point.parse().ok()?,
            random: u64::from_str_radix(random, 16).ok()?,
        };
        (parsed.to_string() == key).then_some(parsed)
    }
}

impl fmt::Display for TailBundleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{BUNDLES}/{:020}-{:016x}", self.point, self.random)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RestorePoint {
    #[n(0)]
    pub key: PointKey,
    /// A metadata snapshot without secrets. As stored, the snapshot may lack its [base](Self::base).
    #[cbor(n(1), with = "minicbor::bytes")]
    pub image: Vec<u8>,
    /// One for each partition of the image and of its unsaved topics.
    #[n(2)]
    pub tails: BTreeMap<TopicIdPartition, Tail>,
    /// The length of each bundle that a tail names, and of each object of the base.
    #[n(3)]
    pub bundles: BTreeMap<TailBundleId, u64>,
    /// The partitions that have an earlier state.
    #[n(4)]
    pub unavailable: BTreeSet<TopicIdPartition>,
}

impl RestorePoint {
    /// Leaves out the partitions of deleted topics. `image` is the restore point's own.
    pub fn drop_unsaved_topics(&mut self, image: &ClusterImage) {
        self.tails.retain(|id, _| image.partition(*id).is_some());
        self.unavailable.retain(|id| image.partition(*id).is_some());
    }

    /// The runs that lie in each bundle.
    pub fn runs_by_bundle(&self) -> BTreeMap<TailBundleId, Vec<(TopicIdPartition, Run)>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for (partition, tail) in &self.tails {
            // An empty run stands for offsets that compaction has removed, and its bundle may not exist.
            tail.runs
                .iter()
                .filter(|run| run.length > 0)
                .for_each(|run| all.entry(run.bundle).or_default().push((*partition, *run)));
        }
        all
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PointObject {
    /// A [`RestorePoint`].
    #[cbor(n(0), with = "minicbor::bytes")]
    pub body: Vec<u8>,
    /// Encrypted metadata records, which also authenticate the body. `None` without a key.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub secrets: Option<Vec<u8>>,
}

fn to_cbor(value: &impl Encode<()>) -> Vec<u8> {
    minicbor::to_vec(value).expect("a restore point encodes to memory")
}

impl PointObject {
    pub fn new(point: &RestorePoint) -> Self {
        Self {
            body: to_cbor(point),
            secrets: None,
        }
    }

    pub fn encode(&self) -> Bytes {
        let cbor = to_cbor(self);
        [MAGIC.as_slice(), &crc32c(&cbor).to_be_bytes(), &cbor]
            .concat()
            .into()
    }

    /// `None` unless the bytes are the whole object of this key.
    pub fn decode(key: PointKey, bytes: &[u8]) -> Option<(Self, RestorePoint)> {
        let (_, cbor) = bytes
            .strip_prefix(MAGIC)?
            .split_first_chunk()
            .filter(|(crc, cbor)| crc32c(cbor).to_be_bytes() == **crc)?;
        let object: Self = minicbor::decode(cbor).ok()?;
        let point: RestorePoint = minicbor::decode(&object.body).ok()?;
        (point.key == key).then_some((object, point))
    }
}

/// Separates SCRAM credentials and passwords from an image. Delegation tokens are dropped. The value
/// of an unknown broker setting counts as a password.
pub fn without_secrets(image: &ClusterImage) -> (ClusterImage, Vec<MetadataRecord>) {
    let mut public = ClusterImage::default();
    image
        .segment_records()
        .for_each(|record| public.apply(record));
    let secrets = split_secrets(image, |record| public.apply_record(record));
    (public, secrets)
}

/// Passes on the public records that follow the segments, and returns the secrets.
pub(super) fn split_secrets(
    image: &ClusterImage,
    mut public: impl FnMut(ClusterRecord),
) -> Vec<MetadataRecord> {
    let mut secrets = Vec::new();
    let stores: Vec<_> = other_remote_stores(image)
        .iter()
        .map(|id| remote_store_key(Some(id)))
        .chain([remote_store_key(None)])
        .collect();
    for record in image
        .records_without_segments()
        .filter_map(ClusterRecord::into_restorable)
    {
        match &record {
            MetadataRecord::DelegationToken(_) | MetadataRecord::UncleanElection { .. } => {}
            MetadataRecord::ScramCredential { .. } => secrets.push(record),
            MetadataRecord::Config {
                resource: ConfigResource::Broker(_),
                key,
                ..
            } if !stores.contains(key)
                && key != strandline_metadata::registry::CLAIM_KEY
                && broker_or_listener_def(key).is_none_or(ConfigDef::is_sensitive) =>
            {
                secrets.push(record);
            }
            _ => public(record.into()),
        }
    }
    // These replace the remote logs' own records of this kind, which no restore uses.
    for record in image.diverging_election_records() {
        public(record.into());
    }
    for record in image.links().records() {
        public(ClusterRecord::Extension(record));
    }
    // Only an undelete uses these; a restore leaves them out.
    for topic in image.unsaved_topics().cloned() {
        public(ClusterRecord::Extension(RecordExtension::UnsavedTopic(
            topic,
        )));
    }
    secrets
}
