//! The registration of one broker.

use minicbor::{Decode, Encode};
use strandline_types::{BrokerEpoch, BrokerId};
use uuid::Uuid;

use crate::record::Listener;

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct BrokerImage {
    #[n(0)]
    pub id: BrokerId,
    #[cbor(n(1), with = "strandline_types::cbor::uuid")]
    pub incarnation: Uuid,
    #[n(2)]
    pub epoch: BrokerEpoch,
    #[n(3)]
    pub rack: Option<String>,
    #[n(4)]
    pub listeners: Vec<Listener>,
    #[cbor(n(5), with = "strandline_types::cbor::uuids")]
    pub log_dirs: Vec<Uuid>,
    /// A fenced broker leads nothing and is shown to no client: it was silent for too long, or has not yet caught up
    /// with the metadata.
    #[n(6)]
    pub fenced: bool,
    /// On its way out: it gets no leaderships and no place in an ISR any more.
    #[n(7)]
    pub in_controlled_shutdown: bool,
}

impl BrokerImage {
    /// `host:port` of a listener.
    pub fn address(&self, listener: &str) -> Option<String> {
        let found = self.listeners.iter().find(|l| l.name == listener)?;
        Some(format!("{}:{}", found.host, found.port))
    }

    /// Whether it may lead and join in-sync sets.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }
}
