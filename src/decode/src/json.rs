//! JSON text as the console shows it; `web/lib/bytes.js` has the browser's side. These functions build
//! no tree, so numbers, duplicate keys and their order stay, and invalid input does no harm.

use std::borrow::Cow;

const MAX_INDENT: usize = 40;

pub fn looks_like_json(bytes: &[u8]) -> bool {
    matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'[' | b'"'))
}

pub fn is_json(bytes: &[u8]) -> bool {
    serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok()
}

/// Replaces the escapes that JSON does not demand, such as `\u00fc` and `\/`.
pub fn unescape(json: &[u8]) -> Cow<'_, [u8]> {
    let mut plain = Vec::new();
    let mut rest = json;
    while let Some(at) = memchr::memchr(b'\\', rest) {
        let (before, escape) = rest.split_at_checked(at).unwrap_or_default();
        plain.reserve(rest.len());
        plain.extend_from_slice(before);
        let length = match escaped_character(escape) {
            Some((character @ ('"' | '\\' | ..' '), length)) => {
                let quoted = serde_json::to_vec(&character).unwrap_or_default();
                plain.extend(
                    quoted
                        .get(1..quoted.len().saturating_sub(1))
                        .unwrap_or_default(),
                );
                length
            }
            Some((character, length)) => {
                plain.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                length
            }
            None => {
                plain.extend(escape.iter().take(2));
                2
            }
        };
        rest = escape.get(length..).unwrap_or_default();
    }
    if rest.len() == json.len() {
        return json.into();
    }
    plain.extend_from_slice(rest);
    plain.into()
}

/// The character of a leading `\/` or `\u` escape, and the length of that escape.
fn escaped_character(escape: &[u8]) -> Option<(char, usize)> {
    if escape.starts_with(b"\\/") {
        return Some(('/', 2));
    }
    let unit = |at: usize| {
        let digits = escape.get(at..at + 6)?.strip_prefix(b"\\u")?;
        let add = |unit: u32, digit: &u8| Some(unit << 4 | char::from(*digit).to_digit(16)?);
        Some(digits.iter().try_fold(0, add)? as u16)
    };
    let units = [0, 6].into_iter().map_while(unit);
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}

/// One element on each line. Stops after about `max_bytes`.
pub fn indent(json: &[u8], max_bytes: usize) -> Vec<u8> {
    let mut lines = Vec::with_capacity(json.len().min(max_bytes));
    let new_line = |lines: &mut Vec<u8>, depth: usize| {
        lines.push(b'\n');
        lines.resize(lines.len() + 2 * depth.min(MAX_INDENT), b' ');
    };
    let mut depth: usize = 0;
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut has_opened = false;
    for &byte in json {
        if lines.len() > max_bytes {
            break;
        } else if is_in_string {
            is_in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
            lines.push(byte);
            continue;
        } else if byte.is_ascii_whitespace() {
            continue;
        }
        let closes = matches!(byte, b'}' | b']');
        depth = depth.saturating_sub(closes.into());
        if closes != has_opened {
            new_line(&mut lines, depth);
        }
        lines.push(byte);
        has_opened = matches!(byte, b'{' | b'[');
        depth += usize::from(has_opened);
        match byte {
            b'"' => is_in_string = true,
            b',' => new_line(&mut lines, depth),
            b':' => lines.push(b' '),
            _ => {}
        }
    }
    lines
}
