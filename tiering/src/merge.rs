//! The limits within which adjacent remote segments may become one. Pure.

use strandline_metadata::config::TopicConfig;
use strandline_types::{
    BrokerId, Contents, EpochStart, LeaderEpoch, RemoteLogSegmentId, RemoteLogSegmentMetadata,
    RemoteLogSegmentState,
};

/// A merged segment expires with its newest record, so it spans at most one in so many parts of the retention.
pub(crate) const RETENTION_PARTS: i64 = 8;
/// Bounds the size of the command that replaces them.
const MAX_INPUTS: usize = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergeLimits {
    bytes: u64,
    span_ms: Option<u64>,
}

impl MergeLimits {
    pub fn new(config: &TopicConfig, bytes: u64) -> Self {
        let part = |limit: i64| {
            (config.cleanup_policy.delete && limit >= 0).then_some((limit / RETENTION_PARTS) as u64)
        };
        Self {
            bytes: bytes.min(part(config.retention_bytes).unwrap_or(bytes)),
            span_ms: part(config.retention_ms),
        }
    }

    /// Whether `next` may join `inputs`, if the output then has `bytes`.
    pub fn allow(
        &self,
        inputs: &[RemoteLogSegmentMetadata],
        next: &RemoteLogSegmentMetadata,
        bytes: u64,
    ) -> bool {
        let expire_together = |first: &RemoteLogSegmentMetadata| {
            self.span_ms.is_none_or(|span| {
                first.newest_record_ms().abs_diff(next.newest_record_ms()) <= span
                    && (first.max_timestamp_ms < 0) == (next.max_timestamp_ms < 0)
            })
        };
        // Indexes hold offsets relative to the base offset.
        inputs.first().is_some_and(|first| {
            expire_together(first)
                && next.end_offset.saturating_sub(first.base_offset) <= i32::MAX.into()
        }) && inputs
            .iter()
            .rev()
            .any(|input| input.end_offset >= next.base_offset)
            && inputs.len() < MAX_INPUTS
            && bytes <= self.bytes
    }
}

/// The unfinished entry that is to replace `inputs`, which are sorted by base offset. The entry keeps their age.
pub fn output_of(
    inputs: &[RemoteLogSegmentMetadata],
    id: RemoteLogSegmentId,
    (broker_id, leader_epoch): (BrokerId, LeaderEpoch),
    contents: Contents,
) -> Option<RemoteLogSegmentMetadata> {
    let first = inputs.first()?;
    Some(RemoteLogSegmentMetadata {
        id,
        partition: first.partition,
        base_offset: first.base_offset,
        end_offset: inputs.iter().map(|input| input.end_offset).max()?,
        max_timestamp_ms: inputs.iter().map(|input| input.max_timestamp_ms).max()?,
        broker_id,
        leader_epoch,
        event_timestamp_ms: inputs.iter().map(|input| input.event_timestamp_ms).max()?,
        segment_leader_epochs: leader_epochs(inputs),
        state: RemoteLogSegmentState::CopySegmentStarted,
        contents,
    })
}

/// Each input decides for its own offsets. Neighbours may disagree on where an epoch began, if one has only an estimate.
fn leader_epochs(inputs: &[RemoteLogSegmentMetadata]) -> Vec<EpochStart> {
    let (mut epochs, mut end_offset) = (Vec::<EpochStart>::new(), 0);
    for input in inputs {
        for entry in &input.segment_leader_epochs {
            let start_offset = entry.start_offset.max(end_offset);
            if start_offset < input.end_offset
                && epochs.last().is_none_or(|last| last.epoch < entry.epoch)
            {
                epochs.pop_if(|last| last.start_offset == start_offset);
                epochs.push(EpochStart {
                    start_offset,
                    ..*entry
                });
            }
        }
        end_offset = end_offset.max(input.end_offset);
    }
    epochs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::tests::remote_segment;

    #[test]
    fn an_output_agrees_with_each_input_on_its_offsets() {
        let epochs = |starts: &[(i32, i64)]| {
            starts
                .iter()
                .map(|&(epoch, start_offset)| EpochStart {
                    epoch: LeaderEpoch(epoch),
                    start_offset,
                })
                .collect::<Vec<_>>()
        };
        let input = |base, starts| RemoteLogSegmentMetadata {
            segment_leader_epochs: epochs(starts),
            ..remote_segment(base, base + 10)
        };
        let inputs = [
            input(0, &[(0, 0), (1, 7)]),
            input(10, &[(1, 5)]),
            input(20, &[(2, 18), (3, 25)]),
        ];
        assert_eq!(
            leader_epochs(&inputs),
            epochs(&[(0, 0), (1, 7), (2, 20), (3, 25)])
        );
    }
}
