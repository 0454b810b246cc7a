//! `strandline debug bundle`: the state of nodes in one archive, for a bug report.
//!
//! The archive has no records and no secrets. A property's value is included only if its key is known
//! and not sensitive, and references such as `${file:…}` stay unresolved.

use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use strandline_broker::settings::Properties;
use strandline_metadata::config::broker_defs;
use strandline_types::redact_setting;

use super::check::may_hold_secret;
use super::joined_lines::{HIDDEN, JoinedLines};
use crate::http_get::Pages;

const READINESS: &str = "/readyz";
/// Each route, and the file for its response.
const ROUTES: [(&str, &str); 7] = [
    (READINESS, "readiness.json"),
    ("/metrics", "metrics.txt"),
    ("/cluster/status", "cluster.json"),
    ("/cluster/tier", "cluster-tier.json"),
    ("/upgrade/status", "releases.json"),
    ("/tier/status", "tier.json"),
    ("/tier/restore-points", "restore-points.json"),
];

#[derive(clap::Args)]
pub struct DebugBundle {
    /// The node's properties file. Its values are included, without secrets.
    config: Option<PathBuf>,
    /// The archive to create. An existing file is not overwritten.
    #[arg(long, default_value = "strandline-bundle.tar.gz")]
    output: PathBuf,
    #[command(flatten)]
    pages: Pages,
}

pub async fn run(arguments: DebugBundle, version: &str) -> Result<(), String> {
    let DebugBundle {
        config,
        output,
        mut pages,
    } = arguments;
    let mut summary = format!(
        "strandline {version}\n{} on {}; {}\n",
        std::env::consts::OS,
        std::env::consts::ARCH,
        super::resources()
    );
    let mut files = Vec::new();
    let mut missing = Vec::new();
    let joined = config.as_deref().map(JoinedLines::of_file);
    let joined = joined.unwrap_or_default();
    if let Some(config) = config {
        // The error may quote a line with a secret, so it goes to the terminal only.
        match Properties::load(Some(&config), super::environment(), &[]) {
            Ok(properties) => {
                files.push((
                    "server.properties".to_owned(),
                    redacted(&properties, &joined),
                ));
                if let Err(error) = pages.default_to_node(&properties) {
                    eprintln!("warning: {}", joined.hide(&error));
                }
            }
            Err(error) => {
                let error = joined.hide(&error.to_string());
                eprintln!("warning: the bundle has no properties: {error}");
                missing.push("the properties file is invalid or unreadable".to_owned());
            }
        }
        // The default address may be another node's.
        pages.http.get_or_insert_default();
    }
    if pages.addresses().next().is_none() {
        missing.push("no node was asked, because its address is unknown; see --http".to_owned());
    }
    let mut has_content = !files.is_empty();
    for (address, number) in pages.addresses().zip(1..) {
        for (route, file) in ROUTES {
            let (status, body) = match pages.get(address, route).await {
                Ok(response) => response,
                Err(error) => {
                    eprintln!("warning: {error}");
                    missing.push(format!("node-{number}: {route}: no response"));
                    break;
                }
            };
            let _ = writeln!(summary, "node-{number}: {address}{route}: status {status}");
            files.push((format!("node-{number}/{file}"), joined.hide_in_state(&body)));
            match status {
                200 => has_content = true,
                // The response has the reasons why the node is not ready.
                503 if route == READINESS => has_content = true,
                // A controller, or a broker without tiered storage, has no such state.
                404 | 409 => {}
                401 | 403 => {
                    missing.push(format!(
                        "node-{number}: {address}{route} responded with {status}; see --command-config"
                    ));
                    break;
                }
                _ => missing.push(format!(
                    "node-{number}: {address}{route} responded with {status}"
                )),
            }
        }
    }
    let missing = missing
        .iter()
        .fold(String::new(), |all, part| all + "\n  " + part);
    if !has_content {
        return Err(format!(
            "no bundle was written, because it would have neither properties nor the state of a node{missing}"
        ));
    }
    let incomplete = if missing.is_empty() {
        missing
    } else {
        format!("The bundle is incomplete:{missing}\n")
    };
    files.push(("summary.txt".to_owned(), summary + &incomplete));
    write_archive(&output, &files).map_err(|e| format!("{}: {e}", output.display()))?;
    print!(
        "Wrote {}. It has no records or secrets, but it names hosts, topics, groups and users.\n{incomplete}",
        output.display()
    );
    Ok(())
}

fn redacted(properties: &Properties, joined: &JoinedLines) -> String {
    let mut text = String::new();
    for (key, (value, source)) in &properties.values {
        let of_listener = key
            .strip_prefix("listener.name.")
            .and_then(|rest| rest.split_once('.'));
        let name = of_listener.map_or(key.as_str(), |(_, name)| name);
        // A URL can have a password before `@`, and a token after `?`.
        let has_login = value.contains("://") && value.contains(['@', '?'])
            || redact_setting(key, value) != *value;
        let is_open = broker_defs().any(|def| def.name == name && !def.sensitive)
            && !may_hold_secret(value)
            && !joined.are_in(value)
            && !has_login;
        // A wrapped line can turn a part of a secret into a key.
        let is_key = key.contains('.')
            && !key.contains(|c: char| !c.is_ascii_lowercase() && !"0123456789._-".contains(c));
        let _ = writeln!(
            text,
            "{}={} ({source:?})",
            if is_key || is_open { key } else { HIDDEN },
            if is_open { value } else { HIDDEN }
        );
    }
    text
}

fn write_archive(path: &Path, files: &[(String, String)]) -> io::Result<()> {
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    let created = std::fs::metadata(path)?
        .modified()?
        .duration_since(std::time::UNIX_EPOCH);
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(created.as_ref().map_or(0, std::time::Duration::as_secs));
        archive.append_data(
            &mut header,
            format!("strandline-bundle/{name}"),
            text.as_bytes(),
        )?;
    }
    archive.into_inner()?.finish().map(drop)
}
