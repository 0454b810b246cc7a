//! The steps of a start that change nothing. A start runs [`Prepared::new`], and `strandline check`
//! runs [`check_start`], which also tries the sockets and directories that a start would take.

use std::io;
use std::path::Path;
use std::sync::Arc;

use strandline_log::check_identity;
use strandline_metadata::config::keys;
use strandline_node::config::{Settings, invalid, metadata_parent, metadata_property};
use strandline_node::security::{
    Audit, ControllerGuard, SecurityPlan, has_authorizer, token_secret,
};
use strandline_security::SecurityProtocol;
use strandline_tiering::cache::DiskCache;

use crate::console::RegistrySettings;
use crate::network::BindError;
use crate::network::endpoints::{bind_blocking, bind_http, bind_registry};
use crate::server::founding::{Founding, first_records, founding};
use crate::server::kafka_leftovers::check_kafka_leftovers;
use crate::server::start_error::StartError;
use strandline_remote::restore::check_no_restore;
use strandline_remote::{OpenTierError, cluster_of};

/// The results of the checks that come before any change.
pub(crate) struct Prepared {
    pub plan: SecurityPlan,
    pub guard: Arc<ControllerGuard>,
    pub founding: Founding,
}

impl Prepared {
    pub fn new(settings: &Settings) -> Result<Self, StartError> {
        check_kafka_leftovers(settings)?;
        let file = settings.file();
        let plan = SecurityPlan::build(settings, &file)?;
        let guard = Arc::new(ControllerGuard::new(settings, &first_records(settings))?);
        if settings.roles.broker {
            token_secret(&file)?;
            Audit::of(&file)?;
            RegistrySettings::of(&file)?;
            strandline_link::check_sources(&file)?;
        }
        check_no_restore(settings)?;
        let founding = founding(settings)??;
        Ok(Self {
            plan,
            guard,
            founding,
        })
    }
}

/// Fails if a start would fail on this machine, apart from the object store and the other nodes.
/// Returns what it has found, as lines for people. Safe while the node runs.
pub fn check_start(settings: &Settings) -> Result<Vec<String>, StartError> {
    // First, because the next step writes a file into each directory.
    check_kafka_leftovers(settings)?;
    let mut lines = check_directories(settings)?;
    Prepared::new(settings)?;
    // Another process, such as a second check, may take a port between the two binds of one attempt.
    let again = |_| check_sockets(settings);
    lines.extend(check_sockets(settings).or_else(again).or_else(again)?);
    lines.extend(unauthenticated_changes(settings));
    Ok(lines)
}

/// No request shows whether a proxy that adds no header has forwarded it.
fn unauthenticated_changes(settings: &Settings) -> Option<String> {
    let mut listeners = settings.listeners.iter();
    let is_open = listeners.any(|listener| settings.protocol(&listener.name).has_sasl())
        && settings.http_listener.is_some()
        && settings.http_protocol == SecurityProtocol::Plaintext
        && !has_authorizer(&settings.file());
    is_open.then(|| {
        "HTTP listener: loopback clients may change the cluster without a password, and so may the clients of a local proxy \
         that sets neither Host nor X-Forwarded-For; an authorizer or strandline.http.security.protocol=SASL_SSL prevents both"
            .to_owned()
    })
}

fn check_directories(settings: &Settings) -> Result<Vec<String>, StartError> {
    let logs = settings.log_dirs.iter().filter(|_| settings.roles.broker);
    let mut directories: Vec<_> = logs.map(|path| ("log.dirs", path.as_path())).collect();
    let metadata = metadata_parent(settings);
    if directories.iter().all(|(_, path)| *path != metadata) {
        directories.push((metadata_property(settings), metadata));
    }
    // A controller's directory may name another cluster than its metadata, which counts.
    let cluster_id = cluster_of(settings).filter(|_| settings.roles.broker);
    let mut lines = Vec::new();
    for (property, directory) in directories {
        check_writable(property, directory)?;
        let cluster_id = cluster_id.as_deref().filter(|_| property == "log.dirs");
        check_identity(directory, settings.node_id, cluster_id)?;
        lines.push(format!(
            "log directory: {} can be written",
            directory.display()
        ));
    }
    let file = settings.file();
    let has_cache = file.number_of(keys::STRANDLINE_REMOTE_CACHE_BYTES) > 0;
    if settings.roles.broker && settings.remote.is_some() && has_cache {
        DiskCache::check(&settings.cache_dir).map_err(OpenTierError::from)?;
        check_writable("strandline.remote.cache.dir", &settings.cache_dir)?;
        lines.push(format!(
            "disk cache: {} can be written",
            settings.cache_dir.display()
        ));
    }
    Ok(lines)
}

/// The directory can be written, or could be created.
fn check_writable(property: &str, directory: &Path) -> Result<(), StartError> {
    let probe = || {
        let absolute = std::path::absolute(directory)?;
        let existing = absolute.ancestors().find(|path| path.exists());
        let name = format!(".strandline-check-{}", std::process::id());
        let probe = existing.unwrap_or(Path::new("/")).join(name);
        // A starting broker would take a file in its cache for a foreign one.
        if property == "strandline.remote.cache.dir" && absolute.is_dir() {
            return Ok(rustix::fs::access(&absolute, rustix::fs::Access::WRITE_OK)?);
        }
        std::fs::write(&probe, b"probe")?;
        std::fs::remove_file(&probe)
    };
    probe()
        .map_err(|e: io::Error| invalid(property, format!("{}: {e}", directory.display())).into())
}

#[derive(Clone, Copy)]
enum Socket<'a> {
    Kafka(&'a strandline_node::config::Endpoint),
    Http,
    Registry,
}

/// Binds every socket. A port that is in use already passes, because this node may be running.
fn check_sockets(settings: &Settings) -> Result<Vec<String>, StartError> {
    let file = settings.file();
    let clients = settings.listeners.iter();
    let endpoints = clients
        .chain(settings.controller_listeners())
        .map(Socket::Kafka);
    let bind = |socket| match socket {
        Socket::Kafka(endpoint) => bind_blocking(endpoint, &file).map(Some),
        Socket::Http => bind_http(settings),
        Socket::Registry => bind_registry(settings),
    };
    let mut free = Vec::new();
    let mut lines = Vec::new();
    for endpoint in endpoints.chain([Socket::Http, Socket::Registry]) {
        match bind(endpoint) {
            Ok(_) => free.push(endpoint),
            Err(BindError {
                property,
                address,
                source,
            }) if source.kind() == io::ErrorKind::AddrInUse => {
                lines.push(format!("{property}: {address} is in use; a start fails unless this node is the process that has it"));
            }
            Err(error) => return Err(error.into()),
        }
    }
    // Together, as in a start: two listeners may overlap.
    free.into_iter().map(bind).collect::<Result<Vec<_>, _>>()?;
    Ok(lines)
}
