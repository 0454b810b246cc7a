//! ACLs, SCRAM users and quotas, and the access that the ACLs give a user.

mod access;
mod acls;
mod quotas;
mod users;

use std::sync::Arc;

use serde::Deserialize;
use strandline_security::Principal;
use strandline_security::authorizer::Authorizer;

use super::{ConsoleError, UserClient};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ListQuery {
    filter: String,
    page: usize,
}

/// A name without a type is a user's. An ACL for `user:alice` would never apply.
fn parse_principal(text: &str) -> Result<Principal, ConsoleError> {
    let text = text.trim();
    let name = match text.split_once(':') {
        Some(("User", name)) if name == name.trim() => name,
        None => text,
        Some(_) => "",
    };
    if name.is_empty() {
        return Err(ConsoleError::Invalid(format!(
            "{text:?} is no principal; write a name, or User:NAME"
        )));
    }
    Ok(Principal::user(name))
}

impl UserClient {
    fn authorizer(&self) -> Result<Arc<Authorizer>, ConsoleError> {
        let reason = "this cluster has no authorizer, so every user may do everything (authorizer.class.name)";
        let authorizer = self.services().authorization.current();
        authorizer.ok_or_else(|| ConsoleError::NotFound(reason.into()))
    }
}
