//! Writes the files of a new quorum that begins with a given image, as a restore needs it.
//!
//! The image is the first snapshot, and the node is the only voter. Other nodes start empty, get
//! the snapshot, and become voters as after the loss of their disks.
//!
//! Crash consistency: none. The caller keeps the node from starting until this has returned.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use openraft::{CommittedLeaderId, Membership};
use strandline_metadata::{ClusterImage, encode_image};
use strandline_types::BrokerId;
use uuid::Uuid;

use crate::QuorumError;
use crate::log_store::{LOG, VOTE, head_frame, vote_frame};
use crate::recovery::{make_durable, member_id};
use crate::state_machine::{SNAPSHOT, write_snapshot};
use crate::storage_file::replace;
use crate::types::{LogId, Member, SnapshotMeta, StoredMembership, Vote};

const TERM: u64 = 1;
const INDEX: u64 = 1;

/// Replaces the files in `directory`. `address` is that of the node's controller listener.
pub fn bootstrap(
    directory: &Path,
    node_id: BrokerId,
    directory_id: Uuid,
    address: String,
    mut image: ClusterImage,
) -> Result<(), QuorumError> {
    (image.applied_index, image.changed_index) = (INDEX, INDEX);
    let write = || {
        std::fs::create_dir_all(directory)?;
        let id = member_id(directory)?;
        let last = Some(LogId::new(CommittedLeaderId::new(TERM, id), INDEX));
        let members =
            BTreeMap::from([(id, Member::of_this_release(node_id, directory_id, address))]);
        let meta = SnapshotMeta {
            last_log_id: last,
            last_membership: StoredMembership::new(
                last,
                Membership::new(vec![BTreeSet::from([id])], members),
            ),
            snapshot_id: format!("bootstrap-{id}"),
        };
        write_snapshot(&directory.join(SNAPSHOT), &meta, &encode_image(&image))?;
        replace(&directory.join(LOG), &head_frame(last))?;
        replace(&directory.join(VOTE), &vote_frame(Vote::new(TERM, id)))?;
        make_durable(directory)
    };
    write().map_err(|source| QuorumError::Io {
        path: directory.to_owned(),
        source,
    })
}
