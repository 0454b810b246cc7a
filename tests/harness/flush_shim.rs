//! Delays or blocks the flushes of a process that has preloaded `flush_shim.c`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

pub(crate) const HANGS: &str = "FLUSH_HANGS";
pub(crate) const READ_HANGS: &str = "READ_HANGS";
pub(crate) const SYNCFS_HANGS: &str = "SYNCFS_HANGS";

/// Compiles the library into `directory`, and returns its path.
pub fn build(directory: &Path) -> io::Result<PathBuf> {
    let source = directory.join("flush_shim.c");
    let library = source.with_extension("so");
    fs::write(&source, include_str!("flush_shim.c"))?;
    let mut compiler = Command::new("cc");
    compiler
        .args(["-shared", "-fPIC", "-O1", "-o"])
        .args([&library, &source])
        .arg("-ldl");
    let output = compiler.output()?;
    let errors = || io::Error::other(String::from_utf8_lossy(&output.stderr));
    output
        .status
        .success()
        .then_some(library)
        .ok_or_else(errors)
}

/// Every flush in some directories hangs until this is dropped.
pub struct HungFlushes(PathBuf);

impl HungFlushes {
    /// `list` is the value of `FLUSH_HANGS` in the broker's process.
    pub fn begin(list: PathBuf, directories: &[PathBuf]) -> io::Result<Self> {
        let lines = directories
            .iter()
            .map(|path| Ok(format!("{}\n", path.canonicalize()?.display())));
        fs::write(&list, lines.collect::<io::Result<String>>()?)?;
        Ok(Self(list))
    }

    /// For the body of `with_flush_shim`.
    pub fn in_this_process(directories: &[PathBuf]) -> Self {
        let list = std::env::var_os(HANGS).expect("the library is preloaded");
        Self::begin(list.into(), directories).unwrap()
    }

    /// As [`Self::in_this_process`], and the reads that miss the page cache hang too.
    pub fn with_reads(directories: &[PathBuf]) -> [Self; 2] {
        let list = std::env::var_os(READ_HANGS).expect("the library is preloaded");
        let reads = Self::begin(list.into(), directories).unwrap();
        [reads, Self::in_this_process(directories)]
    }

    /// As [`Self::in_this_process`], for the flushes of whole file systems alone.
    pub fn of_file_systems() -> Self {
        let signal = std::env::var_os(SYNCFS_HANGS).expect("the library is preloaded");
        Self::begin(signal.into(), &[]).unwrap()
    }

    /// After [`Self::of_file_systems`]: whether such a flush has begun.
    pub fn is_reached(&self) -> bool {
        fs::metadata(&self.0).is_ok_and(|file| file.len() > 0)
    }
}

impl Drop for HungFlushes {
    fn drop(&mut self) {
        fs::remove_file(&self.0).expect("the list is there");
    }
}
