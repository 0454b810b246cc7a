//! Whether clients can be served, and if not, everything that is missing and what helps. The
//! reasons are public, so they count partitions and name no topic.
//!
//! The object store does not count: appends and hot reads work without it. Partitions whose other replicas are missing do not
//! count either: a machine that starts one broker after the other would wait for ever.

use strandline_metadata::ClusterImage;
use strandline_types::{BrokerId, TopicIdPartition};

use strandline_api::Services;

/// A broker's knowledge of itself.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    pub is_stopping: bool,
    pub has_quorum: bool,
    /// Voters of the metadata quorum that are not connected, with their addresses.
    pub missing_voters: Vec<String>,
    pub is_fenced: bool,
    pub is_decommissioned: bool,
    pub directories: Vec<(String, Trouble)>,
    /// Replicas that are offline here, and partitions that are led here and not open.
    pub offline: usize,
    /// Led partitions whose records are still being downloaded.
    pub restoring: usize,
    /// Partitions without a leader that this broker could lead.
    pub leaderless: usize,
}

/// Why a log directory does not serve.
#[derive(Clone, Debug)]
pub(crate) enum Trouble {
    Absent(String),
    Failed(String),
    Full,
    Hung,
}

/// Everything that is missing; empty when clients can be served.
pub(crate) fn reasons(facts: &Facts) -> Vec<String> {
    let mut all = Vec::new();
    if facts.is_stopping {
        all.push("the process is stopping".to_owned());
    }
    if !facts.has_quorum {
        all.push(no_leader(&facts.missing_voters));
    }
    if facts.is_decommissioned {
        all.push("this broker is decommissioned, and can be stopped".to_owned());
    } else if facts.is_fenced {
        all.push(
            "this broker is fenced: the active controller misses its heartbeats, or it has not caught up yet".to_owned(),
        );
    }
    for (path, trouble) in &facts.directories {
        all.push(match trouble {
            Trouble::Absent(reason) => reason.clone(),
            Trouble::Failed(reason) => format!(
                "log directory {path} has failed: {reason}; replace the disk, or repair it, and start again"
            ),
            Trouble::Hung => format!(
                "log directory {path} hangs: a flush has taken longer than strandline.log.dir.hang.timeout.ms"
            ),
            Trouble::Full => format!(
                "log directory {path} is full: free space on its file system (strandline.log.dir.reserved.bytes stay free)"
            ),
        });
    }
    for (count, state) in [
        (facts.offline, "replicas are offline"),
        (facts.restoring, "replicas are being restored"),
        (facts.leaderless, "partitions have no leader"),
    ] {
        all.extend((count > 0).then(|| format!("{state}: {count}")));
    }
    all
}

/// The reason of a process whose metadata quorum has no leader.
pub(crate) fn no_leader(missing_voters: &[String]) -> String {
    let no_leader = "the metadata quorum has no leader";
    if missing_voters.is_empty() {
        return no_leader.to_owned();
    }
    let missing = missing_voters.join(", ");
    format!("{no_leader}; not connected: {missing} (controller.quorum.voters)")
}

/// The broker is ready all the same, because the next one may start only then.
pub(crate) fn restore_warning(image: &ClusterImage) -> Option<String> {
    let wanted = image.unplaced_topics()?.brokers;
    let up = image.live_brokers().count();
    Some(format!(
        "the restored topics are created when {wanted} brokers are up; now: {up}"
    ))
}

/// Counts the replicas of a broker that lag behind a leader. Replicas that a reassignment is adding do not count.
pub(crate) fn out_of_sync(image: &ClusterImage, own: BrokerId) -> Option<String> {
    let behind = image.partitions().filter(|(_, state)| {
        state.leader.is_some()
            && state.replicas.contains(&own)
            && !state.isr.contains(&own)
            && !state.adding_replicas.contains(&own)
    });
    let count = behind.count();
    (count > 0).then(|| format!("replicas are not in sync: {count}"))
}

