//! The kinds of values that a filter can order: numbers, times, durations and texts. Values of different kinds
//! have no order, and a search that meets such a pair says so.

use std::cmp::Ordering;

use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime};

pub(super) enum Operand {
    Number(Number),
    Time(Time),
    TimeOfDay(NaiveTime),
    /// Protobuf's `Duration`, such as `1.5s`.
    Seconds(Number),
    Text,
}

impl Operand {
    pub fn of(text: &str) -> Self {
        let text = text.trim();
        let number = Number::parse(text).map(Self::Number);
        number
            .or_else(|| Time::parse(text).map(Self::Time))
            .or_else(|| text.parse().ok().map(Self::TimeOfDay))
            .or_else(|| Number::parse(text.strip_suffix('s')?).map(Self::Seconds))
            .unwrap_or(Self::Text)
    }

    pub fn kind(&self) -> &'static str {
        match self {
            Self::Number(_) => "a number",
            Self::Time(_) => "a time",
            Self::TimeOfDay(_) => "a time of day",
            Self::Seconds(_) => "a duration, such as 90s",
            Self::Text => "a text",
        }
    }
}

/// Whether a text is a number with separators. `1,000` is one in some countries, and a thousand in others.
pub(super) fn is_ambiguous_number(text: &str) -> bool {
    let digits = text.trim().trim_start_matches(['-', '+']);
    let is_separator = |c: char| matches!(c, ',' | '_' | '\'') || c.is_whitespace();
    digits.starts_with(|c: char| c.is_ascii_digit())
        && digits.contains(is_separator)
        && digits
            .chars()
            .all(|c| c.is_ascii_digit() || c == '.' || is_separator(c))
}

/// ISO 8601, or the same with a space for the `T`.
pub(super) struct Time {
    /// In UTC if the text has a zone, and otherwise as written.
    at: NaiveDateTime,
    has_zone: bool,
    span: Span,
}

enum Span {
    Instant,
    Day,
    Month,
}

impl Time {
    fn parse(text: &str) -> Option<Self> {
        if !text.starts_with(|c: char| c.is_ascii_digit()) || text.get(4..5) != Some("-") {
            return None;
        }
        let (date, clock) = text.split_once(['T', 't', ' ']).unwrap_or((text, ""));
        let (date, span): (NaiveDate, _) = match date.parse() {
            Ok(day) if clock.is_empty() => (day, Span::Day),
            Ok(day) => (day, Span::Instant),
            Err(_) if text.len() == "2026-12".len() => {
                (format!("{text}-01").parse().ok()?, Span::Month)
            }
            Err(_) => return None,
        };
        let zone_start = clock.find(['Z', 'z', 'U', '+', '-']).unwrap_or(clock.len());
        let (time, zone) = clock.split_at_checked(zone_start)?;
        let time = if clock.is_empty() {
            NaiveTime::MIN
        } else {
            time.trim().parse().ok()?
        };
        let zone = zone.trim_start_matches("UTC");
        let at = date.and_time(time);
        let at = match zone {
            "" | "Z" | "z" => at,
            offset => {
                DateTime::parse_from_str(&format!("{at} {offset}"), "%Y-%m-%d %H:%M:%S%.f %#z")
                    .ok()?
                    .naive_utc()
            }
        };
        Some(Self {
            at,
            has_zone: zone_start < clock.len(),
            span,
        })
    }

    /// A wanted time without a zone is in UTC. A value without a zone may be in any.
    pub fn compare(&self, wanted: &Self) -> Option<Ordering> {
        (self.has_zone || !wanted.has_zone).then(|| self.at.cmp(&wanted.at))
    }

    /// A day or a month equals every time in it.
    pub fn equals(&self, wanted: &Self) -> Option<bool> {
        let is_on_date = match wanted.span {
            Span::Instant => false,
            Span::Day => self.at.date() == wanted.at.date(),
            Span::Month => self.at.date().with_day(1) == Some(wanted.at.date()),
        };
        self.compare(wanted)
            .map(|ordering| is_on_date || ordering.is_eq())
    }
}

/// A decimal number. Ids and amounts exceed the precision of a float.
pub(super) struct Number {
    sign: Ordering,
    /// The position of the first digit, and the digits without zeros at either end.
    magnitude: (i64, String),
}

impl Number {
    pub fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
            return None;
        }
        let digits = digits.trim_start_matches('0');
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let position = exponent + digits.len() as i64 - fraction.len() as i64;
        let sign = match digits {
            "" => Ordering::Equal,
            _ if text.starts_with('-') => Ordering::Less,
            _ => Ordering::Greater,
        };
        let magnitude = (position, digits.trim_end_matches('0').to_owned());
        Some(Self { sign, magnitude })
    }

    pub fn compare(&self, other: &Self) -> Ordering {
        self.sign.cmp(&other.sign).then_with(|| match self.sign {
            Ordering::Less => other.magnitude.cmp(&self.magnitude),
            Ordering::Equal => Ordering::Equal,
            Ordering::Greater => self.magnitude.cmp(&other.magnitude),
        })
    }
}
