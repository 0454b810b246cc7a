//! Uploads under a key that the caller gives: bundles, restore points, and the repairs of a scrub.

use std::path::Path;

use bytes::Bytes;
use object_store::Attributes;
use strandline_types::{ObjectName, RemoteLogSegmentMetadata};

use super::source::{Coding, LogDone, LogSource};
use super::verification::prove;
use super::{SegmentCheck, SegmentFiles, UploadError, Uploader, build_side, put};
use crate::chunk_checksums::ChunkChecksums;
use crate::crc32c;
use crate::side::SideBuilder;
use crate::store::RemoteStore;

impl Uploader {
    /// Uploads an object in one piece, and verifies that the store has it. Returns its length and CRC-32C.
    pub async fn upload_object(
        &self,
        object: &ObjectName,
        bytes: Bytes,
    ) -> Result<(u64, u32), UploadError> {
        let store = self.store_named(object.store.as_deref())?;
        let (client, proof) = store.copies.client();
        let key = store.keys.object(&object.key);
        let sent = (bytes.len() as u64, crc32c(&bytes));
        self.until_stop(async {
            self.throttle.acquire(sent.0).await;
            let attributes = if object.is_bundle() {
                self.log_attributes(proof)
            } else {
                Attributes::new()
            };
            put(client, &key, bytes, attributes).await?;
            prove(store, &key, sent, proof).await.map(|()| sent)
        })
        .await
    }

    /// The same for a file with a log object of either format, of any size.
    pub async fn upload_file(
        &self,
        object: &ObjectName,
        file: &Path,
        check: Box<dyn SegmentCheck>,
    ) -> Result<(), UploadError> {
        let store = self.store_named(object.store.as_deref())?;
        let (client, proof) = store.copies.client();
        let key = store.keys.object(&object.key);
        let coding = Coding::Stored(Box::default());
        let source = LogSource::open(file, coding, self.chunk_bytes, check).await?;
        let log = self.upload_log((client, proof), &key, source).await?;
        self.until_stop(prove(store, &key, (log.bytes, log.crc32c), proof))
            .await
    }

    /// The sections of a side object for a log object that the bucket has already.
    pub async fn side_sections(
        &self,
        segment: &RemoteLogSegmentMetadata,
        files: &SegmentFiles,
        check: Box<dyn SegmentCheck>,
        topic: Option<&str>,
    ) -> Result<SideBuilder, UploadError> {
        let coding = Coding::Stored(Box::default());
        let chunk_bytes = self.chunk_bytes_of(segment);
        let mut source = LogSource::open(&files.log, coding, chunk_bytes, check).await?;
        while !source.is_done() {
            let _reservation = self.memory.reserve(source.next_part_bytes()).await;
            (source, _) = source.next_part().await?;
        }
        let mut log = source.finish()?;
        log.index_blocks(segment.base_offset);
        let described = RemoteLogSegmentMetadata {
            segment_leader_epochs: log.walked.segment_leader_epochs.clone(),
            max_timestamp_ms: log.walked.max_timestamp_ms,
            ..segment.clone()
        };
        build_side(files, &log, Some(&described), topic)
    }

    /// Checks a segment that is in memory. Returns the entry and the side object that a plain upload would give it.
    pub fn describe(
        &self,
        started: &RemoteLogSegmentMetadata,
        log: &[u8],
        files: &SegmentFiles,
        mut check: Box<dyn SegmentCheck>,
        topic: Option<&str>,
    ) -> Result<(RemoteLogSegmentMetadata, Bytes), UploadError> {
        let walked =
            check
                .check(log)
                .and_then(|()| check.finish())
                .map_err(|(position, reason)| UploadError::Corrupt {
                    path: files.log.clone(),
                    position,
                    reason,
                })?;
        let mut chunks = ChunkChecksums::new(self.chunk_bytes);
        chunks.update(log);
        let done = LogDone {
            bytes: log.len() as u64,
            crc32c: crc32c(log),
            chunk_bytes: self.chunk_bytes,
            chunk_checksums: chunks.finish(),
            walked,
            summary: None,
        };
        let entry = self.finished(started, &done.walked, (done.bytes, done.crc32c));
        let side = build_side(files, &done, Some(&entry), topic)?;
        Ok((entry, side.build()))
    }

    pub(super) fn store_named(&self, id: Option<&str>) -> Result<&RemoteStore, UploadError> {
        self.store
            .named(id)
            .ok_or_else(|| UploadError::UnknownStore(id.unwrap_or_default().to_owned()))
    }
}
