//! Looks for signs that the owner of the prefix is alive: a broker at one of its addresses, or a new
//! restore point.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use futures::future::join_all;
use strandline_client::{ClientOptions, Cluster};
use strandline_metadata::config::keys;
use strandline_metadata::{ClusterImage, ConfigResource};
use strandline_node::runtime::clock::now_ms;
use strandline_tiering::marker::{OwnerListener, read_owner_listeners};
use strandline_tiering::restore::RestoreClaim;
use strandline_tiering::restore_point::{PointKey, list_points};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::{Restore, RestoreError};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A proxy without a broker behind it closes the connection within this time.
const STAYS_OPEN: Duration = Duration::from_millis(500);

/// A restore point may be late by one interval, within these limits.
const LATE_MS: (i64, i64) = (2000, 15_000);
/// The longest wait for the next restore point. Refused connections do not shorten it, because an
/// advertised address such as `localhost` may mean another host here.
const WAIT: Duration = Duration::from_secs(150);
/// A longer wait is announced.
const SILENT_WAIT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(500);

const ADVICE: &str =
    "A restore would stop that cluster. `strandline tier drill` and --read-only leave it alone";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sighting {
    Owner,
    /// The host responds, and the owner does not listen there.
    Absent,
    Unreachable,
}

/// The restore points at the start of the command.
pub(super) struct PointsSeen<'a> {
    pub listed: &'a [PointKey],
    /// The newest one that can be read, with its metadata.
    pub newest: (PointKey, &'a ClusterImage),
}

impl Restore<'_> {
    /// Objects if the owner is alive, and warns if the restore points cannot show that it has stopped.
    pub(super) async fn check_owner(
        &self,
        claim: &RestoreClaim,
        points: Option<PointsSeen<'_>>,
        warnings: &mut Vec<String>,
    ) -> Result<(), RestoreError> {
        let marker = claim
            .stores
            .first()
            .and_then(|one| one.previous_marker.as_ref());
        if self.options.is_read_only || self.is_resumed {
            return Ok(());
        }
        let mut listeners = BTreeSet::from_iter(read_owner_listeners(&self.stores).await?);
        listeners.extend(
            points
                .iter()
                .flat_map(|seen| OwnerListener::of(seen.newest.1)),
        );
        let of_point = || points.as_ref()?.newest.1.cluster_id.as_deref();
        let Some(owner) = marker
            .map(|marker| marker.cluster_id.as_str())
            .or_else(of_point)
        else {
            return Ok(());
        };
        // A copy of a bucket has the marker too, and its restore harms nobody. Only the operator knows.
        let sightings = join_all(listeners.iter().map(|one| look_at(one, owner))).await;
        let mut found = listeners.iter().zip(&sightings);
        if let Some((listener, _)) = found.find(|(_, sighting)| **sighting == Sighting::Owner) {
            let objection = format!(
                "cluster {owner} owns the prefix, and seems to be alive at {}:{}. {ADVICE}",
                listener.host, listener.port
            );
            return self.overrule(vec![objection], warnings);
        }
        if self.options.is_forced {
            let is_doubtful = sightings.contains(&Sighting::Unreachable);
            warnings.extend(is_doubtful.then(|| {
                format!("cluster {owner} cannot be reached. Make sure that it has stopped")
            }));
            return Ok(());
        }
        let unchecked = |reason: &str| {
            format!(
                "the restore cannot tell whether cluster {owner} still runs: none of its brokers responds, and {reason}. Make sure that it has stopped"
            )
        };
        let Some(seen) = points else {
            warnings.push(unchecked("the bucket has no readable restore point"));
            return Ok(());
        };
        let (due_in, doubt) = self.plan_wait(&seen);
        if due_in > SILENT_WAIT {
            tracing::warn!(
                seconds = due_in.as_secs(),
                "waiting whether the old cluster takes another restore point; --force does not wait"
            );
        }
        let deadline = Instant::now() + due_in;
        loop {
            let listed = list_points(&self.stores).await?;
            if let Some(new) = listed.iter().find(|key| !seen.listed.contains(key)) {
                let objection = format!(
                    "cluster {owner} owns the prefix, and is alive: restore point {} has just appeared. {ADVICE}",
                    new.id
                );
                return self.overrule(vec![objection], warnings);
            }
            if Instant::now() >= deadline {
                warnings.extend(doubt.map(unchecked));
                return Ok(());
            }
            sleep(POLL).await;
        }
    }

    /// How long to wait for another restore point, and why a live owner might take none in that time.
    fn plan_wait(&self, seen: &PointsSeen<'_>) -> (Duration, Option<&'static str>) {
        let (newest, image) = seen.newest;
        let mut config = self.settings.file();
        config.dynamic_default = image.configs(&ConfigResource::Broker(None)).clone();
        let configured = config.number_of(keys::STRANDLINE_REMOTE_RESTORE_POINT_INTERVAL_MS);
        let before = seen.listed.iter().rfind(|key| key.id < newest.id);
        let observed = before.map(|before| newest.time_ms.saturating_sub(before.time_ms));
        let Some(interval_ms) = Some(configured).filter(|ms| *ms > 0).or(observed) else {
            let doubt = "the interval of its restore points is unknown";
            return (next_point_in(newest, 0), Some(doubt));
        };
        let doubt = "its next restore point may not be due yet";
        let due_in = next_point_in(newest, interval_ms);
        if due_in > WAIT {
            return (Duration::ZERO, Some(doubt));
        }
        // The setting may be this node's own, and shorter than the old cluster's.
        let longer = observed.filter(|ms| *ms > with_lateness(interval_ms));
        let is_later = longer.is_some_and(|ms| next_point_in(newest, ms) > due_in);
        (due_in, is_later.then_some(doubt))
    }
}

fn with_lateness(interval_ms: i64) -> i64 {
    interval_ms.saturating_add(interval_ms.clamp(LATE_MS.0, LATE_MS.1))
}

/// The time until a live owner with this interval has certainly taken another restore point.
fn next_point_in(newest: PointKey, interval_ms: i64) -> Duration {
    let age_ms = now_ms().saturating_sub(newest.time_ms).max(0);
    let left_ms = with_lateness(interval_ms.max(0)).saturating_sub(age_ms);
    Duration::from_millis(left_ms.try_into().unwrap_or(0))
}

/// Only a listener without security tells its cluster id. Any other counts as the owner's.
async fn look_at(listener: &OwnerListener, owner: &str) -> Sighting {
    let connecting = TcpStream::connect((listener.host.as_str(), listener.port));
    let stream = match timeout(CONNECT_TIMEOUT, connecting).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return Sighting::Absent,
        _ => return Sighting::Unreachable,
    };
    if timeout(STAYS_OPEN, stream.peek(&mut [0])).await.is_ok() {
        return Sighting::Absent;
    }
    if let Ok(address) = stream.peer_addr()
        && listener.security_protocol == "PLAINTEXT"
    {
        let cluster = Cluster::new(&address.to_string(), ClientOptions::default());
        if let Ok(Ok(metadata)) = timeout(CONNECT_TIMEOUT, cluster.metadata(Some(&[]))).await
            && metadata.cluster_id.as_deref().is_some_and(|id| id != owner)
        {
            return Sighting::Absent;
        }
    }
    Sighting::Owner
}
