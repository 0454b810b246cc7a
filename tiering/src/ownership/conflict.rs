//! The reasons why a prefix is not this quorum's, and the remedy of each.

use std::fmt;

use strandline_types::{Generation, Mutant, PrefixView, is_mutant};
use thiserror::Error;
use uuid::Uuid;

use crate::marker::{Listing, Marks, Unmarked};

/// The broker setting with which an operator overrules a conflict.
pub const ADOPT_SETTING: &str = "strandline.remote.store.adopt";

/// A difference between the bucket and the quorum.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Conflict {
    #[error("it belongs to cluster {found}, not to {known}")]
    OtherCluster { found: String, known: String },
    #[error(
        "it is store {found}, and the cluster's remote store is {known}: another broker is configured with another place"
    )]
    OtherStore { found: Uuid, known: Uuid },
    #[error(
        "it belongs to another metadata quorum, whose data this new quorum does not know; an equal cluster id is not sufficient"
    )]
    OtherQuorum,
    #[error(
        "it holds newer data than the metadata (generation {found}, which this quorum at generation {known} has not committed): the metadata were rolled back, or another quorum has taken the prefix"
    )]
    NewerGeneration { found: u64, known: u64 },
    #[error(
        "it holds newer data than the metadata (upload {found}, and this quorum has announced {known}): the metadata were rolled back"
    )]
    NewerUploads { found: u64, known: u64 },
    #[error(
        "it holds segments that this cluster does not know and no marker that says whose they are"
    )]
    UnknownSegments,
    #[error(
        "it has no marker, and the cluster's remote store is {known}: another broker is configured with another place"
    )]
    NoMarker { known: Uuid },
}

/// A conflict and its remedies, as the operator reads them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixRejection {
    pub conflict: Conflict,
    /// The value of [`ADOPT_SETTING`] that overrules the conflict, if one can.
    pub token: Option<String>,
}

impl fmt::Display for PrefixRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remedy = match self.conflict {
            Conflict::OtherCluster { .. } => {
                "If a restore has taken the prefix by mistake, `strandline tier restore CONFIG --undo` gives it back. If that cluster is lost, `strandline tier restore` recovers its topics. Configure another prefix for a new cluster"
            }
            Conflict::OtherQuorum | Conflict::UnknownSegments => {
                "If that cluster is lost, `strandline tier restore` recovers its topics. Configure another prefix for a new cluster"
            }
            Conflict::OtherStore { .. } | Conflict::NoMarker { .. } => {
                "Configure the cluster's prefix"
            }
            Conflict::NewerGeneration { .. } | Conflict::NewerUploads { .. } => {
                "Start the cluster from its newest disks"
            }
        };
        write!(f, "{}. Nothing is uploaded or deleted. ", self.conflict)?;
        match &self.token {
            None => f.write_str(remedy),
            Some(token) => write!(
                f,
                "{remedy}; or, to adopt this prefix and keep its unknown objects as orphans, start every broker with {ADOPT_SETTING}={token}"
            ),
        }
    }
}

impl Conflict {
    /// Names the state of the bucket that the operator accepts. An adoption at level 3 writes a new
    /// generation, so a token that stays in a properties file adopts nothing a second time.
    pub(super) fn adoption_token(
        &self,
        marks: &Marks,
        listing: Option<Listing>,
        view: &PrefixView<'_>,
    ) -> Option<String> {
        match self {
            Self::OtherCluster { .. } => return None,
            // The quorum's segments lie in its own store.
            Self::OtherStore { .. } if view.has_segments || !view.has_generations => return None,
            _ => {}
        }
        match &marks.marker {
            _ if marks.generation.number > 0 => Some(marks.generation.id.to_string()),
            Some(marker) => Some(marker.store_id.to_string()),
            None => listing.map(|listing| format!("unmarked-{}", listing.objects)),
        }
    }
}

/// The conflict that the marker and the generation show without a listing.
pub(super) fn of_marks(marks: &Marks, view: &PrefixView<'_>) -> Option<Conflict> {
    if let Some(marker) = &marks.marker {
        if marker.cluster_id != view.cluster_id {
            return Some(Conflict::OtherCluster {
                found: marker.cluster_id.clone(),
                known: view.cluster_id.to_owned(),
            });
        }
        if let Some(known) = view.store_id.filter(|known| *known != marker.store_id) {
            let found = marker.store_id;
            return Some(Conflict::OtherStore { found, known });
        }
    }
    let found = marks.generation;
    if found.number == 0 || is_committed(found, view) || is_mutant(Mutant::TrustClusterId) {
        return None;
    }
    // A lower number is a delayed write, or a copy of the bucket.
    match view.history {
        Some(history) if found.number < history.previous.number => None,
        None if view.store_id.is_none() => Some(Conflict::OtherQuorum),
        history => Some(Conflict::NewerGeneration {
            found: found.number,
            known: history.map_or(0, |history| history.current.number),
        }),
    }
}

/// The conflict of a marked prefix with a quorum that has no store id. Such a quorum is new, unless
/// an operator has deleted the id with the brokers' dynamic configuration.
pub(super) fn of_unclaimed(
    marks: &Marks,
    listing: Listing,
    view: &PrefixView<'_>,
) -> Option<Conflict> {
    let is_own = view.store_id.is_some()
        || is_committed(marks.generation, view)
        || listing.contents == Unmarked::Known
        // A quorum below level 3 has no other proof, and an empty prefix has nothing to lose.
        || listing.contents == Unmarked::Empty && !view.has_generations
        || is_mutant(Mutant::TrustClusterId);
    (!is_own).then_some(Conflict::OtherQuorum)
}

pub(super) fn is_committed(found: Generation, view: &PrefixView<'_>) -> bool {
    let history = view.history.filter(|_| found.number > 0);
    history.is_some_and(|history| found == history.current || found == history.previous)
}
