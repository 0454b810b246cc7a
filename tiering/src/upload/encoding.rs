//! Encodes a segment as Parquet while it is uploaded.
//!
//! The uploads of a broker share a few encoders, and take turns with each block. So a large segment
//! delays a small one by no more than a block for each of its own. An upload holds no encoder while it
//! waits for a disk, the store or the schema registry.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use strandline_table::{Effort, FileSummary, FileWriter, GatheredBlock, JsonRenderer, RowRules};
use strandline_types::sync::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// An upload holds one part while it encodes, before it has any of the shared memory.
const PART_BYTES: usize = 16 << 20;
/// Blocks are compressed with less effort once they have queued for the encoders during this time.
const LAG_AFTER: Duration = Duration::from_secs(60);

/// A larger block exists only during a turn or with a [`Place`], which limits the memory of such blocks.
const MAX_WAITING_BLOCK_BYTES: usize = 2 << 20;

/// The next step of an upload that has no whole part yet.
#[derive(Default)]
pub(super) enum Step {
    #[default]
    Advance,
    Read,
    /// Without a turn. The block is then encoded.
    LookUpSchemas(GatheredBlock, Place),
}

/// The right to keep a large block between two turns. Only uploads with `value_json` wait for one.
#[derive(Default)]
pub(super) struct Place {
    _permit: Option<OwnedSemaphorePermit>,
}

/// Decodes values for `value_json`.
#[doc(hidden)]
pub trait ValueDecoder: JsonRenderer + Send {
    /// Looks up the schemas that the block needs. Blocks. An error fails the upload, which is retried.
    fn prepare(&mut self, block: &GatheredBlock) -> io::Result<()>;
}

#[doc(hidden)]
#[derive(Debug, Default)]
pub struct EncodingStats {
    /// The bytes before and after the encoding.
    pub segment_bytes: AtomicU64,
    pub parquet_bytes: AtomicU64,
    pub differing_blocks: AtomicU64,
    pub omitted_batches: AtomicU64,
}

/// Limits the blocks that a broker encodes at the same time.
#[doc(hidden)]
#[derive(Debug)]
pub struct Encoders {
    permits: Arc<Semaphore>,
    places: Arc<Semaphore>,
    /// Since when no block has found a free encoder.
    busy_since: Mutex<Option<Instant>>,
    pub stats: EncodingStats,
}

/// The right to encode one block.
#[doc(hidden)]
pub struct EncoderTurn {
    pub effort: Effort,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Encoders {
    pub fn new(count: usize) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(count.max(1))),
            places: Arc::new(Semaphore::new(count.max(1) + 1)),
            busy_since: Mutex::new(None),
            stats: EncodingStats::default(),
        }
    }

    pub async fn turn(&self) -> EncoderTurn {
        let is_lagging = {
            let mut since = self.busy_since.lock();
            since.take_if(|_| self.permits.available_permits() > 0);
            since.get_or_insert_with(Instant::now).elapsed() >= LAG_AFTER
        };
        EncoderTurn {
            effort: if is_lagging {
                Effort::Low
            } else {
                Effort::Normal
            },
            // Nothing closes the semaphore.
            _permit: self.permits.clone().acquire_owned().await.ok(),
        }
    }
}

/// The state of one file.
#[doc(hidden)]
pub struct Encoding {
    pub(super) encoders: Arc<Encoders>,
    pub(super) writer: FileWriter,
    values: Option<Box<dyn ValueDecoder>>,
    /// The bytes of the file that are in no part yet.
    output: Vec<u8>,
    /// `None` until the end of the file is in `output`.
    pub(super) summary: Option<FileSummary>,
}

impl Encoding {
    pub fn new(
        encoders: Arc<Encoders>,
        rules: RowRules,
        values: Option<Box<dyn ValueDecoder>>,
    ) -> Self {
        Self {
            encoders,
            writer: FileWriter::new(rules),
            values,
            output: Vec::new(),
            summary: None,
        }
    }

    /// Call this before the turn for [`Self::advance`], so that no encoder waits for a place.
    pub(super) fn place(&self) -> impl Future<Output = Place> + use<> {
        let places = self.values.is_some().then(|| self.encoders.places.clone());
        async move {
            let Some(places) = places else {
                return Place::default();
            };
            // Nothing closes the semaphore.
            Place {
                _permit: places.acquire_owned().await.ok(),
            }
        }
    }

    pub(super) fn has_part(&self) -> bool {
        self.summary.is_some() || self.output.len() > PART_BYTES
    }

    /// Call this when [`Self::has_part`].
    pub(super) fn is_last_part(&self) -> bool {
        self.summary.is_some() && self.output.len() <= PART_BYTES
    }

    /// All parts but the last have one size, as some stores require.
    pub(super) fn part_bytes(&self) -> usize {
        self.output.len().min(PART_BYTES)
    }

    pub(super) fn take_part(&mut self) -> Bytes {
        let rest = self.output.get(PART_BYTES..).unwrap_or_default().to_vec();
        let mut part = std::mem::replace(&mut self.output, rest);
        part.truncate(PART_BYTES);
        part.shrink_to_fit();
        part.into()
    }

