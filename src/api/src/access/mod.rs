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

use strandline_types::acl::AclOperation::{Describe, Read};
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
    fn refused(response: R) -> Self {
        Self::Refused(Box::new(response))
    }

    fn of(is_allowed: bool, refused: impl FnOnce() -> R) -> Self {
        if is_allowed {
            Self::Granted
        } else {
            Self::refused(refused())
        }
    }

    /// Refuses the request if a check has found an error.
    fn unless<E>(error: Option<E>, refused: impl FnOnce(E) -> R) -> Self {
        error.map(refused).map_or(Self::Granted, Self::refused)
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

/// Guards of requests whose parts are allowed or refused one by one. A row has the list in the
/// request, the list in the response, the rule for a part, and the response to a refused part.
macro_rules! each_part {
    ($($request:ty[$asked:ident] => $response:ty[$answered:ident]:
        |$rights:ident, $part:ident| $rule:expr, $refusal:expr;)*) => {$(
        impl super::Guarded for $request {
            type Response = $response;

            fn guard(&mut self, $rights: &Rights) -> super::Verdict<$response> {
                let refused = super::take_refused(&mut self.$asked, |$part| $rule);
                super::Verdict::without(refused, |response: &mut $response, refused| {
                    response.$answered.extend(refused.into_iter().map($refusal));
                })
            }
        }
    )*};
}
use each_part;

/// The error of a heartbeat whose client may not read the group, or not describe one of the topics.
fn heartbeat_error<'a>(
    rights: &Rights,
    group: &str,
    mut topics: impl Iterator<Item = &'a str>,
) -> Option<i16> {
    if !rights.group(Read, group) {
        return Some(GROUP);
    }
    topics
        .any(|topic| !rights.topic(Describe, topic))
        .then_some(TOPIC)
}

const TOPIC: i16 = ErrorCode::TopicAuthorizationFailed.code();
const GROUP: i16 = ErrorCode::GroupAuthorizationFailed.code();
const CLUSTER: i16 = ErrorCode::ClusterAuthorizationFailed.code();
const TRANSACTIONAL_ID: i16 = ErrorCode::TransactionalIdAuthorizationFailed.code();
