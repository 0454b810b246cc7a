//! Serves one attempt of a request, on the leader of `_schemas` or on a broker that knows no such topic.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use strandline_metadata::registry::SCHEMAS_TOPIC;
use strandline_node::security::peer::Peer;
use strandline_registry::{
    Access, Context, Decision, Finished, Registry, RegistryError, Request, Response,
};
use strandline_replica::{Freshness, LeaderClaim};
use strandline_types::acl::AclOperation;
use strandline_wire::ApiKey;

use super::replay::{Leadership, catch_up};
use super::{Outcome, RegistryRequest, max_bytes, ownership, writing};
use crate::access::Rights;
use crate::{Call, RequestHandler};

const CONFIRMATION: Duration = Duration::from_secs(5);
const AUDITED_CHARACTERS: usize = 2000;

/// `None` without an authorizer.
pub(super) struct UserAccess(pub Option<Rights>);

impl Access for UserAccess {
    fn may(&self, operation: AclOperation, topic: Option<&str>) -> bool {
        self.0.as_ref().is_none_or(|rights| match topic {
            Some(topic) => rights.topic(operation, topic),
            None => rights.cluster(operation),
        })
    }

    fn sees(&self, topic: &str) -> bool {
        self.0
            .as_ref()
            .is_none_or(|rights| rights.sees_topic(topic))
    }
}

/// Takes an encoded [`RegistryRequest`], and returns an encoded [`Outcome`].
pub(crate) async fn serve_encoded(handler: &RequestHandler, peer: Peer, frame: &[u8]) -> Vec<u8> {
    let call = Call::of_broker(handler.0.clone(), ApiKey::Fetch, 0);
    let served = match minicbor::decode(frame) {
        Ok(RegistryRequest::Api {
            method,
            target,
            body,
            may_change,
        }) => {
            let change = may_change.then(|| format!("{method} {target}"));
            match Request::new(&method, &target, body.into()) {
                Ok(request) => {
                    let access = || UserAccess(handler.rights(&peer, ApiKey::Metadata.into(), 0));
                    serve_api(access, &call, &peer, change.as_deref(), request).await
                }
                Err(error) => Err(error.into()),
            }
        }
        Ok(RegistryRequest::Lookup(target)) => match Request::new("GET", &target, Vec::new()) {
            Ok(request) => serve_api(|| UserAccess(None), &call, &peer, None, request).await,
            Err(error) => Err(error.into()),
        },
        Ok(RegistryRequest::Status) => ownership::status(&call).await,
        Ok(RegistryRequest::Adopt) => ownership::adopt(handler, &call, &peer).await,
        Ok(RegistryRequest::Release) => ownership::release(&call).await,
        Ok(RegistryRequest::OtherRegistries) => ownership::other_registries(&call).await,
        Err(error) => Err(Outcome::not_served(error)),
    };
    minicbor::to_vec(served.map_or_else(|failure| failure, Outcome::from)).unwrap_or_default()
}

