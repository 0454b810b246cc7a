//! A restart after a failed flush, on real file systems. The disk is a sparse image on a `tmpfs` that runs full, so
//! writes to new blocks fail while the file system stays mounted.
//!
//! Needs root, e2fsprogs and xfsprogs: `cargo test -p strandline-log flush_error -- --ignored`.

use std::fs;
use std::path::Path;
use std::process::Command;

use strandline_types::Offset;
use tempfile::TempDir;

use crate::scenario_tests::{EPOCH, append, batch, open, read_all};
use crate::{FlushJournal, LogDir, LogError, PartitionLog};

/// Commands that format `pool/image` and allocate the file system's own journal, whose failure would shut it down.
const FORMATS: [&str; 2] = [
    "mkfs.ext4 -q -b 4096 -E lazy_itable_init=0 pool/image
     set -- $(debugfs -R 'blocks <8>' pool/image | xargs -n 1 | sort -n | sed -n '1p;$p')
     fallocate -o $(($1 * 4096)) -l $((($2 - $1 + 1) * 4096)) pool/image",
    "mkfs.xfs -q pool/image
     set -- $(xfs_db -r -c 'sb 0' -c 'print logstart logblocks' pool/image)
     start=$(xfs_db -r -c \"convert fsb $3 byte\" pool/image | cut -d ' ' -f 1)
     fallocate -o $(($start)) -l $(($6 * 4096)) pool/image",
];

struct ThinDisk(TempDir);

impl ThinDisk {
    fn new(format: &str) -> Self {
        let disk = Self(tempfile::tempdir().unwrap());
        disk.run(
            "mkdir pool disk; mount -t tmpfs -o size=96M none pool; truncate -s 320M pool/image",
        );
        disk.run(format);
        disk.run("mount -o loop pool/image disk; mkdir -p disk/log/t-0");
        disk
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(self.0.path());
        command
    }

    fn run(&self, script: &str) {
        let output = self.shell(script).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }
}

impl Drop for ThinDisk {
    fn drop(&mut self) {
        let _ = self.shell("umount disk || true; umount pool").output();
    }
}

/// The files of a running broker.
struct Process {
    journal: FlushJournal,
    log: PartitionLog,
}

impl Process {
    fn start(path: &Path, journal_bytes: u64, recovery_point: Offset) -> Self {
        let dir = LogDir::open(path, 1, None, 0).unwrap();
        let mut log = open(&path.join("t-0"), recovery_point, false).unwrap();
        log.config.segment_bytes = 1 << 30;
        log.start_leader_epoch(EPOCH);
        let journal = FlushJournal::new(&dir, journal_bytes);
        Self { journal, log }
    }

    fn produce(&mut self, records: usize) -> Result<(), LogError> {
        append(&mut self.log, batch(records, 1000)).unwrap();
        let (segments, end_offset) = self.log.to_flush();
        self.journal.flush(&segments)?;
        self.log.mark_flushed(end_offset);
        Ok(())
    }
}

#[test]
#[ignore = "needs root, to mount file systems"]
fn records_around_a_failed_flush_are_on_the_disk_after_a_restart() {
    for (format, journal_bytes) in FORMATS.into_iter().flat_map(|f| [(f, 0), (f, 1 << 20)]) {
        let disk = ThinDisk::new(format);
        let path = disk.0.path().join("disk/log");
        let mut first = Process::start(&path, journal_bytes, 0);
        first.produce(50).unwrap();
        disk.run("sync -f disk");
        first.produce(100).unwrap();
        let acknowledged = first.log.flushed_offset();
        fs::write(disk.0.path().join("pool/filler"), vec![1; 96 << 20]).unwrap_err();
        // Too large for the journal. The failed flush also covers the batch before, which the journal may hold alone.
        first.produce(1000).unwrap_err();
        disk.run("rm pool/filler");
        drop(first);

        let mut second = Process::start(&path, journal_bytes, acknowledged);
        second.produce(1000).unwrap();
        let end_offset = second.log.flushed_offset();
        drop(second);

        disk.run("umount disk; mount -o loop pool/image disk");
        let mut third = Process::start(&path, journal_bytes, end_offset);
        third.log.advance_high_watermark(Offset::MAX);
        assert_eq!(read_all(&third.log, 0), end_offset);
    }
}

#[test]
#[ignore = "needs root, to mount file systems"]
fn a_disk_that_fills_up_postpones_flushes_and_loses_no_buffered_record() {
    for (format, crashes) in FORMATS.into_iter().flat_map(|f| [(f, false), (f, true)]) {
        let disk = ThinDisk::new(format);
        let path = disk.0.path().join("disk/log");
        let metadata = "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAABw\n";
        fs::write(path.join("t-0/partition.metadata"), metadata).unwrap();
        let mut process = Process::start(&path, 64 << 10, 0);
        process.journal.buffer_appends();
        // Both files of the journal reach their size.
        (0..100).for_each(|_| process.produce(10).unwrap());
        process.journal.write_buffers().unwrap();
        disk.run(
            "for bytes in 16777216 1048576 65536 4096; do
                 while fallocate -l $bytes $(mktemp disk/filler.XXXXXX); do :; done
             done",
        );
        let mut acknowledged = process.log.flushed_offset();
        while append(&mut process.log, batch(1, 1000)).is_ok() {
            let (segments, end_offset) = process.log.to_flush();
            match process.journal.flush(&segments) {
                Ok(()) => acknowledged = end_offset,
                Err(error) => assert!(error.postpones_flush(), "{error}"),
            }
        }
        assert!(process.journal.clear().unwrap_err().postpones_flush());
        disk.run("rm disk/filler.*; sync -f disk");
        if !crashes {
            (0..100).for_each(|_| process.produce(10).unwrap());
            acknowledged = process.log.flushed_offset();
        }
        // The journal's thread ends before the next process starts.
        process.journal.wait_for_turn();
        drop(process);

        let mut next = Process::start(&path, 64 << 10, acknowledged);
        next.log.advance_high_watermark(Offset::MAX);
        assert!(read_all(&next.log, 0) >= acknowledged);
    }
}
