//! Commands on a broker with TLS and SASL, with and without the right client file.

use strandline_tests::BrokerProcess;

use super::Shell;
use crate::node::BINARY;

#[test]
fn a_connection_serves_each_kind_of_command_and_its_lack_is_explained() {
    let shell = Shell::new();
    let data = shell.0.path().join("dev");
    let (_dev, [kafka, http]) = BrokerProcess::dev(BINARY, &data, &["--secure"]);
    let list = format!("strandline kafka-topics --list --bootstrap-server {kafka}");
    shell.ok("sed s/SASL_SSL/SASL_PLAINTEXT/ dev/client.properties >plain");
    for script in [list.clone(), format!("{list} --command-config plain")] {
        let printed = shell.fails(&script, "the listener has TLS");
        assert!(!printed.stderr.contains("still trying"), "{printed:?}");
    }

    shell.connect(&format!(
        "--bootstrap-server {kafka} --http https://{http} --command-config dev/client.properties"
    ));
    let printed = shell.ok(&format!(
        "cd /; strandline kafka-topics --create --topic t; {list}
         echo record | strandline kafka-console-producer --topic t
         strandline kafka-console-consumer --topic t --partition 0 --offset 0 --max-messages 1
         strandline kafka-features describe; strandline kafka-cluster list-endpoints --connection prod
         strandline upgrade status; strandline migrate groups --from {kafka} --to {kafka}"
    ));
    assert!(printed.stdout.contains("\nt\nrecord\n"), "{printed:?}");
    // The line that names the cluster needs the client file too.
    shell.ok("cat dev/client.properties | strandline cluster balance --cancel --command-config /dev/stdin");
    shell.fails(
        &list.replace("127.0.0.1", "localhost"),
        "is not among the addresses of connection prod",
    );
}

#[test]
fn a_rejected_certificate_is_an_error_of_tls_and_not_of_sasl() {
    let shell = Shell::new();
    let data = shell.0.path().join("dev");
    let (_dev, [kafka, _]) = BrokerProcess::dev(BINARY, &data, &["--secure"]);
    let printed = shell.fails(
        &format!(
            "echo security.protocol=SSL >distrusting
             strandline kafka-topics --list --bootstrap-server {kafka} --command-config distrusting"
        ),
        "SslAuthenticationException",
    );
    assert!(printed.stderr.contains("certificate"), "{printed:?}");
}

#[test]
fn a_file_for_librdkafka_is_called_so_and_gets_the_names_of_java() {
    let printed = Shell::new().fails(
        "printf 'security.protocol=SASL_PLAINTEXT\\nsasl.mechanisms=SCRAM-SHA-512\\nsasl.username=u\\nsasl.password=hunter2\\n' >c
         strandline kafka-topics --list --bootstrap-server a.invalid:1 --command-config c",
        "c has librdkafka's names",
    );
    for part in ["sasl.mechanisms -> sasl.mechanism\n", "ScramLoginModule"] {
        assert!(printed.stderr.contains(part), "{printed:?}");
    }
    assert!(!printed.stderr.contains("WARN") && !printed.stderr.contains("hunter2"));
}
