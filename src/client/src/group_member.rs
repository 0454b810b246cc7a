//! A consumer's place in its group, by either protocol.

use std::collections::BTreeMap;

use crate::error::ClientError;
use crate::heartbeat_membership::HeartbeatMembership;
use crate::membership::Membership;
use crate::offsets::Key;
use crate::producer::GroupMetadata;

/// `group.protocol`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupProtocol {
    #[default]
    Classic,
    /// KIP-848
    Consumer,
}

#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct GroupOptions {
    pub protocol: GroupProtocol,
    /// `group.instance.id`
    pub instance_id: Option<String>,
    /// `group.remote.assignor`
    pub remote_assignor: Option<String>,
    /// A partition that stays through a rebalance continues at its position. Otherwise it returns to
    /// the committed offset, as a caller needs who aborts its transaction at a rebalance.
    pub keeps_positions: bool,
}

pub(crate) enum GroupMember {
    Classic(Membership),
    Consumer(HeartbeatMembership),
}

impl GroupMember {
    /// Whether the member must commit, and then call [`Self::join`].
    pub async fn must_join(&mut self) -> Result<bool, ClientError> {
        match self {
            Self::Classic(member) => Ok(member.must_join()),
            Self::Consumer(member) => member.must_join().await,
        }
    }

    /// Returns the partitions of this member.
    pub async fn join(&mut self) -> Result<Vec<Key>, ClientError> {
        match self {
            Self::Classic(member) => member.join().await,
            Self::Consumer(member) => member.join().await,
        }
    }

    pub fn resubscribe(&mut self, topics: &[String]) {
        match self {
            Self::Classic(member) => member.resubscribe(topics),
            Self::Consumer(member) => member.resubscribe(topics),
        }
    }

    pub fn is_joined(&self) -> bool {
        self.metadata().generation > 0
    }

    pub fn metadata(&self) -> GroupMetadata {
        match self {
            Self::Classic(member) => member.metadata(),
            Self::Consumer(member) => member.metadata(),
        }
    }

    pub async fn commit(&mut self, offsets: &BTreeMap<Key, i64>) -> Result<(), ClientError> {
        match self {
            Self::Classic(member) => member.commit(offsets).await,
            Self::Consumer(member) => member.commit(offsets).await,
        }
    }

    pub async fn leave(&mut self) -> Result<(), ClientError> {
        match self {
            Self::Classic(member) => member.leave().await,
            Self::Consumer(member) => member.leave().await,
        }
    }
}
