//! Opens the files of a member at a start, and makes them durable before Raft acts on them.
//!
//! *Crash consistency.* After `kill -9`, the last append and the last rename may exist only in the
//! page cache. The next process would read them, acknowledge them or vote by them, and a power loss
//! would then take them back. After a failed `fsync`, Linux marks the pages clean, so another
//! `fsync` alone writes nothing. The log is therefore written again in place before it is flushed.
//! A crash during that step changes no byte. The other files got their names only after a
//! successful flush, but a copy of the directory has had none, so they are flushed as well.
//!
//! A directory that has lost only some of its files is refused and left as it is: the member would
//! vote under its old id without the entries or the vote that it has acknowledged.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use strandline_metadata::ClusterImage;
use strandline_types::{Mutant, is_mutant};
use tokio::sync::watch;

use crate::log_store::{LOG, LogStore, VOTE};
use crate::state_machine::{SNAPSHOT, StateMachine};
use crate::storage_file::{read, replace};
use crate::types::NodeId;

pub(crate) const MEMBER_ID: &str = "member-id";

pub(crate) struct Recovered {
    pub id: NodeId,
    pub log: LogStore,
    pub machine: StateMachine,
}

/// Blocks on the disk.
pub(crate) fn recover(
    directory: &Path,
    published: watch::Sender<Arc<ClusterImage>>,
) -> io::Result<Recovered> {
    let recovered = open_files(directory, published)?;
    make_durable(directory)?;
    Ok(recovered)
}

pub(crate) fn open_files(
    directory: &Path,
    published: watch::Sender<Arc<ClusterImage>>,
) -> io::Result<Recovered> {
    let machine = StateMachine::open(directory, published)?;
    if !has_contents(&directory.join(LOG))? {
        if has_contents(&directory.join(VOTE))? || has_contents(&directory.join(SNAPSHOT))? {
            return Err(missing(directory, LOG));
        }
        // The others may know this id as a voter with a log.
        if has_contents(&directory.join(MEMBER_ID))? {
            fs::remove_file(directory.join(MEMBER_ID))?;
        }
    }
    let log = LogStore::open(directory, machine.durable_snapshot())?;
    if log.purged() > machine.last_applied() {
        return Err(missing(directory, SNAPSHOT));
    }
    // Only the first entry, which forms the quorum, is written before a vote.
    let needs_vote = log.last_index().is_some_and(|index| index > 0);
    if needs_vote && log.vote().is_none() && !is_mutant(Mutant::ForgetVote) {
        return Err(missing(directory, VOTE));
    }
    let id = member_id(directory)?;
    Ok(Recovered { id, log, machine })
}

pub(crate) fn has_contents(path: &Path) -> io::Result<bool> {
    match fs::metadata(path) {
        Ok(metadata) => Ok(metadata.len() > 0),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

pub(crate) fn missing(directory: &Path, name: &str) -> io::Error {
    let text = format!(
        "{} is missing or older than the other files, and this node may have acknowledged its contents. Restore the file. \
         Or, if other controllers have a quorum, set the directory aside and start again; the node joins anew",
        directory.join(name).display()
    );
    io::Error::new(io::ErrorKind::InvalidData, text)
}

pub(crate) fn make_durable(directory: &Path) -> io::Result<()> {
    let path = directory.join(LOG);
    let log = OpenOptions::new().write(true).open(&path)?;
    log.write_all_at(&read(&path)?, 0)?;
    log.sync_all()?;
    for path in [VOTE, SNAPSHOT, MEMBER_ID].map(|name| directory.join(name)) {
        if has_contents(&path)? {
            File::open(path)?.sync_all()?;
        }
    }
    File::open(directory)?.sync_all()?;
    // The directory itself may be new.
    File::open(directory.join(".."))?.sync_all()
}

/// This directory's id in the quorum, made at random at its first use.
pub(crate) fn member_id(directory: &Path) -> io::Result<NodeId> {
    let path = directory.join(MEMBER_ID);
    let bytes = read(&path)?;
    if bytes.is_empty() {
        let id = rand::random_range(1..NodeId::MAX);
        replace(&path, id.to_string().as_bytes())?;
        return Ok(id);
    }
    let text = String::from_utf8_lossy(&bytes);
    text.trim().parse().map_err(|_| {
        let text = format!("{} is corrupt", path.display());
        io::Error::new(io::ErrorKind::InvalidData, text)
    })
}
