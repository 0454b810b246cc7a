//! Reads a sealed segment part by part, and computes every checksum on the way.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use memmap2::MmapMut;
use strandline_table::{FileSummary, LogDecoder};
use strandline_types::Offset;

use super::encoding::{EncoderTurn, Encoding, Place, Step};
use super::{PART_BYTES, SegmentCheck, UploadError, Walked};
use crate::chunk_checksums::ChunkChecksums;
use crate::side::time_index_of;

/// A segment that is being encoded is read in pieces of this size.
const PIECE_BYTES: u64 = 1 << 20;

/// Runs file I/O on `path`. The caller can be dropped while the disk hangs.
pub(super) async fn on_blocking_thread<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> Result<T, UploadError> + Send + 'static,
) -> Result<T, UploadError> {
    let result = tokio::task::spawn_blocking(work).await;
    // The task fails only when the runtime shuts down.
    result.map_err(|error| UploadError::Local {
        path: path.to_path_buf(),
        source: io::Error::other(error),
    })?
}

/// A log object that has been sent.
pub(super) struct LogDone {
    pub bytes: u64,
    pub crc32c: u32,
    pub chunk_bytes: u32,
    pub chunk_checksums: Vec<u32>,
    pub walked: Walked,
    /// Of a Parquet file.
    pub summary: Option<FileSummary>,
}

impl LogDone {
    /// Replaces the indexes of batches by those of blocks, if the object is a Parquet file.
    pub fn index_blocks(&mut self, base_offset: Offset) {
        if let Some(summary) = &self.summary {
            self.walked.offset_index = Vec::new();
            self.walked.time_index = time_index_of(summary, base_offset);
        }
    }
}

/// The relation between a file and the object that is made of it.
pub(super) enum Coding {
    /// The file is a segment, and the object has its bytes.
    Plain,
    /// The file is a log object of either format, and the object has its bytes.
    Stored(Box<LogDecoder>),
    /// The file is a segment, and the object is a Parquet file.
    Parquet(Box<Encoding>),
}

/// Reads a segment file part by part on the blocking pool, computing every checksum on the way.
pub(super) struct LogSource {
    path: PathBuf,
    file: File,
    length: u64,
    pub(super) part_bytes: u64,
    position: u64,
    coding: Coding,
    /// The bytes of the parts so far.
    object_bytes: u64,
    /// Boxed, because the futures of an upload hold several copies of this struct.
    digest: Box<crc_fast::Digest>,
    chunk_bytes: u32,
    chunks: ChunkChecksums,
    check: Box<dyn SegmentCheck>,
}

