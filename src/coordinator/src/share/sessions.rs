//! The share sessions of one broker: the partitions that each member fetches, and its next epoch.

use std::collections::BTreeMap;
use std::sync::Arc;

use strandline_types::TopicIdPartition;
use strandline_wire::ErrorCode;
use strandline_wire::share::{CLOSING_EPOCH, OPENING_EPOCH, next_session_epoch};
use twox_hash::XxHash3_64;

use crate::consumer::Partitions;

/// Partitions in all sessions together.
const MAX_PARTITIONS: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionKey {
    pub group: Arc<str>,
    pub member_id: Arc<str>,
}

#[derive(Debug)]
struct Session {
    next_epoch: i32,
    /// The connection of the last request. The session ends with it.
    connection: u64,
    partitions: Partitions,
    /// The first partition of the last response with records. The next fetch begins behind it.
    served: Option<TopicIdPartition>,
}

/// The partitions of a fetch.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SessionPartitions {
    /// In the order in which they should be read.
    pub all: Vec<TopicIdPartition>,
    /// The partitions that the session did not have before.
    pub added: Vec<TopicIdPartition>,
}

#[derive(Debug, Default)]
pub struct ShareSessions {
    sessions: BTreeMap<SessionKey, Session>,
    partitions: usize,
}

impl ShareSessions {
    /// Starts an empty session in place of the member's last one.
    pub fn open(
        &mut self,
        key: &SessionKey,
        connection: u64,
        max_sessions: usize,
    ) -> Result<(), ErrorCode> {
        self.close(key);
        if self.sessions.len() >= max_sessions {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        let session = Session {
            next_epoch: next_session_epoch(OPENING_EPOCH),
            connection,
            partitions: Partitions::new(),
            served: None,
        };
        self.sessions.insert(key.clone(), session);
        Ok(())
    }

    /// Checks and uses up the epoch of a request that does not open the session.
    pub fn advance(
        &mut self,
        key: &SessionKey,
        epoch: i32,
        connection: u64,
    ) -> Result<(), ErrorCode> {
        if epoch == OPENING_EPOCH {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        let session = self
            .sessions
            .get_mut(key)
            .ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch != CLOSING_EPOCH && epoch != session.next_epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        (session.next_epoch, session.connection) =
            (next_session_epoch(session.next_epoch), connection);
        Ok(())
    }

    /// Applies the lists of a fetch. A session that would exceed the limit is closed.
    pub fn update(
        &mut self,
        key: &SessionKey,
        named: impl Iterator<Item = TopicIdPartition>,
        forgotten: impl Iterator<Item = TopicIdPartition>,
    ) -> Result<SessionPartitions, ErrorCode> {
        let session = self
            .sessions
            .get_mut(key)
            .ok_or(ErrorCode::ShareSessionNotFound)?;
        let before = session.partitions.len();
        let mut added: Vec<_> = named
            .filter(|partition| session.partitions.insert(*partition))
            .collect();
        forgotten.for_each(|partition| {
            session.partitions.remove(&partition);
        });
        added.retain(|partition| session.partitions.contains(partition));
        self.partitions = self.partitions + session.partitions.len() - before;
        if self.partitions > MAX_PARTITIONS {
            self.close(key);
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        let first = if let Some(served) = session.served {
            session.partitions.range(..=served).count()
        } else {
            // Members that each fetch only once must not all begin at the same partition.
            let seed = XxHash3_64::oneshot_with_seed(session.connection, key.member_id.as_bytes());
            (seed as usize)
                .checked_rem(session.partitions.len())
                .unwrap_or(0)
        };
        let rotated = session
            .partitions
            .iter()
            .cycle()
            .skip(first)
            .take(session.partitions.len());
        Ok(SessionPartitions {
            all: rotated.copied().collect(),
            added,
        })
    }

    /// Notes the first partition that has given records to a fetch. Only that one has had a whole turn.
    pub fn served(&mut self, key: &SessionKey, partition: TopicIdPartition) {
        if let Some(session) = self.sessions.get_mut(key) {
            session.served = Some(partition);
        }
    }

    pub fn close(&mut self, key: &SessionKey) {
        self.partitions -= self
            .sessions
            .remove(key)
            .map_or(0, |session| session.partitions.len());
    }

    /// Closes and returns the sessions that the connection has used last.
    pub fn disconnect(&mut self, connection: u64) -> Vec<SessionKey> {
        let own = self
            .sessions
            .iter()
            .filter(|(_, session)| session.connection == connection);
        let keys: Vec<_> = own.map(|(key, _)| key.clone()).collect();
        keys.iter().for_each(|key| self.close(key));
        keys
    }

    pub fn count(&self) -> usize {
        self.sessions.len()
    }
}
