//! Authorizes the peers of the quorum's connections, for as long as a connection is open.
//!
//! A node needs `ClusterAction` on the cluster. Two exceptions keep a quorum alive:
//!
//! * Until a controller has current ACLs, it accepts an authenticated peer that is a voter.
//! * A PLAINTEXT listener accepts the nodes that the quorum knows, so that a cluster which
//!   release 6b1f8dc ran without authorization survives its upgrade. Nothing proves their identity.

use std::sync::Arc;

use arc_swap::ArcSwap;
use strandline_metadata::config::BrokerConfig;
use strandline_quorum::{AuthenticatedPeer, CurrentImage, PeerAccess};
use strandline_security::authorizer::{Requester, Resource};
use strandline_security::sasl::Mechanism;
use strandline_security::tls::ClientCertificate;
use strandline_security::tls::client::ServerCertificate;
use strandline_security::{ClientSecurity, Principal};
use strandline_types::acl::AclOperation;
use thiserror::Error;
use tokio::time::Instant;

use super::credentials::FirstUsers;
use crate::security::authorization::super_users;
use crate::security::{Authorization, ListenerSecurity, has_authorizer};

pub(super) struct AccessRules {
    file: BrokerConfig,
    authorization: Authorization,
    pub first_users: FirstUsers,
}

impl AccessRules {
    pub fn new(file: BrokerConfig, first_users: FirstUsers) -> Self {
        Self {
            file,
            authorization: Authorization::default(),
            first_users,
        }
    }

    fn allows(&self, requester: Requester<'_>, image: &CurrentImage) -> bool {
        if !has_authorizer(&self.file)
            || super_users(&self.file).contains(requester.principal.as_str())
        {
            return true;
        }
        image.as_ref().is_some_and(|image| {
            self.authorization.follow(&image.security, &self.file);
            self.authorization.current().is_some_and(|authorizer| {
                authorizer
                    .authorize(requester, AclOperation::ClusterAction, Resource::CLUSTER)
                    .is_allowed
            })
        })
    }
}

/// A peer that has connected to a controller listener.
pub(super) struct AcceptedNode {
    pub listener: Arc<ListenerSecurity>,
    pub rules: Arc<AccessRules>,
    pub host: String,
    pub principal: Principal,
    pub certificate: Option<Arc<ClientCertificate>>,
    /// Set when SASL has succeeded.
    pub mechanism: Option<Mechanism>,
    pub expires_at: Option<Instant>,
}

#[derive(Debug, Error)]
enum CredentialError {
    #[error("{0}")]
    Certificate(&'static str),
    #[error("the credential of {0} was deleted")]
    Deleted(Principal),
}

impl AcceptedNode {
    fn check_credential(&self, image: &CurrentImage) -> Result<(), CredentialError> {
        let certified = self.listener.check(self.certificate.as_deref());
        certified.map_err(CredentialError::Certificate)?;
        let (user, first) = (self.principal.name(), &self.rules.first_users);
        let exists = match self.mechanism {
            Some(Mechanism::Plain) => self.listener.sasl().has_plain_user(user),
            Some(Mechanism::Scram(hash)) => {
                image.is_none()
                    || first.stored(image, user, hash).is_some()
                    || self.listener.sasl().own_password(user, hash).is_some()
            }
            Some(Mechanism::Bearer) | None => true,
        };
        if !exists {
            return Err(CredentialError::Deleted(self.principal.clone()));
        }
        Ok(())
    }
}

impl AuthenticatedPeer for AcceptedNode {
    fn access(&self, image: &CurrentImage) -> PeerAccess {
        if self.expires_at.is_some_and(|at| at <= Instant::now()) {
            return PeerAccess::Expired;
        }
        if let Err(error) = self.check_credential(image) {
            return PeerAccess::Denied(error.to_string());
        }
        let (principal, host) = (&self.principal, self.host.as_str());
        if self.rules.allows(Requester { principal, host }, image) {
            return PeerAccess::AnyNode;
        }
        let reason = format!(
            "{principal} is no member of this cluster: it needs ClusterAction on the cluster, or to be one of super.users"
        );
        let protocol = self.listener.protocol;
        if !protocol.has_tls() && !protocol.has_sasl() {
            PeerAccess::KnownNode(reason)
        } else if image.is_none() {
            PeerAccess::Voter(reason)
        } else {
            PeerAccess::Denied(reason)
        }
    }
}

/// A controller that this node has connected to.
pub(super) struct DialledController {
    pub client: Arc<ArcSwap<ClientSecurity>>,
    pub certificate: Option<ServerCertificate>,
}

impl AuthenticatedPeer for DialledController {
    fn access(&self, _: &CurrentImage) -> PeerAccess {
        let client = self.client.load();
        match client
            .tls()
            .zip(self.certificate.as_ref())
            .map(|(tls, known)| tls.check(known))
        {
            Some(Err(reason)) => PeerAccess::Denied(reason.into()),
            _ => PeerAccess::AnyNode,
        }
    }
}
