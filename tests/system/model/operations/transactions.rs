//! Transactions of both protocols: committed, aborted, fenced, held open, and left to time out.

use std::collections::HashMap;

use anyhow::Result;
use rand::RngExt;
use strandline_wire::ErrorCode;
use strandline_wire::batch::TransactionResult::{Abort, Commit};
use strandline_wire::special_timestamp::EARLIEST;

use super::Worker;
use crate::client::error_code;
use crate::client::{Protocol, Session, tolerate};
use crate::model::{TopicId, TransactionId};
use crate::random::{pause, pick};

/// Longer than any run, so the coordinator has no reason to abort.
const LONG_TIMEOUT_MS: i32 = 900_000;
const SHORT_TIMEOUT_MS: i32 = 600;

/// The errors of a producer whose transaction the coordinator has aborted.
const TIMED_OUT: &[ErrorCode] = &[
    ErrorCode::ProducerFenced,
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::InvalidTxnState,
    ErrorCode::TransactionAbortable,
];

struct OpenTransaction {
    session: Session,
    id: TransactionId,
    offset_commit: Option<(TopicId, i64)>,
    timeout_ms: i32,
    /// By log, an offset at or below the last batch.
    written: HashMap<TopicId, i64>,
}

impl Worker<'_> {
    pub(super) fn commit_transaction(&mut self) -> Result<()> {
        let transaction = self.open_transaction()?;
        self.session = Some(self.commit(transaction)?);
        Ok(())
    }

    pub(super) fn abort_transaction(&mut self) -> Result<()> {
        let mut transaction = self.open_transaction()?;
        self.run.model().abort(transaction.id);
        self.client
            .end_transaction(&mut transaction.session, Abort)?;
        self.detail(format!("aborted {:?}", transaction.id));
        self.session = Some(transaction.session);
        Ok(())
    }

    /// Leaves a transaction open, until a new producer with the same transactional id aborts it.
    pub(super) fn fence_open_transaction(&mut self) -> Result<()> {
        let transaction = self.open_transaction()?;
        self.run.model().abort(transaction.id);
        pause(&mut self.rng, 300);
        self.session = Some(self.new_session(&self.name.clone(), LONG_TIMEOUT_MS)?);
        self.detail(format!("fenced {:?}", transaction.id));
        Ok(())
    }

    /// Commits a transaction that spans segments, and often a fault.
    pub(super) fn hold_transaction_open(&mut self) -> Result<()> {
        let mut transaction = self.open_transaction()?;
        pause(&mut self.rng, 1_200);
        self.write(&mut transaction)?;
        self.session = Some(self.commit(transaction)?);
        Ok(())
    }

    /// Abandons a transaction for the coordinator to abort, or lets its commit race with the time-out.
    pub(super) fn let_transaction_time_out(&mut self) -> Result<()> {
        let name = format!("{}-{}", self.name, self.rng.random::<u32>());
        let session = self.new_session(&name, SHORT_TIMEOUT_MS)?;
        let mut transaction = self.begin(session, SHORT_TIMEOUT_MS);
        let written = tolerate(self.write(&mut transaction), TIMED_OUT)?;
        if written.is_some() && self.rng.random_bool(0.3) {
            pause(&mut self.rng, 2 * SHORT_TIMEOUT_MS as u64);
            tolerate(self.commit(transaction), TIMED_OUT)?;
        } else {
            self.run.model().abort(transaction.id);
            self.detail(format!("abandoned {:?}", transaction.id));
        }
        Ok(())
    }

    fn new_session(&mut self, transactional_id: &str, timeout_ms: i32) -> Result<Session> {
        let protocol = pick(&mut self.rng, &[Protocol::V1, Protocol::V2]);
        self.client
            .init_producer(Some(transactional_id), protocol, timeout_ms)
    }

    fn begin(&mut self, session: Session, timeout_ms: i32) -> OpenTransaction {
        let id = self.run.model().begin_transaction();
        self.detail(format!("began {id:?} as {session:?}"));
        OpenTransaction {
            session,
            id,
            offset_commit: None,
            timeout_ms,
            written: HashMap::new(),
        }
    }

    /// Begins a transaction and writes records, and sometimes a committed offset.
    fn open_transaction(&mut self) -> Result<OpenTransaction> {
        let name = self.name.clone();
        let session = match self.session.take() {
            Some(session) => session,
            None => self.new_session(&name, LONG_TIMEOUT_MS)?,
        };
        let mut transaction = self.begin(session, LONG_TIMEOUT_MS);
        self.write(&mut transaction)?;
        if self.rng.random_bool(0.2) {
            let (topic, offset) = (self.any_topic(), self.rng.random_range(0..1_000_000));
            self.check_committed_offset(&name, topic)?;
            let session = &transaction.session;
            self.client
                .commit_offset_in_transaction(session, &name, topic, offset)?;
            transaction.offset_commit = Some((topic, offset));
        }
        Ok(transaction)
    }

    fn write(&mut self, transaction: &mut OpenTransaction) -> Result<()> {
        for _ in 0..self.rng.random_range(1..=3) {
            let topic = self.any_topic();
            if transaction.session.protocol == Protocol::V1 {
                self.client.add_partition(&transaction.session, topic)?;
            }
            let known_end = self.run.model().before(topic).end_offset;
            let previous = transaction.written.insert(topic, known_end);
            let Err(error) =
                self.produce_next(topic, &mut transaction.session, Some(transaction.id))
            else {
                continue;
            };
            // A replica that began behind the transaction's deleted records has no sequence for it, and version 2
            // accepts only 0 then. The producer must abort.
            let is_unknown = transaction.session.protocol == Protocol::V2
                && error_code(&error) == Some(ErrorCode::OutOfOrderSequenceNumber);
            if !is_unknown || self.position(topic, EARLIEST)? <= previous.unwrap_or(i64::MAX) {
                return Err(error);
            }
            self.run.model().abort(transaction.id);
            let name = transaction
                .session
                .transactional_id
                .clone()
                .unwrap_or_default();
            let session = self.new_session(&name, transaction.timeout_ms)?;
            *transaction = self.begin(session, transaction.timeout_ms);
            return self.write(transaction);
        }
        Ok(())
    }

    fn commit(&mut self, mut transaction: OpenTransaction) -> Result<Session> {
        self.run.model().request_commit(transaction.id);
        self.client
            .end_transaction(&mut transaction.session, Commit)?;
        self.detail(format!("committed {:?}", transaction.id));
        let mut model = self.run.model();
        model.confirm_commit(transaction.id)?;
        if let Some((topic, offset)) = transaction.offset_commit {
            model.commit_offset(&self.name, topic, offset);
        }
        Ok(transaction.session)
    }
}
