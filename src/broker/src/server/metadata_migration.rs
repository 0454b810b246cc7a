//! Runs the quorum's [`Migration`] at a start, before any other file of the old release is changed.

use strandline_log::{LogDirError, identify, lock_directory, remove_stale_checkpoints};
use strandline_node::config::Settings;
use strandline_quorum::Migration;

use crate::network::endpoints::bind_blocking;
use crate::server::start_error::StartError;
use strandline_node::config::metadata_parent;

/// Does nothing unless the metadata directory has files of release 9169f6b.
pub(crate) fn migrate_metadata(settings: &Settings) -> Result<(), StartError> {
    let directory = &settings.metadata_dir;
    if !Migration::may_be_needed(directory)? {
        return Ok(());
    }
    // The old release may still run. A broker holds its log directories, and a controller its port.
    let controller = settings.controller_listener.as_ref();
    let _port = controller
        .map(|(endpoint, _)| bind_blocking(endpoint, &settings.file()))
        .transpose()?;
    let mut locked = Vec::new();
    for path in settings.log_dirs.iter().filter(|_| settings.roles.broker) {
        match lock_directory(path) {
            Ok(lock) => locked.push((path, lock)),
            // A failed disk stops no start; it is reported when the log directories are opened.
            Err(LogDirError::Io { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    identify(metadata_parent(settings), settings.node_id, None)?;
    if let Some(migration) = Migration::prepare(directory)? {
        migration.stage().collect::<Result<(), _>>()?;
        for (path, _) in &locked {
            remove_stale_checkpoints(path).map_err(|source| LogDirError::Io {
                path: (*path).clone(),
                source,
            })?;
        }
        migration.install().collect::<Result<(), _>>()?;
        tracing::info!(
            backup = %migration.backup().display(),
            "migrated the metadata of release 9169f6b; that release cannot open it any more"
        );
    }
    // A child process that is being started shares the locks until its `exec`.
    for (_, lock) in locked {
        let _ = lock.unlock();
    }
    Ok(())
}
