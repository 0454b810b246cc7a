//! The cluster that a command reaches, the credentials that it sends, and the line that names the cluster.

use std::net::TcpListener;

use strandline_tests::BrokerProcess;

use super::{FakeBroker, Shell};
use crate::node::BINARY;

const CLIENT_FILE: &str = r#"printf 'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=PlainLoginModule required username="u" password="p";\n' >admin"#;

#[test]
fn credentials_go_only_to_the_addresses_of_their_connection() {
    let [own, other] = [(); 2].map(|()| FakeBroker::start(|_| (401, "who?".to_owned())));
    let shell = Shell::new();
    shell.ok(CLIENT_FILE);
    shell.connect(&format!(
        "--bootstrap-server prod.invalid:1 --http {} --command-config admin",
        own.address
    ));
    let run = |script: &str, reason| {
        let script = script.replace("OWN", &own.address);
        shell.fails(&script.replace("OTHER", &other.address), reason)
    };
    for script in [
        "strandline cluster status",
        "strandline health --http OWN",
        "strandline health --connection prod",
        "STRANDLINE_HTTP=OTHER strandline link status --connection prod",
        "echo strandline.http.listener=OWN >node; strandline tier restore node --finish",
    ] {
        run(script, "401");
        assert!(
            own.take_heads().contains("authorization: Basic"),
            "{script}"
        );
        assert_eq!(other.take_heads(), "", "{script}");
    }
    for script in [
        "strandline cluster status --http OTHER",
        "STRANDLINE_HTTP=OTHER strandline cluster status",
        "strandline health --http OTHER,OWN",
        "echo strandline.http.listener=OTHER >node; strandline tier restore node --finish",
    ] {
        run(script, "is not among the addresses of connection prod");
        let heads = other.take_heads();
        assert!(
            !heads.is_empty() && !heads.contains("authorization"),
            "{script}"
        );
        assert_eq!(own.take_heads(), "", "{script}");
    }
    for script in [
        "STRANDLINE_BOOTSTRAP_SERVER=OTHER strandline cluster balance",
        "echo bootstrap.servers=OTHER >b; strandline cluster balance --command-config b",
        "echo process.roles=controller >n; strandline kafka-metadata-quorum --command-config n add-controller",
        "echo bootstrap.servers=OTHER | strandline cluster balance --command-config /dev/stdin",
    ] {
        run(script, "another cluster than connection prod");
    }
    run(
        "strandline cluster status --connection prod --http OTHER",
        "leave out --connection",
    );
    run(
        "strandline demo --connection prod --bootstrap OTHER",
        "leave out --connection",
    );
    run(
        "strandline tier restore node --connection prod",
        "needs --finish",
    );
    assert_eq!(own.take_heads() + &other.take_heads(), "");

    run(
        "STRANDLINE_COMMAND_CONFIG=admin strandline cluster status --http OTHER",
        "401",
    );
    assert!(other.take_heads().contains("authorization: Basic"));
}

#[test]
fn a_throw_away_broker_hides_the_saved_connection_from_its_command() {
    let saved = FakeBroker::start(|_| (500, String::new()));
    let shell = Shell::new();
    shell.ok(CLIENT_FILE);
    shell.connect(&format!(
        "--bootstrap-server {0} --http {0} --command-config admin",
        saved.address
    ));
    let printed = shell.ok(
        "export STRANDLINE_CONNECTION=prod STRANDLINE_COMMAND_CONFIG=admin
         strandline dev --topic local -- sh -ec 'strandline kafka-topics --list; strandline health
             unset STRANDLINE_BOOTSTRAP_SERVER; ! strandline kafka-topics --list'",
    );
    assert!(printed.stdout.contains("local\nready\n"), "{printed:?}");
    assert!(
        printed.stderr.contains("Missing required argument"),
        "{printed:?}"
    );
    assert_eq!(saved.take_heads(), "");
}

