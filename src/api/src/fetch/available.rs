//! Counts the bytes that a response could have now, without reading them. A fetch that waits for
//! `min.bytes` then reads its records only once.

use super::reader::Reader;
use super::reading::{Reading, Throttled};

/// The bytes of local records that the readings would give within `limit`, counted up to `wanted`.
/// Any remote records count as enough.
pub(super) async fn available(
    readings: &[&Reading],
    reader: &Reader,
    limit: usize,
    wanted: usize,
) -> usize {
    let mut found = 0;
    for reading in readings {
        if found >= wanted {
            break;
        }
        if reading.remote {
            return wanted;
        }
        if reading.is_complete() || reading.throttle == Throttled::Waits {
            continue;
        }
        let Some(partition) = &reading.partition else {
            continue;
        };
        let (view, offset) = (partition.view(), reading.visit.request.fetch_offset);
        let most = usize::try_from(reading.visit.request.max_bytes).unwrap_or(0);
        if offset >= reader.limit(&view) {
            continue;
        }
        // One byte is wanted: a record below the limit is enough, wherever it lies.
        if wanted == 1 {
            return 1;
        }
        let lookup = partition.slice(&view, offset, most.min(limit), reader.limit(&view));
        found += match Box::pin(lookup).await {
            Ok(slice) => slice.map_or(0, |slice| slice.length),
            // The read finds the error too, and tells the client.
            Err(_) => return wanted,
        };
    }
    found
}
