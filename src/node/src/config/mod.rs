//! Configuration from a Kafka properties file, `KAFKA_…` environment variables and `--override`: read, checked, typed.
//!
//! [`Properties`] is text that was checked key by key and against the other keys; [`Settings`] has types. A value that
//! cannot be used results in a line that names its property, never in a panic.

mod authority;
mod bitnami;
mod dynamic_listeners;
mod endpoint;
mod environment;
mod hot_config;
mod link;
mod memory_defaults;
mod paths;
mod properties;
mod protocols;
mod quorum;
mod review;
mod secrets;
mod store;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use strandline_metadata::METADATA_TOPIC;
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_net::LocalHost;
use strandline_security::SecurityProtocol;
use strandline_tiering::store::RemoteStoreConfig;
use thiserror::Error;

pub use endpoint::{Endpoint, host_name, is_unspecified};
use endpoint::{advertised_within, check_address, endpoints};
pub use environment::key_of_variable;
pub use hot_config::HotConfig;
pub use link::{link_names, link_properties};
pub use memory_defaults::memory_defaults;
pub use properties::{Properties, PropertySource};
use protocols::{
    DEFAULT_CONTROLLER, all_listeners, controller_names, inter_broker_listener, listener_protocols,
};
pub use quorum::Roles;
use quorum::{check_voters, contacts, controller_listener, is_own, roles, voters};
pub use review::{KeyReview, concerns, listener_of};
pub use secrets::authorities;
use secrets::keeps_reference;
pub use secrets::{secret, with_secrets};
pub use store::open_stores;

#[doc(hidden)]
pub const REGISTRY_LISTENER: &str = "strandline.registry.listener";

/// A property that the broker cannot start with.
#[derive(Debug, Error)]
pub enum SettingsError {
    #[error("{}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("{property}: {reason}")]
    Property { property: String, reason: String },
}

/// The typed settings of one process.
#[derive(Clone)]
pub struct Settings {
    pub node_id: i32,
    pub roles: Roles,
    /// The name by which every process knows the controllers' listener (`controller.listener.names`).
    pub controllers: String,
    /// The controller's own listener, and `host:port` as the other members see it.
    pub controller_listener: Option<(Endpoint, String)>,
    /// The controller's listeners after the first of `controller.listener.names`.
    pub further_controller_listeners: Vec<Endpoint>,
    /// `controller.quorum.voters`: address by `node.id`.
    pub voters: BTreeMap<i32, String>,
    /// `controller.quorum.bootstrap.servers`
    pub controller_contacts: Vec<String>,
    /// A controller that is named, or names no other: it begins the metadata quorum if there is none. Others wait until an
    /// operator adds them to the voters.
    pub founds_quorum: bool,
    /// The protocol of each listener, the controllers' too, by its name.
    protocols: BTreeMap<String, SecurityProtocol>,
    /// The listener by which brokers reach each other.
    pub inter_broker_listener: String,
    pub rack: Option<String>,
    pub listeners: Vec<Endpoint>,
    pub advertised: Vec<Endpoint>,
    pub log_dirs: Vec<PathBuf>,
    pub metadata_dir: PathBuf,
    pub cluster_id: Option<String>,
    pub http_listener: Option<String>,
    /// `strandline.http.security.protocol`
    pub http_protocol: SecurityProtocol,
    pub remote: Option<RemoteStoreConfig>,
    /// Further stores, by their ids.
    pub remote_others: BTreeMap<String, RemoteStoreConfig>,
    pub cache_dir: PathBuf,
    pub properties: BTreeMap<String, String>,
}

/// Largest number of characters of a reason; a value may have many more.
const LONGEST_REASON: usize = 500;

/// An error of one line that a terminal can show, whatever the value was.
/// Without the properties, which have secrets.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Settings");
        shown.field("node_id", &self.node_id);
        shown.field("listeners", &self.listeners);
        shown.field("log_dirs", &self.log_dirs);
        shown.finish_non_exhaustive()
    }
}

pub fn invalid(property: &str, reason: impl Into<String>) -> SettingsError {
    let reason: String = reason.into();
    let mut line: String = reason.chars().take(LONGEST_REASON).collect();
    if line.len() < reason.len() {
        line.push('…');
    }
    SettingsError::Property {
        property: property.into(),
        reason: line.replace(|c: char| c.is_control(), " "),
    }
}

impl Settings {
    /// The demands of a listener on its clients.
    pub fn protocol(&self, listener: &str) -> SecurityProtocol {
        self.protocols.get(listener).copied().unwrap_or_default()
    }

    /// The configuration of the file and the environment, without what administrators have set since.
    pub fn file(&self) -> BrokerConfig {
        BrokerConfig {
            file: self.properties.clone(),
            ..BrokerConfig::default()
        }
    }

