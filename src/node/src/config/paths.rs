//! The places of log directories, metadata and the disk cache. No two of them may share a directory, because each
//! deletes files that it does not know.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use super::{SettingsError, invalid};

/// `log.dirs`: at least one, none twice and none within another.
pub(super) fn log_dirs(text: &str) -> Result<Vec<PathBuf>, SettingsError> {
    let named = text.split(',').map(str::trim).filter(|d| !d.is_empty());
    let dirs: Vec<PathBuf> = named.map(PathBuf::from).collect();
    if dirs.is_empty() {
        return Err(invalid("log.dirs", "names no directory"));
    }
    for (count, dir) in dirs.iter().enumerate() {
        if let Some(other) = dirs.iter().take(count).find(|other| overlap(other, dir)) {
            let reason = format!("{} and {} overlap", other.display(), dir.display());
            return Err(invalid("log.dirs", reason));
        }
    }
    Ok(dirs)
}

/// The default cache directory inside a log directory. The name is no partition's.
const INNER_CACHE: &str = "remote-cache";

/// The default cache directory: beside the first log directory, or inside it if the place beside it
/// cannot be written or lies on another file system. An existing cache stays where it is.
pub(super) fn default_cache_dir(first: &Path) -> PathBuf {
    let name = first.file_name().and_then(|n| n.to_str());
    let beside = first.with_file_name(format!("{}-remote-cache", name.unwrap_or("log")));
    let inside = first.join(INNER_CACHE);
    let is_writable = |path: &Path| access(path, Access::WRITE_OK).is_ok();
    let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
    let absolute = plain(first);
    let parent = absolute.parent().unwrap_or(&absolute);
    let fits_beside = if beside.exists() {
        is_writable(&beside)
    } else {
        !first.exists() || is_writable(parent) && device(parent) == device(first)
    };
    if fits_beside && !inside.exists() {
        beside
    } else {
        inside
    }
}

/// Whether `cache` is the place that `log_dir` keeps for it.
pub(super) fn is_inner_cache(cache: &Path, log_dir: &Path) -> bool {
    cache == log_dir.join(INNER_CACHE)
}

/// `place`, which `property` names, must not lie in a directory of the logs or of the metadata, nor hold one.
pub(super) fn set_apart(
    property: &str,
    place: &Path,
    log_dirs: &[PathBuf],
    metadata_dir: &Path,
) -> Result<(), SettingsError> {
    let mut others = log_dirs.iter().map(PathBuf::as_path).chain([metadata_dir]);
    match others.find(|other| overlap(other, place)) {
        Some(other) => {
            let reason = format!("{} and {} overlap", place.display(), other.display());
            Err(invalid(property, reason))
        }
        None => Ok(()),
    }
}

fn overlap(a: &Path, b: &Path) -> bool {
    let (a, b) = (normal(a), normal(b));
    a.starts_with(&b) || b.starts_with(&a)
}

/// Absolute, without `.` and `..`, and without symbolic links as far as the path exists.
fn normal(path: &Path) -> PathBuf {
    let plain = plain(path);
    for existing in plain.ancestors() {
        if let (Ok(real), Ok(rest)) = (existing.canonicalize(), plain.strip_prefix(existing)) {
            return real.join(rest);
        }
    }
    plain
}

fn plain(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf());
    let mut normal = PathBuf::new();
    for part in absolute.components() {
        if part == std::path::Component::ParentDir {
            normal.pop();
        } else {
            normal.push(part);
        }
    }
    normal
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_stays_on_the_file_system_of_the_log_directory() {
        let directory = tempfile::tempdir().unwrap();
        let logs = directory.path().join("logs");
        let beside = directory.path().join("logs-remote-cache");
        assert_eq!(default_cache_dir(&logs), beside);
        std::fs::create_dir(&logs).unwrap();
        assert_eq!(default_cache_dir(&logs), beside);
        // A mount point on every Unix system.
        assert_eq!(
            default_cache_dir(Path::new("/dev")),
            Path::new("/dev/remote-cache")
        );
    }

    #[test]
    fn a_symbolic_link_hides_no_overlap() {
        let directory = tempfile::tempdir().unwrap();
        let (logs, link) = (directory.path().join("logs"), directory.path().join("link"));
        std::fs::create_dir(&logs).unwrap();
        std::os::unix::fs::symlink(&logs, &link).unwrap();
        assert!(overlap(&logs, &link.join("cache")));
        assert!(overlap(&link.join("not").join("yet"), &logs));
        assert!(!overlap(&logs, &directory.path().join("logs-remote-cache")));
    }
}
