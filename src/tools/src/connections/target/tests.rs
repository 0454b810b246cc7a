use super::*;

/// Any file that exists can stand for a client file.
const OWN_FILE: &str = "/dev/null";

/// Has the variables, and a file whose current connection is `a`.
struct Shell<'a>(&'a str);

impl Surroundings for Shell<'_> {
    fn variable(&self, name: &str) -> Option<OsString> {
        word(self.0, name.strip_prefix("STRANDLINE_")?).map(Into::into)
    }

    fn has_file(&self) -> bool {
        true
    }

    fn saved(&self) -> Result<SavedConnections, Failure> {
        SavedConnections::parse(word(self.0, "file").as_deref().unwrap_or(&format!(
            r#"{{"format":1,"current":"a","connections":[
                {{"name":"a","bootstrap_server":"a:1,a:2","http":"a:3","command_config":"{OWN_FILE}"}},
                {{"name":"b","bootstrap_server":"b:1"}}]}}"#
        )))
    }
}

fn word(words: &str, name: &str) -> Option<String> {
    let mut pairs = words.split(' ').filter_map(|word| word.split_once('='));
    Some(pairs.find(|(key, _)| *key == name)?.1.to_owned())
}

/// The address and the client file, or the error. Upper-case words are variables, and the others options.
fn resolved(protocol: Protocol, words: &str) -> String {
    let request = Request {
        protocol,
        address: word(words, "address"),
        property_address: word(words, "property"),
        client_file: word(words, "config").map(Into::into),
        connection: word(words, "connection"),
        fallback: word(words, "local").map_or(Fallback::Connection, |_| Fallback::Local),
    };
    match request.resolve_in(&Shell(words)) {
        Ok(target) => format!(
            "{} {}",
            target.address.as_deref().unwrap_or("-"),
            target.client_file.unwrap_or("-".into()).display()
        )
        .replace(OWN_FILE, "own"),
        Err(failure) => failure.stderr.unwrap(),
    }
}

#[test]
fn an_option_overrides_a_variable_and_a_variable_the_current_connection() {
    for (words, expected) in [
        ("", "a:1,a:2 own"),
        ("config=/o COMMAND_CONFIG=/v", "a:1,a:2 /o"),
        ("COMMAND_CONFIG=/v", "a:1,a:2 /v"),
        ("COMMAND_CONFIG=", "a:1,a:2 own"),
        ("CONNECTION=b", "b:1 -"),
        ("CONNECTION=a BOOTSTRAP_SERVER=a:2", "a:2 own"),
        ("CONNECTION=none BOOTSTRAP_SERVER=v:1", "v:1 -"),
        ("CONNECTION=b property=p:1", "p:1 -"),
        ("address=o:1 BOOTSTRAP_SERVER=v:1", "o:1 -"),
        ("property=p:1", "p:1 -"),
        ("property=p:1 BOOTSTRAP_SERVER=v:1", "v:1 -"),
        ("connection=a CONNECTION=b", "a:1,a:2 own"),
        (
            "connection=b BOOTSTRAP_SERVER=v:1 COMMAND_CONFIG=/v",
            "b:1 -",
        ),
        ("CONNECTION=none", "- -"),
        ("CONNECTION=", "- -"),
        ("connection=none CONNECTION=b", "- -"),
        ("local=", "- -"),
        ("local= CONNECTION=a", "- -"),
        ("local= connection=a", "a:1,a:2 own"),
    ] {
        assert_eq!(resolved(Protocol::Kafka, words), expected, "{words}");
    }
}

#[test]
fn a_client_file_goes_only_to_the_addresses_of_its_connection() {
    for (words, expected) in [
        ("address=a:2", "a:2 own"),
        ("BOOTSTRAP_SERVER=a:2", "a:2 own"),
        ("address=b:1", "b:1 -"),
        ("address=a:1,b:1", "a:1,b:1 -"),
        ("address=a:3", "a:3 -"),
        ("BOOTSTRAP_SERVER=", " -"),
        ("address=a:1 CONNECTION=b", "a:1 -"),
        ("address=a:1 connection=none", "a:1 -"),
    ] {
        assert_eq!(resolved(Protocol::Kafka, words), expected, "{words}");
    }
}

#[test]
fn two_clusters_in_one_command_are_an_error() {
    assert_eq!(resolved(Protocol::Http, "BOOTSTRAP_SERVER=a:1"), "a:3 own");
    for (protocol, words, expected) in [
        (Protocol::Http, "BOOTSTRAP_SERVER=b:1", "another cluster"),
        (Protocol::Kafka, "HTTP=b:3", "another cluster"),
        (Protocol::Http, "CONNECTION=a HTTP=v:1", "another cluster"),
        (
            Protocol::Kafka,
            "CONNECTION=b BOOTSTRAP_SERVER=v:1",
            "another cluster",
        ),
        (Protocol::Http, "CONNECTION=b", "has no --http address"),
        (Protocol::Kafka, "connection=a address=b:1", "not among"),
    ] {
        let error = resolved(protocol, words);
        assert!(error.contains(expected), "{words}: {error}");
    }
}

#[test]
fn a_broken_file_fails_only_the_commands_that_need_it() {
    for (words, expected) in [
        ("file={ address=o:1", "o:1 -"),
        ("file={ address=o:1 config=/o", "o:1 /o"),
        ("file={ CONNECTION=none", "- -"),
        ("file={ local=", "- -"),
        ("file={", "correct the file"),
        ("file={ address=a:1 connection=a", "correct the file"),
        ("CONNECTION=c", "STRANDLINE_CONNECTION: no connection has"),
    ] {
        let result = resolved(Protocol::Kafka, words);
        assert!(result.contains(expected), "{words}: {result}");
    }
}
