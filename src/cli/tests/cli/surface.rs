//! No released name disappears: commands, flags, settings, routes, JSON fields, metric names,
//! Terraform variables and chart values. `tests/fixtures/surface.txt` lists the names.
//!
//! At a release, `ADD_SURFACE_OF=path/to/strandline` adds the names of that binary to the list.
//! New routes and aliases are added by hand before that.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use strandline_tests::{BrokerProcess, eventually_blocking};

type Names = BTreeSet<String>;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The standard output of a command that must succeed.
fn output(program: &Path, arguments: &[&str]) -> String {
    let output = crate::node::unconnected(program)
        .args(arguments)
        .output()
        .unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Adds a command, its flags and its subcommands, as `--help` lists them.
fn add_command(names: &mut Names, program: &Path, name: &str, path: &[&str]) {
    let command = [&[name], path].concat().join(" ");
    names.insert(format!("command {command}"));
    let help = output(program, &[path, &["--help"]].concat());
    let mut section = "";
    for line in help.lines() {
        let mut words = line.split_whitespace();
        let indent = line.len() - line.trim_start().len();
        if indent == 0 && !line.is_empty() {
            section = line;
        } else if section == "Commands:" && indent == 2 {
            if let Some(child) = words.next().filter(|child| *child != "help") {
                add_command(names, program, name, &[path, &[child]].concat());
            }
        } else if indent <= 6 {
            let flags = words.take_while(|word| word.starts_with('-'));
            let flags = flags.filter_map(|flag| flag.split([',', '=', '[', '.']).next());
            names.extend(flags.map(|flag| format!("flag {command} {flag}")));
        }
    }
}

fn add_commands(names: &mut Names, binary: &Path, scratch: &Path) {
    add_command(names, binary, "strandline", &[]);
    let tools = scratch.join("tools");
    output(binary, &["tools", "install", tools.to_str().unwrap()]);
    for tool in fs::read_dir(tools).unwrap() {
        let tool = tool.unwrap();
        add_command(names, &tool.path(), tool.file_name().to_str().unwrap(), &[]);
    }
}

/// `--help` does not list aliases, so the released ones are tried. Each takes a value.
fn add_aliases(names: &mut Names, binary: &Path, released: &Names) {
    for alias in released
        .iter()
        .filter_map(|name| name.strip_prefix("alias "))
    {
        let mut command = Command::new(binary);
        command.args(alias.split(' ')).args(["1", "--help"]);
        if command.output().unwrap().status.success() {
            names.insert(format!("alias {alias}"));
        }
    }
}

/// Adds the path of every field of a JSON value.
fn add_fields(names: &mut Names, path: &str, value: &Value) {
    match value {
        Value::Array(items) => {
            for item in items {
                add_fields(names, &format!("{path}[]"), item);
            }
        }
        Value::Object(fields) => {
            // A number is the key of a map, such as a broker id.
            for (name, field) in fields
                .iter()
                .filter(|(name, _)| name.parse::<u64>().is_err())
            {
                // The name of the demo's topic ends with the time.
                let is_demo = name.starts_with("strandline-demo-");
                let path = format!("{path}.{}", if is_demo { "TOPIC" } else { name });
                add_fields(names, &path, field);
                names.insert(path);
            }
        }
        _ => {}
    }
}

fn add_terraform_variables(names: &mut Names, directory: &str) {
    for entry in fs::read_dir(repository().join(directory)).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().into_string().unwrap();
        if entry.path().is_dir() && !name.starts_with('.') {
            add_terraform_variables(names, &format!("{directory}/{name}"));
        } else if name.ends_with(".tf") {
            for line in fs::read_to_string(entry.path()).unwrap().lines() {
                let parts: Vec<&str> = line.split('"').collect();
                if let [kind @ ("variable " | "output "), variable, ..] = parts[..] {
                    names.insert(format!("{kind}{directory} {variable}"));
                }
            }
        }
    }
}

/// Adds the path of each key that begins a line of the chart's `values.yaml`.
fn add_chart_values(names: &mut Names) {
    let values = repository().join("config/helm/strandline/values.yaml");
    let values = fs::read_to_string(values).unwrap();
    let mut path = Vec::new();
    for (indented, _) in values.lines().filter_map(|line| line.split_once(':')) {
        let key = indented.trim_start();
        if !key.starts_with('#') {
            path.truncate((indented.len() - key.len()) / 2);
            path.push(key);
            names.insert(format!("value {}", path.join(".")));
        }
    }
}

