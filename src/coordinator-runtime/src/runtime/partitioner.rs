//! Maps a coordinator key to a partition of the coordinator's topic.

/// The partition that stores a group or another key. As in Kafka, this is the absolute value of
/// Java's string hash, modulo the number of partitions.
pub fn partition_for(group: &str, partitions: i32) -> i32 {
    let hash = group
        .encode_utf16()
        .fold(0i32, |h, c| h.wrapping_mul(31).wrapping_add(i32::from(c)));
    hash.checked_abs().unwrap_or(0) % partitions.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_spread_as_kafka_spreads_them() {
        // "g".hashCode() is 103; "zzzzzz".hashCode() is -685785664.
        assert_eq!(partition_for("g", 50), 3);
        assert_eq!(partition_for("", 50), 0);
        assert_eq!(partition_for("zzzzzz", 1000), 664);
    }
}
