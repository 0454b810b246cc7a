//! The releases that the processes of a cluster run, and what keeps the cluster's level from rising.

use serde::{Deserialize, Serialize};
use strandline_metadata::features::{LevelRange, STRANDLINE_VERSION};
use strandline_quorum::{MemberProgress, Quorum};

/// The answer of `/upgrade/status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeStatus {
    /// The finalised level of `strandline.version`.
    pub level: i16,
    pub members: Vec<MemberRelease>,
}

/// A process of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRelease {
    pub node_id: i32,
    /// Whether the process votes in the metadata quorum.
    pub votes: bool,
    pub release: String,
    /// The levels of `strandline.version` that the release supports.
    pub min_level: i16,
    pub max_level: i16,
    /// Milliseconds since the active controller heard from the process; `None` if it has not yet.
    pub silent_ms: Option<i64>,
}

/// Asks the active controller; `None` if there is none that answers.
pub(crate) async fn upgrade_status(quorum: &Quorum) -> Option<UpgradeStatus> {
    let described = quorum.describe().await?;
    let member = |votes| {
        move |member: MemberProgress| {
            let levels = member.features.get(STRANDLINE_VERSION).copied();
            let LevelRange { min, max } = levels.unwrap_or_default();
            MemberRelease {
                node_id: member.node_id,
                votes,
                release: member.release,
                min_level: min,
                max_level: max,
                silent_ms: member.silent_ms,
            }
        }
    };
    // A broker that was unregistered holds nothing up.
    let observers = described.observers.into_iter();
    let observers = observers.filter(|m| m.limits_levels).map(member(false));
    let voters = described.voters.into_iter().map(member(true));
    Some(UpgradeStatus {
        level: quorum.image().feature_level(STRANDLINE_VERSION),
        members: voters.chain(observers).collect(),
    })
}