    /// The address of the schema registry, if this node serves one.
    #[doc(hidden)]
    pub fn registry_listener(&self) -> Option<&str> {
        let address = self.properties.get(REGISTRY_LISTENER)?.as_str();
        (self.roles.broker && !["", "none"].contains(&address)).then_some(address)
    }

    /// The listeners on which this node accepts other nodes; the first is the one that it announces.
    pub fn controller_listeners(&self) -> impl Iterator<Item = &Endpoint> {
        let first = self
            .controller_listener
            .iter()
            .map(|(endpoint, _)| endpoint);
        first.chain(&self.further_controller_listeners)
    }

    /// Whether a name is one of `controller.listener.names`, in either case.
    pub fn is_controller_listener(&self, name: &str) -> bool {
        controller_names(&self.file()).contains(&name.to_uppercase())
    }

    /// The warning of a node that advertises the loopback address because its name does not resolve.
    pub fn address_warning(&self) -> Option<String> {
        let needs_name = |endpoint: &Endpoint| is_unspecified(&endpoint.host);
        let of_broker = self.roles.broker && self.advertised.iter().any(needs_name);
        let of_controller = self
            .controller_listener
            .as_ref()
            .is_some_and(|(own, announced)| {
                needs_name(own) && self.voters.is_empty() && announced.starts_with("127.0.0.1:")
            });
        let host = (of_broker || of_controller).then(LocalHost::get)?;
        host.canonical.is_none().then(|| {
            format!(
                "advertised.listeners: the host name {} does not resolve, so a listener without a host is advertised as 127.0.0.1, \
                 which other machines cannot reach",
                host.name
            )
        })
    }

    /// Whether a listener of the other address family has the same port (KIP-797).
    pub fn shares_port_across_families(config: &BrokerConfig, own: &Endpoint) -> bool {
        let mut all = all_listeners(config).unwrap_or_default().into_iter();
        let is_ipv6 = |endpoint: &Endpoint| endpoint.host.contains(':');
        own.port != 0 && all.any(|other| other.port == own.port && is_ipv6(&other) != is_ipv6(own))
    }

    fn remote_stores(&self) -> impl Iterator<Item = &RemoteStoreConfig> {
        self.remote.iter().chain(self.remote_others.values())
    }

    /// The settings of a server: records in the cold tier must outlive the process.
    pub fn resolve(properties: &Properties) -> Result<Self, SettingsError> {
        let settings = Self::resolve_for_dev(properties)?;
        store::check_durable(settings.remote_stores())?;
        Ok(settings)
    }

    /// The settings of `strandline dev`, whose cold tier may be the memory of the process.
    pub fn resolve_for_dev(properties: &Properties) -> Result<Self, SettingsError> {
        Self::resolve_with_log_dir(properties, None)
    }

