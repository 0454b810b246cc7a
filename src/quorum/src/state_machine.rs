//! The cluster image as openraft's state machine, and its snapshot file.
//!
//! `snapshot`: one frame with the snapshot's metadata, one with the image. The file is replaced
//! atomically. A corrupt snapshot is an error at start, never an empty image: an image that forgets
//! topics would call their data orphans.

use std::io::{self, Cursor};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::storage::RaftStateMachine;
use openraft::{
    AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot, StorageIOError,
};
use strandline_metadata::ClusterRecord;
use strandline_metadata::{ClusterImage, MetadataRecord, decode_image, encode_image, features};
use strandline_types::sync::Mutex;
use tokio::sync::watch;

use crate::raft_data::SnapshotMetaData;
use crate::storage_file::{frame, frames, head, parse_head, read, replace};
use crate::types::{
    Applied, Entry, LogId, SnapshotMeta, StorageError, StoredMembership, TypeConfig,
};

#[derive(Debug)]
pub(crate) struct StateMachine {
    file: SnapshotFile,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    image: ClusterImage,
    published: watch::Sender<Arc<ClusterImage>>,
    snapshots_made: u64,
}

fn invalid(error: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

/// An image whose levels this release does not support must not be acted on.
fn check_levels(image: &ClusterImage) -> io::Result<()> {
    let mismatch = features::mismatch(image, &features::supported());
    mismatch.map_or(Ok(()), |reason| Err(invalid(reason)))
}

fn decode_supported_image(data: &[u8]) -> io::Result<ClusterImage> {
    let image = decode_image(data).map_err(invalid)?;
    check_levels(&image)?;
    Ok(image)
}

/// The file of the last snapshot.
pub(crate) const SNAPSHOT: &str = "snapshot";

impl StateMachine {
    pub fn open(directory: &Path, published: watch::Sender<Arc<ClusterImage>>) -> io::Result<Self> {
        let mut machine = Self {
            file: SnapshotFile {
                path: directory.join(SNAPSHOT),
                writing: Arc::default(),
                durable: watch::Sender::new(Ok(None)),
            },
            last_applied: None,
            membership: StoredMembership::default(),
            image: ClusterImage::default(),
            published,
            snapshots_made: 0,
        };
        if let Some((meta, data)) = machine.read_snapshot()? {
            machine.restore(&meta, decode_supported_image(&data)?);
            machine.file.report(Ok(meta.last_log_id));
        }
        Ok(machine)
    }

    pub fn last_applied(&self) -> Option<LogId> {
        self.last_applied
    }

    pub fn durable_snapshot(&self) -> DurableSnapshot {
        DurableSnapshot(self.file.durable.subscribe())
    }

    fn read_snapshot(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
        let bytes = read(&self.file.path)?;
        if bytes.is_empty() {
            return Ok(None);
        }
        let mut found = frames(&bytes);
        let (Some((meta, _)), Some((data, _))) = (found.next(), found.next()) else {
            return Err(invalid(format!("{} is corrupt", self.file.path.display())));
        };
        Ok(Some((
            parse_head::<SnapshotMetaData>(meta, &self.file.path)?.into(),
            data.to_vec(),
        )))
    }

    fn restore(&mut self, meta: &SnapshotMeta, image: ClusterImage) {
        self.image = image;
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.publish();
    }

    fn publish(&self) {
        self.published.send_replace(Arc::new(self.image.clone()));
    }

    fn apply_entry(&mut self, entry: Entry) -> io::Result<Applied> {
        let mut applied = Applied::Done;
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(proposal)
                if proposal.based_on != self.image.changed_index
                    || proposal.term != entry.log_id.leader_id.term =>
            {
                applied = Applied::Stale;
            }
            EntryPayload::Normal(proposal) => {
                for record in proposal.records().map_err(invalid)? {
                    let is_level = matches!(
                        record,
                        ClusterRecord::Base(MetadataRecord::FeatureLevel { .. })
                    );
                    self.image.apply_record(record);
                    if is_level {
                        check_levels(&self.image)?;
                    }
                }
                self.image.changed_index = entry.log_id.index;
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
        }
        self.last_applied = Some(entry.log_id);
        self.image.applied_index = entry.log_id.index;
        Ok(applied)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Applied>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut replies = Vec::new();
        for entry in entries {
            let id = entry.log_id;
            let applied = self.apply_entry(entry);
            replies.push(applied.map_err(|e| StorageIOError::apply(id, AnyError::new(&e)))?);
        }
        self.publish();
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.snapshots_made += 1;
        let id = self.last_applied.map_or(0, |l| l.index);
        SnapshotBuilder {
            file: self.file.clone(),
            meta: SnapshotMeta {
                last_log_id: self.last_applied,
                last_membership: self.membership.clone(),
                snapshot_id: format!("{id}-{}", self.snapshots_made),
            },
            image: self.image.clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::new(Cursor::new(Vec::new())))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let data = snapshot.into_inner();
        let failed = |e: io::Error| {
            let cause = AnyError::new(&e);
            self.file.report(Err(Arc::new(e)));
            StorageIOError::write_snapshot(Some(meta.signature()), cause)
        };
        // The snapshot on the disk stays if this release does not understand the new one.
        let image = decode_supported_image(&data).map_err(failed)?;
        self.file.write(meta, data).await.map_err(failed)?;
        self.restore(meta, image);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, StorageError> {
        let found = self
            .read_snapshot()
            .map_err(|e| StorageIOError::read_snapshot(None, AnyError::new(&e)))?;
        Ok(found.map(|(meta, data)| Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(data)),
        }))
    }
}

