//! The `strandline` binary. Every commit changes the version and compiles this package again, so
//! all other code belongs in `strandline-commands`.

use std::process::ExitCode;

/// glibc keeps the peak of each of its arenas, so the resident heap would rise for hours (ADR 89).
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("STRANDLINE_OF_COMMIT"));

fn main() -> ExitCode {
    strandline::run_command_line(VERSION)
}
