//! The branches of a prefix's history. Each restore begins one, with its own range of upload numbers
//! and restore point ids. Pure.

use std::collections::BTreeMap;

use strandline_metadata::recovery::{PointState, RecoveryImage};

use super::{RestoreHistory, branch_of};
use crate::keys::PointKey;

/// The newest restore point of each earlier branch, if `head` does not descend from it and no
/// operator has given it up. `known` is of the metadata of `head`; `listed` is sorted.
pub fn abandoned_tips(
    head: PointKey,
    known: &RecoveryImage,
    listed: &[PointKey],
    history: &RestoreHistory,
) -> Vec<PointKey> {
    let mut tips = BTreeMap::new();
    for key in listed {
        let branch = branch_of(key.id);
        if branch < branch_of(head.id) && !history.is_undone(branch) {
            tips.insert(branch, *key);
        }
    }
    // An unknown one may be of an old cluster that outlived the restore.
    let is_abandoned = |tip: &PointKey| {
        let entry = known.point(tip.id);
        entry.is_none_or(|entry| entry.state == PointState::Superseded && known.pauses_retention())
    };
    tips.into_values().filter(is_abandoned).collect()
}
