//! Authorization of requests, before their handlers see them.
//!
//! Every request has a [`Guarded`] implementation, or its row in the table of APIs does not compile. The guard takes out of the request the
//! parts that the client may not have, and adds their refusal to the answer. So a handler never looks up a resource for a client that
//! must not know of it: the answer is the same whether the resource exists or not. Produce and Fetch, which are decoded by hand, ask
//! for each partition.

mod configs;
mod groups;
mod offsets;
mod rights;
mod share;
mod streams;
mod topics;
mod transactions;
mod whole;

use strandline_wire::ErrorCode;

pub(crate) use rights::Rights;

/// The part of a request that is left.
pub(super) enum Verdict<R> {
    /// All of it.
    Granted,
    /// The handler serves the rest, and the refusals are added to its answer.
    Partly(Box<dyn FnOnce(&mut R) + Send>),
    /// Nothing; this is the answer.
    Refused(Box<R>),
}

impl<R> Verdict<R> {
    fn of(is_allowed: bool, refused: impl FnOnce() -> R) -> Self {
        if is_allowed {
            Self::Granted
        } else {
            Self::Refused(Box::new(refused()))
        }
    }

    /// Adds the answers to parts that were taken out, if there are any.
    fn without<T: Send + 'static>(
        taken: Vec<T>,
        refuse: impl FnOnce(&mut R, Vec<T>) + Send + 'static,
    ) -> Self {
        if taken.is_empty() {
            Self::Granted
        } else {
            Self::Partly(Box::new(move |response| refuse(response, taken)))
        }
    }
}

/// A request that can be authorized.
pub(super) trait Guarded {
    type Response;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response>;
}

/// Takes the parts out of a list that are not allowed.
fn take_refused<T>(parts: &mut Vec<T>, mut is_allowed: impl FnMut(&T) -> bool) -> Vec<T> {
    parts.extract_if(.., |part| !is_allowed(part)).collect()
}

const TOPIC: i16 = ErrorCode::TopicAuthorizationFailed.code();
const GROUP: i16 = ErrorCode::GroupAuthorizationFailed.code();
const CLUSTER: i16 = ErrorCode::ClusterAuthorizationFailed.code();
const TRANSACTIONAL_ID: i16 = ErrorCode::TransactionalIdAuthorizationFailed.code();