    /// Decompresses and encodes the next block. `earlier_bytes` is the length of the parts that were
    /// taken, once the whole segment is read. Blocks.
    pub(super) fn advance(
        &mut self,
        (place, turn): (Place, EncoderTurn),
        earlier_bytes: Option<u64>,
    ) -> io::Result<Step> {
        let block = self.writer.next_block().map_err(io::Error::other)?;
        // The check of the batches reports a segment that ends within one.
        let block = block.or_else(|| earlier_bytes.and_then(|_| self.writer.last_block()));
        match (block, earlier_bytes) {
            (Some(block), _) if self.values.is_some() => {
                let place = (block.bytes() > MAX_WAITING_BLOCK_BYTES).then_some(place);
                return Ok(Step::LookUpSchemas(block, place.unwrap_or_default()));
            }
            (Some(block), _) => self.encode(&block, &turn)?,
            (None, Some(earlier_bytes)) => self.finish(earlier_bytes),
            (None, None) => return Ok(Step::Read),
        }
        Ok(Step::Advance)
    }

    /// Blocks.
    pub(super) fn prepare(&mut self, block: &GatheredBlock) -> io::Result<()> {
        let values = self.values.as_mut();
        values.map_or(Ok(()), |values| values.prepare(block))
    }

    /// Blocks.
    pub(super) fn encode(&mut self, block: &GatheredBlock, turn: &EncoderTurn) -> io::Result<()> {
        let values = self.values.as_deref_mut();
        let renderer = values.map(|values| values as &mut dyn JsonRenderer);
        let bytes = self.writer.encode(block, turn.effort, renderer);
        self.output.extend(bytes.map_err(io::Error::other)?);
        Ok(())
    }

    /// Ends the file, which then has `earlier_bytes` before the output.
    fn finish(&mut self, earlier_bytes: u64) {
        let (end, summary) = self.writer.finish();
        self.output.extend(end);
        let stats = &self.encoders.stats;
        let differing_blocks = self.writer.differing_blocks();
        let omitted_batches = self.writer.omitted_batches();
        for (counter, value) in [
            (&stats.segment_bytes, summary.facts.segment_bytes),
            (
                &stats.parquet_bytes,
                earlier_bytes + self.output.len() as u64,
            ),
            (&stats.differing_blocks, differing_blocks),
            (&stats.omitted_batches, omitted_batches),
        ] {
            counter.fetch_add(value, Ordering::Relaxed);
        }
        let offsets = &summary.facts.omitted;
        if differing_blocks > 0 {
            tracing::error!(
                differing_blocks,
                ?offsets,
                "Parquet blocks differed from their records after decoding; the records are stored as plain batches, and the table lacks them"
            );
        } else if omitted_batches > 0 {
            tracing::warn!(
                omitted_batches,
                ?offsets,
                "batches are too large or unreadable for rows; they are stored as they are, and the table lacks them"
            );
        }
        self.summary = Some(summary);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use strandline_wire::batch::{BatchBuilder, RecordToWrite, RecordView};
    use strandline_wire::compression::Compression;

    use super::*;

    struct NoSchemas;

    impl JsonRenderer for NoSchemas {
        fn render(&mut self, _: &RecordView<'_>) -> Option<String> {
            None
        }
    }

    impl ValueDecoder for NoSchemas {
        fn prepare(&mut self, _: &GatheredBlock) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn few_large_blocks_wait_for_their_schemas_and_none_holds_an_encoder() {
        let mut batch = BatchBuilder::new(Compression::Zstd);
        batch.push(&RecordToWrite {
            timestamp: 0,
            key: None,
            value: Some(vec![0; MAX_WAITING_BLOCK_BYTES].into()),
            headers: Vec::new(),
        });
        let batch = batch.build();
        let encoders = Arc::new(Encoders::new(1));
        let encoding = |values| Encoding::new(encoders.clone(), RowRules::default(), values);
        let mut waiting = Vec::new();
        for _ in 0..2 {
            let mut one = encoding(Some(Box::new(NoSchemas)));
            one.writer.push(&batch);
            let turn = (one.place().await, encoders.turn().await);
            let step = one.advance(turn, None).unwrap();
            assert!(matches!(step, Step::LookUpSchemas(..)));
            waiting.push(step);
        }
        let third = encoding(Some(Box::new(NoSchemas)));
        assert!(third.place().now_or_never().is_none());
        assert!(encoding(None).place().now_or_never().is_some());
        assert!(encoders.turn().now_or_never().is_some());
        waiting.pop();
        assert!(third.place().now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn blocks_take_turns_and_get_less_effort_while_they_lag() {
        let encoders = Encoders::new(1);
        let first = encoders.turn().await;
        assert!(encoders.turn().now_or_never().is_none());
        tokio::time::advance(LAG_AFTER).await;
        let mut second = Box::pin(encoders.turn());
        assert!((&mut second).now_or_never().is_none());
        assert_eq!(first.effort, Effort::Normal);
        drop(first);
        assert_eq!(second.await.effort, Effort::Low);
        assert_eq!(encoders.turn().await.effort, Effort::Normal);
    }
}
