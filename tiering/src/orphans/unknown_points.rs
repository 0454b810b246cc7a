//! The restore points that the quorum does not know, and the tail bundles that only they keep. Such
//! objects come from a copy of the bucket, or from another history. They never expire by themselves.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use object_store::ObjectMeta;
use strandline_metadata::recovery::RecoveryImage;

use crate::backup::restore_point::{TailBundleId, read_point_object};
use crate::keys::{BUNDLES, POINTS, PointKey};
use crate::store::{ObjectError, RemoteStore};

/// A listing is repeated if one of its restore points expires before it is read.
const LISTINGS: usize = 5;

/// The bundles that some restore points name.
#[derive(Default)]
struct Named {
    bundles: BTreeSet<TailBundleId>,
    /// A restore point that cannot be read may name any earlier bundle.
    unread: Option<u64>,
    /// A listed restore point was deleted, so the listing may lack its successor.
    is_outdated: bool,
}

impl Named {
    async fn read(store: &RemoteStore, keys: &[PointKey]) -> Self {
        let mut named = Self::default();
        for key in keys {
            match read_point_object(store, *key).await {
                Ok((_, point)) => named.bundles.extend(point.bundles.into_keys()),
                Err(error) => {
                    named.unread = named.unread.max(Some(key.id));
                    named.is_outdated |= matches!(error, ObjectError::Missing(_));
                }
            }
        }
        named
    }

    fn contains(&self, bundle: TailBundleId) -> bool {
        self.bundles.contains(&bundle) || Some(bundle.point) <= self.unread
    }
}

/// All restore points and then all tail bundles, each with whether it is unknown. `recovery` must be
/// older than the call. A young restore point may be in progress, and keeps its bundles.
pub(crate) async fn list_unknown(
    store: &RemoteStore,
    recovery: &RecoveryImage,
    is_young: impl Fn(&ObjectMeta) -> bool,
) -> object_store::Result<Listing> {
    for _ in 1..LISTINGS {
        let listing = list_once(store, recovery, &is_young).await?;
        if !listing.is_outdated {
            return Ok(listing);
        }
    }
    list_once(store, recovery, &is_young).await
}

pub(crate) struct Listing {
    pub objects: Vec<(ObjectMeta, bool)>,
    /// Bundles that count as known only because a restore point could not be read.
    pub unclear: u64,
    /// Unknown bundles may count as known.
    is_outdated: bool,
}

async fn list_once(
    store: &RemoteStore,
    recovery: &RecoveryImage,
    is_young: &impl Fn(&ObjectMeta) -> bool,
) -> object_store::Result<Listing> {
    let list = |folder| {
        store
            .reads
            .list(Some(&store.keys.named(folder)))
            .try_collect::<Vec<_>>()
    };
    let key_of = |object: &ObjectMeta| store.keys.key_of(&object.location).unwrap_or_default();
    let mut listed = Vec::new();
    let mut kept = Vec::new();
    let mut unknown = Vec::new();
    for object in list(POINTS).await? {
        let key = PointKey::parse(&key_of(&object));
        let is_unknown = key.is_some_and(|key| {
            recovery
                .point(key.id)
                .is_none_or(|known| known.time_ms != key.time_ms)
        });
        let keys = if is_unknown && !is_young(&object) {
            &mut unknown
        } else {
            &mut kept
        };
        keys.extend(key);
        listed.push((object, is_unknown));
    }
    let of_unknown = Named::read(store, &unknown).await;
    let mut of_kept = None;
    let mut unclear = 0;
    for object in list(BUNDLES).await? {
        let bundle = TailBundleId::parse(&key_of(&object))
            .filter(|bundle| bundle.point > recovery.state.last_id || of_unknown.contains(*bundle));
        if bundle.is_some() && of_kept.is_none() {
            of_kept = Some(Named::read(store, &kept).await);
        }
        let unnamed = bundle.zip(of_kept.as_ref()).filter(|(bundle, kept)| {
            !kept.bundles.contains(bundle) && !recovery.is_started(bundle.point)
        });
        let is_unknown = unnamed.is_some_and(|(bundle, kept)| !kept.contains(bundle));
        unclear += u64::from(unnamed.is_some() && !is_unknown);
        listed.push((object, is_unknown));
    }
    Ok(Listing {
        objects: listed,
        unclear,
        is_outdated: of_kept.is_some_and(|kept| kept.is_outdated),
    })
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "stands in for an expiry")]
mod tests {
    use std::collections::BTreeMap;

    use futures::FutureExt;
    use object_store::ObjectStoreExt;

    use super::*;
    use crate::backup::restore_point::{PointObject, RestorePoint};
    use crate::orphans::tests::store_with;

    #[tokio::test]
    async fn a_restore_point_that_expires_during_the_listing_hides_no_unknown_bundle() {
        let (store, _) = store_with(0).await;
        let bundle = TailBundleId::fresh(1, 7);
        let path = store.keys.object(&bundle.object().key);
        store.uploads.put(&path, "x".into()).await.unwrap();
        let mut paths = Vec::new();
        for id in [1, 2] {
            let point = RestorePoint {
                key: PointKey {
                    id,
                    time_ms: 1,
                    is_complete: true,
                },
                image: Vec::new(),
                tails: BTreeMap::new(),
                bundles: BTreeMap::from([(bundle, 1)]),
                unavailable: BTreeSet::new(),
            };
            let path = store.keys.object(&point.key.object().key);
            let bytes = PointObject::new(&point).encode();
            store.uploads.put(&path, bytes.into()).await.unwrap();
            paths.push(path);
        }
        // The second restore point is kept, and deleted as soon as it is listed.
        let is_young = |object: &ObjectMeta| {
            let expires = object.location == paths[1];
            if expires {
                store
                    .uploads
                    .delete(&paths[1])
                    .now_or_never()
                    .unwrap()
                    .unwrap();
            }
            expires
        };
        let listed = list_unknown(&store, &RecoveryImage::default(), is_young).await;
        let listed: Vec<_> = listed
            .unwrap()
            .objects
            .into_iter()
            .map(|(o, is)| (o.location, is))
            .collect();
        assert_eq!(listed, [(paths[0].clone(), true), (path, true)]);

        store.uploads.put(&paths[1], "junk".into()).await.unwrap();
        let is_young = |object: &ObjectMeta| object.location == paths[1];
        let listing = list_unknown(&store, &RecoveryImage::default(), is_young).await;
        assert_eq!(listing.unwrap().unclear, 1);
    }
}
