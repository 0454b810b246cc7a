//! Finds a text or a regular expression in bytes, as they are stored or as the console shows them:
//! JSON without needless escapes and indented, and other binary data as hex. Takes linear time.

use regex::bytes::{Regex, RegexBuilder};
use strandline_decode::json::{indent, is_json, looks_like_json, unescape};
use strandline_decode::scalar::is_text;

use crate::console::ConsoleError;

const MAX_COMPILED_BYTES: usize = 1 << 20;
/// Indentation multiplies the size of deeply nested JSON.
const MAX_INDENTED_BYTES: usize = 32 << 20;

pub(super) struct Pattern {
    exact: Regex,
    /// Of a text: ignores the white space beside JSON's punctuation.
    loose: Option<Regex>,
    /// Of a text that is written as the console writes hex.
    bytes: Option<Vec<u8>>,
}

impl Pattern {
    /// Ignores case.
    pub fn text(text: &str) -> Result<Self, ConsoleError> {
        let byte = |digits: &str| {
            let is_pair =
                digits.len() == 2 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            u8::from_str_radix(digits, 16).ok().filter(|_| is_pair)
        };
        let bytes: Option<Vec<_>> = text.split_whitespace().map(byte).collect();
        Ok(Self {
            exact: compile(RegexBuilder::new(&regex::escape(text)).case_insensitive(true))?,
            loose: Some(compile(
                RegexBuilder::new(&loosen(text)).case_insensitive(true),
            )?),
            bytes: bytes.filter(|bytes| !bytes.is_empty()),
        })
    }

    pub fn regex(expression: &str) -> Result<Self, ConsoleError> {
        Ok(Self {
            exact: compile(&mut RegexBuilder::new(expression))?,
            loose: None,
            bytes: None,
        })
    }

    pub fn is_in(&self, bytes: &[u8]) -> bool {
        let is_in_text = if looks_like_json(bytes) {
            self.is_in_json(bytes) && (self.exact.is_match(bytes) || is_json(bytes))
        } else {
            self.exact.is_match(bytes)
        };
        is_in_text
            || self.bytes.as_ref().is_some_and(|wanted| {
                memchr::memmem::find(bytes, wanted).is_some() && !is_text(bytes)
            })
    }

    /// Whether the console shows these bytes as exactly this hex.
    pub fn is_hex_of(&self, bytes: &[u8]) -> bool {
        self.bytes.as_deref() == Some(bytes) && !is_text(bytes)
    }

    /// False only if no string or number in this JSON contains the pattern. Faster than a parse.
    pub fn may_be_in_value_of(&self, json: &[u8]) -> bool {
        let loose = self.loose.as_ref();
        loose.is_none_or(|loose| loose.is_match(json)) || memchr::memchr(b'\\', json).is_some()
    }

    fn is_in_json(&self, json: &[u8]) -> bool {
        let regex = self.loose.as_ref().unwrap_or(&self.exact);
        if regex.is_match(json) {
            return true;
        }
        let shown = unescape(json);
        shown.len() < json.len() && regex.is_match(&shown)
            || self.loose.is_none() && regex.is_match(&indent(&shown, MAX_INDENTED_BYTES))
    }
}

fn compile(builder: &mut RegexBuilder) -> Result<Regex, ConsoleError> {
    let regex = builder.size_limit(MAX_COMPILED_BYTES).build();
    regex.map_err(|error| ConsoleError::Invalid(error.to_string()))
}

fn loosen(text: &str) -> String {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find(['{', '}', '[', ']', ',', ':'])
        && let Some((before, behind)) = rest.split_at_checked(at)
        && let Some((punctuation, behind)) = behind.split_at_checked(1)
    {
        parts.extend([before.trim_ascii_end(), punctuation]);
        rest = behind.trim_ascii_start();
    }
    parts.push(rest);
    parts.retain(|part| !part.is_empty());
    let parts: Vec<_> = parts.into_iter().map(regex::escape).collect();
    parts.join(r"[ \t\r\n]*")
}

/// Equal for two texts that differ only in white space and escapes.
pub(super) fn shown_json(json: &[u8], max_bytes: usize) -> Vec<u8> {
    indent(&unescape(json), max_bytes)
}
