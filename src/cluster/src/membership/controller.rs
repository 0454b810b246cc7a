//! The duties of the active controller: it fences brokers that are down, unfences healthy ones,
//! elects preferred leaders and removes expired delegation tokens.
//!
//! A broker whose process exits is detected at once, because its connection closes. Heartbeat
//! timeouts detect processes and networks that hang. `failure_detector.rs` decides, and
//! `pause_detector.rs` reports whether this process has missed heartbeats itself.

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_metadata::controller::{Command, ElectionKind, imbalanced_partitions};
use strandline_metadata::{BrokerImage, ClusterImage, ConfigResource};
use strandline_node::runtime::clock::now_ms;
use strandline_quorum::{MAX_HEARTBEAT_INTERVAL, Presence, Presences, Quorum, SubmitError};
use tokio_util::sync::CancellationToken;

use super::failure_detector::{
    BrokerLiveness, DetectorState, FencingDecision, Timeouts, decide_fencing,
};
use super::hung_brokers::resign_hung_brokers;
use super::pause_detector::PauseDetector;

/// The time between two checks of the timeouts, unless an event comes earlier.
const TICK: Duration = Duration::from_millis(20);

/// A heartbeat within this time shows that this controller's own connections work.
const RECENT_HEARTBEAT: Duration = MAX_HEARTBEAT_INTERVAL.saturating_mul(4);

/// The time between two reviews of the eligible leader replicas.
const ELIGIBILITY_INTERVAL: Duration = Duration::from_secs(5);

fn timeouts(config: &BrokerConfig) -> Timeouts {
    let ms = |key| Duration::from_millis(u64::try_from(config.number_of(key)).unwrap_or(0));
    let silence = ms(keys::STRANDLINE_BROKER_SILENCE_TIMEOUT_MS);
    Timeouts {
        session: ms(keys::BROKER_SESSION_TIMEOUT_MS).max(Duration::from_millis(1)),
        silence: Some(silence).filter(|limit| !limit.is_zero()),
    }
}

/// The liveness of a registered process. Another broker's suspicion counts only while that broker
/// is live.
fn liveness(
    broker: &BrokerImage,
    presences: &Presences,
    is_live: &dyn Fn(&Presence) -> bool,
) -> Option<BrokerLiveness> {
    let presence = presences.of(broker.id.0, broker.incarnation)?;
    let mut reporters = presences.iter().filter(|(id, _)| *id != broker.id.0);
    let is_suspected = reporters.any(|(_, p)| p.suspects.contains(&broker.id.0) && is_live(p));
    Some(BrokerLiveness {
        silence: presence.last_heard.elapsed(),
        disconnected: presence.gone_since.map(|since| since.elapsed()),
        sends_heartbeats: presence.speaks_every.is_some(),
        is_suspected,
        has_caught_up: presence.applied_index as i64 >= broker.epoch.0,
    })
}

/// Runs until `stop`, and acts while this process leads the quorum. Each decision is bound to the
/// term in which it was made.
pub async fn run(quorum: Arc<Quorum>, config: BrokerConfig, stop: CancellationToken) {
    let pause_detector = PauseDetector::new();
    tokio::select! {
        () = run_duties(&quorum, &config, &stop, &pause_detector) => {}
        () = pause_detector.run() => {}
    }
}

async fn run_duties(
    quorum: &Quorum,
    config: &BrokerConfig,
    stop: &CancellationToken,
    pause_detector: &PauseDetector,
) {
    let timeouts = timeouts(config);
    let mut images = quorum.subscribe();
    let mut active: Option<(u64, Instant)> = None;
    let mut balanced = Instant::now();
    let mut disks_checked = Instant::now();
    let mut tokens_checked = Instant::now();
    let mut eligibility_checked = Instant::now();
    loop {
        if let Some(term) = quorum.active_controller_term() {
            let (_, since) = *match &mut active {
                Some(same) if same.0 == term => same,
                other => {
                    tracing::info!(term, "this process is the active controller");
                    other.insert((term, Instant::now()))
                }
            };
            let duties = async {
                update_fencing(quorum, term, timeouts, since, pause_detector).await;
                resign_hung_brokers(quorum, term, config, &mut disks_checked).await;
                review_eligible_replicas(quorum, term, &mut eligibility_checked).await;
                balance_leaders(quorum, term, config, &mut balanced).await;
                remove_expired_tokens(quorum, term, config, &mut tokens_checked).await;
            };
            if stop.run_until_cancelled(duties).await.is_none() {
                return;
            }
        } else {
            active = None;
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = quorum.presences_changed() => {}
            changed = images.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(TICK) => {}
        }
    }
}

