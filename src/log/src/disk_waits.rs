//! Lets a thread that serves connections try a read without waiting for a disk.
//!
//! Inside [`without_disk_wait`], a read that misses the page cache fails, and so does the use of a
//! file that is closed. The caller then repeats the read on a thread that may block.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    MayWait,
    MustNotWait,
    HasMissed,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::MayWait) };
}

/// Runs reads of a view. `None` if one of them would have waited for the disk.
#[doc(hidden)]
pub fn without_disk_wait<T>(read: impl FnOnce() -> T) -> Option<T> {
    let outer = MODE.replace(Mode::MustNotWait);
    let result = read();
    (MODE.replace(outer) != Mode::HasMissed).then_some(result)
}

/// Precedes a call that may wait for the disk.
pub(crate) fn allow_disk_wait() -> io::Result<()> {
    if MODE.get() == Mode::MayWait {
        return Ok(());
    }
    MODE.set(Mode::HasMissed);
    Err(io::ErrorKind::WouldBlock.into())
}

/// As [`FileExt::read_exact_at`], within the rule of [`without_disk_wait`].
#[doc(hidden)]
pub fn read_exact_at(file: &File, buffer: &mut [u8], position: u64) -> io::Result<()> {
    if cfg!(target_os = "linux") && MODE.get() != Mode::MayWait {
        match strandline_platform::read_cached(file, buffer, position) {
            Ok(read) if read == buffer.len() => return Ok(()),
            // Some file systems cannot tell whether a read would wait. Of these, tmpfs has no disk.
            Err(error)
                if error.kind() != io::ErrorKind::WouldBlock
                    && strandline_platform::is_in_memory(file) => {}
            _ => allow_disk_wait()?,
        }
    }
    file.read_exact_at(buffer, position)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_miss_is_reported_even_if_the_reader_ignores_its_error() {
        assert_eq!(without_disk_wait(|| 7), Some(7));
        assert_eq!(without_disk_wait(|| allow_disk_wait().is_ok()), None);
        assert!(allow_disk_wait().is_ok());
    }
}
