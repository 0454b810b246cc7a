//! The test of a search for each record. The test sees decoded keys and values.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde::Deserialize;
use strandline_decode::json::is_json;
use strandline_decode::{DecodeError, FieldPath};
use strandline_wire::batch::RecordView;

use super::decoder::{Decoder, Part};
use super::pattern::{Pattern, shown_json};
use crate::console::ConsoleError;

const MAX_PATTERN_BYTES: usize = 1024;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FilterQuery {
    pattern: String,
    /// Otherwise the pattern is a literal text.
    #[serde(default)]
    regex: bool,
    /// `None` looks at all three, or with a path at the key and the value.
    field: Option<RecordField>,
    /// A field of the JSON, or the name of a header.
    path: Option<String>,
    #[serde(default)]
    comparison: Comparison,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RecordField {
    Key,
    Value,
    Headers,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Comparison {
    #[default]
    Contains,
    Equals,
    /// The record has a value, and none that is equal.
    Differs,
    Less,
    Greater,
}

pub(super) struct Filter {
    test: ValueTest,
    field: Option<RecordField>,
    path: Option<(String, FieldPath)>,
    /// Whether any record has had the field.
    has_seen_path: bool,
    /// The first failure in a record that was then left out.
    undecoded: Option<DecodeError>,
}

/// The results of the tests of one record's values.
#[derive(Default)]
struct Verdict {
    has_value: bool,
    has_hit: bool,
}

impl Verdict {
    fn add(&mut self, is_hit: bool) {
        self.has_value = true;
        self.has_hit |= is_hit;
    }
}

impl Filter {
    pub fn new(query: FilterQuery) -> Result<Self, ConsoleError> {
        if query
            .pattern
            .len()
            .max(query.path.as_ref().map_or(0, String::len))
            > MAX_PATTERN_BYTES
        {
            return Err(ConsoleError::Invalid(format!(
                "the filter is longer than {MAX_PATTERN_BYTES} bytes"
            )));
        }
        let pattern = match (query.regex, query.comparison) {
            (false, _) => Pattern::text(&query.pattern)?,
            (true, Comparison::Contains) => Pattern::regex(&query.pattern)?,
            (true, _) => {
                let reason = "a regular expression needs the comparison \"contains\"";
                return Err(ConsoleError::Invalid(reason.into()));
            }
        };
        Ok(Self {
            test: ValueTest {
                comparison: query.comparison,
                pattern,
                number: Number::parse(query.pattern.trim()),
                structure: (query.pattern.trim_start().starts_with(['{', '['])
                    && is_json(query.pattern.as_bytes()))
                .then(|| shown_json(query.pattern.as_bytes(), usize::MAX)),
                text: query.pattern,
            },
            field: query.field,
            path: query
                .path
                .map(|path| (path.trim().to_owned(), FieldPath::new(&path))),
            has_seen_path: false,
            undecoded: None,
        })
    }

    pub fn matches(&mut self, record: &RecordView<'_>, decoder: &mut Decoder) -> bool {
        let mut verdict = Verdict::default();
        let mut failure = None;
        for (field, part) in [
            (RecordField::Key, Part::Key),
            (RecordField::Value, Part::Value),
        ] {
            let is_wanted = !verdict.has_hit && self.field.is_none_or(|only| only == field);
            let Some(bytes) = part.of(record).filter(|_| is_wanted) else {
                continue;
            };
            let decoded = decoder.decode(record, part).transpose();
            let decoded = decoded.unwrap_or_else(|error| {
                failure = Some(error);
                None
            });
            let json = decoded.as_ref().map(|decoded| decoded.text.as_str());
            match (&self.path, json) {
                (Some((_, path)), _) => {
                    let json = json.map_or(bytes, str::as_bytes);
                    if !self.has_seen_path || self.test.may_hit_value_of(json) {
                        let test = &mut |value: &str| verdict.add(self.test.hits_json(value));
                        failure = failure.or(path.visit(json, test).err());
                    }
                }
                (None, Some(json)) => verdict.add(self.test.hits_json(json)),
                (None, None) => verdict.add(self.test.hits_bytes(bytes)),
            }
        }
        if self
            .field
            .map_or(self.path.is_none(), |only| only == RecordField::Headers)
        {
            for (name, value) in record.headers() {
                match &self.path {
                    Some((wanted, _)) if wanted.as_bytes() != name => continue,
                    Some(_) => {}
                    None => verdict.add(self.test.hits_bytes(name)),
                }
                verdict.add(self.test.hits_bytes(value.unwrap_or_default()));
            }
        }
        self.has_seen_path |= verdict.has_value;
        let is_match = match self.test.comparison {
            Comparison::Differs => verdict.has_value && !verdict.has_hit,
            _ => verdict.has_hit,
        };
        if !is_match && self.undecoded.is_none() {
            self.undecoded = failure;
        }
        is_match
    }

    /// The reason why a match may have been missed.
    pub fn undecoded(&self) -> Option<String> {
        self.undecoded.as_ref().map(ToString::to_string)
    }

    pub fn has_missed_path(&self) -> bool {
        self.path.is_some() && !self.has_seen_path
    }
}

/// For [`Comparison::Differs`], a hit is an equal value.
struct ValueTest {
    comparison: Comparison,
    pattern: Pattern,
    text: String,
    number: Option<Number>,
    /// If the text is an object or an array.
    structure: Option<Vec<u8>>,
}

impl ValueTest {
    fn may_hit_value_of(&self, json: &[u8]) -> bool {
        match (self.comparison, &self.number) {
            (Comparison::Contains, _) | (Comparison::Equals, None) => {
                self.pattern.may_be_in_value_of(json)
            }
            _ => true,
        }
    }

    fn hits_bytes(&self, bytes: &[u8]) -> bool {
        match self.comparison {
            Comparison::Contains => self.pattern.is_in(bytes),
            Comparison::Equals | Comparison::Differs
                if self.pattern.is_hex_of(bytes) || self.has_structure_of(bytes) =>
            {
                true
            }
            _ => str::from_utf8(bytes).is_ok_and(|text| self.hits_string(text)),
        }
    }

    fn has_structure_of(&self, json: &[u8]) -> bool {
        let wanted = self.structure.as_ref();
        wanted.is_some_and(|wanted| shown_json(json, wanted.len()) == *wanted && is_json(json))
    }

    /// A string matches with or without its quotes.
    fn hits_json(&self, json: &str) -> bool {
        let string = json
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'));
        let string = string.and_then(|inner| match inner {
            escaped if escaped.contains('\\') => {
                serde_json::from_str::<String>(json).ok().map(Cow::from)
            }
            plain => Some(plain.into()),
        });
        match (self.comparison, string) {
            (Comparison::Contains, string) => {
                string.is_some_and(|text| self.pattern.is_in(text.as_bytes()))
                    || self.pattern.is_in(json.as_bytes())
            }
            (Comparison::Equals | Comparison::Differs, _)
                if json == self.text.trim() || self.has_structure_of(json.as_bytes()) =>
            {
                true
            }
            (_, Some(text)) => self.hits_string(&text),
            (_, None) => self.hits_number(json),
        }
    }

    /// A string is equal only to the same text. Decimals are strings, so it is ordered as a number if
    /// the pattern is one.
    fn hits_string(&self, text: &str) -> bool {
        match self.comparison {
            Comparison::Less | Comparison::Greater if self.number.is_some() => {
                self.hits_number(text)
            }
            _ => self.accepts(text.cmp(&self.text)),
        }
    }

    fn hits_number(&self, text: &str) -> bool {
        let wanted = self.number.as_ref();
        let ordering = wanted.and_then(|wanted| Some(Number::parse(text)?.compare(wanted)));
        ordering.is_some_and(|ordering| self.accepts(ordering))
    }

    fn accepts(&self, ordering: Ordering) -> bool {
        match self.comparison {
            Comparison::Less => ordering.is_lt(),
            Comparison::Greater => ordering.is_gt(),
            _ => ordering.is_eq(),
        }
    }
}

/// A decimal number. Ids and amounts exceed the precision of a float.
struct Number {
    sign: Ordering,
    /// The position of the first digit, and the digits without zeros at either end.
    magnitude: (i64, String),
}

impl Number {
    fn parse(text: &str) -> Option<Self> {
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

    fn compare(&self, other: &Self) -> Ordering {
        self.sign.cmp(&other.sign).then_with(|| match self.sign {
            Ordering::Less => other.magnitude.cmp(&self.magnitude),
            Ordering::Equal => Ordering::Equal,
            Ordering::Greater => self.magnitude.cmp(&other.magnitude),
        })
    }
}
