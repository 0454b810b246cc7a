//! Carries fetches between followers and their leader. The broker's code makes each decision.

use rand::RngExt;
use strandline_replication::fetch::{FetchPosition, FetchTarget, LogRange, Truncation};
use strandline_replication::machine::{Event, FollowerFetch, LeaderOffsets};
use strandline_types::BrokerEpoch;

use super::log::Record;
use super::{Message, PARTITION, World};
use crate::replica::{ReplicatedLog, SimulatedLog};

#[derive(Clone, Copy)]
pub struct FetchRequest {
    from: usize,
    to: usize,
    number: u64,
    broker_epoch: BrokerEpoch,
    position: FetchPosition,
}

pub struct FetchResponse {
    request: FetchRequest,
    target: FetchTarget,
    records: Vec<Record>,
    high_watermark: i64,
    leader: LogRange,
}

impl World {
    pub(super) fn fetch(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let leader = node.image.partition(PARTITION).and_then(|s| s.leader);
        let leader = leader.filter(|leader| node.up && *leader != node.id);
        let position = node.log.position(node.machine.leader_epoch());
        let Some((leader, position)) = leader.zip(position) else {
            return;
        };
        self.next_fetch += 1;
        node.outstanding = Some(self.next_fetch);
        self.messages.push(Message::Fetch(FetchRequest {
            from: at,
            to: leader.0 as usize - 1,
            number: self.next_fetch,
            broker_epoch: node.broker_epoch,
            position,
        }));
    }

    pub(super) fn serve_fetch(&mut self, request: FetchRequest) {
        let position = request.position;
        let leader = &self.nodes[request.to];
        if !leader.machine.leads_in(position.leader_epoch) {
            return;
        }
        let target = leader.log.target_of(position);
        let mut records = Vec::new();
        if target == FetchTarget::Local {
            let rest = &leader.log.records[position.offset as usize..];
            records.extend(rest.iter().take(self.random.random_range(1..4)));
            let fetch = FollowerFetch {
                follower: self.nodes[request.from].id,
                broker_epoch: request.broker_epoch,
                leader_epoch: position.leader_epoch,
                fetch_offset: position.offset,
                log_start_offset: position.log_start,
            };
            self.handle(request.to, Event::FollowerFetched(fetch));
        }
        let log = &self.nodes[request.to].log;
        self.messages.push(Message::Fetched(FetchResponse {
            request,
            target,
            records,
            high_watermark: log.high_watermark,
            leader: log.range(),
        }));
    }

    pub(super) fn receive_fetched(&mut self, response: FetchResponse) {
        let FetchRequest {
            from: at,
            number,
            position,
            ..
        } = response.request;
        let node = &mut self.nodes[at];
        let log = &mut node.log;
        let admitted = node
            .machine
            .admit_fetched(position.leader_epoch, &log.state());
        if node.outstanding.take_if(|own| *own == number).is_none() || admitted.is_err() {
            return;
        }
        assert_eq!(
            position.offset,
            log.end(),
            "nothing else appends to a follower"
        );
        let state = node.image.partition(PARTITION).unwrap();
        match log.truncation_for(node.id, state, response.target, response.leader) {
            None => {
                response.records.into_iter().for_each(|r| log.push(r));
                let offsets = LeaderOffsets {
                    high_watermark: response.high_watermark,
                    log_start_offset: response.leader.log_start_offset,
                };
                self.handle(at, Event::LeaderResponded(offsets));
            }
            Some(Truncation::To(offset)) => {
                log.truncate(offset);
                self.handle(at, Event::Changed);
                self.count("truncations");
            }
            Some(Truncation::Fully) => panic!("every log starts at 0"),
        }
    }
}
