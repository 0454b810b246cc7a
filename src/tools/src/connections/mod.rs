//! Saved connections, and the choice of the cluster that a command talks to (`docs/CONNECTIONS.md`).
//!
//! No command knows about connections. Its command line is read once ahead of the command
//! (`invocation`), the cluster is chosen (`target`), and the options that the user left out are
//! added to the command line. `tool` does so for Kafka's tools, and `strandline-commands` for the
//! other commands. `changes` lists the commands that first name their cluster.

mod changes;
mod client_file;
mod invocation;
mod saved;
mod store;
mod target;
pub(crate) mod tool;

#[doc(hidden)]
pub use {
    client_file::review_client_file,
    invocation::{Invocation, connection_option},
    saved::{NO_CONNECTION, Protocol, SavedConnection, SavedConnections},
    store::ConnectionsFile,
    target::{
        CLIENT_FILE_VARIABLE, CONNECTION_VARIABLE, Fallback, Request, Target, explain_other_address,
    },
};
