//! Libraries that are preloaded into the brokers: flushes that are slow or fail, and a wall clock that can be set while a
//! process runs.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use strandline_tests::flush_shim::{self, HungFlushes};

const CLOCK: &str = "clock-offset";

pub struct Shims {
    preloaded: String,
}

impl Shims {
    /// Compiles the libraries into `directory`.
    pub fn build(directory: &Path) -> Result<Self, String> {
        let flushes = flush_shim::build(directory).map_err(|error| error.to_string())?;
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/chaos/clock_shim.c");
        let clock = directory.join("clock_shim.so");
        super::cluster::run(&format!(
            "gcc -shared -fPIC -O1 -o {} {source} -ldl",
            clock.display()
        ))?;
        Ok(Self {
            preloaded: format!("{}:{}", flushes.display(), clock.display()),
        })
    }

    /// Has a broker with its files under `node` start with the libraries.
    pub fn preload<'a>(&self, command: &'a mut Command, node: &Path) -> &'a mut Command {
        command
            .env("LD_PRELOAD", &self.preloaded)
            .env("FLUSH_SLOW", node.join("flush-slow"))
            .env("FLUSH_FAILS", node.join("flush-fails"))
            .env("FLUSH_HANGS", node.join("flush-hangs"))
            .env("CLOCK_OFFSET", node.join(CLOCK))
    }
}

/// Switches slow (`flush-slow`) or failing (`flush-fails`) flushes of a node on or off.
pub fn disturb_flushes(node: &Path, how: &str, on: bool) {
    let file = node.join(how);
    let _ = if on {
        fs::write(&file, "")
    } else {
        fs::remove_file(&file)
    };
}

/// Blocks every flush of a node.
pub fn hang_flushes(node: &Path) -> std::io::Result<HungFlushes> {
    HungFlushes::begin(node.join("flush-hangs"), &[node.to_owned()])
}

/// Makes every flush of a node take this much longer.
pub fn delay_flushes(node: &Path, delay_ms: u64) -> std::io::Result<()> {
    fs::write(node.join("flush-slow"), delay_ms.to_string())
}

/// Sets a node's wall clock ahead of the machine's by `offset_ms` from now on. The node maps the file, so the file must
/// never become shorter.
pub fn set_clock(node: &Path, offset_ms: i64) -> Result<(), String> {
    let path = node.join(CLOCK);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path);
    file.and_then(|f| f.write_all_at(&offset_ms.to_ne_bytes(), 0))
        .map_err(|e| format!("{}: {e}", path.display()))
}
