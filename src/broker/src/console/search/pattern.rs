//! Finds a text or a regular expression in bytes, as they are stored or as the console shows them:
//! JSON without needless escapes and indented, and other binary data as hex. Takes linear time.

use memchr::memmem::Finder;
use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::hir::HirKind;
use strandline_decode::json::{indent, is_json, looks_like_json, unescape};
use strandline_decode::scalar::is_text;

use crate::console::ConsoleError;

const MAX_COMPILED_BYTES: usize = 1 << 20;
/// Indentation multiplies the size of deeply nested JSON.
const MAX_INDENTED_BYTES: usize = 32 << 20;
const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ',', ':'];
const MAX_REQUIRED_PARTS: usize = 4;

pub(super) struct Pattern {
    exact: Regex,
    /// Of a text: ignores the white space beside JSON's punctuation.
    loose: Option<Regex>,
    /// Of a text that is written as the console writes hex.
    bytes: Option<Vec<u8>>,
    /// Parts of every match, in lower case. Most records fail this faster test.
    required: Vec<Finder<'static>>,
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
            required: required_parts([text]),
        })
    }

    pub fn regex(expression: &str) -> Result<Self, ConsoleError> {
        let exact = compile(&mut RegexBuilder::new(expression))?;
        let parsed = regex_syntax::parse(expression).ok();
        let sequence = parsed.as_ref().map_or(&[][..], |whole| match whole.kind() {
            HirKind::Concat(parts) => parts,
            _ => std::slice::from_ref(whole),
        });
        let literals = sequence.iter().filter_map(|part| match part.kind() {
            HirKind::Literal(literal) => str::from_utf8(&literal.0).ok(),
            _ => None,
        });
        Ok(Self {
            exact,
            loose: None,
            bytes: None,
            required: required_parts(literals),
        })
    }

    pub fn is_in(&self, bytes: &[u8]) -> bool {
        let is_in_text = if looks_like_json(bytes) {
            self.is_in_json(bytes) && (self.exact.is_match(bytes) || is_json(bytes))
        } else {
            self.may_be_in(bytes) && self.exact.is_match(bytes)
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
        self.may_be_in(json) || memchr::memchr(b'\\', json).is_some()
    }

    fn may_be_in(&self, bytes: &[u8]) -> bool {
        if self
            .required
            .first()
            .is_none_or(|longest| longest.needle().len() > bytes.len())
        {
            return self.required.is_empty();
        }
        let lower = bytes.to_ascii_lowercase();
        // The last bytes of ſ and of the Kelvin sign, which equal s and k without case.
        self.required.iter().all(|part| part.find(&lower).is_some())
            || memchr::memchr2(0xbf, 0xaa, bytes).is_some()
    }

    fn is_in_json(&self, json: &[u8]) -> bool {
        let regex = self.loose.as_ref().unwrap_or(&self.exact);
        let may_be_in_json = self.may_be_in(json);
        if may_be_in_json && regex.is_match(json) {
            return true;
        }
        let shown = unescape(json);
        let is_escaped = shown.len() < json.len();
        let may_be_shown = if is_escaped {
            self.may_be_in(&shown)
        } else {
            may_be_in_json
        };
        may_be_shown
            && (is_escaped && regex.is_match(&shown)
                || self.loose.is_none() && regex.is_match(&indent(&shown, MAX_INDENTED_BYTES)))
    }
}

/// The longest parts that neither indentation nor the case of a non-ASCII letter can change.
fn required_parts<'a>(literals: impl IntoIterator<Item = &'a str>) -> Vec<Finder<'static>> {
    let ends_part = |c: char| !c.is_ascii() || PUNCTUATION.contains(&c);
    let parts = literals
        .into_iter()
        .flat_map(|literal| literal.split(ends_part));
    let mut parts: Vec<_> = parts
        .map(str::trim_ascii)
        .filter(|part| !part.is_empty())
        .collect();
    parts.sort_by_key(|part| std::cmp::Reverse(part.len()));
    parts.truncate(MAX_REQUIRED_PARTS);
    let finder = |part: &str| Finder::new(&part.to_ascii_lowercase()).into_owned();
    parts.into_iter().map(finder).collect()
}

fn compile(builder: &mut RegexBuilder) -> Result<Regex, ConsoleError> {
    let regex = builder.size_limit(MAX_COMPILED_BYTES).build();
    regex.map_err(|error| ConsoleError::Invalid(error.to_string()))
}

fn loosen(text: &str) -> String {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find(PUNCTUATION)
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
