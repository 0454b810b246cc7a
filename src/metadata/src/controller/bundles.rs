//! The life cycle of segment bundles: announced, finished together with all their segments, released and forgotten.

use minicbor::{Decode, Encode};
use strandline_types::{RemoteLogSegmentId, RemoteLogSegmentMetadata, RemoteLogSegmentState};

use super::rewrites::Replacement;
use super::tiering::{TierAction, TierRequest, not_started, state_of};
use super::{Answer, Command, Decision, Refusal, tiering};
use crate::{BundleState, ClusterImage, MetadataRecord, SegmentBundle, TieringState};

const RELEASES_PER_COMMAND: usize = 10_000;

#[derive(Clone, Debug, Encode, Decode)]
pub enum BundleCommand {
    #[n(0)]
    Start(#[n(0)] SegmentBundle),
    /// Each request is a `FinishUpload` or a `Replace` without an announcement, and gets a result of its own.
    #[n(1)]
    Finish(#[n(0)] SegmentBundle, #[n(1)] Vec<TierRequest>),
    /// Without effect on a bundle that has finished.
    #[n(2)]
    Abandon(#[n(0)] RemoteLogSegmentId),
    /// Releases [`ClusterImage::unneeded_bundles`], and forgets [`ClusterImage::redundant_entries`].
    #[n(3)]
    ReleaseUnneeded,
    /// The object is deleted.
    #[n(4)]
    Forget(#[n(0)] RemoteLogSegmentId),
}

impl From<BundleCommand> for Command {
    fn from(command: BundleCommand) -> Self {
        Self::Bundle(Box::new(command))
    }
}

pub(super) fn decide(image: &ClusterImage, command: BundleCommand) -> Result<Decision, Refusal> {
    let started = |id| {
        image
            .bundle(id)
            .filter(|bundle| bundle.state == BundleState::Started)
    };
    let records = match command {
        BundleCommand::Start(new)
            if image.bundle(new.id).is_none() && new.state == BundleState::Started =>
        {
            vec![MetadataRecord::Bundle(new)]
        }
        BundleCommand::Finish(bundle, requests) if started(bundle.id).is_some() => {
            return Ok(finish(image.clone(), bundle, requests));
        }
        BundleCommand::Start(bundle) | BundleCommand::Finish(bundle, _) => {
            return Err(not_started(bundle.id));
        }
        BundleCommand::Abandon(id) => started(id).into_iter().map(released).collect(),
        BundleCommand::ReleaseUnneeded => {
            let bundles = image.unneeded_bundles().into_iter().map(released);
            let entries = image.redundant_entries().into_iter();
            let entries = entries.map(|entry| MetadataRecord::RemoveRemoteSegment {
                partition: entry.partition,
                id: entry.id,
            });
            bundles.chain(entries).take(RELEASES_PER_COMMAND).collect()
        }
        BundleCommand::Forget(id) => Vec::from_iter(
            image
                .bundle(id)
                .is_some_and(SegmentBundle::is_garbage)
                .then_some(MetadataRecord::RemoveBundle(id)),
        ),
    };
    Ok(Decision {
        records,
        answer: Answer::Done,
    })
}

fn released(bundle: &SegmentBundle) -> MetadataRecord {
    let state = if bundle.state == BundleState::Started {
        BundleState::Abandoned
    } else {
        BundleState::Released
    };
    MetadataRecord::Bundle(SegmentBundle {
        state,
        ..bundle.clone()
    })
}

fn finish(mut image: ClusterImage, bundle: SegmentBundle, requests: Vec<TierRequest>) -> Decision {
    let mut records = Vec::new();
    let results = requests
        .into_iter()
        .map(|request| {
            add_segment(&mut image, bundle.id, request).map(|added| records.extend(added))
        })
        .collect();
    records.push(MetadataRecord::Bundle(SegmentBundle {
        state: BundleState::Finished,
        ..bundle
    }));
    Decision {
        records,
        answer: Answer::Results(results),
    }
}

/// Decides as for an announced segment, and applies the result to `image`, which the next segment may continue.
fn add_segment(
    image: &mut ClusterImage,
    bundle: RemoteLogSegmentId,
    request: TierRequest,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let partition = request.partition;
    let entry = match &request.action {
        TierAction::FinishUpload(entry)
        | TierAction::Replace(Replacement { output: entry, .. })
            if entry.bundle() == Some(bundle)
                && entry.partition == partition
                && image.is_tiered(partition.topic_id) =>
        {
            entry.clone()
        }
        _ => {
            return Err(Refusal::Fenced(format!(
                "{partition} takes no segment from bundle {bundle}"
            )));
        }
    };
    image.apply(MetadataRecord::RemoteSegment(RemoteLogSegmentMetadata {
        state: RemoteLogSegmentState::CopySegmentStarted,
        ..entry
    }));
    let mut records = tiering::decide(image, request)?;
    if state_of(image, partition).is_none() {
        records.insert(
            0,
            MetadataRecord::Tiering {
                partition,
                state: TieringState::default(),
            },
        );
    }
    records
        .iter()
        .for_each(|record| image.apply(record.clone()));
    Ok(records)
}
