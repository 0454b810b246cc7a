//! The cluster that a command talks to: that of its options, or else of the variables, or else of
//! the current connection.
//!
//! Invariants: a connection's client file goes only to that connection's addresses. A connection
//! gives no address while anything else names another cluster. Without a connection and without
//! the variables, nothing is added to a command line.

use std::ffi::OsString;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use strandline_types::redact_url;

use super::saved::{NO_CONNECTION, Protocol, SavedConnection, SavedConnections};
use super::store::ConnectionsFile;
use crate::failure::{Failure, warn};
use crate::properties::Properties;

#[doc(hidden)]
pub const CONNECTION_VARIABLE: &str = "STRANDLINE_CONNECTION";
#[doc(hidden)]
pub const CLIENT_FILE_VARIABLE: &str = "STRANDLINE_COMMAND_CONFIG";

/// The cluster of a command that has neither an address nor `--connection`.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// The connection of the variable, or else the current one.
    Connection,
    /// The command's own default, which is on this machine.
    Local,
}

/// The words of a command line about its cluster.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Request {
    pub protocol: Protocol,
    pub address: Option<String>,
    /// `bootstrap.servers` in an option. The address variable overrides it.
    pub property_address: Option<String>,
    pub client_file: Option<PathBuf>,
    pub connection: Option<String>,
    pub fallback: Fallback,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// The command line, a file that it names, or the command's default.
    Command,
    Variable(&'static str),
    Connection,
}

#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Target {
    /// `None` leaves the default or the error to the command.
    pub address: Option<String>,
    pub client_file: Option<PathBuf>,
    /// The connection that has the address.
    pub connection: Option<String>,
    origin: Origin,
}

/// The variables and the connections file.
trait Surroundings {
    fn variable(&self, name: &str) -> Option<OsString>;
    fn has_file(&self) -> bool;
    fn saved(&self) -> Result<SavedConnections, Failure>;

    fn text(&self, name: &str) -> Option<String> {
        Some(self.variable(name)?.to_string_lossy().into_owned())
    }

    /// The connection of the variable, or else the current one.
    fn selected(&self) -> Result<Option<SavedConnection>, Failure> {
        let named = self.text(CONNECTION_VARIABLE);
        match named.as_deref() {
            // A script whose own variable is unset must not reach the current cluster.
            Some("" | NO_CONNECTION) => Ok(None),
            Some(name) => {
                let found = self.saved().and_then(|saved| saved.find(name).cloned());
                found.map(Some).map_err(|failure| {
                    let reason = failure.stderr.unwrap_or_default();
                    Failure::stderr(format!("{CONNECTION_VARIABLE}: {reason}"))
                })
            }
            None if self.has_file() => {
                let saved = self.saved()?;
                let current = saved.current.as_deref();
                current.map(|name| saved.find(name).cloned()).transpose()
            }
            None => Ok(None),
        }
    }
}

struct Process;

impl Surroundings for Process {
    fn variable(&self, name: &str) -> Option<OsString> {
        std::env::var_os(name)
    }

    fn has_file(&self) -> bool {
        ConnectionsFile::of_user().is_ok_and(|file| file.is_present())
    }

    fn saved(&self) -> Result<SavedConnections, Failure> {
        ConnectionsFile::of_user()?.read()
    }
}

#[doc(hidden)]
impl Request {
    pub fn resolve(self) -> Result<Target, Failure> {
        self.resolve_in(&Process)
    }

    /// For the second cluster of a command, which never gets the client file of the variable.
    pub fn resolve_source(self) -> Result<Target, Failure> {
        self.with_address_of_command()
            .adopt_selected(self.protocol, &Process)
    }

    fn with_address_of_command(&self) -> Target {
        Target {
            address: self.address.clone(),
            client_file: self.client_file.clone(),
            connection: None,
            origin: Origin::Command,
        }
    }

    fn resolve_in(self, around: &impl Surroundings) -> Result<Target, Failure> {
        let protocol = self.protocol;
        let mut target = self.with_address_of_command();
        if let Some(name) = self.connection.as_deref().filter(|n| *n != NO_CONNECTION) {
            return target.adopt(protocol, around.saved()?.find(name)?);
        }
        let of_variable = around.variable(CLIENT_FILE_VARIABLE);
        let of_variable = of_variable.filter(|path| !path.is_empty());
        target.client_file = target.client_file.or(of_variable.map(PathBuf::from));
        if target.address.is_none()
            && let Some(address) = around.text(protocol.variable())
        {
            target.address = Some(address);
            target.origin = Origin::Variable(protocol.variable());
        }
        let is_in_option = self.address.is_some()
            || self.property_address.is_some() && target.origin == Origin::Command;
        if protocol == Protocol::Kafka && target.address.is_none() {
            let of_file = || servers_in(target.client_file.as_deref()?);
            target.address = self.property_address.or_else(of_file);
        }
        if self.connection.is_some() {
            return Ok(target);
        }
        // A script that names its connection must not follow a leftover variable or a client file elsewhere.
        let must_be_selected = !is_in_option
            && self.fallback == Fallback::Connection
            && around.variable(CONNECTION_VARIABLE).is_some();
        if target.address.is_some() && !must_be_selected {
            return target.adopt_selected(protocol, around);
        }
        if self.fallback == Fallback::Local {
            return Ok(target);
        }
        let Some(connection) = around.selected()? else {
            return Ok(target);
        };
        if let Some(rival) = target.rival_of(&connection, around) {
            let name = &connection.name;
            return Err(Failure::stderr(format!(
                "{rival} may belong to another cluster than connection {name}; choose with {} or --connection {name}",
                protocol.option()
            )));
        }
        target.adopt(protocol, &connection)
    }
}

