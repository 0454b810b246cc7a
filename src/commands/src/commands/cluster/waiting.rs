//! Follows an operation that the cluster carries out, through restarts and failovers.

use std::time::{Duration, Instant};

use strandline_broker::operations::Operations;

use crate::http_get::Pages;

const POLL: Duration = Duration::from_millis(250);
/// The least time between two lines of progress.
const LINE_PAUSE: Duration = Duration::from_secs(2);
/// The wait ends when no broker has responded for so long.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// The longest wait for a broker that responds with 503.
pub(super) const START_PATIENCE: Duration = Duration::from_secs(600);

/// Prints each new `progress` to standard error, and returns the first state that has none.
pub async fn follow(
    pages: &Pages,
    mut operations: Operations,
    progress: impl Fn(&Operations) -> Option<String>,
) -> Result<Operations, String> {
    let mut addresses = pages.addresses().collect::<Vec<_>>().into_iter().cycle();
    let mut address = addresses.next().unwrap_or(pages.first_address());
    let (mut printed, mut heard_at) = (None::<(String, Instant)>, Instant::now());
    while let Some(line) = progress(&operations) {
        if printed
            .as_ref()
            .is_none_or(|(last, at)| *last != line && at.elapsed() > LINE_PAUSE)
        {
            eprintln!("{line}");
            printed = Some((line, Instant::now()));
        }
        tokio::time::sleep(POLL).await;
        match pages
            .call_at::<Operations>(address, "GET", "/cluster/operations", &[])
            .await
        {
            Ok(found) => {
                heard_at = Instant::now();
                if found.metadata_index >= operations.metadata_index {
                    operations = found;
                }
            }
            Err(error) if heard_at.elapsed() > PATIENCE => {
                // A broker may open its logs for longer than that.
                let reason = pages.unavailability(pages.live_address().await).await;
                if reason.is_none() || heard_at.elapsed() > START_PATIENCE {
                    return Err(format!(
                        "{error}; the cluster continues, and the same command shows its progress"
                    ));
                }
                let left = START_PATIENCE.saturating_sub(heard_at.elapsed());
                pages.wait_until_available(left).await;
                address = pages.live_address().await;
            }
            Err(_) => address = addresses.next().unwrap_or(address),
        }
    }
    Ok(operations)
}
