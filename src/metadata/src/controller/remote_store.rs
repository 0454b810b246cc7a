//! The identity of the object store that is the cluster's cold tier. The store's id stands in a marker object at the
//! prefix and in the metadata, so a broker notices if its properties name another place.
//!
//! Brokers claim the id before they write the marker, so brokers that start together agree on one id. The id is a
//! dynamic value of all brokers under [`remote_store_key`]. If an operator deletes the value, the next broker that
//! starts on an empty prefix claims a new id. Each of several stores has a value of its own.
//!
//! At level 3 the metadata also hold the generation of each prefix (ADR 20).

use minicbor::{Decode, Encode};
use strandline_types::{NewGeneration, PrefixChange, PrefixHistory};
use uuid::Uuid;

use super::{Command, Refusal};
use crate::image::ClusterImage;
use crate::record::{ConfigResource, MetadataRecord};

/// Dynamic configuration of all brokers that names the store; `store` is the id that the brokers' properties give it.
pub fn remote_store_key(store: Option<&str>) -> String {
    match store {
        None => "strandline.remote.store.id".to_owned(),
        Some(store) => format!("strandline.remote.store.{store}.id"),
    }
}

const PENDING: &str = "pending";

/// The ids that brokers' properties have given to further stores of the cluster.
pub fn other_remote_stores(image: &ClusterImage) -> Vec<String> {
    let configs = image.configs(&ConfigResource::Broker(None));
    let stores = configs.keys().filter_map(|key| {
        let id = key.strip_prefix("strandline.remote.store.")?;
        id.strip_suffix(".id")
    });
    stores.map(str::to_owned).collect()
}

/// The cluster's cold tier as far as the metadata know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KnownRemoteStore {
    /// The id is claimed; a broker whose properties name `url` writes the marker.
    Pending { id: Uuid, url: String },
    /// The marker is written.
    Placed { id: Uuid },
}

impl KnownRemoteStore {
    pub fn id(&self) -> Uuid {
        match self {
            Self::Pending { id, .. } | Self::Placed { id } => *id,
        }
    }

    /// The store in the image; `None` where no store has been claimed, or the value is malformed.
    pub fn of(image: &ClusterImage, store: Option<&str>) -> Option<Self> {
        let configs = image.configs(&ConfigResource::Broker(None));
        let (id, pending_url) = parse_store_value(configs.get(&remote_store_key(store))?)?;
        Some(
            pending_url.map_or(Self::Placed { id }, |url| Self::Pending {
                id,
                url: url.to_owned(),
            }),
        )
    }
}

/// The store id in the value of [`remote_store_key`], and the URL of a pending claim.
pub(crate) fn parse_store_value(value: &str) -> Option<(Uuid, Option<&str>)> {
    let mut words = value.splitn(3, ' ');
    let first = words.next()?;
    if first != PENDING {
        return Some((Uuid::try_parse(first).ok()?, None));
    }
    Some((Uuid::try_parse(words.next()?).ok()?, Some(words.next()?)))
}

/// The command for a request about the prefix of a store.
pub fn prefix_command(store: Option<&str>, change: PrefixChange) -> Command {
    let store = store.map(str::to_owned);
    match change {
        // Controllers of every release answer this with their applied index, and commit nothing.
        PrefixChange::Refresh => Command::AlterQuotas(Vec::new()),
        PrefixChange::Claim { store_id: id, url } => {
            Command::NoteRemoteStore(RemoteStoreStep::Claim { id, url, store })
        }
        PrefixChange::Confirm { store_id: id } => {
            Command::NoteRemoteStore(RemoteStoreStep::Confirm { id, store })
        }
        PrefixChange::Advance(new) => Command::AdvancePrefix(store, new),
        PrefixChange::Dispute => Command::DisputePrefix(store),
    }
}

/// A step of a broker that looks for its cold tier.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum RemoteStoreStep {
    /// Claims the store if the cluster has none yet. Changes nothing if another broker was faster.
    #[n(0)]
    Claim {
        #[cbor(n(0), with = "strandline_types::cbor::uuid")]
        id: Uuid,
        #[n(1)]
        url: String,
        /// Since level 2.
        #[n(2)]
        store: Option<String>,
    },
    /// Records that the marker with this id stands in the bucket. The command is committed even if the id was known, so
    /// that the sender knows afterwards that its image is up to date.
    #[n(1)]
    Confirm {
        #[cbor(n(0), with = "strandline_types::cbor::uuid")]
        id: Uuid,
        /// Since level 2.
        #[n(1)]
        store: Option<String>,
    },
}

impl RemoteStoreStep {
    fn store(&self) -> Option<&str> {
        let (Self::Claim { store, .. } | Self::Confirm { store, .. }) = self;
        store.as_deref()
    }
}

pub(super) fn note_remote_store(
    image: &ClusterImage,
    step: RemoteStoreStep,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let known = KnownRemoteStore::of(image, step.store());
    let key = remote_store_key(step.store());
    let value = match (known, step) {
        (None, RemoteStoreStep::Claim { id, url, .. }) => format!("{PENDING} {id} {url}"),
        (Some(_), RemoteStoreStep::Claim { .. }) => return Ok(Vec::new()),
        (Some(known), RemoteStoreStep::Confirm { id, .. }) if known.id() != id => {
            return Err(Refusal::Fenced(format!(
                "the cluster's remote store is {}, not {id}",
                known.id()
            )));
        }
        (_, RemoteStoreStep::Confirm { id, .. }) => id.to_string(),
    };
    Ok(vec![MetadataRecord::Config {
        resource: ConfigResource::Broker(None),
        key,
        value: Some(value),
    }])
}

