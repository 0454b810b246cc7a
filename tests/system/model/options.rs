//! The command line.

use std::path::PathBuf;

use clap::Parser;
use clap::builder::{PossibleValuesParser, TypedValueParser};

use crate::disk::FileSystem;
use crate::operations::OPERATIONS;

/// Drives real brokers with random operations and compares every response with a model. See docs/TESTING.md.
#[derive(Parser, Clone, Debug)]
pub struct Options {
    /// The broker's binary.
    #[arg(long)]
    pub binary: PathBuf,
    /// The first seed; the others follow it. Random by default.
    #[arg(long)]
    pub seed: Option<u64>,
    /// The number of seeds. One, unless --duration or --cuts is given.
    #[arg(long, group = "amount")]
    pub seeds: Option<u64>,
    /// Start new seeds for so many seconds.
    #[arg(long, group = "amount")]
    pub duration: Option<u64>,
    /// Start new seeds until so many power cuts were made.
    #[arg(long, group = "amount", requires = "power_loss")]
    pub cuts: Option<usize>,
    /// The size of the cluster. By default, even seeds have one node and odd seeds three.
    #[arg(long, value_parser = PossibleValuesParser::new(["1", "3"]).try_map(|n| n.parse::<usize>()))]
    pub nodes: Option<usize>,
    /// Seeds that run at the same time.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=30))]
    pub jobs: u8,
    /// Seconds of operations in each seed, before the final audit.
    #[arg(long, default_value_t = 6)]
    pub seconds: u64,
    /// Put each node on a loop-mounted file system of one of these types, and cut its power. Needs root.
    #[arg(long, value_delimiter = ',')]
    pub power_loss: Vec<FileSystem>,
    /// Use SASL_SSL on every listener, and give brokers and clients only the ACLs that they need.
    #[arg(long)]
    pub secured: bool,
    /// Leave these operations out.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(OPERATIONS.iter().map(|o| o.name)))]
    pub without: Vec<String>,
    /// Do not end a seed with a restore from the bucket.
    #[arg(long)]
    pub without_restore: bool,
    /// The parent of the seeds' directories. The directory of a failed seed stays.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    pub directory: PathBuf,
    /// Keep the directories of passed seeds too.
    #[arg(long)]
    pub keep: bool,
}

impl Options {
    pub fn includes(&self, operation: &str) -> bool {
        !self.without.iter().any(|name| name == operation)
    }
}
