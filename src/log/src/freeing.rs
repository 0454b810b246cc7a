//! Removed files give their space back little by little.
//!
//! On a file system that is mounted with `discard`, as cloud images mount it, a commit tells the disk which blocks are free,
//! and every flush waits for that. Measured on ext4: to remove a file of 1 GiB holds up flushes for 97 ms, in steps of 1 MiB for less than 1 ms.
//!
//! Only a file that `sendfile` has never seen is shortened. A socket refers to the pages of a sent file until its peer has
//! read them, nothing tells when that is, and a truncation fills a part of those pages with zeros (`sendfile(2)`).
//!
//! Crash consistency: only files without a name are shortened. A start finds none of them.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use strandline_types::sync::Mutex;

const STEP_BYTES: u64 = 1 << 20;
const PAUSE: Duration = Duration::from_millis(2);
/// Files of one device that wait, each with its descriptor. The space of others is free at once.
const WAITING: usize = 64;
/// Scratch files may be written faster than they are freed, so few of them wait, in a queue of their own.
const WAITING_SCRATCH: usize = 1;

type Queue = Option<SyncSender<File>>;

/// By device and capacity: the queue of the thread that shortens files, or `None` if no thread could be started.
/// Each device has its own, so that one that hangs keeps no space of the others.
static QUEUES: Mutex<BTreeMap<(u64, usize), Queue>> = Mutex::new(BTreeMap::new());

/// Closes a file that nobody reads any more, and that was never sent. One that still has a name keeps its bytes.
pub(crate) fn free(file: File) {
    enqueue(file, WAITING);
}

/// The same for a file that has never been a part of a log.
#[doc(hidden)]
pub fn free_scratch(file: File) {
    enqueue(file, WAITING_SCRATCH);
}

fn enqueue(file: File, capacity: usize) {
    let is_large = |m: &std::fs::Metadata| m.is_file() && m.nlink() == 0 && m.len() > STEP_BYTES;
    let Some(metadata) = file.metadata().ok().filter(is_large) else {
        return;
    };
    let queue = QUEUES
        .lock()
        .entry((metadata.dev(), capacity))
        .or_insert_with(|| start(capacity))
        .clone();
    if let Some(queue) = queue {
        // A full queue drops the file.
        let _ = queue.try_send(file);
    }
}

fn start(capacity: usize) -> Queue {
    let (queue, files) = sync_channel(capacity);
    let thread = std::thread::Builder::new().name("freeing".into());
    #[expect(clippy::disallowed_methods, reason = "an exit frees them too")]
    let started = thread.spawn(move || files.iter().for_each(|file| shorten(&file)));
    started.ok().map(|_| queue)
}

fn shorten(file: &File) {
    let mut bytes = file.metadata().map_or(0, |metadata| metadata.len());
    while bytes > STEP_BYTES {
        bytes -= STEP_BYTES;
        if file.set_len(bytes).and_then(|()| file.sync_data()).is_err() {
            return;
        }
        std::thread::sleep(PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn only_a_file_without_a_name_gives_its_space_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let bytes = 3 * STEP_BYTES;
        let file = File::create(&path).unwrap();
        file.set_len(bytes).unwrap();
        let reader = File::open(&path).unwrap();
        free(file);
        assert_eq!(reader.metadata().unwrap().len(), bytes);
        let file = File::options().write(true).open(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        free(file);
        let began = Instant::now();
        while reader.metadata().unwrap().len() > STEP_BYTES {
            assert!(began.elapsed() < Duration::from_secs(30));
            std::thread::yield_now();
        }
    }
}