impl LogSource {
    pub(super) async fn open(
        path: &Path,
        coding: Coding,
        chunk_bytes: u32,
        check: Box<dyn SegmentCheck>,
    ) -> Result<Self, UploadError> {
        let owned = path.to_path_buf();
        on_blocking_thread(path, move || {
            let local = |source| UploadError::Local {
                path: owned.clone(),
                source,
            };
            let file = File::open(&owned).map_err(local)?;
            let length = file.metadata().map_err(local)?.len();
            Ok(Self {
                path: owned,
                file,
                length,
                part_bytes: PART_BYTES as u64,
                position: 0,
                coding,
                object_bytes: 0,
                digest: Box::new(crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi)),
                chunk_bytes,
                chunks: ChunkChecksums::new(chunk_bytes),
                check,
            })
        })
        .await
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_last_part() && self.next_part_bytes() == 0
    }

    /// Encodes blocks until the size of the next part is known. Other codings know it already.
    pub(super) async fn prepare_part(mut self) -> Result<Self, UploadError> {
        while let Coding::Parquet(encoding) = &self.coding
            && !encoding.has_part()
        {
            let encoders = encoding.encoders.clone();
            let mut step = Step::Read;
            if self.position > 0 || self.length == 0 {
                let place = encoding.place().await;
                let turn = (place, encoders.turn().await);
                (self, step) = self.blocking(|source| source.advance(turn)).await?;
            }
            match step {
                Step::Advance => {}
                Step::Read => (self, _) = self.blocking(|source| source.read(PIECE_BYTES)).await?,
                Step::LookUpSchemas(mut block, _place) => {
                    let prepare = |source: &mut Self| {
                        source.with_encoding(|encoding| encoding.prepare(&block))?;
                        Ok(block)
                    };
                    (self, block) = self.blocking(prepare).await?;
                    let turn = encoders.turn().await;
                    let encode = move |source: &mut Self| {
                        source.with_encoding(|encoding| encoding.encode(&block, &turn))
                    };
                    (self, ()) = self.blocking(encode).await?;
                }
            }
        }
        Ok(self)
    }

    pub(super) fn is_last_part(&self) -> bool {
        match &self.coding {
            Coding::Parquet(encoding) => encoding.is_last_part(),
            _ => self.length.saturating_sub(self.position) <= self.part_bytes,
        }
    }

    pub(super) fn next_part_bytes(&self) -> u64 {
        match &self.coding {
            Coding::Parquet(encoding) => encoding.part_bytes() as u64,
            _ => self.unread_bytes().min(self.part_bytes),
        }
    }

    pub(super) async fn next_part(self) -> Result<(Self, Bytes), UploadError> {
        self.blocking(|source| {
            let part = match &mut source.coding {
                Coding::Parquet(encoding) => encoding.take_part(),
                _ => source.read(source.part_bytes)?,
            };
            source.digest.update(&part);
            source.chunks.update(&part);
            source.object_bytes += part.len() as u64;
            Ok(part)
        })
        .await
    }

    pub(super) fn finish(mut self) -> Result<LogDone, UploadError> {
        let summary = match &mut self.coding {
            Coding::Plain => Ok(None),
            Coding::Stored(decoder) => decoder.finish().map_err(|e| (self.length, e.to_string())),
            Coding::Parquet(encoding) => Ok(encoding.summary.take()),
        };
        let summary = summary.map_err(|e| self.corrupt(e))?;
        let walked = self.check.finish().map_err(|e| self.corrupt(e))?;
        Ok(LogDone {
            bytes: self.object_bytes,
            crc32c: self.digest.finalize() as u32,
            chunk_bytes: self.chunk_bytes,
            chunk_checksums: self.chunks.finish(),
            walked,
            summary,
        })
    }

    async fn blocking<T: Send + 'static>(
        mut self,
        work: impl FnOnce(&mut Self) -> Result<T, UploadError> + Send + 'static,
    ) -> Result<(Self, T), UploadError> {
        let path = self.path.clone();
        on_blocking_thread(&path, move || work(&mut self).map(|result| (self, result))).await
    }

    fn unread_bytes(&self) -> u64 {
        self.length.saturating_sub(self.position)
    }

    fn advance(&mut self, turn: (Place, EncoderTurn)) -> Result<Step, UploadError> {
        let earlier_bytes = (self.unread_bytes() == 0).then_some(self.object_bytes);
        self.with_encoding(|encoding| encoding.advance(turn, earlier_bytes))
    }

    fn with_encoding<T: Default>(
        &mut self,
        work: impl FnOnce(&mut Encoding) -> io::Result<T>,
    ) -> Result<T, UploadError> {
        match &mut self.coding {
            Coding::Parquet(encoding) => work(encoding).map_err(|error| self.local(error)),
            _ => Ok(T::default()),
        }
    }

    /// Reads and checks the next bytes of the file.
    fn read(&mut self, max_bytes: u64) -> Result<Bytes, UploadError> {
        let length = self.unread_bytes().min(max_bytes) as usize;
        if length == 0 {
            return Ok(Bytes::new());
        }
        // Pages of its own: they are the kernel's again when the part is sent. The allocator keeps what threads of the
        // blocking pool give back, each of them for itself, up to several times the memory of all copies.
        let mut part = MmapMut::map_anon(length).map_err(|error| self.local(error))?;
        let read = self.file.read_exact_at(&mut part, self.position);
        read.map_err(|error| self.local(error))?;
        let checked = match &mut self.coding {
            Coding::Plain => self.check.check(&part),
            Coding::Stored(decoder) => check_stored(decoder, &mut *self.check, &part),
            Coding::Parquet(encoding) => {
                encoding.writer.push(&part);
                self.check.check(&part)
            }
        };
        checked.map_err(|e| self.corrupt(e))?;
        self.position += part.len() as u64;
        Ok(Bytes::from_owner(part))
    }

    fn local(&self, source: io::Error) -> UploadError {
        UploadError::Local {
            path: self.path.clone(),
            source,
        }
    }

    fn corrupt(&self, (position, reason): (u64, String)) -> UploadError {
        UploadError::Corrupt {
            path: self.path.clone(),
            position,
            reason,
        }
    }
}

/// Hands the batches in the next bytes of a log object to `check`, whichever format the object has.
#[doc(hidden)]
pub fn check_stored(
    decoder: &mut LogDecoder,
    check: &mut dyn SegmentCheck,
    bytes: &[u8],
) -> Result<(), (u64, String)> {
    decoder.push(bytes);
    loop {
        match decoder.next_bytes() {
            Ok(Some(batches)) => check.check(&batches)?,
            Ok(None) => return Ok(()),
            Err(error) => return Err((decoder.position(), error.to_string())),
        }
    }
}
