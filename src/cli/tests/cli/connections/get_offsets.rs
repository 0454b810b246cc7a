//! `kafka-get-offsets` behind a proxy that responds as a new leader does.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use strandline_tests::BrokerProcess;
use strandline_wire::{ApiKey, ErrorCode};

use super::Shell;
use super::proxy::{Upstream, listen, read_frame, write_frame};
use crate::inputs::Printed;
use crate::node::BINARY;

/// The bytes before the error code of `t-0` in a flexible `ListOffsets` response.
const PARTITION: &[u8] = b"\x02\x02t\x02\0\0\0\0";

/// A broker with three records in the topic `t`.
struct Leader {
    shell: Shell,
    address: SocketAddr,
    _broker: BrokerProcess,
}

impl Leader {
    fn start() -> Self {
        let shell = Shell::new();
        let (broker, [address, _]) =
            BrokerProcess::dev(BINARY, &shell.0.path().join("dev"), &["--topic=t:1"]);
        shell.ok(&format!(
            "seq 3 | strandline kafka-console-producer --bootstrap-server {address} --topic t"
        ));
        Self {
            shell,
            address: address.parse().unwrap(),
            _broker: broker,
        }
    }

    /// Runs the tool while its first `failures` requests for offsets fail with `error`. Also
    /// returns the number of these requests.
    fn get_offsets(&self, error: ErrorCode, failures: usize, timeout_ms: u32) -> (Printed, usize) {
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = requests.clone();
        let address = self.address;
        let proxy = listen(move |mut client| {
            let mut broker = Upstream::connect(address, &client)?;
            loop {
                let request = read_frame(&mut client)?;
                let mut response = broker.call(&request)?;
                if request.starts_with(&(ApiKey::ListOffsets as i16).to_be_bytes())
                    && counted.fetch_add(1, Ordering::Relaxed) < failures
                {
                    let mut windows = response.windows(PARTITION.len());
                    let at = windows.position(|bytes| bytes == PARTITION).unwrap();
                    response[at + PARTITION.len()..][..2]
                        .copy_from_slice(&(error as i16).to_be_bytes());
                }
                write_frame(&mut client, &[&response])?;
            }
        });
        let printed = self.shell.run(&format!(
            "echo default.api.timeout.ms={timeout_ms} >client
             timeout 60 strandline kafka-get-offsets --bootstrap-server {proxy} --command-config client --topic t"
        ));
        (printed, requests.load(Ordering::Relaxed))
    }
}

#[test]
fn the_offsets_are_printed_once_a_new_leader_knows_them() {
    let leader = Leader::start();
    for error in [
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::LeaderNotAvailable,
        ErrorCode::OffsetNotAvailable,
    ] {
        let (printed, requests) = leader.get_offsets(error, 2, 30_000);
        assert_eq!(printed.ok(), "t:0:3\n", "{error:?}");
        assert_eq!(requests, 3, "{error:?}");
    }
}

#[test]
fn the_retries_end_at_the_timeout() {
    let error = ErrorCode::NotLeaderOrFollower;
    let (printed, requests) = Leader::start().get_offsets(error, usize::MAX, 3000);
    assert_eq!(printed.stdout, "");
    printed.fails_with("NotLeaderOrFollowerException");
    assert!(requests > 1, "{requests}");
}

#[test]
fn another_error_is_reported_without_a_retry() {
    let error = ErrorCode::UnknownTopicOrPartition;
    let (printed, requests) = Leader::start().get_offsets(error, 1, 30_000);
    printed.fails_with("UnknownTopicOrPartitionException");
    assert_eq!(requests, 1);
}
