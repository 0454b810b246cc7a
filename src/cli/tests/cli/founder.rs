//! The founder of a dynamic quorum loses its disk and comes back, as `docs/RUNBOOKS.md` describes.

mod starting;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use strandline_tests::BrokerProcess;
use tempfile::TempDir;

use crate::node::eventually;

const CLUSTER: &str = "q1Sh3rWmT0aVn5cXk8LzPw";

/// Three nodes. Their `controller.quorum.bootstrap.servers` names the first `named` of them.
struct Cluster {
    running: BTreeMap<i32, BrokerProcess>,
    directory: TempDir,
    host: String,
}

/// The standard output, if the command has succeeded.
fn strandline(arguments: &[&str]) -> Option<String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_strandline"));
    let output = command
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    output.status.success().then_some(text)
}

impl Cluster {
    /// Node 1 founds the quorum, the others are added, and the topic `before` is created.
    /// `number` gives each test a loopback address of its own.
    fn start(number: u8, named: i32) -> Self {
        let [.., high, low] = std::process::id().to_be_bytes();
        let mut cluster = Self {
            running: BTreeMap::new(),
            directory: tempfile::tempdir().unwrap(),
            host: format!("127.{}.{low}.{number}", high | 0x80),
        };
        for id in 1..=3 {
            cluster.configure(id, named);
            cluster.format(
                id,
                if id == 1 {
                    "--standalone"
                } else {
                    "--no-initial-controllers"
                },
            );
            cluster.launch(id);
        }
        for id in [2, 3] {
            let add = ["--command-config", &cluster.config(id), "add-controller"];
            eventually("a controller is added", || {
                cluster.tool("kafka-metadata-quorum", 1, &add);
                cluster.voters(1)?.remove(&id)
            });
        }
        cluster.create_topic(1, "before");
        cluster
    }

    fn path(&self, id: i32, name: &str) -> PathBuf {
        self.directory.path().join(format!("{name}{id}"))
    }

    fn config(&self, id: i32) -> String {
        self.path(id, "properties").display().to_string()
    }

    fn configure(&self, id: i32, named: i32) {
        let host = &self.host;
        let servers: Vec<String> = (1..=named).map(|id| format!("{host}:1900{id}")).collect();
        let text = format!(
            "node.id={id}\nprocess.roles=broker,controller\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://{host}:900{id},CONTROLLER://{host}:1900{id}\n\
             controller.quorum.bootstrap.servers={}\nstrandline.http.listener=none\n\
             metadata.log.dir={}\nlog.dirs={}\n",
            servers.join(","),
            self.path(id, "metadata").display(),
            self.path(id, "data").display()
        );
        fs::write(self.config(id), text).unwrap();
    }

    fn format(&self, id: i32, how: &str) {
        let config = self.config(id);
        strandline(&[
            "kafka-storage",
            "format",
            "-c",
            &config,
            "-t",
            CLUSTER,
            "-g",
            how,
        ])
        .unwrap();
    }

    fn launch(&mut self, id: i32) {
        let log = self.path(id, "log");
        fs::write(&log, "").unwrap();
        let process = BrokerProcess::server(crate::node::BINARY, self.config(id), &log);
        self.running.insert(id, process.unwrap());
    }

    fn kill(&mut self, id: i32) {
        self.running.remove(&id);
    }

    /// Kills the founder and removes these of its directories.
    fn lose(&mut self, directories: &[&str]) {
        self.kill(1);
        for name in directories {
            fs::remove_dir_all(self.path(1, name)).unwrap();
        }
    }

    /// The node's log, once it has exited with an error.
    fn failure(&mut self, id: i32) -> String {
        let child = self.running.get_mut(&id).unwrap();
        assert!(!eventually("the node exits", || child.exit_status()).success());
        fs::read_to_string(self.path(id, "log")).unwrap()
    }

    fn tool(&self, tool: &str, id: i32, arguments: &[&str]) -> Option<String> {
        let server = format!("{}:900{id}", self.host);
        strandline(&[&[tool, "--bootstrap-server", &server], arguments].concat())
    }

