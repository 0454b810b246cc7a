//! A leader's request to all coordinators for the status of its open transactions, and the
//! response.
//!
//! A log does not know transactional ids, so every coordinator is asked. ListTransactions cannot
//! serve: its response omits, without an error, the coordinators that have moved and the ids that
//! the caller may not describe. The response names the coordinators that it covers.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::join_all;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use strandline_coordinator::Producer;
use strandline_coordinator::transaction::TransactionStatus;
use strandline_replica::peer::PeerRequest;
use strandline_types::{BrokerId, TRANSACTIONS_TOPIC, TopicPartition};
use strandline_wire::batch::TransactionResult;

use super::TransactionMachine;
use super::TransactionService;

const TIMEOUT: Duration = Duration::from_secs(5);
/// A status is encoded as its index.
const STATUSES: [TransactionStatus; 5] = [
    TransactionStatus::UnknownProducer,
    TransactionStatus::Ended(None),
    TransactionStatus::Ended(Some(TransactionResult::Abort)),
    TransactionStatus::Ended(Some(TransactionResult::Commit)),
    TransactionStatus::Active,
];

type Open = (Producer, TopicPartition);

/// Each entry has a producer's id and epoch, a topic and a partition.
#[derive(Encode, Decode)]
#[cbor(transparent)]
pub struct StatusRequest(#[n(0)] Vec<(i64, i16, String, i32)>);

impl PeerRequest for StatusRequest {
    const KIND: u16 = 0;
    type Response = ByteVec;
}

impl StatusRequest {
    pub async fn serve(self, service: &TransactionService) -> Result<ByteVec, Infallible> {
        let open = self.0.into_iter().map(|(id, epoch, topic, partition)| {
            let partition = TopicPartition::new(&*topic, partition);
            (Producer { id, epoch }, partition)
        });
        let open: Vec<Open> = open.collect();
        Ok(Vec::from(query_local_coordinators(service, &open).await.encode()).into())
    }
}

/// The knowledge of some coordinators.
#[derive(Debug, PartialEq, Eq)]
struct Statuses {
    /// The partitions of `__transaction_state` that have responded.
    coordinators: BTreeSet<i32>,
    /// One for each transaction of the request.
    statuses: Vec<TransactionStatus>,
}

impl Statuses {
    fn empty(count: usize) -> Self {
        Self {
            coordinators: BTreeSet::new(),
            statuses: vec![TransactionStatus::UnknownProducer; count],
        }
    }

    /// A coordinator that moves may respond twice. `Active` then wins, because it ends nothing.
    fn merge(&mut self, other: Self) {
        self.coordinators.extend(other.coordinators);
        for (own, other) in self.statuses.iter_mut().zip(other.statuses) {
            if code(other) > code(*own) {
                *own = other;
            }
        }
    }

    /// A producer is unknown only if all of `coordinators` say so.
    fn conclude(self, coordinators: &BTreeSet<i32>) -> Vec<Option<TransactionStatus>> {
        let is_complete = self.coordinators.is_superset(coordinators);
        let is_certain = |s: &_| is_complete || *s != TransactionStatus::UnknownProducer;
        let statuses = self.statuses.into_iter();
        statuses.map(|s| Some(s).filter(is_certain)).collect()
    }

    fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.extend(self.statuses.iter().copied().map(code));
        for coordinator in &self.coordinators {
            bytes.put_i32(*coordinator);
        }
        bytes.freeze()
    }

    fn decode(bytes: &[u8], count: usize) -> Option<Self> {
        let (codes, mut rest) = bytes.split_at_checked(count)?;
        let status = |code: &u8| STATUSES.get(usize::from(*code)).copied();
        let statuses = codes.iter().map(status).collect::<Option<_>>()?;
        let mut coordinators = BTreeSet::new();
        while rest.has_remaining() {
            coordinators.insert(rest.try_get_i32().ok()?);
        }
        Some(Self {
            coordinators,
            statuses,
        })
    }
}

fn code(status: TransactionStatus) -> u8 {
    let mut codes = (0..).zip(STATUSES);
    let found = codes.find(|(_, listed)| *listed == status);
    found.map_or(u8::MAX, |(code, _)| code)
}

/// The status of each transaction; `None` where a coordinator that may know it has not responded.
pub(super) async fn query_all_coordinators(
    service: &TransactionService,
    open: &[Open],
) -> Vec<Option<TransactionStatus>> {
    let image = service.node.quorum.image();
    let topic = image.topic(TRANSACTIONS_TOPIC);
    let partitions = || topic.iter().flat_map(|topic| &topic.partitions);
    let brokers: BTreeSet<_> = partitions().filter_map(|(_, p)| p.leader).collect();
    let responses = brokers
        .into_iter()
        .map(|id| query_broker(service, id, open));
    let mut all = Statuses::empty(open.len());
    for response in join_all(responses).await.into_iter().flatten() {
        all.merge(response);
    }
    all.conclude(&partitions().map(|(index, _)| *index).collect())
}

async fn query_broker(
    service: &TransactionService,
    broker: BrokerId,
    open: &[Open],
) -> Option<Statuses> {
    let entry = |(producer, at): &Open| {
        let topic = at.topic.to_string();
        (producer.id, producer.epoch, topic, at.partition)
    };
    let request = StatusRequest(open.iter().map(entry).collect());
    let response = service.connections.request(broker, &request, TIMEOUT).await;
    Statuses::decode(&response.ok()?, open.len())
}

async fn query_local_coordinators(service: &TransactionService, open: &[Open]) -> Statuses {
    let running = &service.running;
    let mut all = Statuses::empty(open.len());
    for coordinator in running.partitions() {
        let open = open.to_vec();
        let query = move |machine: &TransactionMachine| machine.state.statuses(&open);
        if let Ok(statuses) = running.query(coordinator, query).await {
            all.merge(Statuses {
                coordinators: BTreeSet::from([coordinator]),
                statuses,
            });
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use TransactionStatus::{Active, Ended, UnknownProducer};

    use super::*;

    fn response(coordinator: i32, statuses: &[TransactionStatus]) -> Statuses {
        Statuses {
            coordinators: BTreeSet::from([coordinator]),
            statuses: statuses.to_vec(),
        }
    }

    #[test]
    fn a_producer_is_unknown_only_if_every_coordinator_says_so() {
        let conclude = |coordinators: &[i32]| {
            let mut all = response(0, &[UnknownProducer, Active, UnknownProducer]);
            all.merge(response(1, &[UnknownProducer, Ended(None), Ended(None)]));
            all.conclude(&coordinators.iter().copied().collect())
        };
        let known = [Some(Active), Some(Ended(None))];
        assert_eq!(
            conclude(&[0, 1]),
            [Some(UnknownProducer), known[0], known[1]]
        );
        assert_eq!(conclude(&[0, 1, 2]), [None, known[0], known[1]]);
    }

    #[test]
    fn statuses_have_fixed_bytes_and_other_bytes_are_no_response() {
        let (all, bytes) = (response(258, &STATUSES), [0, 1, 2, 3, 4, 0, 0, 1, 2]);
        assert_eq!(all.encode(), &bytes[..]);
        assert_eq!(Statuses::decode(&bytes, 5), Some(all));
        for (bytes, count) in [(&bytes[..8], 5), (&bytes[..4], 5), (&[5][..], 1)] {
            assert_eq!(Statuses::decode(bytes, count), None, "{bytes:?}");
        }
    }
}
