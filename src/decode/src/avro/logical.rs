//! The logical types that have a text form: decimals, dates and times.

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat, TimeDelta, Timelike};
use num_bigint::BigInt;
use serde_avro_fast::schema::{LogicalType, RegularType, SchemaNode};

use crate::DecodeError;

/// The conversion to text takes quadratic time.
pub(super) const MAX_DECIMAL_BYTES: usize = 1024;
const MAX_DIGITS: usize = 2000;
const NANOSECONDS: i128 = 1_000_000_000;
const LOCAL_FORMAT: &str = "%Y-%m-%dT%H:%M:%S%.f";

/// A number that stands for a time. Each unit is in nanoseconds.
#[derive(Clone, Copy)]
pub(super) enum Time {
    Date,
    OfDay(i128),
    Instant(i128),
    Local(i128),
}

impl Time {
    pub fn of(node: &SchemaNode) -> Option<Self> {
        Some(match (&node.type_, node.logical_type.as_ref()?.as_str()) {
            (RegularType::Int, "date") => Self::Date,
            (RegularType::Int, "time-millis") => Self::OfDay(1_000_000),
            (RegularType::Long, "time-micros") => Self::OfDay(1000),
            (RegularType::Long, name) => {
                let (kind, unit) = name.rsplit_once('-')?;
                let units = [("millis", 1_000_000), ("micros", 1000), ("nanos", 1)];
                let (_, unit) = units.into_iter().find(|(name, _)| *name == unit)?;
                match kind {
                    "timestamp" => Self::Instant(unit),
                    "local-timestamp" => Self::Local(unit),
                    _ => return None,
                }
            }
            _ => return None,
        })
    }

    fn unit(self) -> i128 {
        match self {
            Self::Date => 86_400 * NANOSECONDS,
            Self::OfDay(unit) | Self::Instant(unit) | Self::Local(unit) => unit,
        }
    }

    /// ISO 8601, in UTC. `None` outside the years 0 to 9999, or outside a day.
    pub fn text(self, number: i64) -> Option<String> {
        let nanoseconds = i128::from(number) * self.unit();
        let seconds = nanoseconds.div_euclid(NANOSECONDS).try_into().ok()?;
        let time = DateTime::from_timestamp(seconds, nanoseconds.rem_euclid(NANOSECONDS) as u32)?;
        let text = match self {
            Self::Date => time.date_naive().to_string(),
            Self::OfDay(_) => (0..86_400)
                .contains(&seconds)
                .then(|| time.time().to_string())?,
            Self::Instant(_) => time.to_rfc3339_opts(SecondsFormat::AutoSi, true),
            Self::Local(_) => time.format(LOCAL_FORMAT).to_string(),
        };
        Some(text).filter(|text| !text.starts_with(['+', '-']))
    }

    /// `None` also for a time that is more precise than the type.
    pub fn number(self, text: &str) -> Option<i64> {
        let time = match self {
            Self::Date => text.parse::<NaiveDate>().ok()?.into(),
            Self::OfDay(_) => DateTime::UNIX_EPOCH
                .date_naive()
                .and_time(text.parse::<NaiveTime>().ok()?),
            Self::Instant(_) => DateTime::parse_from_rfc3339(text).ok()?.naive_utc(),
            Self::Local(_) => text.parse::<NaiveDateTime>().ok()?,
        };
        let whole: TimeDelta = time
            .with_nanosecond(0)?
            .signed_duration_since(DateTime::UNIX_EPOCH.naive_utc());
        let nanoseconds =
            i128::from(whole.num_seconds()) * NANOSECONDS + i128::from(time.nanosecond());
        (nanoseconds.checked_rem(self.unit())? == 0).then_some(())?;
        nanoseconds.checked_div(self.unit())?.try_into().ok()
    }

    pub fn example(self) -> &'static str {
        match self {
            Self::Date => "2026-12-30",
            Self::OfDay(_) => "18:30:00",
            Self::Instant(_) => "2026-12-30T18:30:00Z",
            Self::Local(_) => "2026-12-30T18:30:00",
        }
    }
}

/// The precision and the scale.
pub(super) fn decimal_of(node: &SchemaNode) -> Option<(usize, i64)> {
    match (&node.type_, node.logical_type.as_ref()?) {
        (RegularType::Bytes | RegularType::Fixed(_), LogicalType::Decimal(decimal)) => {
            Some((decimal.precision, decimal.scale.into()))
        }
        _ => None,
    }
}

pub(super) fn is_big_decimal(node: &SchemaNode) -> bool {
    matches!(
        (&node.type_, &node.logical_type),
        (RegularType::Bytes, Some(LogicalType::BigDecimal))
    )
}

pub(super) fn is_duration(node: &SchemaNode) -> bool {
    matches!((&node.type_, &node.logical_type), (RegularType::Fixed(fixed), Some(LogicalType::Duration)) if fixed.size == 12)
}

pub(super) const DURATION_FIELDS: [&str; 3] = ["months", "days", "milliseconds"];

/// `unscaled` is in two's complement, with the highest byte first.
pub(super) fn decimal_text(unscaled: &[u8], scale: i64) -> Result<String, DecodeError> {
    let places = scale.unsigned_abs() as usize;
    if unscaled.len() > MAX_DECIMAL_BYTES || places > MAX_DIGITS {
        return Err(DecodeError::new(format!(
            "a decimal has more than {MAX_DIGITS} digits"
        )));
    }
    let number = BigInt::from_signed_bytes_be(unscaled).to_string();
    let (sign, digits) = number
        .strip_prefix('-')
        .map_or(("", &*number), |digits| ("-", digits));
    if scale <= 0 {
        return Ok(if digits == "0" {
            number
        } else {
            number + &"0".repeat(places)
        });
    }
    let digits = format!("{digits:0>width$}", width = places + 1);
    let (whole, fraction) = digits.split_at(digits.len() - places);
    Ok(format!("{sign}{whole}.{fraction}"))
}

/// The unscaled bytes, the number of digits and the scale. Without `scale`, that of the text counts.
pub(super) fn parse_decimal(text: &str, scale: Option<i64>) -> Option<(Vec<u8>, usize, i64)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let places = scale.map_or(Some(fraction.len()), |scale| usize::try_from(scale).ok())?;
    let fraction = fraction.trim_end_matches('0');
    let unsigned = whole.strip_prefix('-').unwrap_or(whole);
    let is_plain = !unsigned.is_empty()
        && unsigned
            .bytes()
            .chain(fraction.bytes())
            .all(|byte| byte.is_ascii_digit());
    if !is_plain || fraction.len() > places || whole.len().max(places) > MAX_DIGITS {
        return None;
    }
    let number: BigInt = format!("{whole}{fraction:0<places$}").parse().ok()?;
    Some((
        number.to_signed_bytes_be(),
        number.magnitude().to_string().len(),
        places as i64,
    ))
}
