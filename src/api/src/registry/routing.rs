//! Brings a request to the leader of `_schemas`, through elections and loads.

use std::borrow::Cow;
use std::time::Duration;

use strandline_metadata::ClusterImage;
use strandline_metadata::registry::SCHEMAS_TOPIC;
use strandline_node::limits::fair_slots::Slot;
use strandline_node::security::peer::Peer;
use strandline_registry::{RegistryError, Request, Response};
use strandline_types::BrokerId;
use tokio::time::Instant;

use super::{Outcome, RegistryRequest};
use crate::RequestHandler;
use crate::forwarding::Undelivered;

/// Confluent's clients wait at least three times as long.
const DEADLINE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);

impl RegistryRequest {
    /// A second deletion would fail, or delete another version.
    fn is_repeatable(&self) -> bool {
        !matches!(self, Self::Api { method, may_change: true, .. } if method == "DELETE")
    }
}

impl RequestHandler {
    /// Responds with 503 if the registry cannot be reached in time, and never with a false 404.
    #[doc(hidden)]
    pub async fn call_registry(&self, peer: &Peer, request: &RegistryRequest) -> Response {
        let deadline = Instant::now() + DEADLINE;
        let served = self.repeat_attempts(peer, request, deadline).await;
        served.unwrap_or_else(Into::into)
    }

    async fn repeat_attempts(
        &self,
        peer: &Peer,
        request: &RegistryRequest,
        deadline: Instant,
    ) -> Result<Response, RegistryError> {
        let mut request = Cow::Borrowed(request);
        let mut slot = self.admit_to_registry(peer, &request, deadline).await?;
        let stopping = &self.0.node.stopping;
        loop {
            let reason = match self.attempt(peer, &request, deadline).await {
                Outcome::Response(status, body) => return Ok(Response { status, body }),
                Outcome::NeedsChange => {
                    if let RegistryRequest::Api { may_change, .. } = request.to_mut() {
                        *may_change = true;
                    }
                    drop(slot);
                    slot = self.admit_to_registry(peer, &request, deadline).await?;
                    continue;
                }
                Outcome::Unknown(reason) if !request.is_repeatable() => {
                    let message = format!("The change may or may not have been made: {reason}");
                    return Err(RegistryError::new(50002, message));
                }
                Outcome::NotServed(reason) | Outcome::Unknown(reason) => reason,
            };
            if Instant::now() + 2 * PAUSE >= deadline || stopping.is_cancelled() {
                return Err(RegistryError::unavailable(reason));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn admit_to_registry(
        &self,
        peer: &Peer,
        request: &RegistryRequest,
        deadline: Instant,
    ) -> Result<Option<Slot>, RegistryError> {
        let RegistryRequest::Api {
            method,
            target,
            may_change,
            ..
        } = request
        else {
            return Ok(None);
        };
        let slots = if *may_change {
            &self.0.registry().changing_requests
        } else if Request::new(method, target, Vec::new())?.is_heavy() {
            &self.0.registry().heavy_requests
        } else {
            &self.0.registry().light_requests
        };
        let taken = tokio::time::timeout_at(deadline, slots.take(peer.user())).await;
        taken
            .map(Some)
            .map_err(|_| RegistryError::unavailable("earlier requests are still waiting"))
    }

    async fn attempt(&self, peer: &Peer, request: &RegistryRequest, deadline: Instant) -> Outcome {
        let node = &self.0.node;
        let own = BrokerId(node.id());
        let mut images = node.quorum.subscribe();
        let image = images.borrow_and_update().clone();
        let broker = server_of(&image, own);
        drop(image);
        let Some(broker) = broker else {
            return Outcome::not_served(format!("the topic {SCHEMAS_TOPIC} has no leader"));
        };
        // A leader that hangs is replaced, and must not use up the deadline.
        let replaced = async {
            if broker == own {
                std::future::pending::<()>().await;
            }
            let _ = images
                .wait_for(|image| server_of(image, own) != Some(broker))
                .await;
        };
        self.send_to_registry(broker, peer, request, deadline, replaced)
            .await
    }

    /// The attempt ends when `abandoned` does.
    pub(super) async fn send_to_registry(
        &self,
        broker: BrokerId,
        peer: &Peer,
        request: &RegistryRequest,
        deadline: Instant,
        abandoned: impl Future<Output = ()>,
    ) -> Outcome {
        let frame = minicbor::to_vec(request).unwrap_or_default();
        let limit = deadline.saturating_duration_since(Instant::now());
        match self
            .forward_to_registry(broker, peer, &frame, limit, abandoned)
            .await
        {
            Ok(frame) => {
                minicbor::decode(&frame).unwrap_or_else(|error| Outcome::Unknown(error.to_string()))
            }
            Err(Undelivered {
                error,
                was_collected: true,
            }) => Outcome::Unknown(error.to_string()),
            Err(Undelivered {
                error,
                was_collected: false,
            }) => Outcome::not_served(error),
        }
    }
}

/// Without the topic, every broker serves an empty registry.
fn server_of(image: &ClusterImage, own: BrokerId) -> Option<BrokerId> {
    match image.topic(SCHEMAS_TOPIC) {
        Some(topic) => topic.partitions.get(&0)?.leader,
        None => Some(own),
    }
}