    fn create_topic(&self, id: i32, topic: &str) {
        let replicas = self.running.len().to_string();
        let create = [
            "--create",
            "--if-not-exists",
            "--topic",
            topic,
            "--replication-factor",
            &replicas,
        ];
        eventually("a topic is created", || {
            self.tool("kafka-topics", id, &create)
        });
    }

    /// The columns of `describe --replication` for each voter, as node `id` returns them.
    fn voters(&self, id: i32) -> Option<BTreeMap<i32, Vec<String>>> {
        let table = self.tool("kafka-metadata-quorum", id, &["describe", "--replication"])?;
        let rows = table
            .lines()
            .skip(1)
            .filter(|row| !row.contains("Observer"));
        let rows = rows.map(|row| {
            row.split_whitespace()
                .map(str::to_owned)
                .collect::<Vec<_>>()
        });
        Some(rows.map(|row| (row[0].parse().unwrap(), row)).collect())
    }

    fn founders_directory_id(&self) -> String {
        let meta = fs::read_to_string(self.path(1, "metadata").join("meta.properties")).unwrap();
        let id = meta
            .lines()
            .find_map(|line| line.strip_prefix("directory.id="));
        id.unwrap().to_owned()
    }

    /// The founder votes with its new directory, in the cluster that it has founded before.
    fn expect_recovery(&mut self) {
        eventually("the founder is a voter on its new disk", || {
            let voters = self.voters(1)?;
            (voters.len() == 3 && voters[&1][1] == self.founders_directory_id()).then_some(())
        });
        // The other two are a majority only if the founder's vote counts.
        self.kill(2);
        self.create_topic(1, "after");
        let topics = eventually("topics", || self.tool("kafka-topics", 1, &["--list"]));
        assert_eq!(topics, "after\nbefore\n");
    }
}

#[test]
fn a_founder_that_is_formatted_as_a_founder_again_rejoins_as_a_voter() {
    let mut cluster = Cluster::start(1, 3);
    cluster.lose(&["metadata", "data"]);
    cluster.format(1, "--standalone");
    cluster.launch(1);
    cluster.expect_recovery();
}

#[test]
fn a_founder_that_names_only_itself_restarts_as_a_follower_and_never_founds_beside_its_replicas() {
    let mut cluster = Cluster::start(2, 1);
    cluster.kill(1);
    eventually("another leader", || {
        cluster.voters(2).filter(|v| v[&1][6] == "Follower")
    });
    cluster.launch(1);
    eventually("the founder serves", || cluster.voters(1));

    // Its other disk shows that there is a cluster, and the configuration names nobody to ask.
    cluster.lose(&["metadata"]);
    cluster.format(1, "--standalone");
    cluster.launch(1);
    let log = cluster.failure(1);
    assert!(
        log.contains("name them in controller.quorum.bootstrap.servers"),
        "{log}"
    );

    cluster.configure(1, 3);
    cluster.launch(1);
    cluster.expect_recovery();
}

#[test]
fn a_founder_that_has_founded_again_while_the_others_were_down_exits_when_they_return() {
    founds_again(Cluster::start(3, 1), false);
}

#[test]
fn a_founder_that_has_founded_again_with_the_same_cluster_id_exits_too() {
    founds_again(Cluster::start(4, 1), true);
}

fn founds_again(mut cluster: Cluster, is_formatted: bool) {
    (2..=3).for_each(|id| cluster.kill(id));
    cluster.lose(&["metadata", "data"]);
    if is_formatted {
        cluster.format(1, "--standalone");
    }
    cluster.launch(1);
    eventually("a second quorum", || cluster.voters(1));
    (2..=3).for_each(|id| cluster.launch(id));
    let log = cluster.failure(1);
    assert!(log.contains("has founded a quorum of its own"), "{log}");

    cluster.lose(&["metadata", "data"]);
    cluster.format(1, "--no-initial-controllers");
    cluster.launch(1);
    cluster.expect_recovery();
}
