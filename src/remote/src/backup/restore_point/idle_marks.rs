//! Marks the unchanged partitions that the loss of this broker would take offline (ADR 77).

use strandline_metadata::CommandExtension;
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_metadata::recovery::IdleMark;
use strandline_replica::partition::LeaderLog;
use strandline_tiering::restore_point::Tail;
use strandline_types::BrokerId;

use crate::Recovery;

impl Recovery {
    /// From here on, an append to a returned partition first removes the mark.
    pub(super) fn hold_idle(&self, captured: &[(Tail, LeaderLog)]) -> Vec<IdleMark> {
        let image = self.image();
        // Without another broker, no restore point is taken while this one is down.
        if image.feature_level(STRANDLINE_VERSION) < LEVEL_4 || image.brokers.len() < 2 {
            return Vec::new();
        }
        let marks = captured.iter().filter_map(|(tail, log)| {
            let id = log.partition.id();
            let is_marked = image.partition(id)?.isr.len() == 1
                && tail.missing().is_empty()
                && image.idle_end(id) != Some(tail.log_end())
                && self.partitions.hold_idle(&log.partition);
            is_marked.then(|| IdleMark::new(id, log.leader_epoch, tail.log_end()))
        });
        marks.collect()
    }

    /// The next restore point repeats the marks that fail.
    pub(super) async fn commit_idle_marks(&self, point: u64, marks: &[IdleMark]) {
        let command = |part| CommandExtension::MarkIdle(BrokerId(self.node.id()), point, part);
        if let Err(error) = self.node.quorum.submit_in_parts(marks, command).await {
            tracing::debug!(%error, "idle partitions were not marked");
        }
    }
}
