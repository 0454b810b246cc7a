//! The directories of the node that is restored. A copy of the claim lies beside the metadata until
//! they are complete, and keeps the node from starting.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use strandline_log::{identify, lock_directory, write_atomically};
use strandline_metadata::ClusterImage;
use strandline_node::config::{
    Settings, SettingsError, invalid, metadata_parent, metadata_property,
};
use strandline_tiering::restore::RestoreClaim;
use strandline_types::BrokerId;

use super::RestoreError;

const CLAIM: &str = ".restore-claim";
const SCRATCH: &str = ".restore-segment";

pub fn check_no_restore(settings: &Settings) -> Result<(), SettingsError> {
    let directory = metadata_parent(settings);
    if directory.join(CLAIM).exists() {
        let reason = format!(
            "{} holds an unfinished restore; `strandline tier restore` completes it",
            directory.display()
        );
        return Err(invalid(metadata_property(settings), reason));
    }
    Ok(())
}

pub(super) struct Directories<'a> {
    settings: &'a Settings,
    metadata: &'a Path,
    all: BTreeSet<&'a Path>,
}

fn failed(path: &Path) -> impl Fn(io::Error) -> RestoreError {
    |source| RestoreError::Io {
        path: path.to_owned(),
        source,
    }
}

/// `None` for a path that does not exist.
fn if_exists<T>(path: &Path, result: io::Result<T>) -> Result<Option<T>, RestoreError> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(failed(path)),
    }
}

impl<'a> Directories<'a> {
    pub fn of(settings: &'a Settings) -> Self {
        let metadata = metadata_parent(settings);
        let logs = settings.log_dirs.iter().filter(|_| settings.roles.broker);
        Self {
            settings,
            metadata,
            all: logs.map(PathBuf::as_path).chain([metadata]).collect(),
        }
    }

    /// Fails unless the directories are empty or hold an interrupted restore, whose claim is returned.
    pub fn check(&self) -> Result<Option<RestoreClaim>, RestoreError> {
        if !self.settings.roles.controller {
            return Err(RestoreError::NotController);
        }
        let path = self.metadata.join(CLAIM);
        let read = fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
        let claim = if_exists(&path, read)?;
        for directory in &self.all {
            let entries = if_exists(directory, fs::read_dir(directory))?;
            for entry in entries.into_iter().flatten() {
                let entry = entry.map_err(failed(directory))?;
                let path = entry.path();
                let name = entry.file_name();
                let is_harmless = name == "lost+found"
                    || name.as_encoded_bytes().starts_with(b".") && path.is_file()
                    || path == self.settings.cache_dir
                    || self.all.contains(path.as_path());
                let is_own =
                    claim.is_some() && (path.is_file() || path == self.settings.metadata_dir);
                if !is_harmless && !is_own {
                    return Err(RestoreError::NotEmpty(path));
                }
            }
        }
        Ok(claim)
    }

    /// Stores the claim. Returns the locks of the directories.
    pub fn begin(&self, claim: &RestoreClaim) -> Result<Vec<File>, RestoreError> {
        let mut locks = Vec::new();
        for directory in &self.all {
            fs::create_dir_all(directory).map_err(failed(directory))?;
            locks.push(lock_directory(directory)?);
        }
        if let Some(other) = self.check()?.filter(|other| other != claim) {
            return Err(RestoreError::Rival {
                node_id: other.node_id,
            });
        }
        let path = self.metadata.join(CLAIM);
        let text = serde_json::to_vec(claim).map_err(io::Error::from);
        text.and_then(|text| write_atomically(&path, &text))
            .map_err(failed(&path))?;
        Ok(locks)
    }

    pub fn scratch(&self) -> PathBuf {
        self.metadata.join(SCRATCH)
    }

    pub fn format(&self, image: ClusterImage) -> Result<(), RestoreError> {
        let settings = self.settings;
        let directory_id = identify(self.metadata, settings.node_id, image.cluster_id.as_deref())?;
        let listener = settings.controller_listener.as_ref();
        let address = listener.map(|(_, address)| address.clone());
        Ok(strandline_quorum::bootstrap(
            &settings.metadata_dir,
            BrokerId(settings.node_id),
            directory_id,
            address.unwrap_or_default(),
            image,
        )?)
    }

    /// After a lost claim. A node that has the metadata of that claim must still not start.
    pub fn withdraw(&self) -> Result<(), RestoreError> {
        if self.settings.metadata_dir.exists() {
            return Err(RestoreError::CannotResume);
        }
        self.end()
    }

    /// Lets the node start.
    pub fn end(&self) -> Result<(), RestoreError> {
        for path in [self.scratch(), self.metadata.join(CLAIM)] {
            if_exists(&path, fs::remove_file(&path))?;
        }
        // A claim that came back after a power loss would let a restore replace newer metadata.
        File::open(self.metadata)
            .and_then(|directory| directory.sync_all())
            .map_err(failed(self.metadata))
    }
}