/// Orders the writers of the snapshot: openraft may install one while it builds another.
#[derive(Clone, Debug)]
struct SnapshotFile {
    path: PathBuf,
    writing: Arc<Mutex<()>>,
    durable: watch::Sender<SnapshotState>,
}

/// The last entry of the snapshot on disk, or the reason why a received one was not installed.
type SnapshotState = Result<Option<LogId>, Arc<io::Error>>;

/// Tells the log which entries it may purge.
#[derive(Clone, Debug)]
pub(crate) struct DurableSnapshot(watch::Receiver<SnapshotState>);

impl DurableSnapshot {
    /// Waits until the snapshot on disk includes `entry`. Fails if the state machine has failed.
    pub async fn covers(&mut self, entry: LogId) -> io::Result<()> {
        let is_settled = |state: &SnapshotState| !matches!(state, Ok(last) if *last < Some(entry));
        let state = self.0.wait_for(is_settled).await;
        let state = state.map_err(|_| io::Error::other("the state machine has stopped"))?;
        state.clone().map(drop).map_err(io::Error::other)
    }
}

impl SnapshotFile {
    fn report(&self, state: SnapshotState) {
        self.durable.send_modify(|known| *known = state);
    }

    /// Keeps a newer snapshot, because the log behind that one may be purged already.
    async fn write(&self, meta: &SnapshotMeta, data: Vec<u8>) -> io::Result<()> {
        let (file, meta) = (self.clone(), meta.clone());
        let writing = tokio::task::spawn_blocking(move || {
            let _guard = file.writing.lock();
            let last = file.durable.borrow().clone().map_err(io::Error::other)?;
            if meta.last_log_id >= last {
                write_snapshot(&file.path, &meta, &data)?;
                file.report(Ok(meta.last_log_id));
            }
            Ok(())
        });
        writing.await.map_err(io::Error::other)?
    }
}

pub(crate) fn write_snapshot(path: &Path, meta: &SnapshotMeta, data: &[u8]) -> io::Result<()> {
    replace(path, &snapshot_frames(meta, data))
}

pub(crate) fn snapshot_frames(meta: &SnapshotMeta, data: &[u8]) -> Vec<u8> {
    let meta = head(&SnapshotMetaData::from(meta));
    [frame(&meta), frame(data)].concat()
}

/// Writes a snapshot of the image at the builder's creation.
pub(crate) struct SnapshotBuilder {
    file: SnapshotFile,
    meta: SnapshotMeta,
    image: ClusterImage,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, StorageError> {
        let failed = |e: io::Error| {
            StorageIOError::write_snapshot(Some(self.meta.signature()), AnyError::new(&e))
        };
        let data = encode_image(&self.image);
        let written = self.file.write(&self.meta, data.clone()).await;
        written.map_err(failed)?;
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot: Box::new(Cursor::new(data)),
        })
    }
}
