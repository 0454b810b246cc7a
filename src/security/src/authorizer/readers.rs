//! Compares the readers of two topics, before a broker copies records from one to the other.

use std::collections::BTreeSet;

use strandline_types::acl::{AclOperation, AclPermission, WILDCARD};

use super::{Authorizer, Requester, Resource, covers};
use crate::principal::Principal;

impl Authorizer {
    /// A principal and a host that may read `target` but not `source`. A wildcard stands for all
    /// that no entry names.
    pub fn further_reader(&self, target: &str, source: &str) -> Option<(&str, &str)> {
        let entries = |topic, permission| {
            let about = self.patterns.about(Resource::topic(topic));
            about.filter(move |acl| acl.permission == permission && covers(acl, AclOperation::Read))
        };
        // Any other entry makes its requester less suspect than an unnamed one.
        let suspects =
            entries(target, AclPermission::Allow).chain(entries(source, AclPermission::Deny));
        let mut principals = BTreeSet::from(["User:*"]);
        let mut hosts = BTreeSet::from([WILDCARD]);
        for acl in suspects {
            principals.insert(&acl.principal);
            hosts.insert(&acl.host);
        }
        principals.into_iter().find_map(|name| {
            let principal = &Principal::parse(name)?;
            let host = hosts.iter().find(|host| {
                let reads = |topic| {
                    let requester = Requester { principal, host };
                    self.authorize(requester, AclOperation::Read, Resource::topic(topic))
                        .is_allowed
                };
                reads(target) && !reads(source)
            })?;
            Some((name, *host))
        })
    }
}
