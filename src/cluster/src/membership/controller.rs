//! The duties of the active controller: brokers that are gone are fenced, brokers that are well are unfenced, leaders
//! go back to where they are preferred.
//!
//! A broker whose process dies is missed when its link ends, within a blink; silence is for processes and networks that
//! hang. `verdict.rs` decides, `attention.rs` tells how well this process can judge.

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_metadata::controller::{Command, ElectionKind, imbalanced_partitions};
use strandline_metadata::{BrokerImage, ClusterImage};
use strandline_node::runtime::clock::now_ms;
use strandline_quorum::{Presence, Presences, Quorum, SIGN_OF_LIFE, SubmitError};
use tokio_util::sync::CancellationToken;

use super::attention::Attention;
use super::hung_brokers::resign_hung_brokers;
use super::verdict::{DetectorState, Limits, Signs, Verdict, judge};

/// How often deadlines are looked at where nothing happens.
const TICK: Duration = Duration::from_millis(20);

/// A broker was heard of within this time: this controller's own links work.
const JUST_HEARD: Duration = SIGN_OF_LIFE.saturating_mul(4);

fn limits(config: &BrokerConfig) -> Limits {
    let ms = |key| Duration::from_millis(u64::try_from(config.number_of(key)).unwrap_or(0));
    let silence = ms(keys::STRANDLINE_BROKER_SILENCE_TIMEOUT_MS);
    Limits {
        session: ms(keys::BROKER_SESSION_TIMEOUT_MS).max(Duration::from_millis(1)),
        silence: Some(silence).filter(|limit| !limit.is_zero()),
    }
}

/// The signs of a registered process. Suspicions count while their reporters live themselves.
fn signs(
    broker: &BrokerImage,
    presences: &Presences,
    speaks: &dyn Fn(&Presence) -> bool,
) -> Option<Signs> {
    let presence = presences.of(broker.id.0, broker.incarnation)?;
    let mut reporters = presences.iter().filter(|(id, _)| *id != broker.id.0);
    let is_suspected = reporters.any(|(_, p)| p.suspects.contains(&broker.id.0) && speaks(p));
    Some(Signs {
        silence: presence.last_heard.elapsed(),
        gone: presence.gone_since.map(|since| since.elapsed()),
        speaks_often: presence.speaks_every.is_some(),
        is_suspected,
        has_caught_up: presence.applied_index as i64 >= broker.epoch.0,
    })
}

/// Runs while the process does; acts while it leads the quorum. Each decision is bound to the term in which it was made.
pub async fn run(quorum: Arc<Quorum>, config: BrokerConfig, stop: CancellationToken) {
    let attention = Attention::new();
    tokio::select! {
        () = keep_watch(&quorum, &config, &stop, &attention) => {}
        () = attention.keep_looking() => {}
    }
}

async fn keep_watch(
    quorum: &Quorum,
    config: &BrokerConfig,
    stop: &CancellationToken,
    attention: &Attention,
) {
    let limits = limits(config);
    let mut images = quorum.subscribe();
    let mut active: Option<(u64, Instant)> = None;
    let mut balanced = Instant::now();
    let mut disks_seen = Instant::now();
    let mut tokens_seen = Instant::now();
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
                watch_brokers(quorum, term, limits, since, attention).await;
                resign_hung_brokers(quorum, term, config, &mut disks_seen).await;
                balance_leaders(quorum, term, config, &mut balanced).await;
                forget_tokens(quorum, term, config, &mut tokens_seen).await;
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

async fn watch_brokers(
    quorum: &Quorum,
    term: u64,
    limits: Limits,
    since: Instant,
    attention: &Attention,
) {
    let image = quorum.image();
    let mut presences = quorum.presences();
    for broker in image.brokers.values() {
        let id = broker.id;
        let epoch = broker.epoch;
        let speaks = |p: &Presence| p.gone_since.is_none() && p.last_heard.elapsed() < JUST_HEARD;
        let signs = signs(broker, &presences, &speaks);
        let mut others = image.brokers.values().filter(|other| other.id != id);
        let (awake, alert) = attention.times();
        let detector = DetectorState {
            active_for: since.elapsed(),
            awake,
            alert,
            hears_others: others.any(|o| presences.of(o.id.0, o.incarnation).is_some_and(speaks)),
        };
        let command = match judge(broker.fenced, signs, limits, detector) {
            Verdict::Fence => Command::FenceBroker { id, epoch },
            Verdict::Unfence => Command::UnfenceBroker { id, epoch },
            Verdict::Leave => continue,
        };
        if broker.fenced {
            tracing::info!(broker = %id, "unfencing a broker");
        } else {
            let silent_ms = signs.map(|signs| signs.silence.as_millis() as u64);
            tracing::info!(broker = %id, silent_ms, "fencing a broker");
        }
        let decided = quorum.submit_as_controller(term, command).await;
        // The decision took its time, in which others may have spoken.
        presences = quorum.presences();
        match decided {
            Ok(_) => {}
            // The broker has registered again in between: the next tick looks at the new incarnation.
            Err(SubmitError::Refused(refusal)) => {
                tracing::debug!(broker = %id, %refusal, "the controller refused to fence or unfence a broker");
            }
            Err(error) => {
                tracing::warn!(broker = %id, %error, "a broker could not be fenced or unfenced");
                return;
            }
        }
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

/// Removes delegation tokens that have ended. Nobody can log in with them any more.
async fn forget_tokens(quorum: &Quorum, term: u64, config: &BrokerConfig, last: &mut Instant) {
    let interval = config.number_of(keys::DELEGATION_TOKEN_EXPIRY_CHECK_INTERVAL_MS);
    if last.elapsed() < Duration::from_millis(interval.max(1) as u64) {
        return;
    }
    *last = Instant::now();
    let image = quorum.image();
    let now = now_ms();
    let tokens = image.security.delegation_tokens().values();
    let ended = tokens.filter(|token| token.ends_at_ms < now);
    let ended: Vec<String> = ended.map(|token| token.id.clone()).collect();
    if ended.is_empty() {
        return;
    }
    let command = Command::RemoveDelegationTokens(ended);
    if let Err(error) = quorum.submit_as_controller(term, command).await {
        tracing::warn!(%error, "expired delegation tokens could not be removed");
    }
}
