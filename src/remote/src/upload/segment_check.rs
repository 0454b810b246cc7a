//! Walks the batches of a segment while it is copied: checks the CRC, the order of offsets and that the last batch is
//! whole, and hands each batch to [`Sections`].

use strandline_tiering::upload::{SegmentCheck, Walked};
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, EndTransactionMarker, verify_crc};

use super::sections::{Claimed, Sections};

/// Walks batches across the runs that an uploader reads.
pub struct BatchCheck {
    next_offset: i64,
    position: u64,
    has_transactions: bool,
    /// The front of a batch whose end has not been read yet.
    open: Vec<u8>,
    sections: Sections,
}

impl BatchCheck {
    pub fn new(claimed: Claimed) -> Self {
        Self {
            next_offset: claimed.base_offset,
            position: 0,
            has_transactions: false,
            open: Vec::new(),
            sections: Sections::new(claimed),
        }
    }

    /// The end of the batches so far.
    pub fn end_offset(&self) -> i64 {
        self.next_offset
    }

    pub fn has_transactions(&self) -> bool {
        self.has_transactions
    }

    /// Checks the batch at the front of `bytes`, if all of it is there; returns its length.
    fn front(&mut self, bytes: &[u8]) -> Result<Option<usize>, (u64, String)> {
        if bytes.len() < BATCH_HEADER_BYTES {
            return Ok(None);
        }
        let header = BatchHeader::decode(bytes).map_err(|e| (self.position, e.to_string()))?;
        let Some(batch) = bytes.get(..header.size()) else {
            return Ok(None);
        };
        verify_crc(&header, batch).map_err(|e| (self.position, e.to_string()))?;
        if header.base_offset < self.next_offset {
            let reason = format!("offset {} follows {}", header.base_offset, self.next_offset);
            return Err((self.position, reason));
        }
        let marker = EndTransactionMarker::decode(&header, batch);
        self.sections.note(&header, marker.as_ref(), self.position);
        self.sections.note_keys(&header, batch);
        self.next_offset = header.end_offset();
        self.has_transactions |= header.is_transactional();
        self.position += header.size() as u64;
        Ok(Some(header.size()))
    }
}

impl SegmentCheck for BatchCheck {
    fn check(&mut self, mut bytes: &[u8]) -> Result<(), (u64, String)> {
        if !self.open.is_empty() {
            // Take the missing bytes of the open batch, header first.
            let mut open = std::mem::take(&mut self.open);
            loop {
                let wanted = match BatchHeader::decode(&open) {
                    Ok(header) => header.size(),
                    Err(_) if open.len() < BATCH_HEADER_BYTES => BATCH_HEADER_BYTES,
                    Err(error) => return Err((self.position, error.to_string())),
                };
                let missing = wanted.saturating_sub(open.len()).min(bytes.len());
                open.extend_from_slice(bytes.get(..missing).unwrap_or_default());
                bytes = bytes.get(missing..).unwrap_or_default();
                if self.front(&open)?.is_some() {
                    break;
                }
                if bytes.is_empty() {
                    self.open = open;
                    return Ok(());
                }
            }
        }
        while let Some(length) = self.front(bytes)? {
            bytes = bytes.get(length..).unwrap_or_default();
        }
        self.open = bytes.to_vec();
        Ok(())
    }

