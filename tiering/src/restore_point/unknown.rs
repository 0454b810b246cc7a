//! The restore points that the quorum does not know, and the tail bundles that only they keep. Such
//! objects come from a copy of the bucket, or from another history. They never expire by themselves.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use object_store::ObjectMeta;
use strandline_metadata::recovery::RecoveryImage;

use super::format::{BUNDLES, POINTS, PointKey, TailBundleId};
use super::objects::read_point_object;
use crate::store::RemoteStore;

/// The bundles that some restore points name.
#[derive(Default)]
struct Named {
    bundles: BTreeSet<TailBundleId>,
    /// A restore point that cannot be read may name any earlier bundle.
    unread: Option<u64>,
}

impl Named {
    async fn read(store: &RemoteStore, keys: &[PointKey]) -> Self {
        let mut named = Self::default();
        for key in keys {
            match read_point_object(store, *key).await {
                Ok((_, point)) => named.bundles.extend(point.bundles.into_keys()),
                Err(_) => named.unread = named.unread.max(Some(key.id)),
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
) -> object_store::Result<Vec<(ObjectMeta, bool)>> {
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
    for object in list(BUNDLES).await? {
        let bundle = TailBundleId::parse(&key_of(&object))
            .filter(|bundle| bundle.point > recovery.state.last_id || of_unknown.contains(*bundle));
        if bundle.is_some() && of_kept.is_none() {
            of_kept = Some(Named::read(store, &kept).await);
        }
        let is_unknown = bundle.zip(of_kept.as_ref()).is_some_and(|(bundle, kept)| {
            !kept.contains(bundle) && !recovery.is_started(bundle.point)
        });
        listed.push((object, is_unknown));
    }
    Ok(listed)
}
