//! Plain and idempotent produces, and offset commits.

use anyhow::Result;
use bytes::Bytes;
use rand::RngExt;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchBuilder, RecordHeader, RecordToWrite};
use strandline_wire::compression::Compression;

use super::Worker;
use crate::client::{Batch, Client, ID_HEADER, Protocol, Session, error_code, is_retriable};
use crate::history::now_ms;
use crate::model::{Payload, TopicId, TransactionId};
use crate::random::{pick, value};
use crate::violation::Rule;

const MEMBER_ATTEMPTS: usize = 3;

impl Worker<'_> {
    /// One attempt without a producer id. After an error, the batch may or may not be in the log.
    pub(super) fn produce_plain(&mut self) -> Result<()> {
        let topic = self.any_topic();
        // Waits for a leader: every record with an unknown fate weakens the checks of its key until the audit.
        self.end_offset(topic)?;
        let batch = self.new_batch(topic, None, None);
        match self.client.produce(&batch, None) {
            Ok(base_offset) => self.acknowledge(&batch, base_offset),
            Err(error) if is_retriable(&error) => {
                self.detail(format!("t{topic} {:?} in doubt: {error}", batch.ids));
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn produce_idempotent(&mut self) -> Result<()> {
        let topic = self.any_topic();
        self.produce_in_session(topic)
    }

    /// Writes about a segment's worth of batches to a stream, so that its files are recycled.
    pub(super) fn fill_segment(&mut self) -> Result<()> {
        match self.any_stream() {
            Some(topic) => (0..5).try_for_each(|_| self.produce_in_session(topic)),
            None => Ok(()),
        }
    }

    pub(super) fn produce_in_session(&mut self, topic: TopicId) -> Result<()> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => self.client.init_producer(None, Protocol::V2, 0)?,
        };
        self.last_idempotent_batch = Some(self.produce_next(topic, &mut session, None)?);
        self.session = Some(session);
        Ok(())
    }

    /// Acts as a producer that lost a response. The batch must keep its offsets.
    pub(super) fn repeat_last_batch(&mut self) -> Result<()> {
        let session = self.session.take();
        if let (Some(session), Some(batch)) = (&session, self.last_idempotent_batch.take()) {
            self.run.model().resend(&batch.ids);
            self.deliver(&batch, session)?;
        }
        self.session = session;
        Ok(())
    }

    pub(super) fn commit_offset(&mut self) -> Result<()> {
        let (topic, group) = (self.any_topic(), self.name.clone());
        self.check_committed_offset(&group, topic)?;
        let offset = self.rng.random_range(0..1_000_000);
        self.client.commit_offset(&group, None, topic, offset)?;
        self.detail(format!("committed offset {offset} of t{topic}"));
        self.run.model().commit_offset(&group, topic, offset);
        Ok(())
    }

    /// A member epoch that the coordinator has sent is durable: later ones are no lower.
    pub(super) fn commit_as_member(&mut self) -> Result<()> {
        self.commit_in("consumer", |client, group, topic| {
            client.join_consumer_group(group, topic)
        })
    }

    pub(super) fn commit_as_streams_member(&mut self) -> Result<()> {
        self.commit_in("streams", |client, group, _| {
            client.join_streams_group(group)
        })
    }

    fn commit_in(
        &mut self,
        kind: &str,
        join: fn(&mut Client, &str, TopicId) -> Result<i32>,
    ) -> Result<()> {
        let (topic, group) = (self.any_topic(), format!("{}-{kind}", self.name));
        self.check_committed_offset(&group, topic)?;
        let offset = self.rng.random_range(0..1_000_000);
        for _ in 0..MEMBER_ATTEMPTS {
            let epoch = join(&mut self.client, &group, topic)?;
            if let Some(before) = self
                .member_epochs
                .insert(group.clone(), epoch)
                .filter(|before| epoch < *before)
            {
                let detail = format!("{group} went from epoch {before} back to {epoch}");
                return Err(Rule::MemberEpoch.broken(detail).into());
            }
            match self
                .client
                .commit_offset(&group, Some(epoch), topic, offset)
            {
                // The session expired during an outage, or a delayed copy of an earlier join arrived.
                Err(error)
                    if matches!(
                        error_code(&error),
                        Some(ErrorCode::UnknownMemberId | ErrorCode::StaleMemberEpoch)
                    ) => {}
                committed => {
                    committed?;
                    self.detail(format!(
                        "committed offset {offset} of t{topic} in epoch {epoch}"
                    ));
                    self.run.model().commit_offset(&group, topic, offset);
                    return Ok(());
                }
            }
        }
        let detail = format!("{group} rejected the epoch of {MEMBER_ATTEMPTS} joins");
        Err(Rule::MemberEpoch.broken(detail).into())
    }

    pub fn check_committed_offset(&mut self, group: &str, topic: TopicId) -> Result<()> {
        let fetched = self.client.committed_offset(group, topic)?;
        Ok(self
            .run
            .model()
            .check_committed_offset(group, topic, fetched)?)
    }

    /// Writes the session's next batch, and retries until it is acknowledged.
    pub fn produce_next(
        &mut self,
        topic: TopicId,
        session: &mut Session,
        transaction: Option<TransactionId>,
    ) -> Result<Batch> {
        let batch = self.new_batch(topic, Some(session), transaction);
        self.deliver(&batch, session)?;
        *session.next_sequences.entry(topic).or_default() += batch.ids.len() as i32;
        Ok(batch)
    }

    fn deliver(&mut self, batch: &Batch, session: &Session) -> Result<()> {
        let what = format!("Produce to t{} of {session:?}", batch.topic);
        let produce = |client: &mut crate::client::Client| client.produce(batch, Some(session));
        let base_offset = self.client.retry(&what, produce)?;
        self.acknowledge(batch, base_offset)
    }

    fn acknowledge(&self, batch: &Batch, base_offset: i64) -> Result<()> {
        let (topic, first, count) = (batch.topic, batch.ids[0], batch.ids.len());
        self.detail(format!(
            "t{topic} offset {base_offset}: {count} from {first:?}"
        ));
        Ok(self
            .run
            .model()
            .acknowledge(&batch.ids, base_offset, now_ms())?)
    }

    fn new_batch(
        &mut self,
        topic: TopicId,
        session: Option<&Session>,
        transaction: Option<TransactionId>,
    ) -> Batch {
        let profile = self.run.topic(topic).profile;
        let codec = Compression::from_name(pick(&mut self.rng, profile.codecs()));
        let codec = codec.filter(|_| self.rng.random_bool(0.4));
        let mut builder = BatchBuilder::new(codec.unwrap_or(Compression::None));
        if let Some(session) = session {
            builder.producer_id = session.producer_id;
            builder.producer_epoch = session.producer_epoch;
            builder.base_sequence = session.next_sequences.get(&topic).copied().unwrap_or(0);
            builder.is_transactional = transaction.is_some();
        }
        let most = if profile.has_large_values() { 3 } else { 12 };
        let count = pick(&mut self.rng, &[1, 1, 1, 2, 3, most]);
        let payloads: Vec<_> = (0..count).map(|_| self.new_payload(topic)).collect();
        let mut ids = Vec::new();
        for payload in payloads {
            let id = self
                .run
                .model()
                .send(topic, payload.clone(), transaction, now_ms());
            builder.push(&RecordToWrite {
                timestamp: payload.timestamp_ms,
                key: Some(payload.key),
                value: payload.value,
                headers: vec![RecordHeader {
                    key: Bytes::from_static(ID_HEADER),
                    value: Some(Bytes::copy_from_slice(&(id.0 as u64).to_be_bytes())),
                }],
            });
            ids.push(id);
        }
        let bytes = builder.build();
        Batch { topic, ids, bytes }
    }

    fn new_payload(&mut self, topic: TopicId) -> Payload {
        let (rng, profile) = (&mut self.rng, self.run.topic(topic).profile);
        let (key, tombstone_share) = match rng.random_range(0..10) {
            0..5 => (
                format!("hot{}", rng.random_range(0..profile.hot_keys)),
                0.15,
            ),
            // The tombstone of a key that is seldom written stays the key's last record.
            5..7 => (format!("rare{}", rng.random_range(0..60)), 0.5),
            _ => (format!("once{}", rng.random::<u32>()), 0.0),
        };
        let is_tombstone = rng.random_bool(tombstone_share);
        // Timestamps are not in the order of the offsets.
        let age_ms = pick(rng, &[0, 0, 0, 5, 50, 900]);
        Payload {
            key: key.into(),
            value: (!is_tombstone).then(|| value(rng, profile.max_value_bytes)),
            timestamp_ms: now_ms() - age_ms,
        }
    }
}