    fn finish(&mut self) -> Result<Walked, (u64, String)> {
        if self.open.is_empty() {
            Ok(self.sections.finish())
        } else {
            let reason = format!("{} bytes at the end are no whole batch", self.open.len());
            Err((self.position, reason))
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use strandline_log::AbortedTransaction;
    use strandline_types::{EpochStart, LeaderEpoch, TopicId};
    use strandline_wire::batch::{BatchBuilder, RecordToWrite, patch_for_append};
    use strandline_wire::compression::Compression;

    use super::super::sections::Compacted;
    use super::*;

    fn segment(batches: i64) -> Vec<u8> {
        let mut all = Vec::new();
        for base in 0..batches {
            let mut builder = BatchBuilder::new(Compression::None);
            let value = Some(Bytes::from(vec![1; 50 + base as usize * 13]));
            builder.push(&RecordToWrite {
                timestamp: 1,
                key: None,
                value,
                headers: vec![],
            });
            let batch = builder.build();
            let header = BatchHeader::decode(&batch).unwrap();
            all.extend_from_slice(&patch_for_append(&header, base, 0));
            all.extend_from_slice(&batch[16..]);
        }
        all
    }

    fn check(bytes: &[u8], run: usize) -> Result<Walked, (u64, String)> {
        let mut check = BatchCheck::new(Claimed {
            end_offset: 20,
            index_interval_bytes: 200,
            ..Claimed::default()
        });
        for run in bytes.chunks(run) {
            check.check(run)?;
        }
        check.finish()
    }

    #[test]
    fn a_log_start_inside_the_segment_keeps_the_epochs_that_compaction_has_hidden() {
        let epochs = |first| {
            [(0, first), (1, 25)].map(|(epoch, start_offset)| EpochStart {
                epoch: LeaderEpoch(epoch),
                start_offset,
            })
        };
        let mut check = BatchCheck::new(Claimed {
            end_offset: 30,
            lineage: epochs(10).into(),
            ..Claimed::default()
        });
        check.check(&segment(20)).unwrap();
        assert_eq!(check.finish().unwrap().segment_leader_epochs, epochs(0));
    }

    #[test]
    fn batches_are_checked_however_the_runs_split_them() {
        let good = segment(20);
        for run in [1, 7, 60, 61, 62, 100, 1000, 100_000] {
            assert_eq!(check(&good, run), check(&good, good.len()), "{run}");
            assert!(check(&good, run).is_ok());
            assert!(check(&good[..good.len() - 1], run).is_err());
            let mut bad = good.clone();
            bad[good.len() / 2] ^= 1;
            assert!(check(&bad, run).is_err());
        }
    }

    /// One batch of one record, of a transaction of producer 7.
    fn keyed(offset: i64, epoch: i32, key: &str) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::Lz4);
        builder.producer_id = 7;
        builder.producer_epoch = 0;
        builder.base_sequence = 0;
        builder.is_transactional = true;
        builder.push(&RecordToWrite {
            key: Some(Bytes::copy_from_slice(key.as_bytes())),
            ..RecordToWrite::default()
        });
        let (batch, header) = builder.build_with_header();
        let front = patch_for_append(&header, offset, epoch);
        [&front[..], &batch[16..]].concat()
    }

    #[test]
    fn a_compacted_segment_has_its_decided_keys_and_keeps_the_lineage_of_the_log() {
        let epoch = |epoch, start_offset| EpochStart {
            epoch: LeaderEpoch(epoch),
            start_offset,
        };
        // No batch of epoch 2 is left, and the first one of epoch 3 is gone.
        let lineage = vec![epoch(1, 0), epoch(2, 4), epoch(3, 6)];
        let batches = [keyed(1, 1, "a"), keyed(3, 1, "b"), keyed(9, 3, "a")].concat();
        let aborted = AbortedTransaction {
            producer_id: 7,
            first_offset: 2,
            last_offset: 5,
            last_stable_offset: 6,
        };
        let walk = |compacted| {
            let mut check = BatchCheck::new(Claimed {
                end_offset: 10,
                lineage: lineage.clone(),
                compacted,
                ..Claimed::default()
            });
            check.check(&batches).unwrap();
            check.finish().unwrap()
        };
        let walked = walk(Some(Compacted {
            topic_id: TopicId::default(),
            aborted: vec![aborted],
        }));
        assert_eq!(walked.segment_leader_epochs, lineage);
        let keys = walked.keys.unwrap();
        let (entries, _) = keys.as_chunks::<20>();
        let [first, second] = entries else {
            panic!("{} entries", entries.len());
        };
        assert_eq!(first[..16], second[..16], "the same key");
        // Tombstones at the offsets 1 and 9.
        assert_eq!(
            (&first[16..], &second[16..]),
            (&[128, 0, 0, 1][..], &[128, 0, 0, 9][..])
        );
        assert_eq!(walk(None).keys, None);
    }
}
