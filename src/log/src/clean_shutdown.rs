//! The contents of `.kafka_cleanshutdown`: as in Kafka, the epoch of the broker that has stopped.
//!
//! If the cluster knows a later epoch of that broker, the directory is a copy from an earlier stop.

use std::path::Path;
use std::{fs, io};

use strandline_types::BrokerEpoch;

use crate::checkpoint::write_atomically;

pub(crate) fn write_marker(path: &Path, epoch: Option<BrokerEpoch>) -> io::Result<()> {
    let epoch = epoch.map_or(-1, |epoch| epoch.0);
    let text = format!("{{\"version\":0,\"brokerEpoch\":{epoch}}}\n");
    write_atomically(path, text.as_bytes())
}

/// `None` if the marker names no epoch, as that of an earlier release, or cannot be read.
pub(crate) fn read_broker_epoch(path: &Path) -> Option<BrokerEpoch> {
    let text = fs::read_to_string(path).ok()?;
    let (_, rest) = text.split_once("\"brokerEpoch\":")?;
    let epoch = rest.trim_end().strip_suffix('}')?.parse().ok()?;
    (epoch >= 0).then_some(BrokerEpoch(epoch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_marker_names_an_epoch() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("marker");
        for epoch in [None, Some(BrokerEpoch(0)), Some(BrokerEpoch(1234))] {
            write_marker(&path, epoch).unwrap();
            assert_eq!(read_broker_epoch(&path), epoch);
        }
        for text in ["", "{\"version\":0}\n", "{\"version\":0,\"brokerEpoch\":12"] {
            fs::write(&path, text).unwrap();
            assert_eq!(read_broker_epoch(&path), None, "{text}");
        }
    }
}
