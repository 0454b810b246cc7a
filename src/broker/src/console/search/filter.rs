//! The test of a search for each record. The test sees decoded keys and values.

use std::borrow::Cow;
use std::cell::Cell;
use std::cmp::Ordering;

use serde::Deserialize;
use strandline_decode::json::is_json;
use strandline_decode::{Dates, DecodeError, FieldPath};
use strandline_wire::batch::RecordView;

use super::comparison::{Number, Operand, is_ambiguous_number};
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
    /// The form in which the filter sees dates, if the records are to be returned in another one.
    dates: Option<Dates>,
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
    dates: Dates,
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
    pub fn new(query: FilterQuery, shown: Dates) -> Result<Self, ConsoleError> {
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
        if matches!(query.comparison, Comparison::Less | Comparison::Greater)
            && is_ambiguous_number(&query.pattern)
        {
            let reason = "write the filter's number with digits and a decimal point only, such as 1000 or 1.5";
            return Err(ConsoleError::Invalid(reason.into()));
        }
        let operand = Operand::of(&query.pattern);
        Ok(Self {
            dates: match operand {
                Operand::Time(_) | Operand::TimeOfDay(_) => Dates::Text,
                _ => query.dates.unwrap_or(shown),
            },
            test: ValueTest {
                comparison: query.comparison,
                pattern,
                operand,
                mismatch: Cell::new(None),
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
            let decoded = decoder.decode_with(record, part, self.dates).transpose();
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
        // Without a field, most keys and headers are of another kind.
        let mismatch = self
            .test
            .mismatch
            .take()
            .filter(|_| self.path.is_some() || self.field.is_some());
        if let Some(kind) = mismatch.filter(|_| failure.is_none() && self.undecoded.is_none()) {
            failure = Some(DecodeError::new(format!(
                "a value is {kind}, which cannot be compared with the filter, {}; write numbers as 1000.5, and times as 2026-12-30 or 2026-12-30T18:30Z",
                self.test.operand.kind()
            )));
        }
        let is_match = match self.test.comparison {
            Comparison::Differs => verdict.has_value && !verdict.has_hit && mismatch.is_none(),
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
    operand: Operand,
    /// The kind of a value that could not be compared with the operand.
    mismatch: Cell<Option<&'static str>>,
    /// If the text is an object or an array.
    structure: Option<Vec<u8>>,
}

impl ValueTest {
    fn may_hit_value_of(&self, json: &[u8]) -> bool {
        match (self.comparison, &self.operand) {
            (Comparison::Contains, _) => self.pattern.may_be_in_value_of(json),
            (Comparison::Equals, Operand::Text) if !is_ambiguous_number(&self.text) => {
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

    /// A string is equal only to the same text, or to the same time. Decimals are strings, so a string
    /// is ordered as a number if it is one.
    fn hits_string(&self, text: &str) -> bool {
        let is_ordered = matches!(self.comparison, Comparison::Less | Comparison::Greater);
        if !is_ordered && (text == self.text || matches!(self.operand, Operand::Text)) {
            return text == self.text;
        }
        let value = Operand::of(text);
        let is_hit = match (&value, &self.operand) {
            // The number may be meant as a year, a day or the stored form.
            (
                Operand::Time(_) | Operand::TimeOfDay(_) | Operand::Seconds(_),
                Operand::Number(_),
            ) if self.comparison == Comparison::Equals => None,
            (_, Operand::Number(_)) if !is_ordered => Some(false),
            (Operand::Number(value), Operand::Number(wanted))
            | (Operand::Seconds(value), Operand::Seconds(wanted)) => {
                Some(self.accepts(value.compare(wanted)))
            }
            (Operand::Time(value), Operand::Time(wanted)) if is_ordered => {
                value.compare(wanted).map(|ordering| self.accepts(ordering))
            }
            (Operand::Time(value), Operand::Time(wanted)) => value.equals(wanted),
            (Operand::TimeOfDay(value), Operand::TimeOfDay(wanted)) => {
                Some(self.accepts(value.cmp(wanted)))
            }
            // An amount with its unit is no text.
            (Operand::Number(_) | Operand::Seconds(_), Operand::Text)
                if self.text.contains(|c: char| c.is_ascii_digit()) =>
            {
                None
            }
            // Some names of a field may be digits.
            (Operand::Text | Operand::Number(_) | Operand::Seconds(_), Operand::Text) => {
                Some(self.accepts(text.cmp(&self.text)))
            }
            _ if !is_ordered || text.is_empty() => Some(false),
            _ => None,
        };
        is_hit.unwrap_or_else(|| self.note_mismatch(&value))
    }

    /// `json` is no string.
    fn hits_number(&self, json: &str) -> bool {
        let is_ordered = matches!(self.comparison, Comparison::Less | Comparison::Greater);
        let Some(value) = Number::parse(json) else {
            // Protobuf's `Date` and `Money` are objects.
            let is_time = matches!(self.operand, Operand::Time(_) | Operand::TimeOfDay(_));
            let kind = match json.bytes().next() {
                Some(b'{') if is_ordered || is_time => "an object",
                Some(b'[') if is_ordered || is_time => "a list",
                Some(b't' | b'f') if is_ordered => "a boolean",
                _ => return false,
            };
            self.mismatch.set(Some(kind));
            return false;
        };
        match &self.operand {
            Operand::Number(wanted) => self.accepts(value.compare(wanted)),
            Operand::Text | Operand::Seconds(_)
                if !is_ordered && !is_ambiguous_number(&self.text) =>
            {
                false
            }
            Operand::Text | Operand::Time(_) | Operand::TimeOfDay(_) | Operand::Seconds(_) => {
                self.note_mismatch(&Operand::Number(value))
            }
        }
    }

    /// Always `false`.
    fn note_mismatch(&self, value: &Operand) -> bool {
        self.mismatch.set(Some(match (value, &self.operand) {
            (Operand::Time(_), Operand::Time(_)) => "a time without a zone",
            _ => value.kind(),
        }));
        false
    }

    fn accepts(&self, ordering: Ordering) -> bool {
        match self.comparison {
            Comparison::Less => ordering.is_lt(),
            Comparison::Greater => ordering.is_gt(),
            _ => ordering.is_eq(),
        }
    }
}
