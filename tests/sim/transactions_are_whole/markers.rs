//! Markers on their way from the coordinator to the leaders: sent until they are answered, and some of them twice.

use strandline_coordinator::ProducerMarker;
use strandline_coordinator::transaction::Markers;
use strandline_types::TopicPartition;
use strandline_wire::ErrorCode;

use super::partition::Waiter;
use super::world::World;

/// One marker for one partition.
#[derive(Clone, Debug)]
pub struct Letter {
    id: String,
    marker: ProducerMarker,
    partition: TopicPartition,
    /// Nobody waits for the answer: the first copy was answered.
    is_copy: bool,
}

impl Letter {
    pub fn of(markers: Markers) -> impl Iterator<Item = Self> {
        let marker = ProducerMarker {
            producer: markers.producer,
            result: markers.result,
            coordinator_epoch: markers.coordinator_epoch,
            transaction_version: markers.version,
        };
        let id = markers.transactional_id;
        let partitions = markers.partitions.into_iter();
        partitions.map(move |partition| Self {
            id: id.clone(),
            marker,
            partition,
            is_copy: false,
        })
    }
}

impl World {
    /// A marker reaches its leader.
    pub fn deliver(&mut self, at: usize) {
        if self.partitions[self.letters[at].partition.partition as usize].is_paused {
            return;
        }
        let letter = self.letters.swap_remove(at);
        // Below version 2 a copy that is late by a whole transaction ends the next one, in Kafka as well (KIP-890).
        let may_be_late = letter.marker.transaction_version >= 2 && !letter.is_copy;
        if may_be_late && self.one_in(3) {
            let copy = Letter {
                is_copy: true,
                ..letter.clone()
            };
            self.letters.push(copy);
        }
        let batch = letter.marker.batch(self.now.wall_ms);
        let partition = &mut self.partitions[letter.partition.partition as usize];
        match partition.append(&batch, None) {
            Ok(_) if letter.is_copy => {}
            Ok(end) => partition.replication.wait(end, Waiter::Marker(letter)),
            // As the broker: such a marker is not sent again.
            Err(ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced) => {}
            Err(other) => panic!("{other:?} for {letter:?}"),
        }
    }

    /// The marker is committed: its leader answers, and the coordinator is told.
    pub fn marked(&mut self, letter: Letter) {
        if self.one_in(6) {
            self.letters.push(letter);
            return;
        }
        let outcome = self.home.coordinator.partitions_marked(
            &letter.id,
            letter.marker.producer.id,
            letter.marker.coordinator_epoch,
            &[letter.partition],
            self.now,
        );
        self.take(outcome);
    }
}
