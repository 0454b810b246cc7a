//! The `strandline` binary. Every commit changes the version and compiles this package again, so
//! all other code belongs in `strandline-commands`.

use std::process::ExitCode;

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("STRANDLINE_OF_COMMIT"));

fn main() -> ExitCode {
    strandline::run_command_line(VERSION)
}
