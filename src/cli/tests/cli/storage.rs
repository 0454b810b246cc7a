//! `kafka-storage` and the start behind it: the cluster has the id and the users that the directories were formatted with.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use strandline_tests::{BrokerProcess, PATIENCE, within_blocking};

const CLUSTER: &str = "JUSaAtN0RCepjQzuBHThYw";

/// Killed when the test ends, however it does.
fn strandline(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_strandline"));
    let command = command.args(arguments).stdin(Stdio::null());
    command.output().unwrap()
}

/// Whether it went well, and all that it has said.
fn told(output: &Output) -> (bool, String) {
    let all = [output.stdout.clone(), output.stderr.clone()].concat();
    let text = String::from_utf8_lossy(&all).into_owned();
    (output.status.success(), text)
}

fn free_port() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().port()
}

/// A process with a listener for users of SCRAM, whose first user nobody could make if the directories did not have one.
fn properties(directory: &Path, port: u16, controllers: &str) -> String {
    let file = directory.join("server.properties");
    let (at, controller) = (directory.display(), free_port());
    let text = format!(
        "node.id=7\nprocess.roles=broker,controller\n\
         listeners=SASL_PLAINTEXT://127.0.0.1:{port},INTERNAL://127.0.0.1:0,CONTROLLER://127.0.0.1:{controller}\n\
         listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         inter.broker.listener.name=INTERNAL\ncontroller.listener.names=CONTROLLER\n{}\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256\nstrandline.http.listener=none\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:alice;User:ANONYMOUS\n\
         log.dirs={at}/a,{at}/b\n",
        controllers.replace("OWN", &format!("127.0.0.1:{controller}"))
    );
    std::fs::write(&file, text).unwrap();
    file.display().to_string()
}

/// Starts the process and waits until `alice` can create and list topics.
fn serve(directory: &Path, config: &str, port: u16, topic: &str) -> BrokerProcess {
    let mut running =
        BrokerProcess::server(crate::node::BINARY, config, &directory.join("log")).unwrap();
    let client = directory.join("alice.properties");
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nrequest.timeout.ms=2000\n\
                 default.api.timeout.ms=2000\nsasl.jaas.config=a.ScramLoginModule required username=\"alice\" \
                 password=\"alice-secret\";\n";
    std::fs::write(&client, login).unwrap();
    let (client, address) = (client.display().to_string(), format!("127.0.0.1:{port}"));
    let mut text = String::new();
    let created = within_blocking(PATIENCE, "a new topic", || {
        let is_made;
        (is_made, text) = told(&strandline(&[
            "kafka-topics",
            "--bootstrap-server",
            &address,
            "--command-config",
            &client,
            "--create",
            "--topic",
            topic,
        ]));
        assert!(running.exit_status().is_none(), "{}", running.log());
        is_made.then_some(())
    });
    assert!(created.is_ok(), "{text}\n{}", running.log());
    running
}

#[test]
fn a_formatted_cluster_has_its_id_and_its_first_user_from_the_start() {
    for (controllers, how, kind) in [
        ("controller.quorum.voters=7@OWN", None, "metadata"),
        // Others are named, and there is nobody yet.
        (
            "controller.quorum.bootstrap.servers=OWN,127.0.0.1:9",
            Some("--standalone"),
            "dynamic metadata voter",
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let port = free_port();
        let config = properties(directory.path(), port, controllers);
        let (is_whole, text) = told(&strandline(&["kafka-storage", "info", "-c", &config]));
        assert!(!is_whole && text.contains("does not exist"), "{text}");
        let mut format = vec!["kafka-storage", "format", "-c", &config, "-t", CLUSTER];
        if let Some(how) = how {
            let (is_done, text) = told(&strandline(&format));
            assert!(!is_done && text.contains("--standalone"), "{text}");
            format.push(how);
        }
        let user = "SCRAM-SHA-256=[name=alice,password=alice-secret]";
        let formatted = strandline(&[&format[..], &["--add-scram", user]].concat());
        let (is_done, text) = told(&formatted);
        let at = directory.path().display();
        let wanted = format!(
            "Formatting data directory {at}/b with metadata.version 4.3-IV0.\n\
             Formatting {kind} directory {at}/a with metadata.version 4.3-IV0.\n"
        );
        assert!(is_done && text == wanted, "{text}");
        let (is_done, text) = told(&strandline(&format));
        assert!(!is_done && text.contains("is already formatted"), "{text}");
        let (is_done, text) = told(&strandline(&[&format[..], &["-g"]].concat()));
        assert!(
            is_done && text.contains("All of the log directories"),
            "{text}"
        );
        let first = directory.path().join("a/bootstrap.checkpoint");
        assert!(first.exists());
        drop(serve(directory.path(), &config, port, "one"));
        assert!(!first.exists(), "the credentials are in the metadata now");
        let (is_whole, text) = told(&strandline(&["kafka-storage", "info", "-c", &config]));
        assert!(is_whole && text.contains(CLUSTER), "{text}");
        // It was killed; it is the same cluster.
        drop(serve(directory.path(), &config, port, "two"));
    }
}

#[test]
fn an_id_of_another_cluster_is_not_written_over() {
    let directory = tempfile::tempdir().unwrap();
    let config = properties(directory.path(), 0, "controller.quorum.voters=7@OWN");
    let format = |id| strandline(&["kafka-storage", "format", "-g", "-c", &config, "-t", id]);
    assert!(format(CLUSTER).status.success());
    let (is_done, text) = told(&format("another"));
    assert!(!is_done && text.contains("Invalid cluster.id"), "{text}");
    let (_, id) = told(&strandline(&["kafka-storage", "random-uuid"]));
    assert_eq!(id.trim().len(), 22, "{id}");
}
