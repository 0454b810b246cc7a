//! `strandline connection`: saves, selects and shows connections.

use std::path::{Path, PathBuf};

use strandline_tools::connections::{
    CLIENT_FILE_VARIABLE, CONNECTION_VARIABLE, ConnectionsFile, NO_CONNECTION, Protocol,
    SavedConnection, SavedConnections, review_client_file,
};
use strandline_tools::{Failure, Outcome};

#[derive(clap::Subcommand)]
pub(crate) enum ConnectionCommand {
    /// Saves the addresses of a cluster and the path of its client file under a name.
    Add(Add),
    /// Makes a connection the current one, which commands use when they are given no address.
    Use {
        /// The name of the connection, or none.
        name: String,
    },
    /// Lists the saved connections, and marks the current one.
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Shows a connection, and checks its client file.
    Show {
        /// Default: STRANDLINE_CONNECTION, or else the current connection.
        name: Option<String>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Removes a connection. Its client file stays.
    Remove {
        /// The name of the connection.
        name: String,
    },
}

#[derive(clap::Args)]
pub(crate) struct Add {
    /// A name of letters, digits, hyphens, dots and underscores.
    name: String,
    /// The brokers that Kafka's tools contact first. Several are separated by commas.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: Vec<String>,
    /// The HTTP listeners of the brokers, with https:// in front where they have TLS. Several are separated by commas.
    #[arg(long, value_name = "HOST:PORT")]
    http: Vec<String>,
    /// A properties file with client settings. Only its path is saved.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Replace the connection that has this name.
    #[arg(long)]
    replace: bool,
}

pub(crate) fn run(command: ConnectionCommand) -> Outcome {
    let file = ConnectionsFile::of_user()?;
    match command {
        ConnectionCommand::Add(arguments) => add(&file, arguments),
        ConnectionCommand::Use { name } => select(&file, &name),
        ConnectionCommand::List { json } => {
            super::print(&file.read()?, json, print_list).map_err(Failure::stderr)?;
            warn_of_variables();
            Ok(())
        }
        ConnectionCommand::Show { name, json } => {
            let saved = file.read()?;
            let connection = shown(&saved, name)?;
            super::print(connection, json, print_connection).map_err(Failure::stderr)?;
            review(connection)
        }
        ConnectionCommand::Remove { name } => remove(&file, &name),
    }
}

fn add(file: &ConnectionsFile, arguments: Add) -> Outcome {
    let joined = |all: &[String]| (!all.is_empty()).then(|| all.join(","));
    // Symbolic links stay in the path, because a secret may be rotated through one.
    let client_file = arguments.command_config.map(std::path::absolute);
    let connection = SavedConnection {
        name: arguments.name,
        bootstrap_server: joined(&arguments.bootstrap_server),
        http: joined(&arguments.http),
        command_config: (client_file.transpose())
            .map_err(|error| Failure::stderr(format!("--command-config: {error}")))?,
    };
    connection.check()?;
    review(&connection)?;
    let name = &connection.name;
    file.update(|saved| {
        if !arguments.replace && saved.find(name).is_ok_and(|old| *old != connection) {
            return Err(Failure::stderr(format!(
                "connection {name} exists with other values; --replace replaces it"
            )));
        }
        saved.connections.retain(|old| old.name != *name);
        saved.connections.push(connection.clone());
        saved.connections.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(())
    })?;
    println!("Saved connection {name}.");
    Ok(())
}

fn select(file: &ConnectionsFile, name: &str) -> Outcome {
    let chosen = Some(name).filter(|name| *name != NO_CONNECTION);
    file.update(|saved| {
        chosen.map(|name| saved.find(name)).transpose()?;
        saved.current = chosen.map(str::to_owned);
        Ok(())
    })?;
    match chosen {
        Some(name) => println!("The current connection is {name}."),
        None => println!("No connection is current."),
    }
    warn_of_variables();
    Ok(())
}

fn remove(file: &ConnectionsFile, name: &str) -> Outcome {
    let was_current = file.update(|saved| {
        saved.find(name)?;
        saved.connections.retain(|one| one.name != name);
        Ok(saved.current.take_if(|current| current == name).is_some())
    })?;
    println!("Removed connection {name}.");
    if was_current {
        println!("No connection is current.");
    }
    Ok(())
}

fn shown(saved: &SavedConnections, name: Option<String>) -> Result<&SavedConnection, Failure> {
    let name = name
        .or_else(|| std::env::var(CONNECTION_VARIABLE).ok())
        .or_else(|| saved.current.clone())
        .filter(|name| !name.is_empty() && name != NO_CONNECTION);
    saved.find(&name.ok_or_else(|| {
        Failure::stderr("no connection is current; `strandline connection use NAME` selects one")
    })?)
}

fn review(connection: &SavedConnection) -> Outcome {
    let file = connection.command_config.as_deref();
    for warning in file
        .map(review_client_file)
        .transpose()?
        .unwrap_or_default()
    {
        eprintln!("warning: {warning}");
    }
    Ok(())
}

fn warn_of_variables() {
    for name in [
        CONNECTION_VARIABLE,
        Protocol::Kafka.variable(),
        Protocol::Http.variable(),
        CLIENT_FILE_VARIABLE,
    ] {
        if std::env::var_os(name).is_some() {
            eprintln!("warning: {name} is set, and overrides the current connection");
        }
    }
}

fn or_dash(connection: &SavedConnection, protocol: Protocol) -> &str {
    connection.address(protocol).unwrap_or("-")
}

fn print_connection(connection: &SavedConnection) {
    let file = connection.command_config.as_deref();
    println!("name:              {}", connection.name);
    println!(
        "bootstrap server:  {}",
        or_dash(connection, Protocol::Kafka)
    );
    println!("HTTP:              {}", or_dash(connection, Protocol::Http));
    println!(
        "client file:       {}",
        file.unwrap_or(Path::new("-")).display()
    );
}

fn print_list(saved: &SavedConnections) {
    if saved.connections.is_empty() {
        println!("No connection is saved. `strandline connection add` saves one.");
        return;
    }
    let mut rows = vec![("CURRENT", "NAME", "BOOTSTRAP-SERVER", "HTTP")];
    for one in &saved.connections {
        let is_current = saved.current.as_ref() == Some(&one.name);
        rows.push((
            if is_current { "*" } else { "" },
            &one.name,
            or_dash(one, Protocol::Kafka),
            or_dash(one, Protocol::Http),
        ));
    }
    let name_width = rows.iter().map(|row| row.1.len()).max().unwrap_or(0);
    let kafka_width = rows.iter().map(|row| row.2.len()).max().unwrap_or(0);
    for (mark, name, kafka, http) in rows {
        println!("{mark:<7}  {name:<name_width$}  {kafka:<kafka_width$}  {http}");
    }
}
