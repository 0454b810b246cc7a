//! An application fills the pool of producer ids on a topic of its own. The other workers go on.

use std::ops::Range;

use anyhow::{Result, bail};
use bytes::Bytes;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchBuilder, RecordToWrite};
use strandline_wire::compression::Compression;
use strandline_wire::special_timestamp::LATEST;

use super::Worker;
use crate::client::{error_code, is_retriable};
use crate::layout::FLOODED;
use crate::model::Isolation::ReadUncommitted;
use crate::settings::TopicSettings;
use crate::violation::Rule;

/// More than a leader admits, and far above the ids that the cluster gives out.
const PRODUCER_IDS: Range<i64> = 1 << 50..(1 << 50) + 1400;

fn only_batch_of(producer_id: i64) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.producer_id = producer_id;
    builder.producer_epoch = 0;
    builder.base_sequence = 0;
    builder.push(&RecordToWrite::default());
    builder.build()
}

impl Worker<'_> {
    pub fn create_flooded_topic(&mut self) -> Result<()> {
        let nodes = self.run.cluster.nodes();
        let settings = TopicSettings {
            segment_bytes: 1 << 20,
            segment_ms: 2000,
            codec: "producer",
            min_insync_replicas: nodes.len().min(2),
            ..TopicSettings::default()
        };
        self.client.create_topic(FLOODED, &nodes, &settings)
    }

    pub fn delete_flooded_topic(&mut self) -> Result<()> {
        self.client.delete_topic(FLOODED)
    }

    /// Every producer sends its batch again. A batch may be rejected, but has only one offset.
    pub(super) fn flood_with_producer_ids(&mut self) -> Result<()> {
        // Waits for a leader.
        self.client.list_offset(FLOODED, LATEST, ReadUncommitted)?;
        let batches = PRODUCER_IDS.map(only_batch_of);
        let results = match self.client.produce_each(FLOODED, batches, None) {
            Err(error) if is_retriable(&error) => return Ok(()),
            results => results?,
        };
        let mut has_acknowledged = false;
        let mut has_rejected = false;
        for (id, result) in PRODUCER_IDS.zip(results) {
            let offset = match result {
                Err(error) if is_retriable(&error) => {
                    has_rejected |= error_code(&error) == Some(ErrorCode::NotEnoughReplicas);
                    continue;
                }
                offset => offset?,
            };
            has_acknowledged = true;
            let first = *self.flood_offsets.entry(id).or_insert(offset);
            if first != offset {
                let detail =
                    format!("producer {id} of t{FLOODED} has the offsets {first} and {offset}");
                bail!(Rule::DuplicateRecord.broken(detail));
            }
        }
        if has_acknowledged && has_rejected {
            self.run.count("(floods that were rejected in part)");
        }
        Ok(())
    }
}
