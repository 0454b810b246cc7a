//! The functions of `linux.rs` with the calls that every Unix system has.
#![allow(clippy::unnecessary_wraps)] // The signatures are those of Linux.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::os::unix::net::SocketAddr;
use std::path::Path;

use crate::ProcessUsage;

/// Deeper than any file of a log directory; ends a cycle of symbolic links.
const MAX_DEPTH: u32 = 4;
const SEND_BYTES: usize = 128 << 10;

/// Makes everything below a directory durable; `handle` is that directory. On macOS, `fsync` only
/// hands a file to the drive, and the `F_FULLFSYNC` at the end empties the drive's cache.
pub fn sync_tree(handle: &File, directory: &Path) -> io::Result<()> {
    visit(directory, MAX_DEPTH, &mut |path| {
        Ok(rustix::fs::fsync(File::open(path)?)?)
    })?;
    handle.sync_all()
}

/// Calls `each` for regular files and directories, children first.
pub(crate) fn visit(
    path: &Path,
    depth: u32,
    each: &mut dyn FnMut(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let kind = fs::metadata(path)?;
    if kind.is_dir() && depth > 0 {
        for entry in fs::read_dir(path)? {
            match visit(&entry?.path(), depth - 1, each) {
                // Removed meanwhile, or never ours, such as `lost+found`. A rename flushes its own files.
                Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
                }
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

/// Always fails, so the caller cannot assume that cached bytes are on the disk.
pub fn open_direct(_path: &Path) -> io::Result<File> {
    Err(ErrorKind::Unsupported.into())
}

/// Drops nothing: there is no portable way.
pub fn evict(_file: &File, _position: u64, _length: Option<NonZeroU64>) -> io::Result<()> {
    Ok(())
}

/// Always `WouldBlock`, so the caller reads on a thread that may wait.
pub fn read_cached(_file: impl AsFd, _buffer: &mut [u8], _position: u64) -> io::Result<usize> {
    Err(ErrorKind::WouldBlock.into())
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

pub fn open_file_descriptors() -> Option<usize> {
    Some(fs::read_dir("/dev/fd").ok()?.count())
}