/// A scrape lacks the metrics of unused features. A test generates this page from one that has them.
fn add_documented_metrics(names: &mut Names) {
    let page = fs::read_to_string(repository().join("docs/METRICS.md")).unwrap();
    for row in page.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<_> = row.split('|').map(|c| c.trim_matches([' ', '`'])).collect();
        names.insert(format!("metric {} {}", cells[1], cells[2]));
    }
}

/// `strandline dev`, with a topic that has remote segments and a consumer group.
struct Broker<'a> {
    binary: &'a Path,
    _process: BrokerProcess,
    bootstrap: String,
    http: String,
}

impl<'a> Broker<'a> {
    fn empty(binary: &'a Path, data: &Path, flags: &[&str]) -> Self {
        let (process, [bootstrap, http]) = BrokerProcess::dev(binary, data, flags);
        Self {
            binary,
            _process: process,
            bootstrap,
            http,
        }
    }

    fn start(binary: &'a Path, data: &Path) -> Self {
        // The cost report omits a saving that is a tiny part of the bill. At the usual prices, the
        // bill for this test's requests would hide the saving on its few megabytes after 40 s.
        let prices = data.with_file_name("prices.json");
        fs::write(&prices, r#"{"bucket_gb_month": 1000}"#).unwrap();
        let prices = format!("strandline.cost.prices.file={}", prices.display());
        let broker = Self::empty(binary, data, &["--override", &prices]);
        broker.run(&format!(
            "demo --bytes 4000000 --bootstrap {}",
            broker.bootstrap
        ));
        broker.run_tool("kafka-topics --create --topic t");
        broker.run_tool(
            "kafka-consumer-groups --reset-offsets --to-earliest --group g --topic t --execute",
        );
        broker.run("tier restore-points --create");
        broker
    }

    fn run(&self, command: &str) -> String {
        let line = format!("{command} --http {}", self.http);
        output(self.binary, &line.split(' ').collect::<Vec<_>>())
    }

    fn run_tool(&self, command: &str) -> String {
        let line = format!("{command} --bootstrap-server {}", self.bootstrap);
        output(self.binary, &line.split(' ').collect::<Vec<_>>())
    }

    /// The status and the body of the response to `METHOD PATH`.
    fn request(&self, line: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.http).unwrap();
        stream
            .set_read_timeout(Some(Duration::from_secs(60)))
            .unwrap();
        write!(stream, "{line} HTTP/1.0\r\nHost: {}\r\n\r\n", self.http).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap();
        (status.parse().unwrap(), body.to_owned())
    }

    fn add_settings(&self, names: &mut Names) {
        for (kind, name) in [("brokers", "1"), ("topics", "t"), ("groups", "g")] {
            let command =
                format!("kafka-configs --describe --all --entity-type {kind} --entity-name {name}");
            for line in self.run_tool(&command).lines() {
                if let Some((key, _)) = line.trim().split_once('=') {
                    names.insert(format!("setting {kind} {key}"));
                }
            }
        }
    }

    /// A server does not list its routes, so the released ones are requested.
    fn add_routes(&self, names: &mut Names, released: &Names) {
        for route in released
            .iter()
            .filter_map(|name| name.strip_prefix("route "))
        {
            if !route.starts_with('/') {
                // The route names its method. Without parameters, the request may be a bad one.
                if !matches!(self.request(route), (404 | 405, body) if body.is_empty()) {
                    names.insert(format!("route {route}"));
                }
                continue;
            }
            let (200, body) = self.request(&format!("GET {route}")) else {
                continue;
            };
            names.insert(format!("route {route}"));
            if let Ok(value) = serde_json::from_str(&body) {
                add_fields(names, &format!("json GET {route} "), &value);
            }
            let metrics = body.lines().filter_map(|line| line.strip_prefix("# TYPE "));
            names.extend(metrics.map(|metric| format!("metric {metric}")));
        }
    }

