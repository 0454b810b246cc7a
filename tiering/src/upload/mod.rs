//! Copying one sealed segment into the bucket.
//!
//! Every batch's own CRC is checked while the file is read, so corrupt local data is never copied.
//! The log object is one PUT, or a multipart upload above [`PART_BYTES`]; the side object follows.
//! A Parquet file is encoded on the way ([`encoding`]), so an upload needs no space on a disk.
//!
//! Crash consistency: the quorum knows `CopySegmentStarted` before the first byte moves. A crash before the log object
//! is complete leaves an unfinished multipart upload; after it, one or two objects that no finished record names: the next
//! leader marks the attempt deleted, and the garbage collector removes all three. A failure here
//! aborts the multipart upload and deletes no object: only a committed record releases the objects
//! of an attempt.
//!
//! The store's word is not enough: what was sent is looked at ([`proving`]) before the caller commits the copy.

mod encoding;
mod memory;
mod named;
mod options;
mod source;
mod verification;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Attributes, MultipartUpload, ObjectStore, PutPayload};
use strandline_types::{
    Contents, EpochStart, Extent, ObjectKind, ObjectName, RemoteLogSegmentMetadata,
    RemoteLogSegmentState, TimestampMs,
};
use thiserror::Error;
use tokio_util::sync::CancellationToken;

use crate::side::{SectionKind, SideBuilder};
use crate::store::{COMPLETION, Caller, Proof, RemoteStore, describe, is_unknown_upload};
use crate::throttle::Throttle;
#[doc(hidden)]
pub use encoding::{Encoders, Encoding, EncodingStats, ValueDecoder};
pub use memory::{CopyMemory, MemoryReservation};
pub(crate) use options::LogOptions;
#[doc(hidden)]
pub use source::check_stored;
use source::{Coding, LogDone, LogSource, on_blocking_thread};
use verification::prove;

pub use crate::released::Room;

/// Size of a part: above S3's minimum of 5 MiB, and large enough that a GiB costs 43 requests (41 parts, create, complete) and one for the side object.
pub const PART_BYTES: usize = 24 << 20;

/// A chunk of a Parquet file has the configured size divided by this, and so about as many records
/// as the chunk of a plain segment.
const PARQUET_CHUNK_DIVISOR: u32 = 4;

/// The files of a sealed segment that are copied as they are.
#[derive(Clone, Debug)]
pub struct SegmentFiles {
    pub log: PathBuf,
    /// May be absent: no transaction was aborted in the segment.
    pub transaction_index: PathBuf,
    /// The contents of [`SectionKind::AbortedTransactions`].
    pub aborted_transactions: Vec<u8>,
    /// The side object gets the segment's metadata too.
    pub describes_itself: bool,
}

/// The findings of a walk over a segment's batches. The side object is made from these and not from the files beside
/// the log: a fault of an index or a snapshot would stay for as long as the copy does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Walked {
    /// Kafka's `.index` and `.timeindex`.
    pub offset_index: Vec<u8>,
    pub time_index: Vec<u8>,
    /// Kafka's `.snapshot` of the segment's end.
    pub producer_snapshot: Vec<u8>,
    /// The lineage up to the segment's end, as `leader-epoch-checkpoint`.
    pub leader_epochs: String,
    /// The lineage for the finished copy's record.
    pub segment_leader_epochs: Vec<EpochStart>,
    pub max_timestamp_ms: TimestampMs,
    /// The contents of [`SectionKind::Keys`], if there is one.
    pub keys: Option<Bytes>,
    /// The contents of [`SectionKind::Transactions`], if there is one.
    pub transactions: Option<Bytes>,
}

/// Why a copy failed.
#[derive(Debug, Error)]
pub enum UploadError {
    #[error("{call} {key}: {}", describe(source))]
    Store {
        call: &'static str,
        key: String,
        source: object_store::Error,
    },
    #[error("{}: {source}", path.display())]
    Local {
        path: PathBuf,
        source: std::io::Error,
    },
    /// A copy that makes no progress fails and begins again.
    #[error("{call} {key}: {bytes} bytes have not moved within {seconds} s")]
    Stalled {
        call: &'static str,
        key: String,
        bytes: u64,
        seconds: u64,
    },
    /// The store has acknowledged the upload, but lacks the object or has other bytes.
    #[error("{key}: the store took {sent} bytes and holds {found}")]
    NotThere {
        key: String,
        sent: u64,
        found: String,
    },
    #[error("this broker has no store {0}: set strandline.remote.store.{0}.url")]
    UnknownStore(String),
    /// The process stops; the next start ends the attempt.
    #[error("the broker stops")]
    Stopped,
    /// The local segment is corrupt and is not uploaded. No other copy may be deleted because
    /// of it.
    #[error("{}: {reason} at byte {position}", path.display())]
    Corrupt {
        path: PathBuf,
        position: u64,
        reason: String,
    },
}

