//! `kafka-dump-log`: prints segments and their indexes, from local files or from the remote store.

mod indexes;
mod segment;
mod source;

use std::ffi::OsString;
use std::path::PathBuf;

use strandline_log::SegmentFileKind;

use self::source::Source;
use crate::command::{Failure, Outcome, parse};

#[derive(clap::Parser)]
pub(crate) struct Options {
    /// Files to dump, separated by commas: .log, .index, .timeindex, .txnindex. With --remote-config: keys of remote segments
    /// below the store's prefix, or directories of keys such as segments/TOPIC-ID/PARTITION/.
    #[arg(long, required = true, value_delimiter = ',')]
    files: Vec<String>,
    /// Print each record with its key and value.
    #[arg(long)]
    print_data_log: bool,
    /// Print each record, not only the batches.
    #[arg(long)]
    deep_iteration: bool,
    /// Leave out the offset, timestamp and sizes of each record.
    #[arg(long)]
    skip_record_metadata: bool,
    /// Stop before the first batch that ends beyond this many bytes of a segment.
    #[arg(long)]
    max_bytes: Option<u64>,
    /// Decode the records as those of __consumer_offsets.
    #[arg(long, conflicts_with = "transaction_log_decoder")]
    offsets_decoder: bool,
    /// Decode the records as those of __transaction_state.
    #[arg(long)]
    transaction_log_decoder: bool,
    /// A broker's properties file: read from the remote store that it names.
    #[arg(long, value_name = "FILE")]
    remote_config: Option<PathBuf>,
    /// The id of the store, if the file names several.
    #[arg(long, value_name = "ID", requires = "remote_config")]
    remote_store: Option<String>,
}

pub async fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let options: Options = parse(tool, arguments)?;
    let sources = match &options.remote_config {
        Some(config) => {
            source::remote(config, options.remote_store.as_deref(), &options.files).await?
        }
        None => options.files.iter().cloned().map(Source::File).collect(),
    };
    let mut outcome = Ok(());
    for source in sources {
        println!("Dumping {}", source.name());
        if let Err(reason) = dump(&source, &options).await {
            eprintln!("{}: {reason}", source.name());
            outcome = Err(Failure::default());
        }
    }
    outcome
}

async fn dump(source: &Source, options: &Options) -> Result<(), String> {
    let name = source.name().rsplit('/').next().unwrap_or_default();
    let kind = SegmentFileKind::of(name)
        .ok_or("only .log, .index, .timeindex and .txnindex files can be dumped")?;
    let digits = name.split(|c: char| !c.is_ascii_digit()).next();
    let base_offset = digits.and_then(|digits| digits.parse::<i64>().ok());
    let base_offset = base_offset.ok_or("the name does not begin with a base offset")?;
    let size = source.size()?;
    match kind {
        SegmentFileKind::Log => {
            println!("Log starting offset: {base_offset}");
            segment::dump(source, size, options).await
        }
        SegmentFileKind::OffsetIndex => indexes::offsets(&source.read(0..size).await?, base_offset),
        SegmentFileKind::TimeIndex => indexes::times(&source.read(0..size).await?, base_offset),
        SegmentFileKind::TransactionIndex => indexes::transactions(&source.read(0..size).await?),
    }
}
