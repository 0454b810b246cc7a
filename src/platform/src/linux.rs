//! The calls of Linux.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::Path;

use nix::sys::resource::{UsageWho, getrusage};
use rustix::fs::{Advice, FallocateFlags, Mode, OFlags};
use rustix::io::ReadWriteFlags;
use rustix::net::{SendAncillaryBuffer, SendFlags};
use rustix::process::{DumpableBehavior, Resource, getrlimit, set_dumpable_behavior};

use crate::ProcessUsage;

/// Makes everything below a directory durable, and reports the write-back errors since `handle`,
/// which is that directory, was opened.
pub fn sync_tree(handle: &File, _directory: &Path) -> io::Result<()> {
    // Through the C library, like `fsync`, so that a test's preloaded library can delay it.
    Ok(nix::unistd::syncfs(handle)?)
}

/// Renames a file or directory that [`sync_tree`] may have to flush.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to)
}

/// Opens a file for reads that bypass the page cache. The reads must be aligned to pages.
pub fn open_direct(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

/// Opens a file for writes that bypass the page cache. The writes must be aligned to pages.
pub fn open_direct_for_writes(path: &Path) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

/// Drops clean pages from the page cache: without a length, up to the end of the file.
pub fn evict(file: &File, position: u64, length: Option<NonZeroU64>) -> io::Result<()> {
    Ok(rustix::fs::fadvise(
        file,
        position,
        length,
        Advice::DontNeed,
    )?)
}

/// Takes all pages of a file out of the page cache, also those that a socket refers to, which
/// [`evict`] leaves there. The file keeps its bytes and its blocks, unless the call fails or the
/// machine crashes. Only ext4, XFS and F2FS support this.
#[doc(hidden)]
pub fn detach_pages(file: &File) -> io::Result<()> {
    // A multiple of every block size, and of the largest run of pages that the cache keeps together.
    const STEP_BYTES: u64 = 1 << 30;
    let length = file.metadata()?.len();
    let padded = length.next_multiple_of(STEP_BYTES);
    // A file that exceeds this limit ends the process with SIGXFSZ.
    let limit = getrlimit(Resource::Fsize).current;
    if limit.is_some_and(|limit| limit < padded.saturating_add(STEP_BYTES)) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    // The kernel fills a run of pages that reaches beyond the file's end with zeros instead.
    file.set_len(padded)?;
    // Either call drops the pages of all blocks that it moves.
    let moved = [FallocateFlags::INSERT_RANGE, FallocateFlags::COLLAPSE_RANGE]
        .into_iter()
        .try_for_each(|mode| rustix::fs::fallocate(file, mode, 0, STEP_BYTES));
    file.set_len(length)?;
    Ok(moved?)
}

/// Reads without waiting for the disk: `WouldBlock` if the bytes are not in the page cache.
pub fn read_cached(file: impl AsFd, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    let buffers = &mut [IoSliceMut::new(buffer)];
    Ok(rustix::io::preadv2(
        file,
        buffers,
        position,
        ReadWriteFlags::NOWAIT,
    )?)
}

/// Whether the file is on tmpfs. Only such files have seals, and unlike `fstatfs`, the call never
/// waits for a file server.
#[doc(hidden)]
pub fn is_in_memory(file: impl AsFd) -> bool {
    rustix::fs::fcntl_get_seals(file).is_ok()
}

/// The blocks that the calling thread has requested from disks, read-ahead included.
#[doc(hidden)]
pub fn blocks_read_by_thread() -> u64 {
    getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |usage| usage.block_reads() as u64)
}

/// Sends up to `length` bytes of a file. Returns how many; 0 at the end of the file.
pub fn send_file(
    socket: impl AsFd,
    file: impl AsFd,
    mut position: u64,
    length: usize,
) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(
        socket,
        file,
        Some(&mut position),
        length,
    )?)
}

/// Sends bytes that a [`send_file`] follows at once. The kernel puts both into one packet, so the
/// peer wakes once.
#[doc(hidden)]
pub fn send_before_file(socket: impl AsFd, bytes: &[IoSlice<'_>]) -> io::Result<usize> {
    let control = &mut SendAncillaryBuffer::default();
    let flags = SendFlags::MORE | SendFlags::NOSIGNAL;
    Ok(rustix::net::sendmsg(socket, bytes, control, flags)?)
}

/// Sets the nice value of the calling thread.
pub fn set_thread_nice(nice: i32) -> io::Result<()> {
    Ok(rustix::process::setpriority_process(None, nice)?)
}

/// Keeps debuggers and a `core_pattern` with a pipe from the memory of this process.
pub fn forbid_memory_access() -> io::Result<()> {
    // Before Linux 6.4, the first call reads /proc/self/auxv, which only root may open afterwards.
    let _ = rustix::param::page_size();
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

/// The address of a Unix socket in the abstract namespace.
pub fn abstract_socket(name: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

pub fn process_usage() -> Option<ProcessUsage> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The name in parentheses may hold spaces. The field after it is the third.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3)?.parse::<f64>().ok();
    Some(ProcessUsage {
        cpu_seconds: (field(14)? + field(15)?) / rustix::param::clock_ticks_per_second() as f64,
        resident_bytes: field(24)? * rustix::param::page_size() as f64,
    })
}

/// The bytes that this process has read from block devices, and written to them.
#[doc(hidden)]
pub fn disk_traffic() -> Option<(u64, u64)> {
    let counters = std::fs::read_to_string("/proc/self/io").ok()?;
    let field = |name| {
        let value = counters.lines().find_map(|line| line.strip_prefix(name))?;
        value.trim().parse().ok()
    };
    field("read_bytes:").zip(field("write_bytes:"))
}

pub fn open_file_descriptors() -> Option<usize> {
    Some(std::fs::read_dir("/proc/self/fd").ok()?.count())
}

/// Whether SIGHUP is ignored, as under `nohup`.
pub fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // SIGHUP is the lowest bit.
    mask.is_some_and(|mask| u64::from_str_radix(mask.trim(), 16).is_ok_and(|bits| bits & 1 == 1))
}