/// Checks the batches that begin in a run of bytes, given where the next one begins. Handed in by the caller, because
/// this crate does not know Kafka's format.
pub trait SegmentCheck: Send {
    /// Looks at the next run of the segment's bytes. The error has the place and the reason.
    fn check(&mut self, bytes: &[u8]) -> Result<(), (u64, String)>;
    /// After the last run: nothing may be left open.
    fn finish(&mut self) -> Result<Walked, (u64, String)>;
}

/// Copies segments.
#[derive(Clone, Debug)]
pub struct Uploader {
    pub store: RemoteStore,
    /// The store that new objects go to; `None`: the one without an id.
    pub store_id: Option<String>,
    pub throttle: Arc<Throttle>,
    pub chunk_bytes: u32,
    pub memory: CopyMemory,
    /// Cancels the uploads in flight, and aborts them in the store.
    pub stop: CancellationToken,
}

impl Uploader {
    /// Uploads both objects of `segment` and proves that the store has them. Returns the finished copy's entry. Not cancel safe:
    /// dropped half-way, it leaves what a crash would.
    pub async fn upload(
        &self,
        segment: &RemoteLogSegmentMetadata,
        files: &SegmentFiles,
        check: Box<dyn SegmentCheck>,
    ) -> Result<RemoteLogSegmentMetadata, UploadError> {
        self.upload_named(segment, files, check, None).await
    }

    /// As [`Uploader::upload`], and records the topic's name in the side object.
    pub async fn upload_named(
        &self,
        started: &RemoteLogSegmentMetadata,
        files: &SegmentFiles,
        check: Box<dyn SegmentCheck>,
        topic: Option<&str>,
    ) -> Result<RemoteLogSegmentMetadata, UploadError> {
        self.upload_encoded(started, files, check, topic, None)
            .await
    }

    /// As [`Uploader::upload_named`]. A segment whose id has a Parquet format needs an `encoding`.
    #[doc(hidden)]
    pub async fn upload_encoded(
        &self,
        started: &RemoteLogSegmentMetadata,
        files: &SegmentFiles,
        check: Box<dyn SegmentCheck>,
        topic: Option<&str>,
        encoding: Option<Box<Encoding>>,
    ) -> Result<RemoteLogSegmentMetadata, UploadError> {
        let store = self.destination()?;
        let (client, proof) = store.copies.client();
        let coding = encoding.map_or(Coding::Plain, Coding::Parquet);
        let chunk_bytes = self.chunk_bytes_of(started);
        let source = LogSource::open(&files.log, coding, chunk_bytes, check).await?;
        let log_key = store.keys.object(&started.key(ObjectKind::Log));
        let mut log = self.upload_log((client, proof), &log_key, source).await?;
        log.index_blocks(started.base_offset);
        let proved = prove(store, &log_key, (log.bytes, log.crc32c), proof);
        self.until_stop(proved).await?;
        let mut finished = self.finished(started, &log.walked, (log.bytes, log.crc32c));
        let building = {
            let files = files.clone();
            let described = files.describes_itself.then(|| finished.clone());
            let topic = topic.map(str::to_owned);
            move || build_side(&files, &log, described.as_ref(), topic.as_deref())
        };
        let side = on_blocking_thread(&files.log, building).await?.build();
        let written = self.upload_whole(started, ObjectKind::Side, side).await?;
        if let Contents::Segment { side, .. } = &mut finished.contents {
            side.push(written);
        }
        Ok(finished)
    }

    /// Uploads an object in one piece, and proves that the store has it.
    async fn upload_whole(
        &self,
        entry: &RemoteLogSegmentMetadata,
        kind: ObjectKind,
        bytes: Bytes,
    ) -> Result<Extent, UploadError> {
        let object = ObjectName {
            store: self.store_id.clone(),
            key: entry.key(kind),
        };
        let (length, crc) = self.upload_object(&object, bytes).await?;
        Ok(self.own_extent(length, crc))
    }

    /// Uploads a manifest page, whose entry gets the place.
    pub async fn upload_page(
        &self,
        entry: &mut RemoteLogSegmentMetadata,
        page: Bytes,
    ) -> Result<(), UploadError> {
        let key = entry.key(ObjectKind::Page);
        let written = self.upload_whole(entry, ObjectKind::Page, page).await?;
        if let Contents::Page(page) = &mut entry.contents {
            // The entry's start moves, and the name of its object must not.
            page.extent = Extent {
                key: Some(key),
                ..written
            };
        }
        Ok(())
    }

    /// The place of a copy that begins: two objects that the copy will write.
    pub fn planned(&self, log_bytes: u64) -> Contents {
        Contents::Segment {
            log: vec![self.own_extent(log_bytes, 0)],
            side: vec![self.own_extent(0, 0)],
        }
    }

