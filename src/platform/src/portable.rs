//! The functions of `linux.rs` with the calls that every Unix system has.
#![allow(clippy::unnecessary_wraps)] // The signatures are those of Linux.

use std::fs::{self, File};
use std::io::{self, ErrorKind, IoSlice};
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::os::unix::net::SocketAddr;
use std::path::Path;

use strandline_types::sync::RwLock;

use crate::ProcessUsage;

/// Deeper than any file of a log directory; ends a cycle of symbolic links.
const MAX_DEPTH: u32 = 4;
const SEND_BYTES: usize = 128 << 10;

/// Walks share this lock and a rename owns it: a walk could miss both names of a renamed file.
static NAMES: RwLock<()> = RwLock::new(());

/// Makes everything below a directory durable; `handle` is that directory. On macOS, `fsync` only
/// hands a file to the drive, and the `F_FULLFSYNC` at the end empties the drive's cache.
pub fn sync_tree(handle: &File, directory: &Path) -> io::Result<()> {
    walk(directory, &mut |path| {
        Ok(rustix::fs::fsync(File::open(path)?)?)
    })?;
    handle.sync_all()
}

/// Renames a file or directory that [`sync_tree`] may have to flush. Waits for running flushes.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let _names = NAMES.write();
    fs::rename(from, to)
}

/// Calls `each` for regular files and directories, children first.
pub(crate) fn walk(root: &Path, each: &mut dyn FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let _names = NAMES.read();
    visit(root, MAX_DEPTH, each)
}

fn visit(path: &Path, depth: u32, each: &mut dyn FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let kind = fs::metadata(path)?;
    if kind.is_dir() && depth > 0 {
        for entry in fs::read_dir(path)? {
            let child = entry?.path();
            match visit(&child, depth - 1, each) {
                // Deleted meanwhile.
                Err(e) if e.kind() == ErrorKind::NotFound => {}
                Err(e) if e.kind() == ErrorKind::PermissionDenied && is_of_the_system(&child) => {}
                visited => visited?,
            }
        }
    }
    if kind.is_dir() || kind.is_file() {
        each(path)
    } else {
        Ok(())
    }
}

/// Whether an entry is one that a system keeps in the root of a volume, such as `.Trashes`. A
/// topic's name may begin with a dot too, but its directory ends with a partition number.
fn is_of_the_system(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_partition = name
        .rsplit_once('-')
        .is_some_and(|(_, number)| number.parse::<u32>().is_ok());
    name == "lost+found" || (name.starts_with('.') && !is_partition)
}

/// Always fails, so the caller cannot assume that cached bytes are on the disk.
pub fn open_direct(_path: &Path) -> io::Result<File> {
    Err(ErrorKind::Unsupported.into())
}

/// Always fails, so the caller writes through the page cache.
pub fn open_direct_for_writes(_path: &Path) -> io::Result<File> {
    Err(ErrorKind::Unsupported.into())
}

/// Drops nothing: there is no portable way.
pub fn evict(_file: &File, _position: u64, _length: Option<NonZeroU64>) -> io::Result<()> {
    Ok(())
}

/// Always fails, so the caller must not write over bytes that it has sent.
#[doc(hidden)]
pub fn detach_pages(_file: &File) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Always `WouldBlock`, so the caller reads on a thread that may wait.
pub fn read_cached(_file: impl AsFd, _buffer: &mut [u8], _position: u64) -> io::Result<usize> {
    Err(ErrorKind::WouldBlock.into())
}

/// Always `false`, so every file counts as one on a disk.
#[doc(hidden)]
pub fn is_in_memory(_file: impl AsFd) -> bool {
    false
}

/// Always 0. No bytes count as cached here, so none can be mistaken for cached ones.
#[doc(hidden)]
pub fn blocks_read_by_thread() -> u64 {
    0
}

/// Sends up to `length` bytes of a file. Returns how many; 0 at the end of the file.
pub fn send_file(
    socket: impl AsFd,
    file: impl AsFd,
    position: u64,
    length: usize,
) -> io::Result<usize> {
    let mut buffer = vec![0; length.min(SEND_BYTES)];
    let read = rustix::io::pread(file, &mut buffer, position)?;
    buffer.truncate(read);
    Ok(rustix::io::write(socket, &buffer)?)
}

/// Sends bytes that a [`send_file`] follows at once.
#[doc(hidden)]
pub fn send_before_file(socket: impl AsFd, bytes: &[IoSlice<'_>]) -> io::Result<usize> {
    Ok(rustix::io::writev(socket, bytes)?)
}

/// Always fails: POSIX gives a nice value only to a whole process.
pub fn set_thread_nice(_nice: i32) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Does nothing: only the limit on core files is portable.
pub fn forbid_memory_access() -> io::Result<()> {
    Ok(())
}

/// Always fails: only Linux has the abstract namespace.
pub fn abstract_socket(_name: &str) -> io::Result<SocketAddr> {
    Err(ErrorKind::Unsupported.into())
}

pub fn process_usage() -> Option<ProcessUsage> {
    None
}

#[doc(hidden)]
pub fn disk_traffic() -> Option<(u64, u64)> {
    None
}

pub fn open_file_descriptors() -> Option<usize> {
    Some(fs::read_dir("/dev/fd").ok()?.count())
}

/// Whether SIGHUP is ignored, as under `nohup`. A child inherits that, and then survives the signal.
pub fn ignores_hangup() -> bool {
    let mut child = std::process::Command::new("/bin/sh");
    let ended = child.args(["-c", "kill -HUP $$"]).output();
    ended.is_ok_and(|ended| ended.status.success())
}
