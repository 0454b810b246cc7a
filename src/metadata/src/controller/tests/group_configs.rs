//! The settings of groups stay within the broker's bounds.

use super::*;

#[test]
fn every_kind_of_group_setting_has_its_upper_bound() {
    for (key, most) in [
        ("consumer.session.timeout.ms", 60_000),
        ("share.delivery.count.limit", 10),
        ("streams.num.standby.replicas", 2),
    ] {
        let set = |value: i32| {
            let command = Command::ReplaceConfigs {
                resource: crate::ConfigResource::Group("g".into()),
                configs: owned(&[(key, &value.to_string())]),
            };
            decide(
                &ClusterImage::default(),
                &ControllerContext::default(),
                command,
            )
        };
        assert!(set(most).is_ok(), "{key}");
        assert!(
            matches!(set(most + 1), Err(Refusal::InvalidConfig(_))),
            "{key}"
        );
    }
}

#[test]
fn a_dead_letter_topic_needs_level_4_and_a_name_with_the_prefix() {
    for (level, name, problem) in [
        (4, "dlq.t", None),
        (4, "", None),
        (3, "dlq.t", Some("strandline.version 4")),
        (4, "t", Some("must start with dlq.")),
        (4, "dlq.a b", Some("errors.deadletterqueue.topic.name")),
    ] {
        let mut image = ClusterImage::default();
        image.apply(crate::MetadataRecord::FeatureLevel {
            name: crate::features::STRANDLINE_VERSION.into(),
            level,
        });
        let command = Command::ReplaceConfigs {
            resource: crate::ConfigResource::Group("g".into()),
            configs: owned(&[("errors.deadletterqueue.topic.name", name)]),
        };
        let error = decide(&image, &ControllerContext::default(), command)
            .err()
            .map(|error| error.to_string());
        assert_eq!(error.is_some(), problem.is_some(), "{name}: {error:?}");
        assert!(
            error
                .unwrap_or_default()
                .contains(problem.unwrap_or_default()),
            "{name}"
        );
    }
}
