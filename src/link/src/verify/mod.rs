//! Reads a mirror and its source as a consumer, and compares their records. One pass covers both
//! isolation levels: `read_committed` also delivers the aborted records, with their list.

mod progress;
mod reader;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::AtomicI64;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use kafka_protocol::messages as m;
use serde::{Deserialize, Serialize};
use strandline_metadata::TopicImage;
use strandline_metadata::config::TopicConfig;
use strandline_metadata::link::{Mirror, MirrorState};
use strandline_types::{BrokerId, Offset, TopicPartition};
use strandline_wire::ApiKey;
use strandline_wire::special_timestamp::{EARLIEST, LATEST};

pub(crate) use self::progress::Verifications;
pub use self::progress::VerifyProgress;
use self::reader::{Fetch, Reader, TOO_LARGE, compare};
use crate::comparison::Comparison;
use crate::readiness::{Objection, Readiness};
use crate::selection::Selection;
use crate::slot::lag_limit_ms;
use crate::source::{REQUEST_TIMEOUT, Source, SourceMetadata, describe};
use crate::status::Progress;
use crate::sync::{SourceEnds, mirrors, partitions_of};
use crate::{LinkError, Links};

/// A sample of a partition has at most so many ranges, and one for each `MIN_SAMPLED_OFFSETS`.
const MAX_SAMPLED_RANGES: i64 = 16;
const MIN_SAMPLED_OFFSETS: i64 = 1000;
const SILENT: &str = "the source's leader does not respond";
const CONCURRENT_PARTITIONS: usize = 4;
/// The newest version that names topics.
const FETCH_VERSION: i16 = 12;
/// Sends a fetch of this version to a broker, in the name of the operator.
pub type LocalFetch<'a> = dyn Fn(BrokerId, i16, m::FetchRequest) -> BoxFuture<'a, Result<m::FetchResponse, String>>
    + Send
    + Sync
    + 'a;

#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VerifiedTopic {
    pub topic: String,
    /// The records that both sides have, and that are equal.
    pub equal_records: u64,
    /// The source has these, but the mirror does not, or they are in an open transaction.
    pub uncompared_offsets: i64,
    /// The first difference of each partition, or the reason why it was not compared.
    pub faults: Vec<String>,
}

#[derive(Debug, Default)]
#[doc(hidden)]
pub struct VerifyRequest {
    pub topic: Option<String>,
    /// Of each partition's offsets. The default is all.
    pub sample_percent: Option<f64>,
    /// For [`Links::verify_progress`].
    pub id: Option<String>,
}

struct Verification<'a> {
    links: &'a Links,
    source: &'a Source,
    local: &'a LocalFetch<'a>,
    metadata: SourceMetadata,
    progress: Progress,
    starts: SourceEnds,
    ends: SourceEnds,
    /// By the mirror's own `cleanup.policy`.
    is_compacted: bool,
    /// Of each partition's offsets.
    share: f64,
    read_offsets: &'a AtomicI64,
}

/// Of one partition.
#[derive(Default)]
struct Compared {
    equal_records: u64,
    offsets: i64,
    /// The fault about batches that were too large.
    omission: Option<String>,
}

/// Ranges at random places, so that each run compares other records. The last one has the newest
/// records, in which a truncation of the source shows.
fn sample(offsets: Range<Offset>, share: f64, random: u64) -> Vec<Range<Offset>> {
    let count = offsets.end.saturating_sub(offsets.start);
    let wanted = (count as f64 * share).ceil() as i64;
    if wanted >= count {
        return vec![offsets];
    }
    let ranges = (wanted / MIN_SAMPLED_OFFSETS).clamp(1, MAX_SAMPLED_RANGES);
    let (stride, length) = (count / ranges, wanted / ranges);
    let shift = (random >> 1) as i64 % (stride - length + 1);
    let range = |number| {
        let end = offsets.end - number * stride - if number == 0 { 0 } else { shift };
        end - length..end
    };
    (0..ranges).rev().map(range).collect()
}

