//! Salvage: rebuilds the metadata of tiered topics from segments and side objects alone (ADR 66).
//!
//! | module | job |
//! |---|---|
//! | `inspection` | describes one upload by its objects |
//! | `scan` | inspects all uploads, and gathers them by topic |
//! | `naming` | chooses the names of topics |
//! | `uploading` | writes missing side objects, and manifest pages |
//! | `image` | the topics of the new cluster |
//!
//! Only a missing or corrupt object counts as a loss. Any other error of the store ends the salvage.

mod image;
mod inspection;
mod naming;
mod scan;
mod uploading;

use std::path::PathBuf;

use strandline_tiering::store::{describe, is_throttling};
use strandline_tiering::upload::UploadError;
use strandline_types::ObjectName;
use thiserror::Error;

pub use image::first_image;
pub use naming::{NameSource, choose_names};
pub use scan::{Salvage, SalvagedTopic, UnusableObject, scan};
pub use uploading::complete;

#[derive(Debug, Error)]
pub enum SalvageError {
    #[error(
        "{object}: {}. {}",
        describe(source),
        if is_throttling(&describe(source)) { "Run the command again later" } else { "Make the object readable, and run the command again" }
    )]
    Read {
        object: ObjectName,
        source: Box<object_store::Error>,
    },
    #[error("{0} has changed during the restore. Stop the old cluster, and run the command again")]
    Changed(ObjectName),
    #[error(transparent)]
    Upload(#[from] UploadError),
    #[error("{}: {source}", path.display())]
    Io {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("--name {given}: {reason}")]
    Name { given: String, reason: String },
}
