//! The raft log and vote on disk.
//!
//! The file `log` has a first frame with the id up to which entries were purged, and then one frame
//! for each entry. The file `vote` has one frame. All entries since the last purge are also in
//! memory, and snapshots bound them. A dedicated thread writes in the order of the requests, so
//! that a slow disk blocks no thread of the runtime. Appends that gather meanwhile share a flush.
//!
//! Crash consistency: an append is acknowledged after `fdatasync`. A torn tail is an entry that was
//! never acknowledged, and the next start truncates it. A corrupt entry may have been acknowledged:
//! nothing is truncated, and the node does not start. A vote is durable before its response is
//! sent. A truncation is durable before anything is appended behind it. A purge replaces the whole
//! file, after the snapshot that covers the purged entries is durable.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::{Bound, RangeBounds};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Instant;

use minicbor::{Decode, Encode};
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, LogState, OptionalSend, RaftLogReader, StorageIOError};
use strandline_types::sync::Mutex;
use tokio::sync::oneshot;

use strandline_types::{Mutant, is_mutant};

use crate::election_gate::DiskActivity;
use crate::limits::MAX_MESSAGE_BYTES;
use crate::raft_data::{EntryData, LogIdData, VoteData};
use crate::state_machine::DurableSnapshot;
use crate::storage_file::{
    decode, encode, frame, frames, head, is_torn, parse_head, read, replace,
};
use crate::types::{Entry, LogId, StorageError, TypeConfig, Vote};

/// A handle; clones share the log.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    inner: Arc<Mutex<Inner>>,
    writer: mpsc::Sender<WriteRequest>,
    activity: SharedActivity,
    snapshot: DurableSnapshot,
}

type SharedActivity = Arc<Mutex<DiskActivity>>;

#[derive(Debug)]
struct Inner {
    /// Each entry, with the position at which its frame ends in the file.
    entries: BTreeMap<u64, (Entry, u64)>,
    purged: Option<LogId>,
    /// End of the frame that holds `purged`.
    header_end: u64,
    vote: Option<Vote>,
}

type Done = oneshot::Sender<io::Result<()>>;

/// A request to the writing thread.
enum WriteRequest {
    Append {
        at: u64,
        bytes: Vec<u8>,
        flushed: LogFlushed<TypeConfig>,
    },
    Truncate {
        at: u64,
        done: Done,
    },
    Replace {
        bytes: Vec<u8>,
        done: Done,
    },
    Vote {
        bytes: Vec<u8>,
        done: Done,
    },
}

/// The first frame of the log.
#[derive(Encode, Decode)]
struct LogHead {
    /// The entries up to this one have been purged.
    #[n(0)]
    purged: Option<LogIdData>,
}

pub(crate) fn head_frame(purged: Option<LogId>) -> Vec<u8> {
    frame(&head(&LogHead {
        purged: purged.map(Into::into),
    }))
}

pub(crate) fn vote_frame(vote: Vote) -> Vec<u8> {
    frame(&head(&VoteData::from(vote)))
}

pub(crate) fn entry_frame(entry: &Entry) -> Vec<u8> {
    frame(&encode(&EntryData::from(entry)))
}

fn decode_entry(payload: &[u8]) -> io::Result<Entry> {
    Ok(decode::<EntryData>(payload)?.into())
}

/// The file of the entries.
pub(crate) const LOG: &str = "log";
/// The file of the last vote.
pub(crate) const VOTE: &str = "vote";

