//! Repeats a failed upload of a restore point, because a failed attempt loses all its uploads.

use std::time::{Duration, Instant};

use bytes::Bytes;
use strandline_net::Backoff;
use strandline_tiering::upload::UploadError;
use strandline_types::ObjectName;

use crate::Tier;

const MIN_RETRIES: u32 = 3;
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));

impl Tier {
    /// Keeps trying for as long as the restore point has taken since it `began`: a new attempt
    /// would cost that time again. Returns the length of the object.
    pub(super) async fn upload_for_point(
        &self,
        object: &ObjectName,
        bytes: Bytes,
        began: Instant,
    ) -> Result<u64, UploadError> {
        let patience = began.elapsed();
        let first = Instant::now();
        let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
        let mut retries = 0;
        loop {
            match self.uploader.upload_object(object, bytes.clone()).await {
                Err(error)
                    if !matches!(error, UploadError::Stopped)
                        && self.store.is_owned()
                        && (retries < MIN_RETRIES || first.elapsed() < patience) =>
                {
                    tracing::debug!(%error, "an upload for a restore point is repeated");
                    retries = retries.saturating_add(1);
                    tokio::time::sleep(backoff.next_pause()).await;
                }
                uploaded => return uploaded.map(|(length, _)| length),
            }
        }
    }
}
