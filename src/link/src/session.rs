//! The fetch session (KIP-227) with one broker of the source, in which an idle partition costs no
//! bytes. Pure.

use std::collections::{BTreeMap, HashMap};

use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_types::Offset;
use strandline_wire::{ErrorCode, text};
use uuid::Uuid;

const FIRST_VERSION: i16 = 7;
const PARTITION_BYTES: i32 = 4 << 20;
const SESSION_ERRORS: [ErrorCode; 3] = [
    ErrorCode::FetchSessionIdNotFound,
    ErrorCode::InvalidFetchSessionEpoch,
    ErrorCode::FetchSessionTopicIdError,
];

/// A topic as a response names it, and a partition.
pub(crate) type Place = (Uuid, String, i32);

#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Position {
    pub offset: Offset,
    pub leader_epoch: i32,
}

#[derive(Default)]
pub(crate) struct Session {
    version: i16,
    id: i32,
    /// 0 begins a session.
    epoch: i32,
    partitions: HashMap<Place, Known>,
}

/// The source's knowledge of a partition.
struct Known {
    position: Position,
    /// The log start offset and the high watermark of the last response, unless it had an error.
    offsets: Option<(Offset, Offset)>,
}

impl Session {
    /// Names the partitions that have changed, in the order of `wanted`. Drop the session unless a
    /// response follows.
    pub fn request(&mut self, version: i16, wanted: &[(Place, Position)]) -> m::FetchRequest {
        if self.version != version || self.id == 0 {
            *self = Self {
                version,
                ..Self::default()
            };
        }
        let mut before = std::mem::take(&mut self.partitions);
        let mut topics: Vec<FetchTopic> = Vec::new();
        for (place, position) in wanted {
            let known = before.remove(place);
            if known
                .as_ref()
                .is_none_or(|known| known.position != *position)
            {
                add(&mut topics, place, *position);
            }
            let known = Known {
                position: *position,
                offsets: known.and_then(|known| known.offsets),
            };
            self.partitions.insert(place.clone(), known);
        }
        let request = m::FetchRequest::default().with_topics(topics);
        if version < FIRST_VERSION {
            return request;
        }
        let mut forgotten = BTreeMap::<_, Vec<_>>::new();
        for (id, name, partition) in before.into_keys() {
            forgotten.entry((id, name)).or_default().push(partition);
        }
        let forgotten = forgotten.into_iter().map(|((id, name), partitions)| {
            ForgottenTopic::default()
                .with_topic_id(id)
                .with_topic(m::TopicName(text(name)))
                .with_partitions(partitions)
        });
        request
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_forgotten_topics_data(forgotten.collect())
    }

    /// Whether the source has only lost the session, which the next request replaces.
    pub fn is_lost(&mut self, error_code: i16) -> bool {
        let is_lost = self.id != 0 && SESSION_ERRORS.iter().any(|code| code.code() == error_code);
        if is_lost {
            *self = Self::default();
        }
        is_lost
    }

    /// One entry for each of `wanted`. A partition that an incremental response leaves out has its
    /// last offsets, and no records. A throttled response says nothing about those that it leaves out.
    pub fn partitions(
        &mut self,
        response: m::FetchResponse,
        wanted: &[(Place, Position)],
    ) -> Vec<Option<PartitionData>> {
        let is_rest_unchanged = self.id != 0 && response.throttle_time_ms <= 0;
        if self.id == 0 {
            self.id = response.session_id;
        }
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        let mut found = HashMap::new();
        for topic in response.responses {
            for data in topic.partitions {
                let place = (
                    topic.topic_id,
                    topic.topic.to_string(),
                    data.partition_index,
                );
                found.insert(place, data);
            }
        }
        let data_of = |(place, _): &(Place, Position)| {
            let known = self.partitions.get_mut(place)?;
            if let Some(data) = found.remove(place) {
                let offsets = (data.log_start_offset, data.high_watermark);
                known.offsets = (data.error_code == 0).then_some(offsets);
                return Some(data);
            }
            let (start, end) = known.offsets.filter(|_| is_rest_unchanged)?;
            let unchanged = PartitionData::default().with_log_start_offset(start);
            Some(unchanged.with_high_watermark(end))
        };
        wanted.iter().map(data_of).collect()
    }
}

fn add(topics: &mut Vec<FetchTopic>, (id, name, number): &Place, position: Position) {
    let partition = FetchPartition::default()
        .with_partition(*number)
        .with_current_leader_epoch(position.leader_epoch)
        .with_fetch_offset(position.offset)
        .with_partition_max_bytes(PARTITION_BYTES);
    let is_same = |last: &&mut FetchTopic| last.topic_id == *id && last.topic.as_str() == name;
    match topics.last_mut().filter(is_same) {
        Some(last) => last.partitions.push(partition),
        None => topics.push(
            FetchTopic::default()
                .with_topic_id(*id)
                .with_topic(m::TopicName(text(name.as_str())))
                .with_partitions(vec![partition]),
        ),
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_response::FetchableTopicResponse;

    use super::*;

    fn wanted(offsets: &[Offset]) -> Vec<(Place, Position)> {
        let position = |offset| Position {
            offset,
            leader_epoch: 0,
        };
        let places = (0..).map(|number| (Uuid::nil(), String::new(), number));
        places.zip(offsets.iter().copied().map(position)).collect()
    }

    /// Returns the named and the forgotten partitions, and the high watermarks.
    fn fetch(session: &mut Session, offsets: &[Offset], sent: &[i32], throttle_ms: i32) -> String {
        let wanted = wanted(offsets);
        let request = session.request(12, &wanted);
        let named = request.topics.iter().flat_map(|topic| &topic.partitions);
        let named: Vec<_> = named.map(|one| one.partition).collect();
        let forgotten = request.forgotten_topics_data.into_iter();
        let forgotten: Vec<_> = forgotten.flat_map(|topic| topic.partitions).collect();
        let data = sent.iter().map(|number| {
            let data = PartitionData::default().with_partition_index(*number);
            data.with_high_watermark(offsets[*number as usize])
        });
        let topic = FetchableTopicResponse::default().with_partitions(data.collect());
        let response = m::FetchResponse::default()
            .with_session_id(7)
            .with_throttle_time_ms(throttle_ms)
            .with_responses(vec![topic]);
        let ends = session.partitions(response, &wanted).into_iter();
        let ends: Vec<_> = ends
            .map(|data| data.map_or(-1, |d| d.high_watermark))
            .collect();
        format!("{named:?} {forgotten:?} {ends:?}")
    }

    #[test]
    fn only_changes_are_sent_and_only_an_unthrottled_silence_means_no_change() {
        let session = &mut Session::default();
        assert_eq!(fetch(session, &[5, 6], &[0, 1], 0), "[0, 1] [] [5, 6]");
        assert_eq!(fetch(session, &[5, 6], &[], 0), "[] [] [5, 6]");
        assert_eq!(fetch(session, &[5, 9], &[1], 0), "[1] [] [5, 9]");
        assert_eq!(fetch(session, &[5, 9], &[], 100), "[] [] [-1, -1]");
        assert_eq!(fetch(session, &[5], &[], 0), "[] [1] [5]");
        assert!(session.is_lost(ErrorCode::FetchSessionIdNotFound.code()));
        assert_eq!(fetch(session, &[5], &[], 0), "[0] [] [-1]");
    }
}