/// `change_name` is for the audit log. Without it, the request may change nothing.
async fn serve_api(
    access_now: impl Fn() -> UserAccess,
    call: &Call,
    peer: &Peer,
    change_name: Option<&str>,
    request: Request,
) -> Result<Response, Outcome> {
    let request = Arc::new(request);
    let user = peer.user();
    let _turn = match request.extended_subject().filter(|_| change_name.is_some()) {
        Some(subject) => call.services.registry().subjects.take(subject).await,
        None => None,
    };
    loop {
        let leadership = Leadership::find(call)?;
        // A schema's id never changes, so even a replaced leader may return the schema.
        let doubt = if request.is_lookup_by_id() {
            None
        } else {
            Some(confirm(call, leadership.as_ref()).await)
        };
        let is_confirmed = doubt.transpose()?.is_some();
        let access = access_now();
        let registry = snapshot(call, leadership.as_ref()).await?;
        let decided = match decide(call, &user, &request, registry, access).await? {
            Err(error) if !is_confirmed && matches!(error.status(), 403 | 404) => {
                confirm(call, leadership.as_ref()).await?;
                let access = access_now();
                let registry = snapshot(call, leadership.as_ref()).await?;
                decide(call, &user, &request, registry, access).await?
            }
            decided => decided,
        };
        let still_parsing = RegistryError::unavailable(RegistryError::STILL_PARSING);
        if decided.as_ref().is_err_and(|error| *error == still_parsing) {
            return Err(Outcome::not_served(RegistryError::STILL_PARSING));
        }
        let change = match decided? {
            Decision::Respond(response) => return Ok(response),
            Decision::Change(change) => Arc::new(change),
        };
        let name = change_name.ok_or(Outcome::NeedsChange)?;
        // Such a restore has no number of its own, and so no ids of its own.
        if call.image().recovery().is_read_only() {
            let reason =
                "The registry is read-only, because this cluster was restored with --read-only.";
            return Err(RegistryError::not_permitted(reason).into());
        }
        let Some(leadership) = leadership else {
            // A request that changes nothing creates no topic.
            let limit = max_bytes(&call.services.node);
            return match change.finish(&Registry::default(), None, limit)? {
                Finished::Records(records, response) if records.is_empty() => Ok(response),
                _ => Err(ownership::create_topic(call).await),
            };
        };
        let audit = || {
            let name: String = name.chars().take(AUDITED_CHARACTERS).collect();
            call.services
                .audit
                .note_named(peer, &name, json!({"decision": "allowed"}));
        };
        if let Some(response) = writing::commit(call, &leadership, &user, change, audit).await? {
            return Ok(response);
        }
    }
}

/// Succeeds if a later snapshot has every change that was acknowledged before this call.
pub(super) async fn confirm(call: &Call, leadership: Option<&Leadership>) -> Result<(), Outcome> {
    let services = &call.services;
    let Some(Leadership { partition, epoch }) = leadership else {
        let image = services.node.quorum.current_image(CONFIRMATION).await;
        let image =
            image.ok_or_else(|| Outcome::not_served("the metadata quorum does not respond"))?;
        return match image.topic(SCHEMAS_TOPIC) {
            Some(_) => Err(Outcome::not_served(format!(
                "the topic {SCHEMAS_TOPIC} is new"
            ))),
            None if image
                .unplaced_topics()
                .is_some_and(|all| all.topics.iter().any(|topic| topic.name == SCHEMAS_TOPIC)) =>
            {
                Err(Outcome::not_served(format!(
                    "the restored topic {SCHEMAS_TOPIC} waits for its brokers"
                )))
            }
            None => Ok(()),
        };
    };
    if !partition.knows_its_end(&partition.view()) {
        return Err(Outcome::not_served(format!(
            "the new leader of {SCHEMAS_TOPIC} waits for its replicas"
        )));
    }
    let claim = LeaderClaim {
        partition: partition.clone(),
        leader_epoch: *epoch,
    };
    if services.leadership.still_leads(claim, Freshness::Now).await {
        Ok(())
    } else {
        Err(Outcome::not_served(format!(
            "the leader of {SCHEMAS_TOPIC} is not confirmed"
        )))
    }
}

pub(super) async fn snapshot(
    call: &Call,
    leadership: Option<&Leadership>,
) -> Result<Registry, Outcome> {
    match leadership {
        Some(leadership) => catch_up(call, leadership).await,
        None => Ok(Registry::default()),
    }
}

pub(super) async fn decide(
    call: &Call,
    user: &str,
    request: &Arc<Request>,
    registry: Registry,
    access: UserAccess,
) -> Result<Result<Decision, RegistryError>, Outcome> {
    let is_heavy = request.is_heavy();
    let request = request.clone();
    let work = move || {
        request.decide(Context {
            registry: &registry,
            access: &access,
        })
    };
    let slot = if is_heavy {
        Some(call.services.registry().checks.take(user.to_owned()).await)
    } else {
        None
    };
    // Even a lookup may copy a megabyte, or follow many references for its ACLs.
    let deciding = tokio::task::spawn_blocking(move || {
        // The thread keeps the slot even if the client disconnects.
        let _slot = slot;
        work()
    });
    deciding.await.map_err(Outcome::not_served)
}
