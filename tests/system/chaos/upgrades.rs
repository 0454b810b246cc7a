//! Rolling upgrades under load: every node goes to the new release and back, one after the other and in any order, until the operator
//! raises the level. Some nodes are killed instead of stopped, and some die while others restart. `tests/run upgrade` builds the two
//! releases. `upgraded_tiers` works on tiered topics after each restart. At last, `restored` rebuilds the cluster from its bucket.

use std::path::Path;
use std::time::{Duration, Instant};

use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use strandline_client::Connection;
use strandline_wire::{ApiKey, StrBytes};

use crate::cluster::Cluster;
use crate::history::{History, Summary};
use crate::measures::{begin_probing, print_times};
use crate::nemesis::Nemesis;
use crate::restored::lose_and_restore;
use crate::upgraded_tiers::UpgradedTiers;
use crate::workload::PROBE;
use crate::{Options, RECOVERY};

const LEVEL: &str = "strandline.version";

/// `options.binary` is the new release. Every history ends on it, at its highest level.
pub async fn run(options: &Options, before: &Path) -> Result<(), String> {
    let mut silences = Vec::new();
    for number in 0..options.histories {
        println!("upgrades {number}, seed {}", options.seed);
        let summary = history(options, before, number, &mut silences).await?;
        println!(
            "  {} of {} records acknowledged, in sync again after {:.1} s",
            summary.acknowledged,
            summary.sent,
            summary.recovery.as_secs_f64()
        );
    }
    println!(
        "{} nodes were stopped and started on another release:",
        silences.len()
    );
    print_times("longest pause of a partition", silences);
    Ok(())
}

async fn history(
    options: &Options,
    before: &Path,
    number: u64,
    silences: &mut Vec<u128>,
) -> Result<Summary, String> {
    let mut random = StdRng::seed_from_u64(options.seed.wrapping_add(number));
    let mut history = begin_probing(options, &format!("upgrades{number}")).await?;
    history.begin_deletions();
    history.cluster.wait_until_in_sync(RECOVERY).await?;
    let mut tiers = UpgradedTiers::create(&history.cluster.addresses(), &history.store).await?;
    let began = Instant::now();
    let mut goes_up = true;
    while goes_up || began.elapsed() < Duration::from_secs(options.seconds) {
        let release = if goes_up { &options.binary } else { before };
        println!(
            "  {:>5.1} s to {}",
            began.elapsed().as_secs_f64(),
            release.display()
        );
        roll(&mut history, &mut tiers, release, &mut random, silences).await?;
        goes_up = !goes_up;
        if !goes_up && began.elapsed() >= Duration::from_secs(options.seconds) {
            break;
        }
    }
    let level_before = finalized_level(&history.cluster).await?;
    tiers.begin_deletion(&history.store).await?;
    let level = raise_level(&history.cluster).await?;
    tiers.end_deletion(&history.store).await?;
    println!(
        "  {:>5.1} s {LEVEL} is {level}",
        began.elapsed().as_secs_f64()
    );
    if level > level_before {
        no_way_back(&mut history.cluster, before, level).await?;
    } else {
        println!("          both releases have this level, so a downgrade must still work");
        roll(&mut history, &mut tiers, before, &mut random, silences).await?;
        roll(
            &mut history,
            &mut tiers,
            &options.binary,
            &mut random,
            silences,
        )
        .await?;
    }
    tiers.finish(&history.store).await?;
    history.wait_for_progress().await?;
    let ending = async {
        let summary = history.heal_and_compare().await?;
        lose_and_restore(&mut history.cluster, &options.binary).await?;
        tiers.compare_kept().await?;
        Ok(summary)
    };
    let result = ending.await;
    history.cluster.conclude(result)
}

