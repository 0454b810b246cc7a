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
