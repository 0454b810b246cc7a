//! Produce requests in the network and at the leaders, which ask the coordinator before a transaction begins there (KIP-890).

use bytes::Bytes;
use strandline_coordinator::Token;
use strandline_coordinator::transaction::{ClientVersion, Producer, Reply};
use strandline_types::TopicPartition;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, BatchOrigin, ValidatedBatch};

use super::client::Answer;
use super::partition::{Waiter, Written};
use super::world::{TOPIC, World};

#[derive(Clone, Copy, Debug)]
pub enum Stage {
    Sent,
    /// The leader has begun this verification.
    Begun(u64),
    /// The coordinator adds the partition.
    Asked(u64, Token),
    Admitted(BatchOrigin),
}

#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub token: Token,
    pub id: &'static str,
    pub partition: usize,
    pub header: BatchHeader,
    pub written: Written,
    /// Whether the leader's question adds the partition.
    pub adds: bool,
    pub stage: Stage,
    /// Other requests overtake a slow one.
    pub is_slow: bool,
}

impl World {
    /// One step of a request.
    pub fn advance(&mut self, at: usize) {
        let request = self.requests[at];
        if request.is_slow && !self.settles && !self.one_in(10) {
            return;
        }
        let next = match request.stage {
            Stage::Sent => {
                let partition = &mut self.partitions[request.partition];
                match partition.begin(&request.header, request.adds) {
                    Ok(Some(number)) => Ok(Stage::Begun(number)),
                    // A stale epoch is refused when the batch is appended.
                    Ok(None) | Err(_) => Ok(Stage::Admitted(BatchOrigin::Plain)),
                }
            }
            Stage::Begun(number) => self.ask_coordinator(&request, number),
            Stage::Asked(number, token) => match self.answers.remove(&token) {
                None => return,
                Some(Answer::Coordinator(Reply::AddPartitions(code))) => {
                    after_question(code, number, true)
                }
                Some(other) => panic!("another answer: {other:?}"),
            },
            Stage::Admitted(_) if self.lost.wrote(&request.header) => {
                Err(ErrorCode::InvalidProducerEpoch)
            }
            Stage::Admitted(_) if self.partitions[request.partition].is_paused => return,
            Stage::Admitted(origin) => {
                let batch = ValidatedBatch {
                    bytes: Bytes::new(),
                    header: request.header,
                    origin,
                };
                let partition = &mut self.partitions[request.partition];
                match partition.append(&batch, Some(request.written)) {
                    Ok(end) => {
                        let waiter = Waiter::Batch(request.token);
                        partition.replication.wait(end, waiter);
                        self.requests.swap_remove(at);
                        return;
                    }
                    Err(code) => Err(code),
                }
            }
        };
        match next {
            Ok(stage) => self.requests[at].stage = stage,
            Err(code) => {
                self.requests.swap_remove(at);
                self.answers.insert(request.token, Answer::Produce(code));
            }
        }
    }

    fn ask_coordinator(&mut self, request: &Request, number: u64) -> Result<Stage, ErrorCode> {
        let producer = Producer {
            id: request.header.producer_id,
            epoch: request.header.producer_epoch,
        };
        let partitions = vec![TopicPartition::new(TOPIC, request.partition as i32)];
        if !request.adds {
            let coordinator = &self.home.coordinator;
            let code = match coordinator.verify(request.id, producer, &partitions) {
                Ok(codes) => codes[0],
                Err(code) => code,
            };
            return after_question(code, number, false);
        }
        let (token, now) = (self.token(), self.now);
        let version = ClientVersion::V2;
        let coordinator = &mut self.home.coordinator;
        let outcome =
            coordinator.add_partitions(token, request.id, producer, partitions, version, now);
        self.take(outcome);
        Ok(Stage::Asked(number, token))
    }
}

/// The next stage of a request whose question is answered. A leader that adds the partition waits for the markers of the last
/// transaction.
fn after_question(code: ErrorCode, number: u64, adds: bool) -> Result<Stage, ErrorCode> {
    match code {
        ErrorCode::None => Ok(Stage::Admitted(BatchOrigin::Verified(number))),
        ErrorCode::ConcurrentTransactions if adds => Ok(Stage::Begun(number)),
        ErrorCode::ConcurrentTransactions | ErrorCode::CoordinatorNotAvailable => {
            Err(ErrorCode::NotEnoughReplicas)
        }
        ErrorCode::ProducerFenced => Err(ErrorCode::InvalidProducerEpoch),
        other => Err(other),
    }
}