async fn update_fencing(
    quorum: &Quorum,
    term: u64,
    timeouts: Timeouts,
    since: Instant,
    pause_detector: &PauseDetector,
) {
    let image = quorum.image();
    let mut presences = quorum.presences();
    for broker in image.brokers.values() {
        let id = broker.id;
        let epoch = broker.epoch;
        let is_live =
            |p: &Presence| p.gone_since.is_none() && p.last_heard.elapsed() < RECENT_HEARTBEAT;
        let liveness = liveness(broker, &presences, &is_live);
        let mut others = image.brokers.values().filter(|other| other.id != id);
        let (since_pause, since_delay) = pause_detector.times();
        let detector = DetectorState {
            active_for: since.elapsed(),
            since_pause,
            since_delay,
            has_other_heartbeats: others
                .any(|o| presences.of(o.id.0, o.incarnation).is_some_and(is_live)),
        };
        let command = match decide_fencing(broker.fenced, liveness, timeouts, detector) {
            FencingDecision::Fence => Command::FenceBroker { id, epoch },
            FencingDecision::Unfence => Command::UnfenceBroker { id, epoch },
            FencingDecision::Keep => continue,
        };
        if broker.fenced {
            tracing::info!(broker = %id, "unfencing a broker");
        } else {
            let silent_ms = liveness.map(|liveness| liveness.silence.as_millis() as u64);
            tracing::info!(broker = %id, silent_ms, "fencing a broker");
        }
        let decided = quorum.submit_as_controller(term, command).await;
        // More heartbeats may have arrived during the commit.
        presences = quorum.presences();
        match decided {
            Ok(_) => {}
            // The broker has registered again meanwhile. The next check sees the new incarnation.
            Err(SubmitError::Refused(error)) => {
                tracing::debug!(broker = %id, %error, "the controller refused to fence or unfence a broker");
            }
            Err(error) => {
                tracing::warn!(broker = %id, %error, "a broker could not be fenced or unfenced");
                return;
            }
        }
    }
}

/// The previous controller may have had a higher `min.insync.replicas`, and a leader commits
/// nothing while a replica outside the ISR is eligible. Each change of a configuration ends an
/// outdated eligibility, even an empty change.
async fn review_eligible_replicas(quorum: &Quorum, term: u64, last: &mut Instant) {
    if last.elapsed() < ELIGIBILITY_INTERVAL {
        return;
    }
    *last = Instant::now();
    let command = Command::AlterConfigs {
        resource: ConfigResource::Broker(None),
        changes: Vec::new(),
    };
    let image = quorum.image();
    let has_eligible = image
        .topics()
        .flat_map(|topic| topic.partitions.values())
        .any(|state| !state.eligible_leader_replicas.is_empty());
    if has_eligible && let Err(error) = quorum.submit_as_controller(term, command).await {
        tracing::debug!(%error, "the eligible leader replicas could not be reviewed");
    }
}

async fn balance_leaders(quorum: &Quorum, term: u64, config: &BrokerConfig, last: &mut Instant) {
    let interval = config
        .number_of(keys::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS)
        .max(1) as u64;
    if !config.is_on(keys::AUTO_LEADER_REBALANCE_ENABLE)
        || last.elapsed() < Duration::from_secs(interval)
    {
        return;
    }
    *last = Instant::now();
    let image: Arc<ClusterImage> = quorum.image();
    // As in KRaft, any imbalance counts.
    let partitions = imbalanced_partitions(&image, 0);
    if partitions.is_empty() {
        return;
    }
    let count = partitions.len();
    let command = Command::ElectLeaders {
        kind: ElectionKind::Preferred,
        partitions: Some(partitions),
    };
    match quorum.submit_as_controller(term, command).await {
        Ok(_) => tracing::info!(count, "preferred replicas were elected"),
        Err(error) => tracing::warn!(%error, "preferred replicas could not be elected"),
    }
}

/// Removes expired delegation tokens, which already fail authentication.
async fn remove_expired_tokens(
    quorum: &Quorum,
    term: u64,
    config: &BrokerConfig,
    last: &mut Instant,
) {
    let interval = config.number_of(keys::DELEGATION_TOKEN_EXPIRY_CHECK_INTERVAL_MS);
    if last.elapsed() < Duration::from_millis(interval.max(1) as u64) {
        return;
    }
    *last = Instant::now();
    let image = quorum.image();
    let now = now_ms();
    let tokens = image.security.delegation_tokens().values();
    let expired = tokens.filter(|token| token.ends_at_ms < now);
    let expired: Vec<String> = expired.map(|token| token.id.clone()).collect();
    if expired.is_empty() {
        return;
    }
    let command = Command::RemoveDelegationTokens(expired);
    if let Err(error) = quorum.submit_as_controller(term, command).await {
        tracing::warn!(%error, "expired delegation tokens could not be removed");
    }
}
