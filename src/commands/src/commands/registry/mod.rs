//! `strandline registry`: the status of the built-in schema registry, and migrations to and from it.

mod id_search;
mod import;
mod source;

use serde::Deserialize;
use serde_json::Value;

use strandline_tools::Failure;

use crate::http_get::Pages;

#[doc(hidden)]
#[derive(clap::Subcommand)]
pub enum RegistryCommand {
    /// The subjects, versions and memory of the registry, and who writes its topic.
    Status {
        /// Prints JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        pages: Pages,
    },
    /// Takes over the topic _schemas of another registry, with all its ids. Stop that registry first.
    Adopt {
        #[command(flatten)]
        pages: Pages,
    },
    /// Makes the registry read-only, so that another registry can take over the topic _schemas.
    Release {
        #[command(flatten)]
        pages: Pages,
    },
    /// Copies the subjects, versions, ids and compatibility levels of another registry over HTTP. Can be repeated.
    Import(import::Import),
}

#[derive(Deserialize)]
struct Status {
    state: String,
    subjects: u64,
    versions: u64,
    highest_id: i32,
    bytes: u64,
    max_bytes: u64,
    skipped_records: u64,
    ambiguous_ids: Vec<i32>,
}

#[doc(hidden)]
pub async fn run(command: RegistryCommand) -> Result<(), Failure> {
    let status = match command {
        RegistryCommand::Status { json: true, pages } => {
            let status = pages.call::<Value>("GET", "/registry/status", &[]).await;
            println!("{}", status.map_err(Failure::stderr)?);
            return Ok(());
        }
        RegistryCommand::Status { pages, .. } => pages.call("GET", "/registry/status", &[]).await,
        RegistryCommand::Adopt { pages } => pages.call("POST", "/registry/adopt", &[]).await,
        RegistryCommand::Release { pages } => pages.call("POST", "/registry/release", &[]).await,
        RegistryCommand::Import(import) => return import.run().await,
    };
    print!("{}", text(&status.map_err(Failure::stderr)?));
    Ok(())
}

fn text(status: &Status) -> String {
    let Status {
        subjects,
        versions,
        highest_id,
        skipped_records,
        ..
    } = status;
    let state = match status.state.as_str() {
        "empty" => {
            return "The registry is empty. The first registration creates the topic _schemas, which needs strandline.version 5.\n"
                .into();
        }
        "owned" => "Strandline writes the topic _schemas.",
        "mirror" => "The registry is read-only, because the topic _schemas is a mirror.",
        "restored" => {
            "The registry is read-only, because this cluster was restored with --read-only."
        }
        "unclaimed" => {
            "The registry is read-only, because another registry may write the topic _schemas."
        }
        other => other,
    };
    let megabytes = |bytes: u64| bytes as f64 / 1e6;
    let skipped = match skipped_records {
        0 => String::new(),
        count => format!(
            "Skipped records: {count} (other contexts, or formats that this registry does not know)\n"
        ),
    };
    let ambiguous = match status.ambiguous_ids.as_slice() {
        [] => String::new(),
        ids => format!(
            "Warning: another registry has given each of these ids to several schemas: {ids:?}. \
             A client that names no subject may decode their records with the wrong schema.\n"
        ),
    };
    format!(
        "{state}\nSubjects: {subjects}\nVersions: {versions}\nHighest id: {highest_id}\nMemory: {:.1} of {:.1} MB\n{skipped}{ambiguous}",
        megabytes(status.bytes),
        megabytes(status.max_bytes)
    )
}