impl LogStore {
    #[expect(
        clippy::disallowed_methods,
        reason = "openraft awaits each append; the thread ends with the store"
    )]
    pub fn open(directory: &Path, snapshot: DurableSnapshot) -> io::Result<Self> {
        let log_path = directory.join(LOG);
        let vote_path = directory.join(VOTE);
        let vote_bytes = read(&vote_path)?;
        let vote = match frames(&vote_bytes).next() {
            Some((payload, _)) => Some(parse_head::<VoteData>(payload, &vote_path)?.into()),
            None if vote_bytes.is_empty() => None,
            None => {
                let text = format!(
                    "{} is corrupt; this node may have voted",
                    vote_path.display()
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
        };
        if read(&log_path)?.is_empty() {
            replace(&log_path, &head_frame(None))?;
        }
        let bytes = read(&log_path)?;
        let mut found = frames(&bytes);
        let corrupt = |at: usize| {
            let text = format!(
                "{}: the frame at byte {at} is corrupt, and the log may not be truncated there: this node may have acknowledged it. \
                 If other controllers have a quorum, set the directory aside and start again; the node joins anew",
                log_path.display()
            );
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        let (header, header_end) = found.next().ok_or_else(|| corrupt(0))?;
        let header: LogHead = parse_head(header, &log_path)?;
        let mut entries = BTreeMap::new();
        let mut end = header_end as u64;
        for (payload, frame_end) in found {
            let entry = decode_entry(payload)?;
            end = frame_end as u64;
            entries.insert(entry.log_id.index, (entry, end));
        }
        let file = OpenOptions::new().read(true).write(true).open(&log_path)?;
        if end < bytes.len() as u64 {
            let is_entry = |payload: &[u8]| decode_entry(payload).is_ok();
            if !is_torn(&bytes, end as usize, is_entry) {
                return Err(corrupt(end as usize));
            }
            tracing::warn!(path = %log_path.display(), at = end, "truncating a torn tail of the quorum's log");
            file.set_len(end)?;
            file.sync_all()?;
        }
        let inner = Inner {
            entries,
            purged: header.purged.map(Into::into),
            header_end: header_end as u64,
            vote,
        };
        let (writer, requests) = mpsc::channel();
        let activity = SharedActivity::default();
        let reported = activity.clone();
        std::thread::Builder::new()
            .name("quorum-log".into())
            .spawn(move || write_all(file, &log_path, &requests, &reported))?;
        Ok(Self {
            inner: Arc::new(Mutex::new(inner)),
            writer,
            activity,
            snapshot,
        })
    }

    pub fn activity(&self) -> DiskActivity {
        *self.activity.lock()
    }

    /// The newest vote, which may not be durable yet.
    pub fn vote(&self) -> Option<Vote> {
        self.inner.lock().vote
    }

    pub fn purged(&self) -> Option<LogId> {
        self.inner.lock().purged
    }

    /// The index of the last entry, which may have been purged.
    pub fn last_index(&self) -> Option<u64> {
        self.last_id().map(|id| id.index)
    }

    pub fn last_id(&self) -> Option<LogId> {
        let inner = self.inner.lock();
        let last = inner.entries.last_key_value().map(|(_, (e, _))| e.log_id);
        last.or(inner.purged)
    }

    /// If the log has more than `max_bytes`, the last index to purge so that at most `kept_bytes`
    /// stay.
    pub fn excess(&self, max_bytes: u64, kept_bytes: u64) -> Option<u64> {
        let inner = self.inner.lock();
        let bytes = Some(inner.end()).filter(|bytes| *bytes > max_bytes)?;
        let last = inner
            .entries
            .iter()
            .find(|(_, (_, end))| end.saturating_add(kept_bytes) >= bytes);
        last.map(|(index, _)| *index)
    }

    /// Estimates the memory of the entries. A tree that is filled in order has half-empty nodes.
    pub fn heap_bytes(&self) -> u64 {
        let inner = self.inner.lock();
        inner.end() + (2 * inner.entries.len() * size_of::<(u64, (Entry, u64))>()) as u64
    }

    /// Whether this member has voted or has ever held an entry.
    pub fn has_history(&self) -> bool {
        self.vote().is_some() || self.last_index().is_some()
    }

    fn send(&self, request: WriteRequest) -> io::Result<()> {
        let gone = |_| io::Error::other("the thread that writes the log has exited");
        self.writer.send(request).map_err(gone)
    }

    async fn send_and_wait(&self, request: impl FnOnce(Done) -> WriteRequest) -> io::Result<()> {
        let (done, written) = oneshot::channel();
        self.send(request(done))?;
        written.await.map_err(io::Error::other)?
    }
}

/// The writing thread; ends with the last handle. After a failed write the thread writes nothing
/// any more: the contents of the disk are then unknown, and the next start reads them.
fn write_all(
    mut file: File,
    path: &Path,
    requests: &mpsc::Receiver<WriteRequest>,
    activity: &SharedActivity,
) {
    let mut failed: Option<String> = None;
    let mut next = None;
    while let Some(request) = next.take().or_else(|| requests.recv().ok()) {
        let began = Instant::now();
        activity.lock().writing_since = Some(began);
        let mut waiting = Vec::new();
        let mut result = match &failed {
            Some(reason) => Err(io::Error::other(reason.clone())),
            None => Ok(()),
        };
        match request {
            WriteRequest::Append { at, bytes, flushed } => {
                result = result.and_then(|()| file.write_all_at(&bytes, at));
                waiting.push(flushed);
                while let Ok(more) = requests.try_recv() {
                    let WriteRequest::Append { at, bytes, flushed } = more else {
                        next = Some(more);
                        break;
                    };
                    result = result.and_then(|()| file.write_all_at(&bytes, at));
                    waiting.push(flushed);
                }
                result = result.and_then(|()| file.sync_data());
            }
            WriteRequest::Truncate { at, done } => {
                result = result
                    .and_then(|()| file.set_len(at))
                    .and_then(|()| file.sync_all());
                let _ = done.send(copy(&result));
            }
            WriteRequest::Replace { bytes, done } => {
                result = result.and_then(|()| replace(path, &bytes)).and_then(|()| {
                    file = OpenOptions::new().read(true).write(true).open(path)?;
                    Ok(())
                });
                let _ = done.send(copy(&result));
            }
            WriteRequest::Vote { bytes, done } => {
                result = result.and_then(|()| replace(&path.with_file_name(VOTE), &bytes));
                let _ = done.send(copy(&result));
            }
        }
        *activity.lock() = DiskActivity {
            writing_since: None,
            finished_at: Some(Instant::now()),
            latency: began.elapsed(),
        };
        if let Err(error) = &result
            && failed.is_none()
        {
            tracing::error!(path = %path.display(), %error, "the quorum's log cannot be written");
            failed = Some(error.to_string());
        }
        for flushed in waiting {
            flushed.log_io_completed(copy(&result));
        }
    }
}

fn copy(result: &io::Result<()>) -> io::Result<()> {
    match result {
        Ok(()) => Ok(()),
        Err(e) => Err(io::Error::new(e.kind(), e.to_string())),
    }
}

impl Inner {
    fn end(&self) -> u64 {
        self.entries
            .last_key_value()
            .map_or(self.header_end, |(_, (_, end))| *end)
    }

    /// Adds entries to memory. Returns their position in the file, and their bytes.
    fn append(&mut self, entries: impl Iterator<Item = Entry>) -> (u64, Vec<u8>) {
        let at = self.end();
        let mut bytes = Vec::new();
        for entry in entries {
            bytes.extend(entry_frame(&entry));
            let end = at + bytes.len() as u64;
            self.entries.insert(entry.log_id.index, (entry, end));
        }
        (at, bytes)
    }

    /// Drops entries up to `upto` from memory; returns the new contents of the file.
    fn purge(&mut self, upto: LogId) -> Vec<u8> {
        let kept = self.entries.split_off(&(upto.index + 1));
        let mut bytes = head_frame(Some(upto));
        let header_end = bytes.len() as u64;
        let mut entries = BTreeMap::new();
        for (index, (entry, _)) in kept {
            bytes.extend(entry_frame(&entry));
            entries.insert(index, (entry, bytes.len() as u64));
        }
        (self.entries, self.purged, self.header_end) = (entries, Some(upto), header_end);
        bytes
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    /// The entries of one append: at least one.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        let inner = self.inner.lock();
        let before = inner.entries.range(..start).next_back();
        let limit = before
            .map_or(inner.header_end, |(_, (_, position))| *position)
            .saturating_add(MAX_MESSAGE_BYTES);
        let fitting = inner
            .entries
            .range(start..)
            .take_while(|(index, (_, position))| {
                **index < end && (**index == start || *position <= limit)
            });
        Ok(fitting.map(|(_, (entry, _))| entry.clone()).collect())
    }

    async fn try_get_log_entries<R>(&mut self, range: R) -> Result<Vec<Entry>, StorageError>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let start = range.start_bound().cloned();
        Ok(self
            .inner
            .lock()
            .entries
            .range((start, Bound::Unbounded))
            .take_while(|(index, _)| range.contains(*index))
            .map(|(_, (e, _))| e.clone())
            .collect())
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        Ok(LogState {
            last_purged_log_id: self.purged(),
            last_log_id: self.last_id(),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.inner.lock().vote = Some(*vote);
        if is_mutant(Mutant::ForgetVote) {
            return Ok(());
        }
        let bytes = vote_frame(*vote);
        let result = self
            .send_and_wait(|done| WriteRequest::Vote { bytes, done })
            .await;
        result.map_err(|e| StorageIOError::write_vote(AnyError::new(&e)).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.inner.lock().vote)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let failed = |e: io::Error| StorageIOError::write_logs(AnyError::new(&e));
        // Sent under the lock, so that the file grows in the order of the positions.
        let mut inner = self.inner.lock();
        let (at, bytes) = inner.append(entries.into_iter());
        let request = WriteRequest::Append {
            at,
            bytes,
            flushed: callback,
        };
        self.send(request).map_err(failed)?;
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let at = {
            let mut inner = self.inner.lock();
            inner.entries.split_off(&log_id.index);
            inner.end()
        };
        let result = self
            .send_and_wait(|done| WriteRequest::Truncate { at, done })
            .await;
        result.map_err(|e| StorageIOError::write_logs(AnyError::new(&e)).into())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        // openraft purges as soon as it has handed a received snapshot to the state machine.
        let covered = self.snapshot.covers(log_id).await;
        covered.map_err(|e| StorageIOError::write_logs(AnyError::new(&e)))?;
        let bytes = self.inner.lock().purge(log_id);
        let result = self
            .send_and_wait(|done| WriteRequest::Replace { bytes, done })
            .await;
        result.map_err(|e| StorageIOError::write_logs(AnyError::new(&e)).into())
    }
}
