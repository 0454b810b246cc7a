//! Repairs the failed partitions of mirrors in place. The topics and their committed offsets stay.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use strandline_metadata::link::{
    FaultKind, LinkCommand, Mirror, MirrorState, PartitionFault, Repair,
};
use strandline_node::runtime::clock::now_ms;
use strandline_types::{TopicIdPartition, TopicPartition};
use strandline_wire::special_timestamp::EARLIEST;

use crate::source::Source;
use crate::sync::mirrors;
use crate::{LinkError, Links};

/// The partitions that a repair is for.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct RepairRequest {
    pub topic: Option<String>,
    pub partition: Option<i32>,
    pub is_dry_run: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[doc(hidden)]
pub struct PartitionRepair {
    pub topic: String,
    /// `None` if the whole mirror has failed.
    pub partition: Option<i32>,
    pub fault: String,
    /// The effect of the repair.
    pub repair: Option<String>,
    /// The reason why there is no repair.
    pub problem: Option<String>,
}

impl Links {
    /// A partition that cannot be repaired does not stop the others.
    #[doc(hidden)]
    pub async fn repair(
        &self,
        name: &str,
        request: &RepairRequest,
    ) -> Result<Vec<PartitionRepair>, LinkError> {
        let source = Source::open(&self.node, &*self.link(name)?).await;
        let source = source.map_err(LinkError::Invalid)?;
        let image = self.image();
        let mut mirrors = mirrors(&image, name);
        if let Some(only) = &request.topic {
            mirrors.retain(|(_, topic)| *topic.name == **only);
            let (_, topic) = mirrors
                .first()
                .ok_or_else(|| LinkError::NoMirror(only.clone(), name.into()))?;
            if let Some(number) = request
                .partition
                .filter(|one| !topic.partitions.contains_key(one))
            {
                return Err(LinkError::Invalid(format!(
                    "{only} has no partition {number}"
                )));
            }
        }
        mirrors.sort_by_key(|(_, topic)| &topic.name);
        let mut repairs = Vec::new();
        for (mirror, topic) in mirrors {
            if mirror.state == MirrorState::Failed {
                let advice = "the whole mirror has failed; fail it over, or delete it for a new copy, which deletes the offsets that groups have committed in this cluster";
                repairs.push(PartitionRepair {
                    topic: topic.name.to_string(),
                    partition: None,
                    fault: mirror.failure().unwrap_or_default(),
                    repair: None,
                    problem: Some(advice.into()),
                });
                continue;
            }
            let mut faults: Vec<_> = mirror.faults().collect();
            faults.retain(|(number, _)| request.partition.is_none_or(|only| only == *number));
            for (number, fault) in faults {
                let name = TopicPartition::new(topic.name.clone(), number);
                let repaired = async {
                    let (repair, effect) = self.plan_repair(&source, mirror, &name, fault).await?;
                    let id = TopicIdPartition {
                        topic_id: topic.id,
                        partition: number,
                    };
                    let command = LinkCommand::Repair(id, fault.clone(), repair);
                    if request.is_dry_run {
                        self.try_on(&mut (*self.image()).clone(), command)?;
                    } else {
                        self.commit(command).await?;
                    }
                    Ok::<_, LinkError>(effect)
                };
                let repaired = repaired.await;
                repairs.push(PartitionRepair {
                    topic: topic.name.to_string(),
                    partition: Some(number),
                    fault: fault.reason.clone(),
                    problem: repaired.as_ref().err().map(ToString::to_string),
                    repair: repaired.ok(),
                });
            }
        }
        Ok(repairs)
    }

    async fn plan_repair(
        &self,
        source: &Source,
        mirror: &Mirror,
        partition: &TopicPartition,
        fault: &PartitionFault,
    ) -> Result<(Repair, String), LinkError> {
        Ok(match fault.kind {
            FaultKind::Gap(gap) => {
                // The source has gone on deleting since the fault.
                let topic = &*partition.topic;
                let metadata = source.metadata(Some(&[topic.into()])).await.map_err(LinkError::Source)?;
                let starts = source.topic_offsets(&metadata, &[topic], EARLIEST).await;
                let silent = || LinkError::Source(format!("the leader of {partition} does not respond"));
                let end_offset = gap.end_offset.max(*starts.get(partition).ok_or_else(silent)?);
                let rest = if self.follows_retention(mirror) {
                    "the mirror deletes its older records, as the source has"
                } else {
                    "transactions that are open before the gap are aborted"
                };
                let effect = format!(
                    "the copy skips the offsets {} to {}, and {rest}",
                    gap.start_offset,
                    end_offset.saturating_sub(1)
                );
                (Repair::AcceptGap(end_offset, now_ms()), effect)
            }
            FaultKind::Compacted => (
                Repair::AcceptCompaction(now_ms()),
                "the copy continues, and a key that was deleted meanwhile may keep its old value; `link verify` finds such keys".into(),
            ),
            FaultKind::Diverged => {
                let Range { start, end } = self.divergence(source, partition).await?;
                let effect = format!(
                    "the mirror deletes its records from offset {start} on, and copies the source's instead; a consumer of the mirror that has read beyond offset {end} either reads again from there, or misses the new records below its offset"
                );
                (Repair::Truncate(start, end), effect)
            }
        })
    }
}