/// The broker's current state.
pub(crate) fn facts(broker: &Services) -> Facts {
    let image = broker.node.quorum.image();
    let own = BrokerId(broker.node.id());
    let log_dirs = &broker.partitions.log_dirs;
    let mut directories: Vec<(String, Trouble)> = Vec::new();
    for absent in &log_dirs.absent {
        directories.push((String::new(), Trouble::Absent(absent.reason.clone())));
    }
    for (index, dir) in log_dirs.dirs.iter().enumerate() {
        let path = dir.path.display().to_string();
        if log_dirs.is_failed(index) {
            let reason = log_dirs.health.failure(index).unwrap_or_default();
            directories.push((path, Trouble::Failed(reason)));
        } else if log_dirs.health.is_full(index) {
            directories.push((path, Trouble::Full));
        }
    }
    for path in log_dirs.hung_paths(&broker.node) {
        directories.push((path.display().to_string(), Trouble::Hung));
    }
    let open = broker.partitions.table();
    let mut offline = 0;
    let mut restoring = 0;
    let mut leaderless = 0;
    for topic in image.topics() {
        for (number, state) in &topic.partitions {
            if !state.replicas.contains(&own) {
                continue;
            }

            let here = open.get(&topic.name, *number);
            let leads = state.leader == Some(own);
            let pending = image.pending_tail(TopicIdPartition {
                topic_id: topic.id,
                partition: *number,
            });
            if let Some(pending) = pending.filter(|_| leads) {
                // A clone must not take a broker out of its load balancer.
                restoring += usize::from(pending.committed_producers.is_none());
            } else if here.is_none_or(|p| p.is_offline() || (leads && !p.is_leader())) {
                offline += 1;
            } else if state.leader.is_none()
                && (state.isr.contains(&own) || state.eligible_leader_replicas.contains(&own))
            {
                leaderless += 1;
            }
        }
    }
    let registered = image.brokers.get(&own);
    Facts {
        is_stopping: broker.node.stopping.is_cancelled(),
        has_quorum: broker.node.quorum.reports_leader(),
        missing_voters: broker.node.quorum.missing_voters(),
        is_fenced: registered.is_none_or(|b| b.fenced || b.epoch != broker.node.broker_epoch()),
        is_decommissioned: image.balancing().is_decommissioned(own),
        directories,
        offline,
        restoring,
        leaderless,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn well() -> Facts {
        Facts {
            has_quorum: true,
            ..Facts::default()
        }
    }

    #[test]
    fn everything_that_is_missing_is_named_with_its_place_and_what_helps() {
        assert!(reasons(&well()).is_empty());
        let path = "/data/a".to_owned();
        for (facts, expected) in [
            (
                Facts {
                    is_stopping: true,
                    ..well()
                },
                vec!["stopping"],
            ),
            (
                Facts {
                    missing_voters: vec!["2 at b:9093".into(), "3 at c:9093".into()],
                    ..Facts::default()
                },
                vec![
                    "no leader",
                    "2 at b:9093, 3 at c:9093",
                    "controller.quorum.voters",
                ],
            ),
            (
                Facts {
                    is_fenced: true,
                    ..well()
                },
                vec!["fenced", "misses its heartbeats"],
            ),
            (
                Facts {
                    directories: vec![(path.clone(), Trouble::Failed("EIO".into()))],
                    ..well()
                },
                vec!["/data/a", "EIO", "replace the disk"],
            ),
            (
                Facts {
                    directories: vec![(path, Trouble::Full)],
                    ..well()
                },
                vec![
                    "/data/a",
                    "full",
                    "free space",
                    "strandline.log.dir.reserved.bytes",
                ],
            ),
            (
                Facts {
                    offline: 5,
                    ..well()
                },
                vec!["offline: 5"],
            ),
            (
                Facts {
                    leaderless: 1,
                    ..well()
                },
                vec!["no leader: 1"],
            ),
        ] {
            let told = reasons(&facts);
            assert_eq!(told.len(), 1, "{facts:?}: {told:?}");
            for part in expected {
                assert!(told[0].contains(part), "{part}: {told:?}");
            }
        }
    }

    #[test]
    fn several_reasons_are_all_told() {
        let facts = Facts {
            is_fenced: true,
            offline: 1,
            ..Facts::default()
        };
        assert_eq!(reasons(&facts).len(), 3);
    }
}
