//! A command line, read ahead of the command that it names.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};

use super::saved::Protocol;
use super::target::{Fallback, Request};

/// `--connection`, for a command that talks to a cluster.
#[doc(hidden)]
pub fn connection_option() -> Arg {
    Arg::new("connection")
        .long("connection")
        .value_name("NAME")
        .help("A saved connection, or none. Default: STRANDLINE_CONNECTION, or else that of `strandline connection use`")
}

/// Arguments are named by their ids, which are the names of their fields.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Invocation {
    /// The program and its subcommands, such as `strandline link promote`.
    pub path: String,
    accepted: BTreeSet<String>,
    given: BTreeMap<String, Vec<OsString>>,
}

#[doc(hidden)]
impl Invocation {
    pub fn of(command: &Command, matches: &ArgMatches) -> Self {
        let inner = matches
            .subcommand()
            .and_then(|(name, matches)| Some(Self::of(command.find_subcommand(name)?, matches)));
        let mut found = inner.unwrap_or_default();
        let path = format!("{} {}", command.get_name(), found.path);
        path.trim_end().clone_into(&mut found.path);
        for id in command.get_arguments().map(|one| one.get_id().as_str()) {
            found.accepted.insert(id.to_owned());
            if matches.value_source(id) == Some(ValueSource::CommandLine) {
                let values = matches.get_raw(id).into_iter().flatten();
                (found.given).insert(id.to_owned(), values.map(OsStr::to_owned).collect());
            }
        }
        found
    }

    pub fn accepts(&self, id: &str) -> bool {
        self.accepted.contains(id)
    }

    pub fn is_given(&self, id: &str) -> bool {
        self.given.contains_key(id)
    }

    pub fn texts(&self, id: &str) -> impl Iterator<Item = String> {
        let values = self.given.get(id).into_iter().flatten();
        values.map(|value| value.to_string_lossy().into_owned())
    }

    pub fn file(&self, id: &str) -> Option<PathBuf> {
        self.given.get(id)?.last().map(PathBuf::from)
    }

    /// `address_id` is the argument that has the address.
    pub fn request(&self, protocol: Protocol, address_id: &str) -> Request {
        Request {
            protocol,
            address: self.texts(address_id).last(),
            property_address: None,
            client_file: self.file("command_config"),
            connection: self.texts("connection").last(),
            fallback: Fallback::Connection,
        }
    }
}
