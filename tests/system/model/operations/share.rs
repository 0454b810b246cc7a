//! Members of one share group acquire records, and accept, reject, release, renew or abandon them.

use std::time::Instant;

use anyhow::Result;
use rand::RngExt;
use strandline_wire::ErrorCode;
use strandline_wire::share::AcknowledgeType::{self, Accept, Gap, Reject, Release, Renew};

use super::Worker;
use crate::client::{Acquisition, DEADLINE, ShareSession, error_code, is_retriable};
use crate::history::now_ms;
use crate::model::TopicId;
use crate::random::pick;
use crate::violation::Rule;

/// A record with more deliveries is always accepted, so that none reaches the delivery limit.
const MAX_VOLUNTARY_DELIVERIES: i16 = 2;

impl Worker<'_> {
    pub(super) fn consume_as_share_member(&mut self) -> Result<()> {
        let (topic, rounds) = (self.any_topic(), self.rng.random_range(1..8));
        self.share_session(
            topic,
            rounds,
            &[
                Accept, Accept, Accept, Accept, Accept, Reject, Release, Renew,
            ],
        )
    }

    pub(super) fn check_share_start(&mut self) -> Result<()> {
        let topic = self.any_topic();
        self.share_start(topic).map(drop)
    }

    /// Accepts all records below `end_offset`.
    pub fn drain_share_group(&mut self, topic: TopicId, end_offset: i64) -> Result<()> {
        let (mut start_offset, mut moved_at) = (-1, Instant::now());
        while start_offset < end_offset && !self.run.has_failed() {
            self.share_session(topic, 10, &[Accept])?;
            let now = self.share_start(topic)?;
            if now > start_offset {
                (start_offset, moved_at) = (now, Instant::now());
            } else if moved_at.elapsed() > DEADLINE {
                let detail = format!(
                    "the share group stays at {start_offset} of t{topic}, which ends at {end_offset}"
                );
                return Err(Rule::Liveness.broken(detail).into());
            }
        }
        Ok(())
    }

    pub fn check_dead_letters(&mut self, topic: TopicId) -> Result<()> {
        let letters = self.client.dead_letters(topic)?;
        self.detail(format!("t{topic} has {} dead letters", letters.len()));
        Ok(self
            .run
            .model()
            .check_dead_letters(topic, &letters, now_ms())?)
    }

    fn share_start(&mut self, topic: TopicId) -> Result<i64> {
        self.client.join_share_group(&self.name, topic)?;
        let start_offset = self.client.share_start_offset(topic)?;
        self.run
            .model()
            .check_share_start(topic, start_offset, now_ms())?;
        Ok(start_offset)
    }

    fn share_session(
        &mut self,
        topic: TopicId,
        rounds: usize,
        kinds: &[AcknowledgeType],
    ) -> Result<()> {
        let mut session = self.client.join_share_group(&self.name, topic)?;
        match (0..rounds).try_for_each(|_| self.share_round(topic, &mut session, kinds)) {
            // The locks have expired, or the leader has restarted.
            Err(error)
                if is_retriable(&error)
                    || matches!(
                        error_code(&error),
                        Some(ErrorCode::InvalidRecordState | ErrorCode::InvalidRequest)
                    ) =>
            {
                self.detail(format!("the share session for t{topic} ends: {error:#}"));
                Ok(())
            }
            result => result,
        }
    }

    /// A renewed record is abandoned: its lock expires.
    fn share_round(
        &mut self,
        topic: TopicId,
        session: &mut ShareSession,
        kinds: &[AcknowledgeType],
    ) -> Result<()> {
        let before = self.run.model().before(topic);
        let (max_records, mode) = (
            pick(&mut self.rng, &[1, 20, 500, 500]),
            self.rng.random_range(0..2),
        );
        let acquired = self.client.share_fetch(session, max_records, mode)?;
        let Some((first, last)) = acquired.first().zip(acquired.last()) else {
            return Ok(());
        };
        self.detail(format!(
            "acquired {} offsets of t{topic}, {} to {}",
            acquired.len(),
            first.offset,
            last.offset
        ));
        let (mut acknowledgements, mut kind) = (Vec::new(), Accept);
        for Acquisition {
            offset,
            delivery_count,
            record,
        } in &acquired
        {
            if self.rng.random_ratio(1, 10) {
                kind = pick(&mut self.rng, kinds);
            }
            let Some(record) = record else {
                acknowledgements.push((*offset, Gap));
                continue;
            };
            self.run.model().check_delivery(before, record, now_ms())?;
            let kind = if *delivery_count > MAX_VOLUNTARY_DELIVERIES {
                Accept
            } else {
                kind
            };
            if matches!(kind, Accept | Reject) {
                let rejected = (kind == Reject).then(|| record.payload.clone());
                self.run.model().request_verdict(topic, *offset, rejected);
            }
            acknowledgements.push((*offset, kind));
        }
        let settled = acknowledgements
            .iter()
            .filter(|(_, kind)| matches!(kind, Accept | Reject));
        settled
            .clone()
            .for_each(|(offset, _)| self.run.model().request_settlement(topic, *offset));
        self.client.share_acknowledge(session, &acknowledgements)?;
        settled.for_each(|(offset, _)| self.run.model().confirm_settlement(topic, *offset));
        Ok(())
    }
}
