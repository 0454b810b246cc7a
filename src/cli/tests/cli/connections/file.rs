//! `strandline connection`, and the file that it writes.

use super::Shell;

const FILE: &str = ".config/strandline/connections.json";
const ADD: &str = "strandline connection add";

#[test]
fn a_connection_is_saved_privately_and_without_its_secret() {
    let shell = Shell::new();
    let added = shell.ok(&format!(
        "umask 0; printf 'ssl.key.password=hunter2\\nssl.keystore.location=k.pem\\n' >c.properties
         {ADD} a --bootstrap-server k:1 --http h:1 --http h:2 --command-config c.properties"
    ));
    assert!(added.stderr.contains("chmod 600"), "{added:?}");
    assert!(added.stderr.contains("is a relative path"), "{added:?}");
    let file = shell.ok(&format!("stat -c %a {FILE}; cat {FILE}")).stdout;
    let client_file = shell.0.path().canonicalize().unwrap().join("c.properties");
    assert!(
        file.starts_with("600\n") && !file.contains("hunter2"),
        "{file}"
    );
    assert!(file.contains(client_file.to_str().unwrap()), "{file}");
    let shown = shell.ok("chmod 600 c.properties; strandline connection show a");
    assert!(shown.stdout.contains("h:1,h:2") && !shown.stderr.contains("chmod"));

    shell.fails(&format!("{ADD} a --http h:3"), "--replace");
    shell.fails(&format!("{ADD} b --http h"), "is not HOST:PORT");
    shell.fails(&format!("{ADD} b --http h:1 --command-config gone"), "gone");
    shell.fails("strandline connection use b", "the saved ones are a");
    shell.fails("strandline connection show", "no connection is current");
    shell.ok("strandline connection use a; rm c.properties");
    for command in ["kafka-topics --list", "cluster status"] {
        shell.fails(
            &format!("strandline {command}"),
            "the client file of connection a",
        );
    }
    let listed = shell.ok(&format!(
        "{ADD} a --http h:3 --replace; strandline connection list"
    ));
    assert!(
        listed
            .stdout
            .ends_with("*        a     -                 h:3\n"),
        "{listed:?}"
    );
    shell.ok("strandline connection remove a");
    shell.fails(
        "strandline kafka-topics --list",
        "Missing required argument",
    );
}

#[test]
fn concurrent_changes_lose_nothing() {
    let listed = Shell::new().ok(&format!(
        "for n in $(seq 16); do {ADD} c$n --http h:$n >/dev/null & done; wait; strandline connection list"
    ));
    assert_eq!(listed.stdout.lines().count(), 17, "{listed:?}");
}

#[test]
fn a_file_that_cannot_be_read_is_never_replaced() {
    let shell = Shell::new();
    shell.connect("--http h:1");
    for (content, reason) in [
        (r#"{"format":1,"#, "line 1"),
        (r#"{"format":2}"#, "has format 2"),
        ("", "correct the file"),
    ] {
        shell.ok(&format!("printf '{content}' >{FILE}"));
        for command in [
            "connection add b --http h:1",
            "connection use none",
            "cluster status",
            "kafka-topics --list",
        ] {
            let printed = shell.fails(&format!("strandline {command}"), reason);
            assert!(printed.stderr.contains(FILE), "{printed:?}");
        }
        assert_eq!(shell.ok(&format!("cat {FILE}")).stdout, content);
    }
    shell.fails(
        &format!("rm {FILE}; mkdir {FILE}; {ADD} b --http h:1"),
        "Is a directory",
    );
}

#[test]
fn the_place_of_the_file_follows_the_environment_and_a_symbolic_link() {
    let shell = Shell::new();
    shell.fails(&format!("unset HOME; {ADD} a --http h:1"), "set HOME");
    shell.fails(
        "unset HOME; strandline kafka-topics --list",
        "Missing required argument",
    );
    shell.ok(&format!(
        "export XDG_CONFIG_HOME=$HOME/x; file=x/strandline/connections.json; {ADD} a --http h:1
         mv $file real; ln -s $HOME/real $file; touch real.new; {ADD} b --http h:2
         test -L $file; grep h:1 real; grep h:2 real; test ! -e .config"
    ));
}
