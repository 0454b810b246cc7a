//! A member accepts, releases, rejects or renews records. The acknowledgements of one partition in
//! a request apply together or not at all.

use std::ops::Range;
use std::sync::Arc;

use strandline_types::{MonotonicMs, Offset};
use strandline_wire::ErrorCode;
use strandline_wire::share::{AcknowledgeType, AcknowledgementBatch};

use super::partition::{Delivery, DeliveryConfig, SharePartition, Ticket};
use crate::group_error::GroupError;

/// Ascending runs of offsets with one type.
type Acknowledgements = Vec<(Range<Offset>, AcknowledgeType)>;

/// Checks the form of a partition's batches. `highest` is the last type that the request may use.
pub fn check_acknowledgements(
    batches: &[AcknowledgementBatch],
    highest: AcknowledgeType,
) -> Result<Acknowledgements, GroupError> {
    let (mut runs, mut at): (Acknowledgements, Offset) = (Vec::new(), 0);
    for batch in batches {
        let (first, types) = (batch.first_offset, &batch.acknowledge_types);
        if first < at || batch.last_offset < first || batch.last_offset == Offset::MAX {
            return Err(GroupError::invalid_request(
                "Acknowledgement batches must ascend and must not overlap.",
            ));
        }
        at = batch.last_offset + 1;
        let step = match types.len() {
            1 => at - first,
            count if count as i64 == at - first => 1,
            _ => {
                return Err(GroupError::invalid_request(
                    "A batch needs one acknowledge type, or one for each offset.",
                ));
            }
        };
        for (code, index) in types.iter().zip(0..) {
            let kind =
                AcknowledgeType::from_code(*code).filter(|kind| *kind as i8 <= highest as i8);
            let kind = kind.ok_or_else(|| {
                GroupError::invalid_request(format!("Invalid acknowledge type: {code}"))
            })?;
            let start = first + index;
            match runs.last_mut() {
                Some((run, last)) if run.end == start && *last == kind => run.end += step,
                _ => runs.push((start..start + step, kind)),
            }
        }
    }
    Ok(runs)
}

impl SharePartition {
    /// The member may be told of success once the ticket is durable. Offsets below the start offset
    /// are skipped, but the move of the start offset may be unwritten, so they wait as well.
    pub fn acknowledge(
        &mut self,
        member_id: &Arc<str>,
        acknowledgements: &[(Range<Offset>, AcknowledgeType)],
        config: &DeliveryConfig,
        now: MonotonicMs,
    ) -> Result<Ticket, GroupError> {
        self.expire_locks(config, now);
        let start = self.start_offset;
        let runs = || {
            acknowledgements
                .iter()
                .map(|(run, kind)| (run.start.max(start)..run.end, *kind))
        };
        for (run, kind) in runs().filter(|(run, _)| !run.is_empty()) {
            self.check_held(member_id, run)?;
            if kind == AcknowledgeType::Renew && !config.allows_renewal {
                return Err(invalid_state(
                    "Renewing acquisition locks is not enabled for the group.",
                ));
            }
        }
        let lock = self.lock(member_id, config, now);
        let mut has_changed = false;
        for (run, kind) in runs() {
            let settle = |delivery: Option<&Delivery>| {
                let Some(&Delivery::Acquired { count, .. }) = delivery else {
                    return None;
                };
                Some(match kind {
                    AcknowledgeType::Accept | AcknowledgeType::Gap => Delivery::Complete,
                    AcknowledgeType::Reject => Delivery::Archiving {
                        count,
                        is_rejected: true,
                    },
                    AcknowledgeType::Release => Delivery::released(count, config),
                    AcknowledgeType::Renew => lock(count),
                })
            };
            if kind == AcknowledgeType::Renew {
                self.deliveries.update(run, settle);
            } else {
                has_changed |= self.update(run, settle);
            }
        }
        if has_changed {
            self.changed();
        }
        Ok(self.ticket())
    }

    fn check_held(&self, member: &str, offsets: Range<Offset>) -> Result<(), GroupError> {
        if self.deliveries.end().is_some_and(|end| offsets.end > end) {
            return Err(GroupError::invalid_request(
                "Batch record not found. The last offset in request is past acquired records.",
            ));
        }
        self.deliveries
            .runs(offsets)
            .try_for_each(|(_, delivery)| match delivery {
                Some(Delivery::Acquired { member_id, .. }) if **member_id == *member => Ok(()),
                Some(Delivery::Acquired { .. }) => {
                    Err(invalid_state("Member is not the owner of batch record"))
                }
                // An offset without a record, between two that the member holds.
                Some(Delivery::Gap) => Ok(()),
                _ => Err(invalid_state(
                    "The batch cannot be acknowledged. The batch is not in the acquired state.",
                )),
            })
    }
}

fn invalid_state(message: &str) -> GroupError {
    GroupError::new(ErrorCode::InvalidRecordState, message)
}