impl Links {
    pub async fn verify(
        &self,
        name: &str,
        only: Option<&str>,
        local: &LocalFetch<'static>,
    ) -> Result<Vec<VerifiedTopic>, LinkError> {
        let request = VerifyRequest {
            topic: only.map(str::to_owned),
            ..VerifyRequest::default()
        };
        self.verify_with(name, &request, local).await
    }

    /// A topic that has failed, or that matches and has no mirror, has that as a fault.
    #[doc(hidden)]
    pub async fn verify_with(
        &self,
        name: &str,
        request: &VerifyRequest,
        local: &LocalFetch<'static>,
    ) -> Result<Vec<VerifiedTopic>, LinkError> {
        let share = request
            .sample_percent
            .map_or(1.0, |percent| percent / 100.0);
        if !(share > 0.0 && share <= 1.0) {
            return Err(LinkError::Invalid(
                "a sample is above 0 and at most 100 percent".into(),
            ));
        }
        let is_chosen = |topic: &str| request.topic.as_ref().is_none_or(|only| only == topic);
        let source = Source::open(&self.node, &*self.link(name)?).await;
        let source = source.map_err(LinkError::Invalid)?;
        let image = self.image();
        let mut mirrors = mirrors(&image, name);
        mirrors.retain(|(_, topic)| is_chosen(&topic.name));
        mirrors.sort_by_key(|(_, topic)| &topic.name);
        let all = self
            .gather_progress_of(name, request.topic.as_deref())
            .await;
        let offsets = all
            .values()
            .map(|at| at.high_watermark - at.log_start_offset);
        let total = (offsets.fold(0, i64::saturating_add) as f64 * share) as i64;
        let running = self.verifications.begin(request.id.as_deref(), total);
        let mut verified = BTreeMap::new();
        for (mirror, topic) in mirrors {
            // In this order, the source's ends cannot be below the mirror's.
            let progress = self.gather_progress_of(name, Some(&topic.name)).await;
            let metadata = source
                .metadata(Some(&[topic.name.to_string()]))
                .await
                .map_err(LinkError::Source)?;
            let config =
                TopicConfig::resolve(image.topic_configs(&topic.name), &self.node.config());
            let verification = Verification {
                is_compacted: config.cleanup_policy.compact,
                starts: source
                    .topic_offsets(&metadata, &[&topic.name], EARLIEST)
                    .await,
                ends: source
                    .topic_offsets(&metadata, &[&topic.name], LATEST)
                    .await,
                links: self,
                source: &source,
                local: &|broker, version, request| local(broker, version, request),
                metadata,
                progress,
                share,
                read_offsets: running.read_offsets(),
            };
            verified.insert(
                topic.name.to_string(),
                verification.topic(mirror, topic).await,
            );
        }
        // The comparison may have taken days, so this comes last.
        for objection in self.uncopied_topics(name, &source).await? {
            if let Some(topic) = objection.subject().filter(|topic| is_chosen(topic)) {
                let entry = verified.entry(topic.to_owned()).or_default();
                topic.clone_into(&mut entry.topic);
                entry.faults.push(objection.message.clone());
            }
        }
        if verified.is_empty() {
            return Err(LinkError::Invalid(format!(
                "link {name} has no such mirror"
            )));
        }
        Ok(verified.into_values().collect())
    }

    async fn uncopied_topics(
        &self,
        link: &str,
        source: &Source,
    ) -> Result<Vec<Objection>, LinkError> {
        let metadata = source.metadata(None).await.map_err(LinkError::Source)?;
        let link = self.link(link)?;
        let readiness = Readiness {
            image: &self.image(),
            link: &link,
            selection: &Selection::of(&link)?,
            metadata: &metadata,
            rejected: &BTreeMap::new(),
            states: &[],
            is_cut_over: false,
        };
        let objections = readiness.of_topics().into_iter();
        Ok(objections.filter(Objection::concerns_records).collect())
    }
}