    /// As [`Settings::resolve_for_dev`]. `log_dir` replaces `log.dirs`, which cannot hold a path with a comma.
    pub fn resolve_with_log_dir(
        properties: &Properties,
        log_dir: Option<PathBuf>,
    ) -> Result<Self, SettingsError> {
        let resolved = properties.resolved()?;
        resolved.check_together()?;
        let mut map = resolved.to_map();
        map.extend(
            properties
                .to_map()
                .into_iter()
                .filter(|(key, _)| keeps_reference(key)),
        );
        map.extend(memory_defaults(&map, strandline_platform::memory_limit()));
        let config = BrokerConfig {
            file: map.clone(),
            ..BrokerConfig::default()
        };
        let text = |key: &str| config.get(key).filter(|v| !v.is_empty());
        let node_id = map
            .get("node.id")
            .map_or(Ok(1), |v| v.parse())
            .map_err(|_| invalid("node.id", "not a number"))?;
        if node_id < 0 {
            return Err(invalid("node.id", "must not be negative"));
        }
        let voters = voters(&text("controller.quorum.voters").unwrap_or_default())?;
        let roles = roles(text("process.roles").as_deref(), node_id, &voters)?;
        check_voters(roles, node_id, &voters)?;
        let names = controller_names(&config);
        let is_controller = |e: &Endpoint| names.contains(&e.name);
        let all = all_listeners(&config)?;
        let (mut controller, listeners): (Vec<_>, Vec<_>) =
            all.into_iter().partition(is_controller);
        controller.sort_by_key(|e| names.iter().position(|name| *name == e.name));
        if roles.broker && listeners.is_empty() {
            return Err(invalid("listeners", "names no listener for clients"));
        }
        let (advertised_controllers, advertised) = match text("advertised.listeners") {
            Some(given) => endpoints("advertised.listeners", &given)?
                .into_iter()
                .partition(is_controller),
            None => (Vec::new(), listeners.clone()),
        };
        advertised_within(&advertised, &listeners)?;
        let mut controller = controller.into_iter().filter(|_| roles.controller);
        let controller_listener = controller_listener(
            roles,
            node_id,
            &voters,
            controller.next(),
            &advertised_controllers,
        )?;
        let further_controller_listeners = controller.collect();
        let controllers = names
            .first()
            .map_or(DEFAULT_CONTROLLER, String::as_str)
            .to_owned();
        let protocols = listener_protocols(&config)?;
        let log_dirs = match log_dir {
            Some(path) => vec![path],
            None => paths::log_dirs(&text("log.dirs").unwrap_or_default())?,
        };
        let first = log_dirs.first().cloned().unwrap_or_default();
        let metadata_dir = text("metadata.log.dir")
            .map_or_else(|| first.clone(), PathBuf::from)
            .join(METADATA_TOPIC);
        let cache_dir = text("strandline.remote.cache.dir")
            .map_or_else(|| paths::default_cache_dir(&first), PathBuf::from);
        let revealed = secrets::with_all_secrets(&config)?;
        // A controller-only node admits tiered topics, and never uses the store itself.
        let (remote, remote_others) =
            if roles.broker || text("strandline.remote.store.url").is_some() {
                (
                    store::remote_store(&revealed)?,
                    store::other_stores(&revealed)?,
                )
            } else {
                Default::default()
            };
        if remote.is_some() && !paths::is_inner_cache(&cache_dir, &first) {
            let property = "strandline.remote.cache.dir";
            paths::set_apart(property, &cache_dir, &log_dirs, &metadata_dir)?;
        }
        for remote in remote.iter().chain(remote_others.values()) {
            if let Some(directory) = remote.url.strip_prefix("file://") {
                let (property, directory) =
                    ("strandline.remote.store.url", PathBuf::from(directory));
                paths::set_apart(property, &directory, &log_dirs, &metadata_dir)?;
                paths::set_apart(property, &directory, &[], &cache_dir)?;
            }
        }
        let http = text("strandline.http.listener").filter(|v| v != "none");
        if let Some(address) = &http {
            check_address("strandline.http.listener", address)?;
        }
        if let Some(address) = text(REGISTRY_LISTENER).filter(|v| v != "none") {
            check_address(REGISTRY_LISTENER, &address)?;
        }
        let http_protocol = text("strandline.http.security.protocol").unwrap_or_default();
        let http_protocol = SecurityProtocol::from_name(&http_protocol).unwrap_or_default();
        let cluster_id = text("strandline.cluster.id");
        if let Some(id) = cluster_id
            .as_deref()
            .filter(|id| !id.chars().all(|c| c.is_ascii_graphic()))
        {
            let reason = format!("{id} has characters other than visible ASCII");
            return Err(invalid("strandline.cluster.id", reason));
        }
        let inter_broker_listener = inter_broker_listener(
            text("inter.broker.listener.name"),
            text("security.inter.broker.protocol")
                .filter(|_| config.is_set("security.inter.broker.protocol")),
            &listeners,
            &protocols,
        )?;
        if roles.broker && !listeners.iter().any(|l| l.name == inter_broker_listener) {
            let reason = format!("{inter_broker_listener} is not one of listeners");
            return Err(invalid("inter.broker.listener.name", reason));
        }
        let controller_contacts =
            contacts(&text("controller.quorum.bootstrap.servers").unwrap_or_default())?;
        let founds = roles.controller
            && if voters.is_empty() {
                let own = controller_listener.as_ref();
                controller_contacts.iter().all(|c| is_own(c, own))
            } else {
                voters.contains_key(&node_id)
            };
        if !roles.controller && voters.is_empty() && controller_contacts.is_empty() {
            return Err(invalid(
                "controller.quorum.voters",
                "must name the controllers of a broker that is none itself",
            ));
        }
        Ok(Self {
            node_id,
            roles,
            controllers,
            controller_listener,
            further_controller_listeners,
            voters,
            controller_contacts,
            founds_quorum: founds,
            protocols,
            inter_broker_listener,
            rack: text("broker.rack"),
            listeners,
            advertised,
            log_dirs,
            metadata_dir,
            cluster_id,
            http_listener: http,
            http_protocol,
            remote,
            remote_others,
            cache_dir,
            properties: map,
        })
    }
}

/// Bytes that stay free on the disks of log directories.
pub fn reserve_bytes(config: &BrokerConfig) -> u64 {
    let bytes = config.number_of(keys::STRANDLINE_LOG_DIR_RESERVED_BYTES);
    u64::try_from(bytes).unwrap_or(0)
}

/// The log directory that holds the metadata.
pub fn metadata_parent(settings: &Settings) -> &Path {
    settings.metadata_dir.parent().unwrap_or(Path::new("."))
}

/// The property that names that directory.
pub fn metadata_property(settings: &Settings) -> &'static str {
    if settings.file().is_set("metadata.log.dir") {
        "metadata.log.dir"
    } else {
        "log.dirs"
    }
}

#[cfg(test)]
mod tests;
