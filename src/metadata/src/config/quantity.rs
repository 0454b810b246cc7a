//! Durations and sizes as people write them: `7d`, `1GB`, `512MiB`. A plain number has the unit of its
//! setting. An ambiguous value is an error that names its readings.

use bytesize::ByteSize;

/// Milliseconds.
pub fn parse_millis(text: &str) -> Result<i64, String> {
    parse(text, |text| {
        if let Some(number) = before_unit(text, &['m']) {
            return Err(ambiguous(
                text,
                &format!("{number}min"),
                &format!("{number}months"),
            ));
        }
        let mut units = text.split(|c: char| !c.is_ascii_alphabetic());
        if units.any(|unit| unit == "M" || unit == "m" && text.contains(['y', 'Y'])) {
            return Err(ambiguous(text, "min", "months"));
        }
        let duration = humantime::parse_duration(&text.to_lowercase()).map_err(|error| {
            format!("{text:?} is neither milliseconds nor a duration such as 90s or 7d: {error}")
        })?;
        Ok(duration.as_millis())
    })
}

pub fn parse_bytes(text: &str) -> Result<i64, String> {
    parse(text, |text| {
        if before_unit(text, &['k', 'm', 'g', 't', 'p']).is_some() {
            let upper = text.to_uppercase();
            return Err(ambiguous(text, &format!("{upper}B"), &format!("{upper}iB")));
        }
        let size = text
            .parse::<ByteSize>()
            .ok()
            .filter(|_| text.ends_with(['b', 'B']));
        let size = size
            .ok_or_else(|| format!("{text:?} is neither bytes nor a size such as 1GB or 512MiB"))?;
        Ok(size.as_u64().into())
    })
}

/// In the unit that the name of the setting has. `None` if that is neither milliseconds nor bytes.
pub fn parse_for_key(key: &str, text: &str) -> Option<Result<i64, String>> {
    let has = |unit| key.split('.').any(|word| word == unit);
    if has("ms") {
        Some(parse_millis(text))
    } else {
        has("bytes").then(|| parse_bytes(text))
    }
}

fn parse(text: &str, with_unit: impl Fn(&str) -> Result<u128, String>) -> Result<i64, String> {
    let text = text.trim();
    if let Ok(number) = text.parse() {
        return Ok(number);
    }
    if text.matches(',').count() == 1 && text.starts_with(|c: char| c.is_ascii_digit()) {
        return Err(ambiguous(
            text,
            &text.replace(',', ""),
            &text.replace(',', "."),
        ));
    }
    let number = i64::try_from(with_unit(text)?);
    number.map_err(|_| format!("{text:?} is too large"))
}

/// The number, if one of these letters alone follows it.
fn before_unit<'a>(text: &'a str, letters: &[char]) -> Option<&'a str> {
    let number = text.strip_suffix(|c: char| letters.contains(&c.to_ascii_lowercase()))?;
    Some(number.trim_end()).filter(|number| number.parse::<f64>().is_ok())
}

fn ambiguous(text: &str, one: &str, other: &str) -> String {
    format!("{text:?} is ambiguous: write {one} or {other}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantity_has_its_value_or_names_its_readings() {
        for (key, text, expected) in [
            ("retention.ms", "-1", Ok(-1)),
            ("retention.ms", "86400000", Ok(86_400_000)),
            ("retention.ms", "7d", Ok(604_800_000)),
            ("retention.ms", " 7 Days ", Ok(604_800_000)),
            ("retention.ms", "1h30m", Ok(5_400_000)),
            ("retention.ms", "1.5h", Ok(5_400_000)),
            ("retention.ms", "250ms", Ok(250)),
            ("retention.ms", "3m", Err("3min or 3months")),
            ("retention.ms", "3M", Err("3min or 3months")),
            ("retention.ms", "1y6M", Err("min or months")),
            ("retention.ms", "1,500", Err("1500 or 1.500")),
            ("retention.ms", "1GB", Err("neither")),
            ("retention.ms", "-7d", Err("neither")),
            ("retention.ms", "", Err("neither")),
            ("retention.ms", "999999999y", Err("too large")),
            ("segment.bytes", "1GB", Ok(1_000_000_000)),
            ("segment.bytes", "512MiB", Ok(512 << 20)),
            ("segment.bytes", "1.5 kb", Ok(1500)),
            ("segment.bytes", "1g", Err("1GB or 1GiB")),
            ("segment.bytes", "1.500", Err("neither")),
            ("segment.bytes", "-1GB", Err("neither")),
            ("segment.bytes", "7d", Err("neither")),
            ("segment.bytes", "99999999999TB", Err("too large")),
        ] {
            match (parse_for_key(key, text).unwrap(), expected) {
                (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                (found, expected) => assert_eq!(found.ok(), expected.ok(), "{text}"),
            }
        }
        assert_eq!(parse_for_key("num.partitions", "7d"), None);
    }
}
