//! `strandline server CONFIG`

use std::collections::BTreeMap;
use std::path::Path;

use rustix::process::{Resource, Rlimit, setrlimit};
use strandline_metadata::config::keys;

use crate::stop_signal::StopSignal;

/// The numbers of threads in the properties; without them there is one for each processor.
#[derive(Default)]
pub struct Threads {
    /// `num.network.threads`: they read requests and answer them.
    pub network: Option<usize>,
    /// `num.io.threads`: the limit of the blocking pool, if it is above the default.
    pub io: Option<usize>,
}

impl Threads {
    pub fn of(given: &BTreeMap<String, String>) -> Self {
        let number = |key: &str| given.get(key)?.parse().ok().filter(|n| *n > 0);
        Self {
            network: number("num.network.threads"),
            io: number("num.io.threads"),
        }
    }

    pub fn of_file(config: &Path, overrides: &[String]) -> Result<Self, String> {
        let given = super::load_properties(config, overrides)?.resolved();
        Ok(Self::of(&given.map_err(|e| e.to_string())?.to_map()))
    }
}

pub async fn run(
    config: &Path,
    overrides: &[String],
    signal: Option<StopSignal>,
) -> Result<(), String> {
    let properties = super::load_properties(config, overrides)?;
    let settings = super::resolve(&properties, config)?;
    if !settings.file().is_on(keys::STRANDLINE_CORE_DUMP_ENABLE) {
        forbid_core_dumps().map_err(|e| {
            format!("core dumps cannot be switched off (strandline.core.dump.enable): {e}")
        })?;
    }
    let node_id = settings.node_id;
    let started = super::start(settings, signal).await;
    // At the end of the start, where they are seen.
    super::tell_oddities(&properties);
    let Some((broker, stop)) = started? else {
        return Ok(());
    };
    let http = broker
        .http_address()
        .map_or("none".to_owned(), |address| address.to_string());
    tracing::info!(node_id, listeners = ?broker.addresses(), %http, resources = super::resources(), "started");
    super::serve(broker, stop).await
}

/// The memory of a server holds keys and passwords. The limit alone would stop neither a `core_pattern` with a pipe nor a debugger.
fn forbid_core_dumps() -> std::io::Result<()> {
    let nothing = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    setrlimit(Resource::Core, nothing)?;
    strandline_platform::forbid_memory_access()
}