    fn add_json_commands(&self, names: &mut Names) {
        for command in [
            "tier status",
            "tier status --verify",
            "tier orphans",
            "upgrade status",
            "cluster status",
            "cluster balance --dry-run",
            "cluster balance",
            "tier cost",
            "tier cost --what-if retention.ms=86400000",
            "tier restore-points --create",
            "tier restore-points",
            "tier scrub",
            "tier clone --topic t --to copy",
            "tier restore --finish",
            "cluster can-stop 1",
        ] {
            self.add_json(names, command);
        }
        self.run_tool("kafka-topics --delete --topic copy");
        self.add_json(names, "tier undelete --topic copy");
    }

    fn add_json(&self, names: &mut Names, command: &str) {
        let value = serde_json::from_str(&self.run(&format!("{command} --json"))).unwrap();
        add_fields(names, &format!("json strandline {command} "), &value);
    }

    /// A second broker mirrors `t`.
    fn add_link_commands(&self, names: &mut Names, data: &Path) {
        let servers = format!("strandline.link.old.bootstrap.servers={}", self.bootstrap);
        let target = Self::empty(self.binary, data, &["--override", &servers]);
        target.add_json(names, "link create old --topics t --dry-run");
        target.add_json(names, "link create old --topics t");
        eventually_blocking("the link shows a mirror and a group", || {
            let links: Value = serde_json::from_str(&target.request("GET /links").1).ok()?;
            let is_copied = links[0]["mirrors"][0]["lag"] == 0 && links[0]["groups"][0].is_object();
            (is_copied && links[0]["problems"][0].is_null()).then_some(())
        });
        target.add_json(names, "link status old");
        let mut later = Names::new();
        for action in ["verify", "acls", "pause", "resume", "promote", "delete"] {
            target.add_json(&mut later, &format!("link {action} old"));
        }
        // The list of groups is empty for a moment after each change.
        names.extend(later.into_iter().filter(|name| !name.contains("groups[]")));
    }
}

/// These commands read the bucket without a broker.
fn add_bucket_commands(names: &mut Names, binary: &Path, data: &Path) {
    let config = repository().join("config/dev.properties");
    let data = data.display();
    let store = format!("--override=strandline.remote.store.url=file://{data}/remote");
    let empty = format!("--override=log.dirs={data}/restored");
    for command in [
        "tier measure",
        "tier restore --dry-run --read-only",
        "tier drill",
    ] {
        let mut arguments: Vec<_> = command.split(' ').collect();
        arguments.extend([config.to_str().unwrap(), &store, &empty, "--json"]);
        let value = serde_json::from_str(&output(binary, &arguments)).unwrap();
        add_fields(names, &format!("json strandline {command} "), &value);
    }
}

fn surface(binary: &Path, released: &Names) -> Names {
    let scratch = tempfile::tempdir().unwrap();
    let mut names = Names::new();
    add_commands(&mut names, binary, scratch.path());
    add_aliases(&mut names, binary, released);
    add_terraform_variables(&mut names, "terraform");
    add_chart_values(&mut names);
    add_documented_metrics(&mut names);
    let data = scratch.path().join("data");
    let broker = Broker::start(binary, &data);
    add_bucket_commands(&mut names, binary, &data);
    broker.add_settings(&mut names);
    broker.add_routes(&mut names, released);
    broker.add_json_commands(&mut names);
    broker.add_link_commands(&mut names, &scratch.path().join("mirror"));
    names
}

#[test]
fn no_released_name_disappears() {
    let list = repository().join("tests/fixtures/surface.txt");
    let text = fs::read_to_string(&list).unwrap();
    let mut released: Names = text.lines().map(str::to_owned).collect();
    if let Some(release) = std::env::var_os("ADD_SURFACE_OF") {
        released.extend(surface(&repository().join(release), &released));
        let lines = released.iter().map(|name| format!("{name}\n"));
        fs::write(&list, lines.collect::<String>()).unwrap();
    }
    for kind in [
        "command ",
        "flag ",
        "setting ",
        "route ",
        "json ",
        "metric ",
        "variable ",
        "value ",
    ] {
        let listed = released.iter().any(|name| name.starts_with(kind));
        assert!(listed, "the list has no {kind}");
    }
    let present = surface(Path::new(env!("CARGO_BIN_EXE_strandline")), &released);
    let missing: Vec<_> = released.difference(&present).collect();
    assert!(
        missing.is_empty(),
        "released names are missing: {missing:#?}"
    );
}
