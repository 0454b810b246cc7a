//! Finds by their ids the versions that a source does not return by their subjects.
//!
//! A registry may cut its list of subjects without a sign, and Apicurio returns no version of a
//! soft-deleted subject. Registries count their ids up, so the search begins beside the known ids.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Map, Value, json};
use strandline_tools::registry::{RegistryClient, RegistryFailure};

use super::source::{CONCURRENT_REQUESTS, Contents, DELETED, Place, id_of};

/// Moves the unreadable versions that it finds to the others, and notes a subject that is not `listed`.
pub(super) async fn search_ids(
    source: &RegistryClient,
    listed: &BTreeSet<String>,
    contents: &mut Contents,
) -> Result<(), RegistryFailure> {
    let known: BTreeSet<_> = contents.versions.iter().filter_map(id_of).collect();
    let mut next: BTreeSet<_> = known.iter().copied().chain([0]).flat_map(around).collect();
    // An unreadable version may share its id with a readable one.
    next.retain(|id| !contents.unreadable.is_empty() || !known.contains(id));
    let mut asked = BTreeSet::new();
    while !next.is_empty() {
        asked.extend(next.iter().copied());
        let asking = stream::iter(std::mem::take(&mut next)).map(|id| places_of(source, id));
        let found: Vec<_> = asking.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        for (id, places) in found {
            let Some(places) = places else {
                contents.refused_ids += 1;
                continue;
            };
            if !places.is_empty() && !contents.unreadable.is_empty() {
                next.extend(around(id).filter(|id| !asked.contains(id)));
            }
            for place in places {
                if !listed.contains(&place.subject) {
                    contents.unlisted_subject.get_or_insert(place.subject);
                } else if let Some(is_deleted) = contents.unreadable.get(&place).copied() {
                    let path = ["schemas", "ids", &id.to_string()];
                    let Some(mut version) = source.get::<Map<String, Value>>(&path, &[]).await?
                    else {
                        continue;
                    };
                    version.insert("subject".into(), json!(place.subject));
                    version.insert("version".into(), json!(place.version));
                    version.insert("id".into(), json!(id));
                    version.insert("deleted".into(), json!(is_deleted));
                    contents.versions.push(version.into());
                    contents.unreadable.remove(&place);
                }
            }
        }
    }
    Ok(())
}

fn around(id: i64) -> impl Iterator<Item = i64> {
    id.saturating_sub(1).max(1)..=id.saturating_add(1)
}

/// `None` if the source lacks the route, or denies the request.
async fn places_of(
    source: &RegistryClient,
    id: i64,
) -> Result<(i64, Option<Vec<Place>>), RegistryFailure> {
    let path = ["schemas", "ids", &id.to_string(), "versions"];
    match source.get(&path, DELETED).await {
        Err(RegistryFailure::Unusable(_)) => Ok((id, None)),
        places => Ok((id, Some(places?.unwrap_or_default()))),
    }
}
