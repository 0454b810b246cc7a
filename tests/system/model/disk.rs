//! A node's disk in power-loss mode: a real file system in an image file, on a loop device. Needs root.
//!
//! A cut is the shutdown call of ext4 and XFS, which `xfs_io` makes: the file system stops writing at once, and the
//! unmount drops its page cache. The next mount replays the file system's journal. Writes that the loop device has
//! completed survive, as on a disk without a volatile cache.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use rand::RngExt;
use rand::rngs::StdRng;

const IMAGE_BYTES: u64 = 2 << 30;
const UNMOUNT_DEADLINE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FileSystem {
    Ext4,
    Xfs,
}

/// The unflushed changes that reach the disk before the power fails. The kernel may write any of them at any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writeback {
    Nothing,
    /// Names and removals, but no data.
    Metadata,
    /// The metadata, and the data of a random half of the files.
    SomeFiles,
}

pub struct Disk {
    mount_point: PathBuf,
}

/// An `xfs_io` that waits for its command, so that a cut does not wait for a program to load.
pub struct PowerSwitch(Child);

fn run(command: &mut Command) -> Result<()> {
    let output = command.output();
    let output = output.with_context(|| format!("cannot run {command:?}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed: {errors}");
    Ok(())
}

impl Disk {
    /// Creates the image beside `mount_point`, and mounts it there.
    pub fn new(file_system: FileSystem, mount_point: &Path) -> Result<Self> {
        let beside = |extension| mount_point.with_extension(extension);
        File::create(beside("img"))?.set_len(IMAGE_BYTES)?;
        let (program, arguments): (_, &[_]) = match file_system {
            FileSystem::Ext4 => ("mkfs.ext4", &["-q", "-E", "lazy_itable_init=0"]),
            FileSystem::Xfs => ("mkfs.xfs", &["-q"]),
        };
        run(Command::new(program).args(arguments).arg(beside("img")))?;
        let disk = Self {
            mount_point: mount_point.to_owned(),
        };
        disk.mount()?;
        Ok(disk)
    }

    /// Delays the broker's flushes until the next cut, so that the cut finds some in flight.
    pub fn slow_down(&self) -> Result<()> {
        Ok(fs::write(self.beside("slow"), "")?)
    }

    pub fn power_switch(&self) -> Result<PowerSwitch> {
        let mut command = Command::new("xfs_io");
        command.arg("-x").arg(&self.mount_point);
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        let child = command.stderr(Stdio::piped()).spawn();
        Ok(PowerSwitch(child.context("cannot run xfs_io")?))
    }

    /// Flushes a random half of the files. No process may be writing.
    pub fn flush_some_files(&self, rng: &mut StdRng) -> Result<()> {
        let mut directories = vec![self.mount_point.clone()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory)? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    directories.push(entry.path());
                } else if entry.file_type()?.is_file() && rng.random() {
                    File::open(entry.path())?.sync_data()?;
                }
            }
        }
        Ok(())
    }

    /// Mounts the file system again after a cut.
    pub fn restore_power(&self, switch: PowerSwitch) -> Result<()> {
        let output = switch.0.wait_with_output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        // A cut that did nothing would let every check pass.
        ensure!(
            self.probe().is_err(),
            "the file system was not shut down: {errors}"
        );
        if self.beside("slow").exists() {
            fs::remove_file(self.beside("slow"))?;
        }
        self.unmount()?;
        self.mount()?;
        self.probe()
            .context("the file system is still shut down; another mount namespace may hold it")
    }

    fn probe(&self) -> std::io::Result<()> {
        let path = self.mount_point.join("probe");
        File::create(&path)?;
        fs::remove_file(path)
    }

    fn mount(&self) -> Result<()> {
        let mut mount = Command::new("mount");
        mount.args(["-o", "loop"]).arg(self.beside("img"));
        run(mount.arg(&self.mount_point))
    }

    /// The mount is busy while a child of another job, between fork and exec, has a copy of one of our descriptors.
    fn unmount(&self) -> Result<()> {
        let began = Instant::now();
        loop {
            match run(Command::new("umount").arg(&self.mount_point)) {
                Err(_) if began.elapsed() < UNMOUNT_DEADLINE => {
                    std::thread::sleep(Duration::from_millis(20));
                }
                result => return result,
            }
        }
    }

    fn beside(&self, extension: &str) -> PathBuf {
        self.mount_point.with_extension(extension)
    }
}

impl PowerSwitch {
    pub fn cut(&mut self, writeback: Writeback) -> Result<()> {
        let command = match writeback {
            Writeback::Nothing => "shutdown\n",
            Writeback::Metadata | Writeback::SomeFiles => "shutdown -f\n",
        };
        let mut input = self.0.stdin.take().context("the power is off")?;
        Ok(input.write_all(command.as_bytes())?)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(error) = self.unmount() {
            eprintln!("model: {error:#}");
        }
    }
}
