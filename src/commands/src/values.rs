//! Sizes, durations and times on the command line. An ambiguous value is an error that names its readings.

use std::time::Duration;

use chrono::{DateTime, Datelike, NaiveDateTime};
use strandline_metadata::config::quantity::{parse_bytes, parse_millis};

const EXAMPLES: &str =
    "give a time with its zone, such as 2026-05-01T12:00:00Z, or milliseconds since 1970";
/// Digits that spell a date or seconds in these years are unlikely to mean milliseconds.
const LIKELY_YEARS: std::ops::Range<i32> = 2001..2100;

pub fn size(text: &str) -> Result<u64, String> {
    u64::try_from(parse_bytes(text)?).map_err(|_| format!("{text} is negative"))
}

/// A plain number is an error, because tools disagree about its unit.
pub fn duration(text: &str) -> Result<Duration, String> {
    if text.trim().parse::<u64>().is_ok_and(|number| number > 0) {
        return Err(format!("{text} needs a unit: {text}s or {text}ms"));
    }
    let ms = u64::try_from(parse_millis(text)?).map_err(|_| format!("{text} is negative"))?;
    Ok(Duration::from_millis(ms))
}

/// Milliseconds since 1970.
pub fn time(text: &str) -> Result<i64, String> {
    let text = text.trim();
    if let Ok(number) = text.parse() {
        return unambiguous_millis(text, number);
    }
    let zoned = |text: &str| {
        let mut formats = ["%F %T%.f %#z", "%F %R %#z", "%Y%m%d %H%M%S %#z"].into_iter();
        let spaced = text
            .to_uppercase()
            .replace("UTC", "Z")
            .replacen('T', " ", 1);
        formats.find_map(|format| DateTime::parse_from_str(&spaced, format).ok())
    };
    if let Some(time) = text.parse().ok().or_else(|| zoned(text)) {
        return Ok(time.timestamp_millis());
    }
    match zoned(&format!("{text}Z")).or_else(|| zoned(&format!("{text}T00:00Z"))) {
        Some(time) => {
            let time = time.format("%FT%T%.f");
            Err(format!(
                "{text:?} has no zone: write {time}Z for UTC, or an offset as in {time}+01:00"
            ))
        }
        None => Err(EXAMPLES.to_owned()),
    }
}

fn unambiguous_millis(digits: &str, number: i64) -> Result<i64, String> {
    let date = NaiveDateTime::parse_from_str(&format!("{digits:0<14}"), "%Y%m%d%H%M%S");
    let date = date.ok().filter(|_| [8, 12, 14].contains(&digits.len()));
    let seconds = DateTime::from_timestamp(number, 0).map(|time| time.naive_utc());
    let mut readings = date.into_iter().chain(seconds);
    match readings.find(|time| LIKELY_YEARS.contains(&time.year())) {
        None => Ok(number),
        Some(other) => Err(format!(
            "{digits} is ambiguous: write {}Z, or {} for so many milliseconds since 1970",
            other.format("%FT%T"),
            crate::commands::time(number)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_its_value_or_names_its_readings() {
        const NOON: i64 = 1_577_880_000_000;
        for text in [
            "1577880000000",
            "2020-01-01T12:00:00Z",
            "2020-01-01 12:00:00 UTC",
            "2020-01-01T12:00z",
            "2020-01-01 13:00 +01:00",
            "2020-01-01T13:00:00.000+01",
            "20200101T120000Z",
        ] {
            assert_eq!(time(text), Ok(NOON), "{text}");
        }
        for number in [0, 9_999_999_999_999, 99_999_999_999_999, i64::MAX] {
            assert_eq!(time(&number.to_string()), Ok(number));
        }
        for (text, part) in [
            ("20200101120000", "2020-01-01T12:00:00Z, or 2610-"),
            ("20200101", "2020-01-01T00:00:00Z, or 1970-"),
            ("1577880000", "2020-01-01T12:00:00Z, or 1970-"),
            ("2020-01-01 12:00", "2020-01-01T12:00:00Z for UTC"),
            ("2020-01-01", "2020-01-01T00:00:00Z for UTC"),
            ("01/02/2020", "such as"),
        ] {
            let error = time(text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