    /// The entry without its side object.
    fn finished(
        &self,
        started: &RemoteLogSegmentMetadata,
        walked: &Walked,
        (length, crc): (u64, u32),
    ) -> RemoteLogSegmentMetadata {
        RemoteLogSegmentMetadata {
            segment_leader_epochs: walked.segment_leader_epochs.clone(),
            max_timestamp_ms: walked.max_timestamp_ms,
            state: RemoteLogSegmentState::CopySegmentFinished,
            contents: Contents::Segment {
                log: vec![self.own_extent(length, crc)],
                side: Vec::new(),
            },
            ..started.clone()
        }
    }

    fn chunk_bytes_of(&self, segment: &RemoteLogSegmentMetadata) -> u32 {
        if segment.id.format().is_parquet() {
            self.chunk_bytes.div_ceil(PARQUET_CHUNK_DIVISOR)
        } else {
            self.chunk_bytes
        }
    }

    fn own_extent(&self, length: u64, crc32c: u32) -> Extent {
        Extent {
            store: self.store_id.clone(),
            ..Extent::own(length, crc32c)
        }
    }

    fn destination(&self) -> Result<&RemoteStore, UploadError> {
        self.store_named(self.store_id.as_deref())
    }

    /// Ends what is dropped without harm when the broker stops.
    async fn until_stop<T>(
        &self,
        work: impl Future<Output = Result<T, UploadError>>,
    ) -> Result<T, UploadError> {
        let done = self.stop.run_until_cancelled(work).await;
        done.unwrap_or(Err(UploadError::Stopped))
    }

    async fn upload_log(
        &self,
        (client, proof): (&Arc<dyn ObjectStore>, Proof),
        key: &Path,
        mut source: LogSource,
    ) -> Result<LogDone, UploadError> {
        source.part_bytes = self.store.log_options.part_bytes;
        let source = self.until_stop(Box::pin(source.prepare_part())).await?;
        if source.is_last_part() {
            let sent = async {
                let bytes = source.next_part_bytes();
                self.throttle.acquire(bytes).await;
                let _reservation = self.memory.reserve(bytes).await;
                let (source, part) = source.next_part().await?;
                put(client, key, part, self.log_attributes(proof)).await?;
                source.finish()
            };
            return self.until_stop(sent).await;
        }
        let create = client.put_multipart_opts(key, self.log_attributes(proof).into());
        let create = moving("create multipart upload", key, 0, create);
        let mut upload = self.until_stop(create).await?;
        let sent = async {
            let done = self.upload_parts(&mut upload, source, key).await?;
            complete(&mut upload, key).await.map(|()| done)
        };
        let result = self.until_stop(sent).await;
        if result.is_err() {
            // If the abort fails, the deletion of the attempt or a scan for orphans finds the
            // multipart upload.
            let abort = moving("abort multipart upload", key, 0, upload.abort());
            let _ = Caller::Background.scope(abort).await;
        }
        result
    }

    /// Uploads one part while the next is being read.
    async fn upload_parts(
        &self,
        upload: &mut Box<dyn MultipartUpload>,
        mut source: LogSource,
        key: &Path,
    ) -> Result<LogDone, UploadError> {
        type InFlight = (object_store::UploadPart, u64, MemoryReservation);
        let mut in_flight: Option<InFlight> = None;
        let send = |part: Option<InFlight>| async move {
            match part {
                Some((part, bytes, _reservation)) => moving("upload part", key, bytes, part).await,
                None => Ok(()),
            }
        };
        while !source.is_done() {
            let read = async {
                let source = Box::pin(source.prepare_part()).await?;
                let bytes = source.next_part_bytes();
                self.throttle.acquire(bytes).await;
                // A copy that waits here has a part on its way, which will be over: there is no circle.
                let reservation = self.memory.reserve(bytes).await;
                source.next_part().await.map(|read| (read, reservation))
            };
            let (read, sent) = tokio::join!(read, send(in_flight.take()));
            sent?;
            let ((after, part), reservation) = read?;
            source = after;
            let bytes = part.len() as u64;
            let part = upload.put_part(PutPayload::from_bytes(part));
            in_flight = Some((part, bytes, reservation));
        }
        send(in_flight).await?;
        source.finish()
    }

    /// Removes the objects that an entry names, and uploads of it that were never finished; what is not there is no error.
    /// The broker leaves this to [`crate::collector`].
    pub async fn remove(&self, entry: &RemoteLogSegmentMetadata) -> Result<(), UploadError> {
        let deleted = crate::collector::delete_released(&self.store, &[entry]).await;
        let deleted: Result<(), _> = deleted.into_iter().collect();
        deleted.map_err(|reason| UploadError::Store {
            call: "remove",
            key: entry.id.to_string(),
            source: object_store::Error::Generic {
                store: "object store",
                source: reason.into(),
            },
        })
    }
}

