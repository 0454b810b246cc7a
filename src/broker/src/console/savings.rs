//! Chooses the savings of a cost report that the console and `strandline tier cost` advise. The
//! command's JSON has them all.

use strandline_tiering::cost::Saving;

/// A smaller sum would be shown as `<0.01`.
const MIN_DOLLARS_PER_MONTH: f64 = 0.01;
/// Deleted records do not come back, so that advice needs a larger sum.
const MIN_DELETION_DOLLARS_PER_MONTH: f64 = 1.0;

#[doc(hidden)]
pub fn is_worth_advice(saving: &Saving) -> bool {
    is_worth(saving.dollars_per_month, &saving.command)
}

fn is_worth(dollars_per_month: f64, command: &str) -> bool {
    if command.contains("--add-config retention.ms=") {
        dollars_per_month >= MIN_DELETION_DOLLARS_PER_MONTH
    } else {
        dollars_per_month >= MIN_DOLLARS_PER_MONTH
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_needs_a_dollar_and_another_change_a_cent() {
        let deletion = "kafka-configs.sh --add-config retention.ms=1,local.retention.ms=-2";
        let other = "kafka-configs.sh --add-config local.retention.ms=1";
        assert!(is_worth(1.0, deletion) && !is_worth(0.99, deletion));
        assert!(is_worth(0.01, other) && !is_worth(0.009, other));
    }
}