#[doc(hidden)]
impl Target {
    /// An address that the user gave gets the client file of the selected connection, if it is that connection's.
    fn adopt_selected(
        self,
        protocol: Protocol,
        around: &impl Surroundings,
    ) -> Result<Self, Failure> {
        let address = self.address.as_deref().unwrap_or_default();
        match around.selected() {
            Ok(Some(own)) if own.has(protocol, address) => self.adopt(protocol, &own),
            Err(failure) if self.client_file.is_none() => {
                let reason = failure.stderr.unwrap_or_default();
                warn(&format!("no saved connection is used: {reason}"));
                Ok(self)
            }
            _ => Ok(self),
        }
    }

    /// Takes from the connection whatever is still missing.
    fn adopt(mut self, protocol: Protocol, connection: &SavedConnection) -> Result<Self, Failure> {
        let name = &connection.name;
        let option = protocol.option();
        let own = connection.address(protocol).ok_or_else(|| {
            Failure::stderr(format!(
                "connection {name} has no {option} address; save it again with `strandline connection add {name} --replace` and all its options"
            ))
        })?;
        match &self.address {
            None => {
                self.address = Some(own.to_owned());
                self.origin = Origin::Connection;
            }
            Some(address) if connection.has(protocol, address) => {}
            Some(address) => {
                return Err(Failure::stderr(format!(
                    "{} is not among the addresses of connection {name} ({own}); add it to the connection, or leave out --connection",
                    redact_url(address)
                )));
            }
        }
        if let (None, Some(path)) = (&self.client_file, &connection.command_config) {
            std::fs::File::open(path).map_err(|error| {
                Failure::stderr(format!(
                    "the client file of connection {name}, {}: {error}",
                    path.display()
                ))
            })?;
            self.client_file = Some(path.clone());
        }
        self.connection = Some(name.clone());
        Ok(self)
    }

    /// A variable or a client file that may be another cluster's.
    fn rival_of(&self, connection: &SavedConnection, around: &impl Surroundings) -> Option<String> {
        let is_other = |protocol, list: &str| {
            !list.is_empty() && !list.split(',').any(|one| connection.has(protocol, one))
        };
        for protocol in [Protocol::Kafka, Protocol::Http] {
            let variable = protocol.variable();
            if (around.text(variable)).is_some_and(|list| is_other(protocol, &list)) {
                return Some(variable.to_owned());
            }
        }
        let path = self.client_file.as_deref()?;
        let properties = Properties::preview(path).unwrap_or_default();
        let servers = properties.get("bootstrap.servers");
        let has_others = servers.is_some_and(|list| is_other(Protocol::Kafka, list));
        // `add-controller` takes a node's file, and its request names no cluster.
        let is_of_node = properties.get("process.roles").is_some();
        (has_others || is_of_node).then(|| format!("the client file {}", path.display()))
    }

    /// The options that a command line with this request lacks. `option` is that of the address.
    pub fn missing_options(&self, request: &Request, option: &str) -> Vec<OsString> {
        let mut options = Vec::new();
        if let (None, Some(address), Some(_)) = (&request.address, &self.address, &self.connection)
        {
            options.push(format!("{option}={address}").into());
        }
        if let (None, Some(path)) = (&request.client_file, &self.client_file) {
            let mut option = OsString::from("--command-config=");
            option.push(path);
            options.push(option);
        }
        options
    }

    /// A script that gives the address itself, as an option or in a variable, keeps its output.
    pub fn is_announced(&self) -> bool {
        self.origin == Origin::Connection || std::io::stderr().is_terminal()
    }

    /// Prints the line with which a destructive command begins.
    pub fn announce(&self, address: &str, cluster_id: Option<&str>) {
        let cluster = cluster_id.map_or("the cluster".to_owned(), |id| {
            format!("cluster {}", id.escape_debug())
        });
        let source = match (&self.connection, self.origin) {
            (Some(name), _) => format!(" (connection {name})"),
            (None, Origin::Variable(name)) => format!(" (from {name})"),
            (None, _) => String::new(),
        };
        eprintln!(
            "This command changes {cluster} at {}{source}.",
            redact_url(address)
        );
    }
}

fn servers_in(client_file: &Path) -> Option<String> {
    let properties = Properties::preview(client_file).ok()?;
    properties.get("bootstrap.servers").map(str::to_owned)
}

/// For a command without a client file that a listener has rejected: says why the connection's file was not used.
#[doc(hidden)]
pub fn explain_other_address(protocol: Protocol, address: &str) {
    if let Ok(Some(connection)) = Process.selected()
        && connection.command_config.is_some()
    {
        let name = &connection.name;
        let shown = redact_url(address);
        warn(&match connection.address(protocol) {
            Some(own) if !connection.has(protocol, address) => format!(
                "{shown} is not among the addresses of connection {name} ({own}), so its client file was not used; pass --command-config, or save the connection with all addresses of its cluster"
            ),
            _ => format!(
                "the client file of connection {name} was not used; pass --command-config or --connection {name}"
            ),
        });
    }
}

#[cfg(test)]
mod tests;
