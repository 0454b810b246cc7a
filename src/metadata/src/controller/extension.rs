//! Decides about the commands of every level (ADR 72).

use super::partitions::check_broker_epoch;
use super::restore::place_on_fewer;
use super::{Answer, ControllerContext, Decision, Refusal, decide, links};
use crate::features::check_level;
use crate::{
    ClusterImage, ClusterRecord, CommandExtension, ControllerCommand, MetadataRecord,
    RecordExtension,
};

/// The records to commit, and the response after the commit.
#[derive(Debug)]
#[non_exhaustive]
pub struct ControllerDecision {
    pub records: Vec<ClusterRecord>,
    pub answer: Answer,
}

impl From<Decision> for ControllerDecision {
    fn from(decision: Decision) -> Self {
        Self {
            records: decision.records.into_iter().map(Into::into).collect(),
            answer: decision.answer,
        }
    }
}

/// No record is newer than the finalised level.
pub fn decide_command(
    image: &ClusterImage,
    context: &ControllerContext,
    command: ControllerCommand,
) -> Result<ControllerDecision, Refusal> {
    let records = match command {
        ControllerCommand::Base(mut command) => {
            let mirror = links::note_overrides(image, &mut command);
            let mut decision = ControllerDecision::from(decide(image, context, command)?);
            decision.records.extend(mirror);
            let deletions = opted_out_deletions(image, &decision.records);
            decision.records.extend(deletions);
            return Ok(decision);
        }
        ControllerCommand::Extension(CommandExtension::PlaceRestored) => {
            let records = place_on_fewer(image);
            let answer = Answer::Done;
            return Ok(Decision { records, answer }.into());
        }
        ControllerCommand::Extension(CommandExtension::Link(command)) => {
            return at_level(image, links::decide(image, context, *command)?);
        }
        ControllerCommand::Extension(CommandExtension::Registry(command)) => {
            let records = command.decide(image, context)?;
            return at_level(image, records.into_iter().map(Into::into).collect());
        }
        ControllerCommand::Extension(CommandExtension::Cordon(id, epoch)) => {
            vec![RecordExtension::Cordoned(
                check_broker_epoch(image, id, epoch)?.id,
            )]
        }
        ControllerCommand::Extension(CommandExtension::Uncordon(id, epoch)) => {
            vec![RecordExtension::Uncordoned(
                check_broker_epoch(image, id, epoch)?.id,
            )]
        }
        ControllerCommand::Extension(CommandExtension::Evict(requests)) => requests
            .iter()
            .filter_map(|request| request.decide(image))
            .map(RecordExtension::Eviction)
            .collect(),
        ControllerCommand::Extension(CommandExtension::MarkIdle(leader, point, marks)) => marks
            .iter()
            .filter_map(|mark| mark.decide(image, leader, point))
            .map(RecordExtension::Activity)
            .collect(),
        ControllerCommand::Extension(CommandExtension::MarkActive(partitions)) => partitions
            .into_iter()
            .filter_map(|partition| image.activate(partition))
            .map(RecordExtension::Activity)
            .collect(),
        ControllerCommand::Extension(CommandExtension::ForgetUnsavedTopics(ids)) => ids
            .into_iter()
            .map(RecordExtension::ForgetUnsavedTopic)
            .collect(),
        ControllerCommand::Extension(CommandExtension::TakeStopLease(lease, now_ms)) => {
            lease.grant(image, now_ms)?
        }
        ControllerCommand::Extension(CommandExtension::EndStopLease(lease)) => {
            lease.end(image).into_iter().collect()
        }
    };
    at_level(
        image,
        records.into_iter().map(ClusterRecord::Extension).collect(),
    )
}

fn opted_out_deletions(image: &ClusterImage, records: &[ClusterRecord]) -> Vec<ClusterRecord> {
    let topics = records.iter().filter_map(|record| match record {
        ClusterRecord::Base(MetadataRecord::RemoveTopic { id }) => image.opted_out_deletion(*id),
        _ => None,
    });
    topics
        .map(|topic| ClusterRecord::Extension(RecordExtension::UnsavedTopic(topic)))
        .collect()
}

fn at_level(
    image: &ClusterImage,
    records: Vec<ClusterRecord>,
) -> Result<ControllerDecision, Refusal> {
    check_level(image, records.iter().map(ClusterRecord::level))?;
    Ok(ControllerDecision {
        records,
        answer: Answer::Done,
    })
}
