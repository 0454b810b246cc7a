//! Saved connections and the variables, in the shell of an operator.

mod file;
mod get_offsets;
mod migration;
mod msk_iam;
mod promote;
mod proxy;
mod secured;
mod targets;
mod waiting;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};
use std::sync::Arc;

use strandline_types::sync::Mutex;
use tempfile::TempDir;

use crate::inputs::Printed;
use crate::node::BINARY;

/// A home directory, with the binary on the PATH.
struct Shell(TempDir);

impl Shell {
    fn new() -> Self {
        let home = TempDir::new().unwrap();
        symlink(BINARY, home.path().join("strandline")).unwrap();
        Self(home)
    }

    fn run(&self, script: &str) -> Printed {
        let home = self.0.path();
        let output = Command::new("/bin/sh")
            .args(["-ec", script])
            .env_clear()
            .env("HOME", home)
            .env("PATH", format!("{}:/usr/bin:/bin", home.display()))
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .current_dir(home)
            .stdin(Stdio::null())
            .output()
            .unwrap();
        Printed::from(output)
    }

    #[track_caller]
    fn ok(&self, script: &str) -> Printed {
        let printed = self.run(script);
        assert_eq!(printed.status, 0, "{script}: {printed:?}");
        printed
    }

    #[track_caller]
    fn fails(&self, script: &str, reason: &str) -> Printed {
        let printed = self.run(script);
        let has_reason = printed.stderr.contains(reason) || printed.stdout.contains(reason);
        assert!(printed.status == 1 && has_reason, "{script}: {printed:?}");
        printed
    }

    /// Saves the connection `prod`, and makes it the current one.
    fn connect(&self, options: &str) {
        self.ok(&format!(
            "strandline connection add prod {options}; strandline connection use prod"
        ));
    }
}

/// An HTTP listener that records the heads of its requests.
struct FakeBroker {
    address: String,
    heads: Arc<Mutex<Vec<String>>>,
}

impl FakeBroker {
    /// `respond` gets the number of earlier requests, and returns the status and the body.
    fn start(respond: impl Fn(usize) -> (u16, String) + Send + 'static) -> Self {
        Self::serve(move |number, _| respond(number))
    }

    /// As [`Self::start`], but `respond` also gets the head of the request.
    fn serve(respond: impl Fn(usize, &str) -> (u16, String) + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let heads = Arc::new(Mutex::new(Vec::new()));
        let recorded = heads.clone();
        std::thread::spawn(move || {
            for (number, stream) in listener.incoming().enumerate() {
                let mut stream = stream.unwrap();
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                let head = head.join("\n");
                recorded.lock().push(head.clone());
                let (status, body) = respond(number, &head);
                let length = body.len();
                let _ = write!(
                    stream,
                    "HTTP/1.1 {status} X\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}"
                );
            }
        });
        Self { address, heads }
    }

    fn take_heads(&self) -> String {
        std::mem::take(&mut *self.heads.lock()).join("\n")
    }
}
