//! The test of a search for each record. Matching takes linear time.

use regex::bytes::{Regex, RegexBuilder};
use serde::Deserialize;
use strandline_wire::batch::RecordView;

use crate::console::ConsoleError;

const MAX_PATTERN_BYTES: usize = 1024;
const MAX_COMPILED_BYTES: usize = 1 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FilterQuery {
    pattern: String,
    /// Otherwise the pattern is a literal text, in any case.
    #[serde(default)]
    regex: bool,
    /// `None` looks at all three.
    field: Option<RecordField>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RecordField {
    Key,
    Value,
    Headers,
}

#[derive(Clone)]
pub(super) struct Filter {
    pattern: Regex,
    field: Option<RecordField>,
}

impl Filter {
    pub fn new(query: FilterQuery) -> Result<Self, ConsoleError> {
        if query.pattern.len() > MAX_PATTERN_BYTES {
            return Err(ConsoleError::Invalid(format!(
                "the filter is longer than {MAX_PATTERN_BYTES} bytes"
            )));
        }
        let pattern = if query.regex {
            query.pattern
        } else {
            regex::escape(&query.pattern)
        };
        let pattern = RegexBuilder::new(&pattern)
            .case_insensitive(!query.regex)
            .size_limit(MAX_COMPILED_BYTES)
            .build();
        Ok(Self {
            pattern: pattern.map_err(|error| ConsoleError::Invalid(error.to_string()))?,
            field: query.field,
        })
    }

    pub fn matches(&self, record: &RecordView<'_>) -> bool {
        let covers = |field| self.field.is_none_or(|only| only == field);
        let has = |bytes: Option<&[u8]>| bytes.is_some_and(|bytes| self.pattern.is_match(bytes));
        covers(RecordField::Key) && has(record.key)
            || covers(RecordField::Value) && has(record.value)
            || covers(RecordField::Headers)
                && record
                    .headers()
                    .any(|(key, value)| has(Some(key)) || has(value))
    }
}