/// Restarts every node on a release.
async fn roll(
    history: &mut History,
    tiers: &mut UpgradedTiers,
    release: &Path,
    random: &mut StdRng,
    silences: &mut Vec<u128>,
) -> Result<(), String> {
    let mut ids = history.cluster.all_ids();
    ids.shuffle(random);
    // The lowest id has the cluster's duties, so it is mostly the last to know the new release.
    if random.random_bool(0.7) {
        let lowest = ids.iter().copied().min();
        ids.sort_by_key(|id| Some(*id) == lowest);
    }
    for id in ids {
        let asked = Instant::now();
        let is_killed = random.random_range(0..4) == 0;
        if is_killed {
            history.cluster.kill(id);
        } else if !history.cluster.stop(id) {
            return Err(format!("node {id} did not stop when it was asked to"));
        }
        history.cluster.set_release(id, release);
        history.cluster.launch(id)?;
        history.cluster.wait_until_in_sync(RECOVERY).await?;
        if !is_killed {
            silences.push(history.notes.gap_since(PROBE, asked).as_millis());
        }
        tiers.step(&history.store).await?;
        if random.random_range(0..4) == 0 {
            let faults = [
                Nemesis::KillLeader,
                Nemesis::KillController,
                Nemesis::StoreDown,
            ];
            let fault = faults[random.random_range(0..faults.len())];
            println!("          {fault:?}");
            let History {
                cluster,
                network,
                store,
                ..
            } = history;
            fault.strike(cluster, network, store, random).await?;
            history.cluster.wait_until_in_sync(RECOVERY).await?;
        }
    }
    Ok(())
}

/// The previous release has created the cluster, so this is the highest level of that release.
async fn finalized_level(cluster: &Cluster) -> Result<i16, String> {
    let failed = |e| format!("{LEVEL}: {e}");
    let mut connection = Connection::open(&cluster.address(1))
        .await
        .map_err(failed)?;
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("chaos"))
        .with_client_software_version(StrBytes::from_static_str("1"));
    let response = connection.call(ApiKey::ApiVersions, 3, &request).await;
    let response: ApiVersionsResponse = response.map_err(failed)?;
    let mut features = response.finalized_features.iter();
    let feature = features.find(|feature| feature.name.as_str() == LEVEL);
    let feature = feature.ok_or_else(|| format!("{LEVEL} is not finalized"))?;
    Ok(feature.max_version_level)
}

/// Raises the level to the highest that this release supports; returns it.
async fn raise_level(cluster: &Cluster) -> Result<i16, String> {
    let told = |e: &dyn std::fmt::Display| format!("{LEVEL}: {e}");
    let mut connection = Connection::open(&cluster.address(1))
        .await
        .map_err(|e| told(&e))?;
    let level = strandline_metadata::features::supported()[LEVEL].max;
    let wish = FeatureUpdateKey::default()
        .with_feature(StrBytes::from_static_str(LEVEL))
        .with_max_version_level(level)
        .with_upgrade_type(1);
    let request = UpdateFeaturesRequest::default()
        .with_timeout_ms(10_000)
        .with_feature_updates(vec![wish]);
    let began = Instant::now();
    loop {
        let answer = connection.call(ApiKey::UpdateFeatures, 2, &request).await;
        let answer: UpdateFeaturesResponse = answer.map_err(|e| told(&e))?;
        if answer.error_code == 0 {
            return Ok(level);
        }
        // A node that has just been restarted tells its levels when it has joined again.
        if began.elapsed() >= RECOVERY {
            return Err(told(&answer.error_message.unwrap_or_default()));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The release before cannot read what is written now, so it must not start.
async fn no_way_back(cluster: &mut Cluster, before: &Path, level: i16) -> Result<(), String> {
    let release = cluster.release(1).to_path_buf();
    if !cluster.stop(1) {
        return Err("node 1 did not stop when it was asked to".into());
    }
    cluster.set_release(1, before);
    cluster.launch(1)?;
    let began = Instant::now();
    while cluster.is_up(1) {
        if began.elapsed() > RECOVERY {
            return Err(format!("the release before runs at {LEVEL} {level}"));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let log = cluster.node_directory(1).join("log");
    let log = std::fs::read_to_string(&log).map_err(|e| format!("{}: {e}", log.display()))?;
    let reason = format!("{LEVEL} is {level}");
    if !log
        .lines()
        .rev()
        .take(20)
        .any(|line| line.contains(&reason))
    {
        return Err(format!("the release before does not say that {reason}"));
    }
    cluster.set_release(1, &release);
    cluster.launch(1)?;
    cluster.wait_until_in_sync(RECOVERY).await.map(|_| ())
}
