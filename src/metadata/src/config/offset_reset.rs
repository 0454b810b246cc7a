//! `share.auto.offset.reset`: the offset at which a share group starts in a partition.

use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// The first record that is younger than this.
    ByDuration {
        ms: i64,
    },
}

impl OffsetReset {
    pub fn parse(text: &str) -> Option<Self> {
        match text.trim() {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            other => {
                let duration = parse_duration(other.strip_prefix("by_duration:")?).ok()?;
                Some(Self::ByDuration {
                    ms: duration.as_millis().try_into().ok()?,
                })
            }
        }
    }
}

/// An ISO 8601 duration: `PnDTnHnMnS`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let bad = || format!("Text cannot be parsed to a Duration: {text}");
    let upper = text.to_uppercase().replace(',', ".");
    let rest = upper.strip_prefix('P').ok_or_else(bad)?;
    let (days, times) = match rest.split_once('T') {
        Some((_, "")) => return Err(bad()),
        Some((days, times)) => (days, times),
        None => (rest, ""),
    };
    let mut seconds = 0.0;
    let mut parts = 0;
    for (part, units) in [(days, "D"), (times, "HMS")] {
        let mut number = String::new();
        for c in part.chars() {
            if c.is_ascii_digit() || c == '.' {
                number.push(c);
                continue;
            }
            let each = match (units.contains(c), c) {
                (true, 'D') => 86400.0,
                (true, 'H') => 3600.0,
                (true, 'M') => 60.0,
                (true, 'S') => 1.0,
                _ => return Err(bad()),
            };
            seconds += number.parse::<f64>().map_err(|_| bad())? * each;
            number.clear();
            parts += 1;
        }
        if !number.is_empty() {
            return Err(bad());
        }
    }
    if parts == 0 {
        return Err(bad());
    }
    Duration::try_from_secs_f64(seconds).map_err(|_| bad())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_is_a_word_or_a_duration_that_fits() {
        assert_eq!(OffsetReset::parse("earliest"), Some(OffsetReset::Earliest));
        assert_eq!(
            OffsetReset::parse("by_duration:P1DT0.5S"),
            Some(OffsetReset::ByDuration { ms: 86_400_500 })
        );
        let huge = format!("by_duration:P{}D", "9".repeat(400));
        for bad in [
            "",
            "none",
            "by_duration:",
            "by_duration:Pfoo",
            "by_duration:-PT1H",
            &huge,
        ] {
            assert_eq!(OffsetReset::parse(bad), None, "{bad}");
        }
    }
}
