//! The authorizer of this broker follows the metadata: entries count as soon as the broker has applied them.

use std::collections::HashSet;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use strandline_metadata::SecurityImage;
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_security::authorizer::{Authorizer, AuthorizerConfig};
use strandline_types::sync::Mutex;

/// The sources that the current authorizer was made from.
type Sources = (Arc<SecurityImage>, AuthorizerConfig);

#[derive(Default)]
pub struct Authorization {
    current: ArcSwapOption<Authorizer>,
    made_from: Mutex<Option<Sources>>,
}

impl Authorization {
    /// The authorizer, if `authorizer.class.name` asks for one.
    pub fn current(&self) -> Option<Arc<Authorizer>> {
        self.current.load_full()
    }

    pub fn follow(&self, security: &Arc<SecurityImage>, config: &BrokerConfig) {
        let mut made_from = self.made_from.lock();
        if !has_authorizer(config) {
            *made_from = None;
            self.current.store(None);
            return;
        }
        let config = authorizer_config(config);
        let is_same = |(known, with): &Sources| Arc::ptr_eq(known, security) && *with == config;
        if made_from.as_ref().is_some_and(is_same) {
            return;
        }
        let authorizer = Authorizer::new(config.clone(), security.acls().iter());
        self.current.store(Some(Arc::new(authorizer)));
        *made_from = Some((security.clone(), config));
    }
}

/// Whether `authorizer.class.name` asks for access control.
pub fn has_authorizer(config: &BrokerConfig) -> bool {
    let class = config.get("authorizer.class.name");
    class.is_some_and(|class| !class.trim().is_empty())
}

/// `super.users`, each `Type:name`, separated by semicolons: the name in a certificate has commas.
pub(super) fn super_users(config: &BrokerConfig) -> HashSet<String> {
    let users = config.get("super.users").unwrap_or_default();
    let users = users.split(';').map(str::trim);
    users
        .filter(|user| !user.is_empty())
        .map(str::to_owned)
        .collect()
}

fn authorizer_config(config: &BrokerConfig) -> AuthorizerConfig {
    AuthorizerConfig {
        super_users: super_users(config),
        allow_if_no_acl: config.is_on(keys::ALLOW_EVERYONE_IF_NO_ACL_FOUND),
    }
}