/// Commits a new generation, unless another broker has committed one since the sender looked.
pub(super) fn advance_prefix(
    image: &ClusterImage,
    store: Option<String>,
    new: NewGeneration,
) -> Vec<MetadataRecord> {
    let view = image.prefix_view(store.as_deref());
    if view.history.map_or(0, |history| history.current.number) != new.replaces {
        return Vec::new();
    }
    let mut records = Vec::new();
    // An adoption takes the store id and the upload numbers of the other history.
    if (view.store_id, view.pending_url) != (Some(new.store_id), None) {
        records.push(MetadataRecord::Config {
            resource: ConfigResource::Broker(None),
            key: remote_store_key(store.as_deref()),
            value: Some(new.store_id.to_string()),
        });
    }
    if new.newest_upload > view.newest_upload {
        records.push(MetadataRecord::NewestUpload(new.newest_upload));
    }
    let history = new.history;
    records.push(MetadataRecord::PrefixHistory { store, history });
    records
}

pub(super) fn dispute_prefix(image: &ClusterImage, store: Option<String>) -> Vec<MetadataRecord> {
    let history = image.prefix_history(store.as_deref());
    let history = history.map(|history| PrefixHistory {
        is_disputed: true,
        ..history.clone()
    });
    let record = history.map(|history| MetadataRecord::PrefixHistory { store, history });
    record.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use strandline_types::Generation;

    use super::*;
    use crate::controller::{ControllerContext, decide};
    use crate::features::STRANDLINE_VERSION;
    use crate::{decode_image, encode_image};

    fn image_at(level: i16) -> ClusterImage {
        let mut image = ClusterImage::default();
        let name = STRANDLINE_VERSION.into();
        image.apply(MetadataRecord::FeatureLevel { name, level });
        image
    }

    fn submit(image: &mut ClusterImage, change: PrefixChange) -> Result<usize, Refusal> {
        let command = prefix_command(None, change);
        let records = decide(image, &ControllerContext::default(), command)?.records;
        let count = records.len();
        records.into_iter().for_each(|record| image.apply(record));
        Ok(count)
    }

    fn advance(replaces: u64, id: u128) -> PrefixChange {
        let history = PrefixHistory {
            current: Generation {
                number: replaces + 1,
                id: Uuid::from_u128(id),
            },
            previous: Generation::default(),
            is_disputed: false,
        };
        PrefixChange::Advance(NewGeneration {
            replaces,
            history,
            store_id: Uuid::from_u128(7),
            newest_upload: 40,
        })
    }

    #[test]
    fn of_two_brokers_that_advance_one_generation_the_first_wins_and_a_snapshot_keeps_it() {
        let mut image = image_at(3);
        assert_eq!(submit(&mut image, PrefixChange::Refresh), Ok(0));
        assert_eq!(submit(&mut image, advance(0, 1)), Ok(3));
        assert_eq!(submit(&mut image, advance(0, 2)), Ok(0));
        assert_eq!(submit(&mut image, PrefixChange::Dispute), Ok(1));
        let image = decode_image(&encode_image(&image)).unwrap();
        let view = image.prefix_view(None);
        let history = view.history.unwrap();
        assert_eq!(history.current.id, Uuid::from_u128(1));
        assert!(history.is_disputed);
        assert_eq!(view.store_id, Some(Uuid::from_u128(7)));
        assert_eq!(image.next_segment_id(Uuid::nil()).upload_number(), 41);
        assert_eq!(image.prefix_history(Some("archive")), None);
    }

    #[test]
    fn below_level_3_there_is_no_generation_and_no_upload_number() {
        let mut image = image_at(2);
        assert!(submit(&mut image, advance(0, 1)).is_err());
        let random = Uuid::from_u128(9);
        assert_eq!(image.next_segment_id(random).0, random);
    }

    #[test]
    fn the_first_claim_holds_and_a_confirmation_is_always_committed() {
        let mut image = ClusterImage::default();
        let (one, two) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let mut step = |step| {
            let records = note_remote_store(&image, step)?;
            let count = records.len();
            records.into_iter().for_each(|record| image.apply(record));
            Ok::<_, Refusal>((count, KnownRemoteStore::of(&image, None)))
        };
        let claim = |id, url: &str| RemoteStoreStep::Claim {
            id,
            url: url.to_owned(),
            store: None,
        };
        let confirm = |id| RemoteStoreStep::Confirm { id, store: None };
        let pending = Some(KnownRemoteStore::Pending {
            id: one,
            url: "s3://a b/c".to_owned(),
        });
        assert_eq!(step(claim(one, "s3://a b/c")), Ok((1, pending.clone())));
        assert_eq!(step(claim(two, "s3://other")), Ok((0, pending)));
        assert!(step(confirm(two)).is_err());
        let placed = Some(KnownRemoteStore::Placed { id: one });
        for _ in 0..2 {
            let confirmed = step(confirm(one));
            assert_eq!(confirmed, Ok((1, placed.clone())));
        }
        assert_eq!(step(claim(two, "s3://other")), Ok((0, placed)));
        let of_other = RemoteStoreStep::Confirm {
            id: two,
            store: Some("archive".into()),
        };
        step(of_other).unwrap();
        let other = KnownRemoteStore::of(&image, Some("archive"));
        assert_eq!(other, Some(KnownRemoteStore::Placed { id: two }));
        assert_eq!(other_remote_stores(&image), ["archive"]);
    }
}