impl Verification<'_> {
    async fn topic(&self, mirror: &Mirror, topic: &TopicImage) -> VerifiedTopic {
        let mut verified = VerifiedTopic {
            topic: topic.name.to_string(),
            ..VerifiedTopic::default()
        };
        if self
            .metadata
            .topic(&topic.name)
            .is_ok_and(|found| found.partitions.len() > topic.partitions.len())
        {
            verified
                .faults
                .push("the source has more partitions".into());
        }
        let comparisons = partitions_of(topic).map(|name| async move {
            let compared = self.partition(mirror, topic, &name).await;
            (name, compared)
        });
        let mut comparisons =
            stream::iter(comparisons.collect::<Vec<_>>()).buffered(CONCURRENT_PARTITIONS);
        while let Some((name, compared)) = comparisons.next().await {
            let fault = match compared {
                Ok((equal, uncompared, omission)) => {
                    verified.equal_records += equal;
                    verified.uncompared_offsets =
                        verified.uncompared_offsets.saturating_add(uncompared);
                    omission
                }
                Err(fault) => Some(fault),
            };
            let named = fault.map(|fault| format!("{name}: {fault}"));
            verified.faults.extend(named);
        }
        verified
    }

    /// A response that is too large to be forwarded proves that the operator may read the mirror, so
    /// the broker then fetches in its own name. The broker needs its own right to read.
    async fn fetch_mirror(
        &self,
        leader: BrokerId,
        request: m::FetchRequest,
    ) -> Result<m::FetchResponse, String> {
        let too_large = match (self.local)(leader, FETCH_VERSION, request.clone()).await {
            Err(problem) if problem.contains(TOO_LARGE) => problem,
            forwarded => return forwarded,
        };
        let api = (ApiKey::Fetch, FETCH_VERSION);
        let direct = self
            .links
            .connections
            .call(leader, api, &request, REQUEST_TIMEOUT);
        let has_records = |response: &m::FetchResponse| {
            let mut partitions = response.responses.iter().flat_map(|t| &t.partitions);
            partitions.any(|data| data.records.as_ref().is_some_and(|all| !all.is_empty()))
        };
        direct.await.ok().filter(has_records).ok_or(too_large)
    }

    /// Returns the numbers of equal records and of uncompared offsets, and the fault about skipped batches.
    async fn partition(
        &self,
        mirror: &Mirror,
        topic: &TopicImage,
        name: &TopicPartition,
    ) -> Result<(u64, i64, Option<String>), String> {
        self.metadata
            .topic(&topic.name)?
            .replaces(mirror)
            .map_or(Ok(()), Err)?;
        let theirs = self.metadata.leader(name).ok_or(SILENT)?.broker;
        let (&start, &end) = self
            .starts
            .get(name)
            .zip(self.ends.get(name))
            .ok_or(SILENT)?;
        let leader = topic
            .partitions
            .get(&name.partition)
            .and_then(|state| state.leader);
        let (leader, own) = leader
            .zip(self.progress.get(name))
            .ok_or("the mirror has no leader")?;
        let copied_end = if mirror.is_read_only() {
            own.last_stable_offset
        } else {
            let promoted_at = mirror.end_offsets.get(name.partition as usize);
            *promoted_at.ok_or("after a failover, the end of the copy is unknown")?
        };
        if end < copied_end {
            return Err(format!(
                "the source ends at offset {end}, and the mirror at {copied_end}"
            ));
        }
        if mirror.state == MirrorState::Paused
            && own.high_watermark > 0
            && start > own.high_watermark
        {
            return Err(format!(
                "the source has deleted the offsets {} to {} while the mirror is paused",
                own.high_watermark,
                start - 1
            ));
        }
        let fetch_mirror: &Fetch = &move |request| Box::pin(self.fetch_mirror(leader, request));
        let fetch_source: &Fetch = &move |request| {
            Box::pin(async move {
                let channel = self.source.cluster.broker(theirs).await.map_err(describe)?;
                let version = channel.version_of::<m::FetchRequest>().map_err(describe)?;
                channel
                    .call_version(&request, version.min(FETCH_VERSION), REQUEST_TIMEOUT)
                    .await
                    .map_err(describe)
            })
        };
        let is_compacted = self.is_compacted || lag_limit_ms(mirror).is_some();
        let mut first = start.max(own.log_start_offset);
        let (random, _) = uuid::Uuid::new_v4().as_u64_pair();
        let mut total = Compared::default();
        for range in sample(first.min(copied_end)..copied_end, self.share, random) {
            while first < range.end {
                let offsets = first.max(range.start)..range.end;
                let mut source = Reader::new(fetch_source, None, name, offsets.clone());
                let mut copy = Reader::new(fetch_mirror, Some(fetch_source), name, offsets.clone());
                let comparison = if is_compacted {
                    Comparison::of_compacted()
                } else {
                    Comparison::new(offsets.start)
                };
                let pass = compare(&mut source, &mut copy, comparison, self.read_offsets).await?;
                let mut unmatched = pass.unmatched;
                let reached = pass.expired_at.unwrap_or(offsets.end);
                total.equal_records += pass.equal_records;
                total.offsets +=
                    reached - offsets.start - unmatched.len() as i64 - copy.skipped_offsets();
                total.omission = total.omission.or(copy.omission(leader));
                if pass.expired_at.is_some() {
                    first = self.start_after(mirror, name, reached).await?;
                    continue;
                }
                // A key's last value may lie outside a sample.
                if self.share >= 1.0 && !unmatched.is_empty() {
                    // A later record of the same key lets one side compact earlier.
                    let end = self.source_offset(name, LATEST).await?;
                    source.forget_keys(copied_end..end, &mut unmatched).await?;
                    copy.forget_keys(copied_end..own.high_watermark, &mut unmatched)
                        .await?;
                    // A skipped batch may have the last value of any earlier key.
                    let known = unmatched.values().filter(|at| **at >= copy.skipped_end());
                    if let Some(offset) = known.min() {
                        return Err(format!(
                            "the last value of the key at offset {offset} differs"
                        ));
                    }
                }
                break;
            }
        }
        let uncompared = end.saturating_sub(start) - total.offsets;
        Ok((total.equal_records, uncompared, total.omission))
    }

    async fn source_offset(
        &self,
        name: &TopicPartition,
        timestamp: i64,
    ) -> Result<Offset, &'static str> {
        let leader = self
            .metadata
            .leader(name)
            .map(|leader| (name.clone(), leader));
        let offsets = self.source.offsets(leader, timestamp).await;
        offsets.get(name).copied().ok_or(SILENT)
    }

    /// The first offset that both sides have, after one of them has rejected a fetch at or after `offset`.
    async fn start_after(
        &self,
        mirror: &Mirror,
        name: &TopicPartition,
        offset: Offset,
    ) -> Result<Offset, &'static str> {
        let progress = self
            .links
            .gather_progress_of(&mirror.link, Some(&name.topic))
            .await;
        let own = progress.get(name).ok_or("the mirror has no leader")?;
        let start = own
            .log_start_offset
            .max(self.source_offset(name, EARLIEST).await?);
        let is_expired = start > offset;
        is_expired
            .then_some(start)
            .ok_or("one side was truncated during the comparison")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_has_its_share_in_separate_ranges_and_ends_with_the_newest_records() {
        for (count, share, random) in [
            (1, 0.01, 0),
            (999, 0.5, 7),
            (1 << 40, 0.001, u64::MAX),
            (100_003, 0.9999, 12),
        ] {
            let ranges = sample(50..50 + count, share, random);
            let sampled: i64 = ranges.iter().map(|range| range.end - range.start).sum();
            assert!(
                (sampled as f64 - count as f64 * share).abs() <= 16.0,
                "{ranges:?}"
            );
            assert!(ranges.is_sorted_by(|a, b| a.end <= b.start), "{ranges:?}");
            assert!(ranges[0].start >= 50 && ranges.last().unwrap().end == 50 + count);
        }
    }
}
