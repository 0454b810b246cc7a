//! The ways in which a change of a topic's settings deletes or endangers records. Pure. Effective
//! settings are compared, so a restored default counts like any other value.

use strandline_metadata::config::TopicConfig;

/// The new limit, if it is stricter. `limit` is −1 for "unlimited".
fn shortened(
    before: &TopicConfig,
    after: &TopicConfig,
    limit: fn(&TopicConfig) -> i64,
) -> Option<i64> {
    let effective =
        |config| Some(limit(config)).filter(|limit| *limit >= 0 && config.cleanup_policy.delete);
    effective(after).filter(|new| effective(before).is_none_or(|old| *new < old))
}

pub(super) fn shortened_retention_ms(before: &TopicConfig, after: &TopicConfig) -> Option<i64> {
    shortened(before, after, |config| config.retention_ms)
}

pub(super) fn effects(before: &TopicConfig, after: &TopicConfig) -> Vec<String> {
    let by_age = shortened_retention_ms(before, after)
        .map(|ms| format!("Segments whose records are older than {ms} ms will be deleted."));
    let by_size = shortened(before, after, |config| config.retention_bytes).map(|bytes| {
        format!("Each partition's oldest segments beyond {bytes} bytes will be deleted.")
    });
    let compacts = after.cleanup_policy.compact;
    let others = [
        (
            compacts && !before.cleanup_policy.compact,
            "Compaction will delete all but the newest record of each key, and records without a key.",
        ),
        (
            compacts && after.min_compaction_lag_ms < before.min_compaction_lag_ms,
            "Compaction may delete replaced records sooner.",
        ),
        (
            compacts && after.delete_retention_ms < before.delete_retention_ms,
            "Tombstones will be deleted sooner, so a slow consumer may miss a deletion.",
        ),
        (
            before.remote_storage_enable && !after.remote_storage_enable,
            "All remote segments will be deleted. Only the records on local disks remain.",
        ),
        (
            after.unclean_leader_election_enable && !before.unclean_leader_election_enable,
            "A replica that lacks acknowledged records may become the leader, which loses them.",
        ),
        (
            after.min_insync_replicas < before.min_insync_replicas,
            "Records may be acknowledged with fewer copies.",
        ),
        (
            after.flush_messages > before.flush_messages,
            "Records will be acknowledged before they are flushed, so a power loss can lose them.",
        ),
    ];
    let others = others
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, effect)| effect.to_owned());
    by_age.into_iter().chain(by_size).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use strandline_metadata::config::BrokerConfig;

    use super::*;

    fn config(settings: &str) -> TopicConfig {
        let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
        TopicConfig::resolve(
            &pairs.map(|(k, v)| (k.into(), v.into())).collect(),
            &BrokerConfig::default(),
        )
    }

    #[test]
    fn a_change_has_an_effect_only_if_it_deletes_or_endangers_records() {
        for (before, after, expected) in [
            ("", "retention.ms=1000", Some("older than 1000 ms")),
            ("retention.ms=-1", "", Some("older than 604800000 ms")),
            ("", "retention.ms=-1", None),
            ("retention.ms=1000", "retention.ms=2000", None),
            (
                "cleanup.policy=compact",
                "cleanup.policy=compact retention.ms=1",
                None,
            ),
            (
                "cleanup.policy=compact",
                "",
                Some("older than 604800000 ms"),
            ),
            ("", "retention.bytes=0", Some("beyond 0 bytes")),
            (
                "",
                "cleanup.policy=compact,delete",
                Some("newest record of each key"),
            ),
            (
                "remote.storage.enable=true",
                "remote.storage.enable=false",
                Some("All remote segments"),
            ),
            ("", "flush.messages=100", Some("power loss")),
            ("", "local.retention.ms=1 segment.ms=5", None),
        ] {
            let found = effects(&config(before), &config(after));
            assert_eq!(found.len(), expected.iter().count(), "{after}: {found:?}");
            assert!(
                found.concat().contains(expected.unwrap_or("")),
                "{after}: {found:?}"
            );
        }
    }
}
