//! Finds the coordinator of a transactional id.

use strandline_node::Node;
use strandline_types::{BrokerId, TRANSACTIONS_TOPIC};
use strandline_wire::ErrorCode;

use crate::runtime::partition_for;

/// The partition of `__transaction_state` that stores an id, and the broker that leads it.
pub(super) fn find_coordinator(
    node: &Node,
    id: &str,
) -> Result<(i32, Option<BrokerId>), ErrorCode> {
    let image = node.quorum.image();
    let topic = image.topic(TRANSACTIONS_TOPIC);
    let topic = topic.ok_or(ErrorCode::NotCoordinator)?;
    let partition = partition_for(id, topic.partitions.len() as i32);
    let leader = topic.partitions.get(&partition).and_then(|p| p.leader);
    Ok((partition, leader))
}

/// The partition that stores an id, if the newest metadata name this broker as its leader. A
/// replaced coordinator may run a little longer. Such a coordinator must not add a partition to a
/// transaction, because its successor may not know that partition yet.
pub fn local_coordinator_partition(node: &Node, id: &str) -> Result<i32, ErrorCode> {
    let (partition, leader) = find_coordinator(node, id)?;
    let is_local = leader == Some(BrokerId(node.id()));
    is_local
        .then_some(partition)
        .ok_or(ErrorCode::NotCoordinator)
}
