//! The place of the connections file, and its replacement.
//!
//! Crash consistency: a change holds the lock file, writes and flushes a second file, and renames
//! that over the first. A crash leaves the old or the new content, and perhaps the second file,
//! which the next change replaces. Readers need no lock.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::saved::SavedConnections;
use crate::failure::Failure;
use crate::text_input::read_text;

#[doc(hidden)]
pub struct ConnectionsFile(PathBuf);

#[doc(hidden)]
impl ConnectionsFile {
    pub fn of_user() -> Result<Self, Failure> {
        // A relative path would let the working directory choose the cluster.
        let directory = |name| {
            let path = std::env::var_os(name).map(PathBuf::from);
            path.filter(|path| path.is_absolute())
        };
        let base =
            directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")));
        let base = base.ok_or_else(|| {
            Failure::stderr(
                "saved connections need a directory: set HOME or XDG_CONFIG_HOME to an absolute path",
            )
        })?;
        Ok(Self(base.join("strandline/connections.json")))
    }

    /// False also if the directory is closed to this user, as after `runuser` with the caller's HOME.
    pub(super) fn is_present(&self) -> bool {
        self.0.symlink_metadata().is_ok()
    }

    pub fn read(&self) -> Result<SavedConnections, Failure> {
        if (self.0.symlink_metadata()).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(SavedConnections::default());
        }
        let text = read_text(&self.0).map_err(Failure::stderr)?;
        SavedConnections::parse(&text)
            .map_err(|failure| self.failed(&failure.stderr.unwrap_or_default()))
    }

    /// Nothing is written if the file cannot be read, or if `change` fails.
    pub fn update<T>(
        &self,
        change: impl FnOnce(&mut SavedConnections) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let _lock = self.lock().map_err(|error| self.failed(&error))?;
        let mut saved = self.read()?;
        let result = change(&mut saved)?;
        let text = serde_json::to_string_pretty(&saved).map_err(|error| self.failed(&error))?;
        self.replace(&format!("{text}\n"))
            .map_err(|error| self.failed(&error))?;
        Ok(result)
    }

    fn lock(&self) -> io::Result<File> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory_of(&self.0))?;
        let path = self.0.with_extension("lock");
        let file = File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(path)?;
        file.lock()?;
        Ok(file)
    }

    fn replace(&self, text: &str) -> io::Result<()> {
        // A symbolic link, as into a repository of dotfiles, stays one.
        let path = self.0.canonicalize().unwrap_or_else(|_| self.0.clone());
        let next = path.with_added_extension("new");
        // A leftover may have another mode. If it stays, `create_new` fails.
        let _ = fs::remove_file(&next);
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&next)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&next, &path)?;
        File::open(directory_of(&path))?.sync_all()
    }

    fn failed(&self, reason: &dyn std::fmt::Display) -> Failure {
        Failure::stderr(format!("{}: {reason}", self.0.display()))
    }
}

fn directory_of(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}
