//! Offers a produce request to the relay, before the request begins. A request that is wrong in any
//! way gets its error when it begins.

use bytes::Bytes;
use strandline_node::limits::quotas::{QuotaKind, Spender};
use strandline_node::security::peer::Peer;
use strandline_remote::relay::{Offer, RelayClient, Ticket};
use strandline_security::authorizer::Resource;
use strandline_types::TopicId;
use strandline_types::acl::AclOperation;
use strandline_wire::ApiKey;
use strandline_wire::frame::RequestFrame;
use strandline_wire::produce::{ProduceRequest, TopicKey};

use crate::{RequestHandler, table};

impl RequestHandler {
    /// `None` if the request may begin at once. Otherwise `frame` no longer holds the memory for requests.
    pub fn offer_to_relay(
        &self,
        peer: &Peer,
        client: &mut Option<Box<RelayClient>>,
        frame: &mut RequestFrame,
    ) -> Option<Ticket> {
        let services = self.services();
        let relay = services.relay.as_ref().filter(|relay| relay.is_on())?;
        let api = table::find(frame.api_key)?;
        if frame.api_key != ApiKey::Produce as i16 || !api.versions.contains(&frame.api_version) {
            return None;
        }
        let request = ProduceRequest::decode(frame.api_version, frame.body.clone()).ok()?;
        let image = services.node.quorum.image();
        let rights = self.rights(peer, api.key, frame.api_version);
        let may_write = |name: &str| {
            let rights = rights.as_ref();
            rights.is_none_or(|rights| rights.sees(AclOperation::Write, Resource::topic(name)))
        };
        let mut batches = Vec::new();
        for wanted in request.topics {
            let topic = match &wanted.topic {
                TopicKey::Name(_) => wanted.topic.name().and_then(|name| image.topic(name)),
                TopicKey::Id(id) => image.topic_by_id(TopicId(*id)),
            };
            let Some(topic) =
                topic.filter(|topic| relay.relays(topic.id) && may_write(&topic.name))
            else {
                continue;
            };
            batches.extend(wanted.partitions.into_iter().filter_map(|one| {
                let partition = services.partitions.get(&topic.name, one.index)?;
                let is_writable = partition.is_leader()
                    && partition
                        .mirror()
                        .is_none_or(|mirror| !mirror.is_read_only());
                let fits =
                    one.records.len() <= partition.config().max_message_bytes.max(0) as usize;
                (is_writable && fits).then_some((partition, one.records))
            }));
        }
        if batches.is_empty() {
            return None;
        }
        let client_id = frame.client_id_str();
        let spender = Spender {
            user: peer.principal.name(),
            client_id,
        };
        let is_throttled = !services.quotas.debt(QuotaKind::Produce, spender).is_zero();
        let offer = Offer {
            client_id,
            is_throttled,
            request: &frame.body,
            batches,
        };
        let (ticket, body) = relay.admit(client.get_or_insert_default(), &offer)?;
        frame.client_id = frame.client_id.as_deref().map(Bytes::copy_from_slice);
        frame.body = body;
        Some(ticket)
    }
}
