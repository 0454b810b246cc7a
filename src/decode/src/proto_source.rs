//! The text of `.proto` files: a guard before the parser, and the files that need no reference.

use prost_reflect::prost_types::FileDescriptorProto;

use crate::{DecodeError, MAX_DEPTH};

/// The imports that Confluent's serializers do not register, beside Google's well-known types. Each
/// line has a file's name and its declarations.
const BUILT_IN: &str = include_str!("../data/imports.tsv");

const MAX_EXTENDEE_BYTES: usize = 512;
const MAX_COPIED_OPTION_BYTES: usize = 256 << 10;

pub fn built_in(name: &str) -> Option<String> {
    let text = BUILT_IN
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix('\t'))?;
    Some(format!("syntax = \"proto3\"; {text}"))
}

/// Needs the stack of [`crate::on_large_stack`].
pub fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, DecodeError> {
    check_size(text)?;
    protox_parse::parse(name, text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        match before {
            Some(before) => DecodeError::new(format!(
                "line {}: {error}",
                1 + before.matches('\n').count()
            )),
            None => DecodeError::new(error),
        }
    })
}

/// An `extensions` statement, whose options the parser copies for each range.
struct Ranges {
    depth: usize,
    count: usize,
    has_options: bool,
}

/// Rejects a text whose memory in the parser would grow with the square of its length.
fn check_size(text: &str) -> Result<(), DecodeError> {
    let mut depth: usize = 0;
    let mut ranges: Option<Ranges> = None;
    let mut copied_bytes: usize = 0;
    // The parser copies this name for each field.
    let mut extendee_bytes: Option<usize> = None;
    let mut previous: &[u8] = b"";
    for token in tokens(text.as_bytes()) {
        match token {
            b"{" => depth += 1,
            b"}" => depth = depth.saturating_sub(1),
            _ => {}
        }
        ranges.take_if(|ranges| depth < ranges.depth || depth == ranges.depth && token == b";");
        match &mut ranges {
            Some(ranges) if ranges.has_options => copied_bytes += ranges.count * token.len(),
            Some(ranges) => {
                ranges.count += usize::from(token == b",");
                ranges.has_options = token == b"[";
            }
            None if previous == b"extensions" && token.first().is_some_and(u8::is_ascii_digit) => {
                ranges = Some(Ranges {
                    depth,
                    count: 0,
                    has_options: false,
                });
            }
            None => {}
        }
        let longer = extendee_bytes.filter(|_| token.iter().copied().all(is_in_word));
        extendee_bytes = longer
            .map(|bytes| bytes + token.len())
            .or((token == b"extend").then_some(0));
        previous = token;
        // The parser stores the whole path of each declaration.
        if depth > MAX_DEPTH {
            return Err(DecodeError::new(format!(
                "the file has more than {MAX_DEPTH} levels of braces"
            )));
        } else if extendee_bytes > Some(MAX_EXTENDEE_BYTES) {
            return Err(DecodeError::new(format!(
                "the name of an extended message is longer than {MAX_EXTENDEE_BYTES} bytes"
            )));
        } else if copied_bytes > MAX_COPIED_OPTION_BYTES {
            return Err(DecodeError::new(
                "too many extension ranges share their options",
            ));
        }
    }
    Ok(())
}

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_.".contains(&byte)
}

/// The words, strings and single signs of a text, without its comments and white space.
fn tokens(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    let all = std::iter::from_fn(move || {
        let length = match rest {
            [] => return None,
            [b'#', ..] | [b'/', b'/', ..] => rest.iter().position(|byte| *byte == b'\n'),
            [b'/', b'*', inner @ ..] => inner
                .windows(2)
                .position(|pair| pair == b"*/")
                .map(|at| at + 4),
            [quote @ (b'"' | b'\''), inner @ ..] => {
                let mut is_escaped = false;
                let end = inner.iter().position(|byte| {
                    let is_end = !is_escaped && (byte == quote || *byte == b'\n');
                    is_escaped = !is_escaped && *byte == b'\\';
                    is_end
                });
                end.map(|at| at + 2)
            }
            [first, ..] if is_in_word(*first) => rest.iter().position(|byte| !is_in_word(*byte)),
            _ => Some(1),
        };
        let (token, after) = rest.split_at_checked(length.unwrap_or(rest.len()))?;
        rest = after;
        Some(token)
    });
    all.filter(|token| !matches!(token, [b'#' | b'/' | b' ' | b'\t'..=b'\r', ..]))
}
