//! `strandline cluster` against two processes, and the wait of a pod for `can-stop`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;

use crate::node::{BINARY, Node, eventually};

#[test]
fn a_broker_is_added_missed_and_decommissioned() {
    let (mut first, mut second) = (Node::new(), Node::new());
    second.configure(&format!(
        "node.id=2\nprocess.roles=broker\nlisteners=PLAINTEXT://{}:9092\ncontroller.quorum.voters=1@{}:9093\n",
        second.host, first.host
    ));
    // The second node's address comes first, so the commands must get past it while it is down.
    let http = format!("{}:9644,{}:9644", second.host, first.host);
    let cluster = |words: &[&str]| {
        let mut command = crate::node::unconnected(BINARY);
        let output = command
            .arg("cluster")
            .args(words)
            .args(["--http", &http])
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    };
    let status_is = |code, text: &str| {
        eventually(text, || {
            Some(cluster(&["status"])).filter(|found| found.0 == code && found.1.contains(text))
        })
    };
    assert_eq!(cluster(&["status"]).0, 1);
    assert_eq!(cluster(&["can-stop", "1"]).0, 1);
    first.launch();
    status_is(0, "is healthy");
    let bootstrap = format!("{}:9092", first.host);
    let create = [
        "kafka-topics",
        "--bootstrap-server",
        &bootstrap,
        "--create",
        "--topic",
        "t",
        "--partitions",
        "4",
    ];
    first.run(&create).unwrap();
    second.launch();
    status_is(0, "2        up");

    let (code, plan) = cluster(&["balance", "--dry-run"]);
    assert!(code == 0 && plan.contains("2 replica(s) to copy"), "{plan}");
    let (code, text) = cluster(&["balance"]);
    assert!(
        code == 0 && text.contains("The balance has ended.\n"),
        "{text}"
    );
    let status: Value = serde_json::from_str(&cluster(&["status", "--json"]).1).unwrap();
    assert_eq!(status["brokers"][1]["leaders"], 2, "{status}");

    let (code, text) = cluster(&["can-stop", "1", "--wait"]);
    assert!(
        code == 0
            && text.contains("warning: the only controller")
            && text.contains("go offline: t-"),
        "{text}"
    );
    let (code, text) = cluster(&["can-stop", "7", "--wait"]);
    assert!(code == 1 && text.contains("has no node 7"), "{text}");
    let (code, text) = cluster(&["can-stop", "1", "--wait", "--timeout", "30"]);
    assert!(code == 2 && text.contains("30s or 30ms"), "{text}");

    for (words, status, printed) in [
        ("2 --wait --lease", 0, "The node has the lease"),
        ("1 --lease", 3, "node 2 has the lease to stop"),
        ("2 --lease --lease-time 2d", 1, "between 1 ms and 24 hours"),
        ("2 --release", 0, "The lease of node 2 has ended."),
        ("2 --release", 0, "Node 2 has no lease."),
    ] {
        let words: Vec<_> = ["can-stop"].into_iter().chain(words.split(' ')).collect();
        let (code, text) = cluster(&words);
        assert!(
            code == status && text.contains(printed),
            "{words:?}: {text}"
        );
    }

    let (code, text) = cluster(&["decommission", "1"]);
    assert!(code == 1 && text.contains("would have no voter"), "{text}");
    let (code, text) = cluster(&["decommission", "2"]);
    assert!(
        code == 0 && text.contains("Broker 2 is decommissioned"),
        "{text}"
    );
    let (code, text) = cluster(&["decommission", "2", "--cancel"]);
    assert!(code == 0 && text.contains("had already finished"), "{text}");
    status_is(0, "2        up");
    drop(second);
    let (code, text) = cluster(&["can-stop", "1", "--alone", "--wait", "--timeout", "1s"]);
    assert!(
        code == 3 && text.contains("cannot stop now.\n  brokers that are down or not in sync: 2"),
        "{text}"
    );
    status_is(3, "broker 2 is down");
}

/// The address of a server whose status and body follow from the line of the request.
fn serve(respond: impl Fn(&str) -> (&'static str, String) + Send + 'static) -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut head = BufReader::new(&stream).lines().map_while(Result::ok);
            let (status, body) = respond(&head.next().unwrap_or_default());
            head.find(String::is_empty);
            let _ = write!(
                stream,
                "HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{body}"
            );
        }
    });
    address
}

#[test]
fn a_lease_that_one_broker_forbids_is_asked_of_the_others() {
    let verdict = |obstacles: &[&str]| {
        let can_stop = obstacles.is_empty();
        serde_json::json!({"node": 1, "can_stop": can_stop, "obstacles": obstacles, "warnings": []})
            .to_string()
    };
    let remote = serve(move |request| {
        if request.starts_with("POST") {
            ("403 Forbidden", String::new())
        } else {
            ("200 OK", verdict(&[]))
        }
    });
    let own = serve(move |_| ("200 OK", verdict(&["node 2 has the lease to stop"])));
    let http = format!("--http={remote},{own}");
    let result = Node::new().run(&["cluster", "can-stop", "1", "--lease", &http]);
    let text = result.unwrap_err();
    assert!(text.contains("node 2 has the lease"), "{text}");
}

#[test]
fn can_stop_recognises_a_controller_whatever_the_words_of_its_error() {
    let controller = serve(|_| ("404 Not Found", r#"{"reason":"ask a broker"}"#.into()));
    let http = format!("--http={controller}");
    let error = Node::new()
        .run(&["cluster", "can-stop", "1", &http])
        .unwrap_err();
    assert!(
        error.contains("ask a broker") && !error.contains("has no node"),
        "{error}"
    );
}

#[test]
fn a_pod_waits_through_a_dns_outage_but_not_after_an_uninstall() {
    const SERVICE: &str = "s-pods.space.svc.cluster.local";
    let node = Node::new();
    fs::create_dir(node.path("bin")).unwrap();
    // The first `can-stop` finds no broker, and the second one waits.
    for (program, script) in [
        ("getent", r#"echo "$2" >>lookups; grep -qx "$2" names"#),
        ("sleep", "exec /bin/sleep 0.01"),
        (
            "strandline",
            "[ $3 = --help ] && exit; [ -e failed ] && touch waits && exec /bin/sleep 600; touch failed; exit 1",
        ),
    ] {
        let path = node.path("bin").join(program);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    fs::write(node.path("names"), "").unwrap();
    let script = include_str!("../../../../config/helm/strandline/scripts/pre-stop.sh");
    let hook = crate::node::unconnected("/bin/sh")
        .args([
            "-c",
            script,
            "pre-stop.sh",
            "broker",
            "600s",
            "brokers",
            "prefix",
            SERVICE,
        ])
        .env("POD_NAME", "s-broker-0")
        .env(
            "PATH",
            format!("{}:/usr/bin:/bin", node.path("bin").display()),
        )
        .current_dir(node.path(""))
        .spawn();
    let hook = std::cell::RefCell::new(hook.unwrap());
    eventually("the outage has lasted for 30 look-ups", || {
        assert_eq!(hook.borrow_mut().try_wait().unwrap(), None);
        let lookups = fs::read_to_string(node.path("lookups")).ok()?;
        (lookups.matches(SERVICE).count() > 30 && node.path("waits").exists()).then_some(())
    });
    fs::write(node.path("names"), "kubernetes.default.svc.cluster.local\n").unwrap();
    eventually("the wait ends", || hook.borrow_mut().try_wait().unwrap());
}
