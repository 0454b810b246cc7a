//! Times as the tools print and read them.

use std::time::{SystemTime, UNIX_EPOCH};

use chrono::{DateTime, Local, NaiveDateTime, TimeZone, Utc};
pub use strandline_metadata::config::parse_duration;

/// Milliseconds since 1970.
#[expect(clippy::disallowed_methods, reason = "timestamps of records")]
pub fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |d| d.as_millis() as i64)
}

/// The stamp of a line in Kafka's tools' log.
#[expect(clippy::disallowed_methods, reason = "dates that the tools print")]
pub fn log_stamp() -> String {
    Local::now().format("%Y-%m-%d %H:%M:%S,%3f").to_string()
}

/// The stamp of dates in tables.
pub fn minute(ms: i64) -> String {
    local_time(ms, "%Y-%m-%dT%H:%M")
}

pub fn local_time(ms: i64, format: &str) -> String {
    let at = Local.timestamp_millis_opt(ms).single().unwrap_or_default();
    at.format(format).to_string()
}

/// The format of [`local_time`] for a pattern of Java's `SimpleDateFormat`.
pub fn date_format(pattern: &str) -> Result<String, String> {
    const FIELDS: [(&str, &str); 14] = [
        ("yyyy", "%Y"),
        ("yy", "%y"),
        ("MMM", "%b"),
        ("MM", "%m"),
        ("dd", "%d"),
        ("HH", "%H"),
        ("hh", "%I"),
        ("mm", "%M"),
        ("ss", "%S"),
        ("SSS", "%3f"),
        ("a", "%p"),
        ("EEE", "%a"),
        ("Z", "%z"),
        ("XXX", "%:z"),
    ];
    let mut format = String::new();
    for (part, is_quoted) in pattern.split('\'').zip([false, true].into_iter().cycle()) {
        let characters: Vec<_> = part.chars().collect();
        for run in characters.chunk_by(PartialEq::eq).map(String::from_iter) {
            if is_quoted || !run.starts_with(|c: char| c.is_ascii_alphabetic()) {
                format.push_str(&run.replace('%', "%%"));
            } else {
                let (_, field) = FIELDS
                    .iter()
                    .find(|(letters, _)| *letters == run)
                    .ok_or_else(|| {
                        format!(
                            "--date-format: {run} is not one of {}",
                            FIELDS.map(|(letters, _)| letters).join(", ")
                        )
                    })?;
                format.push_str(field);
            }
        }
    }
    Ok(format)
}

/// `YYYY-MM-DDTHH:mm:ss.sss`, with a zone or, without one, in UTC. Milliseconds since 1970.
pub fn parse_date_time(text: &str) -> Result<i64, String> {
    if let Ok(at) = DateTime::parse_from_rfc3339(text) {
        return Ok(at.timestamp_millis());
    }
    let zoned = DateTime::parse_from_str(text, "%Y-%m-%dT%H:%M:%S%.f%#z");
    if let Ok(at) = zoned {
        return Ok(at.timestamp_millis());
    }
    let plain = NaiveDateTime::parse_from_str(text, "%Y-%m-%dT%H:%M:%S%.f");
    plain
        .map(|at| Utc.from_utc_datetime(&at).timestamp_millis())
        .map_err(|_| format!("Error parsing date time '{text}': it is not YYYY-MM-DDTHH:mm:ss.sss"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_iso_form() {
        let seconds = |text| parse_duration(text).map(|d| d.as_secs_f64());
        assert_eq!(seconds("PT1H"), Ok(3600.0));
        assert_eq!(seconds("P1DT2H3M4.5S"), Ok(93784.5));
        assert_eq!(seconds("P0D"), Ok(0.0));
        for bad in ["1H", "P", "PT", "PT5", "P1H", "PTxS", ""] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn times_have_a_zone_or_are_in_utc() {
        assert_eq!(parse_date_time("1970-01-01T00:00:01.500"), Ok(1500));
        assert_eq!(parse_date_time("1970-01-01T01:00:00.000+0100"), Ok(0));
        assert_eq!(parse_date_time("1970-01-01T01:00:00+01:00"), Ok(0));
        assert!(parse_date_time("yesterday").is_err());
    }
}