async fn put(
    client: &Arc<dyn ObjectStore>,
    key: &Path,
    bytes: Bytes,
    attributes: Attributes,
) -> Result<(), UploadError> {
    let length = bytes.len() as u64;
    let put = client.put_opts(key, bytes.into(), attributes.into());
    moving("put object", key, length, put).await.map(|_| ())
}

async fn complete(upload: &mut Box<dyn MultipartUpload>, key: &Path) -> Result<(), UploadError> {
    match within(
        COMPLETION,
        "complete multipart upload",
        key,
        0,
        upload.complete(),
    )
    .await
    {
        // An earlier request may have succeeded and lost its response. No other attempt has this
        // key, so the check of the object decides.
        Err(UploadError::Store { source, .. }) if is_unknown_upload(&source) => Ok(()),
        other => other.map(drop),
    }
}

/// Awaits a call to the store that carries so many bytes, but not one that is stuck.
async fn moving<T>(
    call: &'static str,
    key: &Path,
    bytes: u64,
    done: impl Future<Output = object_store::Result<T>>,
) -> Result<T, UploadError> {
    within(caller().limit_of(bytes), call, key, bytes, done).await
}

/// A repair that an operator waits for keeps the operator's patience.
fn caller() -> Caller {
    Caller::current().unwrap_or(Caller::Upload)
}

async fn within<T>(
    limit: Duration,
    call: &'static str,
    key: &Path,
    bytes: u64,
    done: impl Future<Output = object_store::Result<T>>,
) -> Result<T, UploadError> {
    let key = || key.to_string();
    match tokio::time::timeout(limit, caller().scope(done)).await {
        Ok(result) => result.map_err(|source| UploadError::Store {
            call,
            key: key(),
            source,
        }),
        Err(_) => Err(UploadError::Stalled {
            call,
            key: key(),
            bytes,
            seconds: limit.as_secs(),
        }),
    }
}

fn build_side(
    files: &SegmentFiles,
    log: &LogDone,
    described: Option<&RemoteLogSegmentMetadata>,
    topic: Option<&str>,
) -> Result<SideBuilder, UploadError> {
    let read = |path: &PathBuf| {
        std::fs::read(path).map_err(|source| UploadError::Local {
            path: path.clone(),
            source,
        })
    };
    let optional = |path: &PathBuf| {
        if path.exists() {
            read(path)
        } else {
            Ok(Vec::new())
        }
    };
    let walked = &log.walked;
    let mut chunks = log.chunk_bytes.to_be_bytes().to_vec();
    chunks.extend(log.chunk_checksums.iter().flat_map(|crc| crc.to_be_bytes()));
    let sections = SideBuilder::default()
        .section(SectionKind::OffsetIndex, walked.offset_index.clone())
        .section(SectionKind::TimeIndex, walked.time_index.clone())
        .section(
            SectionKind::TransactionIndex,
            optional(&files.transaction_index)?,
        )
        .section(
            SectionKind::ProducerSnapshot,
            walked.producer_snapshot.clone(),
        )
        .section(
            SectionKind::LeaderEpochs,
            walked.leader_epochs.clone().into_bytes(),
        )
        .section(SectionKind::ChunkChecksums, chunks);
    let sections = if files.aborted_transactions.is_empty() {
        sections
    } else {
        let aborted = files.aborted_transactions.clone();
        sections.section(SectionKind::AbortedTransactions, aborted)
    };
    let sections = match &log.summary {
        Some(summary) => sections.blocks(summary),
        None => sections,
    };
    let sections = match &walked.keys {
        Some(keys) => sections.section(SectionKind::Keys, keys.clone()),
        None => sections,
    };
    let sections = match &walked.transactions {
        Some(listed) => sections.section(SectionKind::Transactions, listed.clone()),
        None => sections,
    };
    let sections = match topic {
        Some(name) => sections.section(SectionKind::TopicName, name.to_owned()),
        None => sections,
    };
    let described = described.map(|segment| {
        let cbor = minicbor::to_vec(segment);
        cbor.expect("metadata encode to memory")
    });
    Ok(match described {
        Some(cbor) => sections.section(SectionKind::Segment, cbor),
        None => sections,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_that_never_comes_back_is_given_up() {
        let key = object_store::path::Path::from("segments/x.log");
        let stuck = moving(
            "upload part",
            &key,
            24 << 20,
            std::future::pending::<object_store::Result<()>>(),
        );
        let description = stuck.await.unwrap_err().to_string();
        assert_eq!(
            description,
            "upload part segments/x.log: 25165824 bytes have not moved within 113 s"
        );
    }
}
