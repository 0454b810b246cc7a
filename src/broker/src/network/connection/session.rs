//! The last login of a connection. A session ends with its lifetime (KIP-368), and when its user or its delegation token is deleted.
//! A new password ends no session, so a rotation loses no connection.

use std::time::Duration;

use strandline_node::runtime::clock::now_ms;
use strandline_node::security::ListenerSecurity;
use strandline_security::Principal;
use strandline_security::sasl::Mechanism;
use thiserror::Error;
use tokio::time::Instant;

use strandline_api::Services;

pub(super) struct Session {
    pub mechanism: Mechanism,
    pub principal: Principal,
    /// The id of the delegation token that the client has logged in with.
    pub delegation_token: Option<String>,
    pub at: Instant,
    /// How long the login counts, if it ends.
    pub lifetime: Option<Duration>,
}

#[derive(Debug, Error)]
pub(super) enum SessionEnded {
    #[error(
        "the SASL session of {0} has expired (connections.max.reauth.ms, or the token's expiry)"
    )]
    Expired(Principal),
    #[error("the credential of {0} was deleted or has expired")]
    CredentialGone(Principal),
}

impl Session {
    pub fn check(
        &self,
        shared: &Services,
        listener: &ListenerSecurity,
    ) -> Result<(), SessionEnded> {
        let principal = &self.principal;
        if self.lifetime.is_some_and(|most| self.at.elapsed() >= most) {
            return Err(SessionEnded::Expired(principal.clone()));
        }
        let known = &shared.node.quorum.image().security;
        let exists = match (self.mechanism, &self.delegation_token) {
            (_, Some(id)) => {
                let token = known.delegation_tokens().get(id);
                token.is_some_and(|token| token.ends_at_ms > now_ms())
            }
            (Mechanism::Plain, None) => listener.sasl().has_plain_user(principal.name()),
            (Mechanism::Scram(hash), None) => {
                known.scram_credential(principal.name(), hash).is_some()
            }
            (Mechanism::Bearer, None) => true,
        };
        if exists {
            Ok(())
        } else {
            Err(SessionEnded::CredentialGone(principal.clone()))
        }
    }
}