#[test]
fn a_destructive_command_names_its_cluster_unless_a_script_gave_the_address() {
    let shell = Shell::new();
    let (_dev, [kafka, http]) = BrokerProcess::dev(BINARY, &shell.0.path().join("dev"), &[]);
    shell.connect(&format!("--bootstrap-server {kafka} --http {http}"));
    let id = shell.ok("strandline kafka-cluster cluster-id").stdout;
    let id = id.trim().strip_prefix("Cluster ID: ").unwrap();
    let line = |address: &str, source| {
        format!("This command changes cluster {id} at {address}{source}.\n")
    };
    let created = shell.ok("strandline kafka-topics --create --topic t; echo a | strandline kafka-console-producer --topic t");
    assert_eq!(created.stderr, "");

    let alter = "strandline kafka-configs --alter --topic t --add-config retention.ms=9999999";
    let saved = " (connection prod)";
    for (script, expected) in [
        (alter.to_owned(), line(&kafka, saved)),
        (format!("{alter} --bootstrap-server {kafka}"), String::new()),
        (
            format!("STRANDLINE_CONNECTION=none STRANDLINE_BOOTSTRAP_SERVER={kafka} {alter}"),
            String::new(),
        ),
        (
            "strandline cluster balance --cancel".to_owned(),
            line(&http, saved),
        ),
        (
            format!("strandline cluster balance --cancel --http {http}"),
            String::new(),
        ),
        (
            "strandline cluster balance --dry-run".to_owned(),
            String::new(),
        ),
    ] {
        assert_eq!(shell.ok(&script).stderr, expected, "{script}");
    }
    for (command, source) in [
        (format!("{alter} --bootstrap-server {kafka}"), ""),
        (
            format!("STRANDLINE_BOOTSTRAP_SERVER={kafka} {alter}"),
            " (from STRANDLINE_BOOTSTRAP_SERVER)",
        ),
    ] {
        let script = format!("script -qec '{command} --connection none' /dev/null");
        let shown = shell.ok(&script).stdout.replace('\r', "");
        assert!(shown.starts_with(&line(&kafka, source)), "{shown}");
    }
    shell.fails(
        "echo node.id=1 | strandline tier restore --finish /dev/stdin --connection typo",
        "typo",
    );

    // The addresses in client properties override the current connection.
    shell.ok(&format!(
        "strandline connection add prod --replace --bootstrap-server prod.invalid:1
         echo bootstrap.servers={kafka} >client; strandline kafka-topics --list --command-config client
         echo b | strandline kafka-console-producer --topic t --producer-property bootstrap.servers={kafka}"
    ));
    let explicit = shell.ok(&format!(
        "echo broken >.config/strandline/connections.json; touch empty
         strandline kafka-topics --list --bootstrap-server {kafka} --command-config empty
         strandline health --http {http} --command-config empty"
    ));
    assert_eq!(explicit.stderr, "");
}

#[test]
fn the_cluster_id_is_found_beside_a_broker_that_hangs() {
    let shell = Shell::new();
    let (_dev, [kafka, _]) = BrokerProcess::dev(BINARY, &shell.0.path().join("dev"), &[]);
    let id = shell.ok(&format!(
        "strandline kafka-cluster cluster-id --bootstrap-server {kafka}"
    ));
    let id = id.stdout.trim().strip_prefix("Cluster ID: ").unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let hung = listener.local_addr().unwrap();
    for (name, addresses) in [
        ("first", format!("{hung},{kafka}")),
        ("last", format!("{kafka},{hung}")),
    ] {
        // The tool rejects this command before it connects, so only the search meets the hang.
        shell.fails(
            &format!(
                "strandline connection add {name} --bootstrap-server {addresses}
                 strandline kafka-configs --alter --topic t --connection {name}"
            ),
            &format!("This command changes cluster {id} at {addresses} "),
        );
    }
}
