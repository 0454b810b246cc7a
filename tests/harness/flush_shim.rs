//! Delays or blocks the flushes of a process that has preloaded `flush_shim.c`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

pub(crate) const HANGS: &str = "FLUSH_HANGS";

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
}

impl Drop for HungFlushes {
    fn drop(&mut self) {
        fs::remove_file(&self.0).expect("the list is there");
    }
}
