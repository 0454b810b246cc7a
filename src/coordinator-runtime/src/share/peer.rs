//! Strandline's own requests about share partitions. Between brokers they need level 4.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minicbor::{Decode, Encode};
use strandline_coordinator::share::{SessionKey, ShareSnapshot};
use strandline_replica::partition::PartitionManager;
use strandline_replica::peer::{PeerError, PeerRequest};
use strandline_types::{BrokerId, LeaderEpoch, Offset, TopicIdPartition};

use super::lineage::lineage;
use super::{LedShare, ShareService};

const DEADLINE: Duration = Duration::from_secs(3);

/// The group, the member, the leader and the number of its claim.
pub(super) type Claimant = (String, String, BrokerId, u64);

#[derive(Encode, Decode)]
#[non_exhaustive]
pub enum ShareRequest {
    /// Claims a member for a last attempt of so many milliseconds.
    #[n(0)]
    Claim(#[n(0)] Claimant, #[n(1)] i32),
    /// These partitions of the group have dead letters to write.
    #[n(1)]
    Load(#[n(0)] String, #[n(1)] Vec<TopicIdPartition>),
    /// An administrator has changed the group's state of these partitions.
    #[n(2)]
    Reset(#[n(0)] String, #[n(1)] Vec<TopicIdPartition>),
    #[n(3)]
    EpochEnds(#[n(0)] Vec<(TopicIdPartition, LeaderEpoch)>),
}

#[derive(Encode, Decode)]
#[non_exhaustive]
pub enum ShareResponse {
    #[n(0)]
    Done,
    #[n(1)]
    Denied,
    #[n(2)]
    EpochEnds(#[n(0)] Vec<Option<Offset>>),
}

impl PeerRequest for ShareRequest {
    const KIND: u16 = 4;
    const MAX_BYTES: usize = 16 << 20;
    type Response = ShareResponse;
}

impl ShareRequest {
    pub async fn serve(
        self,
        service: &Arc<ShareService>,
        partitions: &PartitionManager,
    ) -> Result<ShareResponse, Infallible> {
        let image = service.states.node.quorum.image();
        let led = |id: TopicIdPartition| {
            let found = partitions.get(&image.topic_by_id(id.topic_id)?.name, id.partition);
            found.filter(|partition| partition.is_leader() && partition.id() == id)
        };
        match self {
            Self::Claim((group, member_id, broker, number), duration_ms) => {
                let member = SessionKey {
                    group: group.into(),
                    member_id: member_id.into(),
                };
                if !service
                    .last_attempts
                    .lock()
                    .grant(member, broker, number, duration_ms)
                {
                    return Ok(ShareResponse::Denied);
                }
            }
            Self::Load(group, wanted) => {
                for partition in wanted.into_iter().filter_map(led) {
                    // Without memory, the next request tries again.
                    let _ = service.find_or_load(&group, &partition);
                }
            }
            Self::Reset(group, changed) => {
                let loaded = changed
                    .into_iter()
                    .filter_map(|id| service.find(&group, id));
                loaded.for_each(|led| led.close(LedShare::RESET));
            }
            Self::EpochEnds(wanted) => {
                let ends = wanted.into_iter().map(|(id, epoch)| {
                    let partition = led(id)?;
                    let epochs = lineage(&image, &partition, partition.leader_epoch());
                    let later = epochs.iter().find(|entry| entry.epoch > epoch);
                    later.or(epochs.last()).map(|entry| entry.start_offset)
                });
                return Ok(ShareResponse::EpochEnds(ends.collect()));
            }
        }
        Ok(ShareResponse::Done)
    }
}

impl ShareService {
    /// Makes the leaders read the group's state again. Returns the partitions whose leaders did not
    /// respond.
    pub async fn announce_reset(
        &self,
        group: &str,
        changed: Vec<TopicIdPartition>,
    ) -> Vec<TopicIdPartition> {
        let each = self.by_leader(changed, |id| *id).into_iter();
        let each = each.map(|(leader, partitions)| async move {
            let request = ShareRequest::Reset(group.to_owned(), partitions.clone());
            match self
                .states
                .connections
                .request(leader, &request, DEADLINE)
                .await
            {
                Ok(_) | Err(PeerError::Unsupported) => Vec::new(),
                Err(_) => partitions,
            }
        });
        join_all(each).await.concat()
    }

    /// Makes the leaders load share partitions that no member may fetch. The caller repeats this.
    pub(super) async fn request_load(&self, group: &str, wanted: Vec<TopicIdPartition>) {
        let each = self.by_leader(wanted, |id| *id).into_iter();
        let each = each.map(|(leader, partitions)| async move {
            let request = ShareRequest::Load(group.to_owned(), partitions);
            self.states
                .connections
                .request(leader, &request, DEADLINE)
                .await
        });
        join_all(each).await;
    }

    /// The lag of each state, given the end offset of its partition. State that an earlier leader
    /// wrote may cover offsets that an unclean election has given to other records.
    pub async fn lags(
        &self,
        states: &[(TopicIdPartition, &ShareSnapshot, Offset)],
    ) -> Vec<Option<i64>> {
        let image = self.states.node.quorum.image();
        let epoch_of = |id, state: &ShareSnapshot| (id, LeaderEpoch(state.leader_epoch));
        let mut outdated: Vec<_> = states
            .iter()
            .map(|(id, state, _)| epoch_of(*id, state))
            .collect();
        outdated.retain(|(id, epoch)| {
            image
                .partition(*id)
                .is_some_and(|now| now.leader_epoch > *epoch)
        });
        let each = self.by_leader(outdated.clone(), |(id, _)| *id).into_iter();
        let each = each.map(|(leader, wanted)| async move {
            let request = ShareRequest::EpochEnds(wanted.clone());
            let ends = match self
                .states
                .connections
                .request(leader, &request, DEADLINE)
                .await
            {
                Ok(ShareResponse::EpochEnds(ends)) => ends,
                Err(PeerError::Unsupported) => vec![Some(Offset::MAX); wanted.len()],
                _ => Vec::new(),
            };
            wanted.into_iter().zip(ends)
        });
        let mut ends: BTreeMap<_, _> = outdated.into_iter().map(|key| (key, None)).collect();
        ends.extend(join_all(each).await.into_iter().flatten());
        let lags = states
            .iter()
            .map(|(id, state, end)| match ends.get(&epoch_of(*id, state)) {
                None => state.lag(*end),
                Some(epoch_end) => state.lag_in_later_epoch(*end, (*epoch_end)?),
            });
        lags.collect()
    }

    /// Leaves out partitions without a leader.
    fn by_leader<T>(
        &self,
        items: Vec<T>,
        id: fn(&T) -> TopicIdPartition,
    ) -> BTreeMap<BrokerId, Vec<T>> {
        let image = self.states.node.quorum.image();
        let mut leaders: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for item in items {
            if let Some(leader) = image
                .partition(id(&item))
                .and_then(|partition| partition.leader)
            {
                leaders.entry(leader).or_default().push(item);
            }
        }
        leaders
    }
}
