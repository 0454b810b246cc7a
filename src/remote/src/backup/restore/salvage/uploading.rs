//! Uploads the objects that salvaged logs still need. Every key is new, so nothing is overwritten,
//! and an interrupted restore leaves only orphans and repeated uploads.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use futures::{StreamExt, TryStreamExt};
use strandline_node::runtime::clock::now_ms;
use strandline_table::LogDecoder;
use strandline_tiering::lineage::lineage_of;
use strandline_tiering::manifest::{ManifestPage, entry_of, plan_page};
use strandline_tiering::restore::SalvagedLog;
use strandline_tiering::upload::Uploader;
use strandline_types::{
    Contents, EpochStart, Extent, ObjectKind, RemoteLogSegmentId, RemoteLogSegmentMetadata,
};
use uuid::Uuid;

use super::inspection::read;
use super::{Salvage, SalvageError};
use crate::upload::copying::scratch_files;
use crate::{BatchCheck, Claimed};

/// The default of `index.interval.bytes`.
const INDEX_INTERVAL_BYTES: u64 = 4096;
/// Partitions whose pages are written at the same time.
const CONCURRENCY: usize = 16;

/// Afterwards every entry can be read. The file `scratch` holds one segment at a time.
pub async fn complete(
    salvage: &mut Salvage,
    uploader: &Uploader,
    scratch: &Path,
) -> Result<(), SalvageError> {
    for topic in salvage.topics.values_mut() {
        for log in topic.logs.values_mut() {
            let lineage = lineage_of(&log.entries);
            for entry in &mut log.entries {
                if matches!(&entry.contents, Contents::Segment { side, .. } if side.is_empty()) {
                    Box::pin(upload_again(entry, &lineage, uploader, scratch)).await?;
                }
            }
        }
    }
    let topics = salvage.topics.values_mut();
    futures::stream::iter(topics.flat_map(|topic| topic.logs.values_mut()))
        .map(|log| write_pages(log, uploader))
        .buffer_unordered(CONCURRENCY)
        .try_collect()
        .await
}

/// Makes an ordinary upload of a log object that has no usable side object. The result is a plain
/// segment, whichever format the object has.
async fn upload_again(
    entry: &mut RemoteLogSegmentMetadata,
    lineage: &[EpochStart],
    uploader: &Uploader,
    scratch: &Path,
) -> Result<(), SalvageError> {
    let failed = |source| SalvageError::Io {
        path: scratch.to_owned(),
        source,
    };
    let mut file = File::create(scratch).map_err(failed)?;
    for (extent, _) in entry.extents() {
        let object = entry.object_of(extent, ObjectKind::Log);
        let changed = |_| SalvageError::Changed(object.clone());
        let mut decoder = LogDecoder::default();
        read(&uploader.store, object.clone(), extent.range(), |part| {
            decoder.push(part);
            while let Some(batches) = decoder.next_bytes().map_err(changed)? {
                file.write_all(&batches).map_err(failed)?;
            }
            Ok(())
        })
        .await?;
        decoder.finish().map_err(changed)?;
    }
    let files = scratch_files(scratch.to_owned(), &[]);
    let mut lineage = lineage.to_vec();
    lineage.retain(|epoch| epoch.start_offset < entry.end_offset);
    let check = BatchCheck::new(Claimed {
        base_offset: entry.base_offset,
        end_offset: entry.end_offset,
        index_interval_bytes: INDEX_INTERVAL_BYTES,
        lineage,
        ..Claimed::default()
    });
    entry.id = RemoteLogSegmentId(Uuid::new_v4());
    let uploaded = uploader.upload(entry, &files, Box::new(check)).await?;
    entry.contents = uploaded.contents;
    Ok(())
}

/// Keeps the first metadata as small as those of a running cluster.
async fn write_pages(log: &mut SalvagedLog, uploader: &Uploader) -> Result<(), SalvageError> {
    let all = std::mem::take(&mut log.entries);
    let all: Vec<_> = all.iter().collect();
    let mut rest = all.as_slice();
    while let Some(run) = plan_page(rest)
        && let Some((through, behind)) = rest.split_at_checked(run.end)
        && let Some((before, segments @ [.., last])) = through.split_at_checked(run.start)
        && let Some(page) = ManifestPage::new(segments.iter().copied().cloned().collect())
        && let Some(mut entry) = entry_of(
            RemoteLogSegmentId(Uuid::new_v4()),
            &page,
            Extent::own(0, 0),
            (last.broker_id, last.leader_epoch),
            now_ms(),
        )
    {
        uploader.upload_page(&mut entry, page.encode()).await?;
        log.entries
            .extend(before.iter().copied().cloned().chain([entry]));
        rest = behind;
    }
    log.entries.extend(rest.iter().copied().cloned());
    Ok(())
}
