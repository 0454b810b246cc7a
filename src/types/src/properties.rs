//! Reads Java's properties format: `key=value`, `key: value` or `key value`, comments, continued lines, escapes.
//!
//! The bytes are ISO-8859-1, as for Kafka; UTF-8 where the file begins with the mark for that. A file that is no text (an archive, a key store, UTF-16) is refused with the
//! line of its first control character, so that no half of such a file is taken for settings.

use std::iter::Peekable;
use std::str::Chars;

use thiserror::Error;

use crate::joined_line::is_another_property;
use crate::redact_setting;

/// Replaces a secret that a stray backslash has appended to an ordinary value, which any message may show.
const HIDDEN: &str = "=[hidden]";
const STRAY_BACKSLASH: &str =
    "a final backslash appends the next line, which sets another property; remove the backslash";
/// The ends of the keys whose values are secrets.
const SECRET_ENDS: [&str; 12] = [
    ".password",
    ".passphrase",
    ".token",
    ".connection.string",
    ".credentials.json",
    ".secret",
    ".key",
    ".key.id",
    ".jaas.config",
    ".user.info",
    ".certificates",
    ".certificate.chain",
];

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("line {line}: {reason}")]
pub struct PropertiesError {
    /// The number of the line; the first is 1.
    pub line: usize,
    pub reason: String,
}

/// The pairs in the order of the file; a key may come again, and its last value counts.
pub fn parse_properties(bytes: &[u8]) -> Result<Vec<(String, String)>, PropertiesError> {
    parse(bytes, |_, line| has_secret(line))
}

/// As [`parse_properties`], for the settings of a node or a client. Their syntax is known, so any
/// property that a stray backslash has joined to a value is hidden, whatever its key.
#[doc(hidden)]
pub fn parse_settings(bytes: &[u8]) -> Result<Vec<(String, String)>, PropertiesError> {
    parse(bytes, |before, line| {
        let key = key_of(before);
        let is_in_value = key.len() < before.len();
        has_secret(line) || is_in_value && is_another_property(key, before, line)
    })
}

/// `is_stray` gets the logical line so far, and the line that a backslash appends to it.
fn parse(
    bytes: &[u8],
    is_stray: fn(&str, &str) -> bool,
) -> Result<Vec<(String, String)>, PropertiesError> {
    let text = decode(bytes).map_err(|reason| PropertiesError { line: 1, reason })?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut pairs = Vec::new();
    let mut lines = text.split('\n').enumerate();
    while let Some((index, first)) = lines.next() {
        let line = index + 1;
        let failed = |line: usize| move |reason: String| PropertiesError { line, reason };
        check_text(first).map_err(failed(line))?;
        let mut logical = first.trim_start_matches(is_blank).to_owned();
        if logical.is_empty() || logical.starts_with(['#', '!']) {
            continue;
        }
        let mut secret_at = None;
        while is_continued(&logical) {
            logical.pop();
            let Some((index, next)) = lines.next() else {
                break;
            };
            check_text(next).map_err(failed(index + 1))?;
            if is_stray(&logical, next) && !is_secret_key(key_of(&logical)) {
                secret_at.get_or_insert((logical.len(), key_of(next)));
            }
            logical.push_str(next.trim_start_matches(is_blank));
        }
        if let Some((position, key)) = secret_at {
            // Any other value for a place of data would be another place.
            if [".dir", ".dirs", ".url"]
                .iter()
                .any(|end| key_of(&logical).ends_with(end))
            {
                return Err(failed(line)(STRAY_BACKSLASH.to_owned()));
            }
            logical = format!(
                "{}{key}{HIDDEN}",
                logical.get(..position).unwrap_or_default()
            );
        }
        pairs.push(pair(&logical).map_err(failed(line))?);
    }
    Ok(pairs)
}

/// A value as ASCII text that [`parse_properties`] and Java read back unchanged.
pub fn escape_property(value: &str) -> String {
    value
        .encode_utf16()
        .map(|unit| match u8::try_from(unit) {
            Ok(byte @ (b' ' | b'\\')) => format!("\\{}", char::from(byte)),
            Ok(byte) if byte.is_ascii_graphic() => char::from(byte).to_string(),
            _ => format!("\\u{unit:04x}"),
        })
        .collect()
}

/// The warning about a value that Java's syntax reads otherwise than its author probably meant.
/// The text never shows the value, which may be a secret.
pub fn property_warning(key: &str, value: &str) -> Option<String> {
    let value = value.trim();
    let is_quoted = |quote| value.len() > 1 && value.starts_with(quote) && value.ends_with(quote);
    let latin: Option<Vec<u8>> = value.chars().map(|c| u8::try_from(c).ok()).collect();
    let reason = if value.ends_with(HIDDEN) {
        STRAY_BACKSLASH
    } else if is_quoted('"') || is_quoted('\'') {
        "the quotes are a part of the value; a properties file has no quoting"
    } else if (value.contains(" #") || value.contains("\t#")) && !key.ends_with("jaas.config") {
        "the text from # on is a part of the value; a comment needs a line of its own"
    } else if !value.is_ascii() && latin.is_some_and(|bytes| str::from_utf8(&bytes).is_ok()) {
        "the value looks like UTF-8, but the file is read as ISO-8859-1; write \\uXXXX escapes"
    } else {
        return None;
    };
    Some(format!("{key}: {reason}"))
}

/// Whether a file begins with a byte order mark of UTF-16, or with ASCII characters in it.
pub fn is_utf16(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0xff, 0xfe, ..]
            | [0xfe, 0xff, ..]
            | [1..=0xff, 0, 1..=0xff, 0, ..]
            | [0, 1..=0xff, 0, 1..=0xff, ..]
    )
}

fn decode(bytes: &[u8]) -> Result<String, String> {
    if is_utf16(bytes) {
        return Err(
            "the file is in UTF-16; save it as ISO-8859-1, or as UTF-8 with a byte order mark"
                .into(),
        );
    }
    match bytes.strip_prefix(b"\xef\xbb\xbf") {
        None => Ok(bytes.iter().map(|byte| char::from(*byte)).collect()),
        Some(marked) => match std::str::from_utf8(marked) {
            Ok(text) => Ok(text.to_owned()),
            Err(error) => Err(format!("the file is marked as UTF-8 and is not: {error}")),
        },
    }
}

fn key_of(line: &str) -> &str {
    let line = line.trim_start_matches(|c| is_blank(c) || matches!(c, '#' | '!'));
    line.split(|c| is_blank(c) || matches!(c, '=' | ':'))
        .next()
        .unwrap_or_default()
}

fn is_secret_key(key: &str) -> bool {
    !key.contains('/') && SECRET_ENDS.iter().any(|end| key.ends_with(end))
}

/// Whether a line by itself would set a secret.
fn has_secret(line: &str) -> bool {
    let key = key_of(line);
    let value = line.split_once(key).map_or("", |(_, value)| value.trim());
    // A list of hosts may continue with `pasadena.example.com:9092`.
    let is_assigned =
        value.starts_with(": ") || value.starts_with(|c: char| c == '=' || c.is_alphanumeric());
    let is_secret = is_secret_key(key) || is_assigned && resembles_secret_key(key);
    !value.is_empty() && is_secret || redact_setting(key, value) != value
}

/// The value of a misspelt key is no less secret.
fn resembles_secret_key(key: &str) -> bool {
    let starts = ["pas", "pw", "secr", "jaas"];
    let key = key.to_lowercase().replace(['_', '-'], ".");
    let mut words = key.split('.').skip(1);
    let is_near = |end: &&str| {
        let typos = if end.len() < ".password".len() { 1 } else { 2 };
        ends_like(key.as_bytes(), end.as_bytes(), typos)
    };
    !key.contains('/')
        && (words.any(|word| starts.iter().any(|start| word.starts_with(start)))
            || SECRET_ENDS.iter().any(is_near))
}

/// Whether `text` ends with `end`, apart from so many wrong, added, missing or swapped letters.
fn ends_like(text: &[u8], end: &[u8], typos: usize) -> bool {
    match (text, end) {
        ([text @ .., a], [end @ .., b]) if a == b => ends_like(text, end, typos),
        _ if typos == 0 => end.is_empty(),
        ([text @ .., a, b], [end @ .., c, d]) if (a, b) == (d, c) => {
            ends_like(text, end, typos - 1)
        }
        ([shorter_text @ .., _], [shorter_end @ .., _]) => {
            ends_like(shorter_text, shorter_end, typos - 1)
                || ends_like(shorter_text, end, typos - 1)
                || ends_like(text, shorter_end, typos - 1)
        }
        _ => end.len() <= typos,
    }
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\u{c}')
}

fn check_text(line: &str) -> Result<(), String> {
    match line.chars().find(|c| c.is_ascii_control() && !is_blank(*c)) {
        Some(c) => Err(format!(
            "not a text file: it has the byte {:#04x}",
            c as u32
        )),
        None => Ok(()),
    }
}

/// An odd number of backslashes at the end of a line.
#[doc(hidden)]
pub fn is_continued(line: &str) -> bool {
    line.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1
}

fn pair(line: &str) -> Result<(String, String), String> {
    let mut rest = line.chars().peekable();
    let key = unescape(&mut rest, |c| is_blank(c) || matches!(c, '=' | ':'))?;
    let skip = |rest: &mut Peekable<Chars>| while rest.next_if(|c| is_blank(*c)).is_some() {};
    skip(&mut rest);
    if rest.next_if(|c| matches!(c, '=' | ':')).is_some() {
        skip(&mut rest);
    }
    let value = unescape(&mut rest, |_| false)?;
    Ok((key, value))
}

/// Up to a character that is no part of the word.
fn unescape(rest: &mut Peekable<Chars>, ends: impl Fn(char) -> bool) -> Result<String, String> {
    let mut out = String::new();
    while let Some(c) = rest.next_if(|c| !ends(*c)) {
        if c != '\\' {
            out.push(c);
            continue;
        }
        match rest.next() {
            Some('t') => out.push('\t'),
            Some('n') => out.push('\n'),
            Some('r') => out.push('\r'),
            Some('f') => out.push('\u{c}'),
            Some('u') => out.push(unicode(rest)?),
            Some(other) => out.push(other),
            None => {}
        }
    }
    Ok(out)
}

/// `\uXXXX`, or two of them for a character outside of the basic plane.
fn unicode(rest: &mut Peekable<Chars>) -> Result<char, String> {
    let unit = |rest: &mut Peekable<Chars>| -> Result<u16, String> {
        let digits: String = rest.take(4).collect();
        let all = digits.len() == 4 && digits.chars().all(|c| c.is_ascii_hexdigit());
        let value = u16::from_str_radix(&digits, 16).ok().filter(|_| all);
        value.ok_or_else(|| {
            "\\u needs four hexadecimal digits; write a backslash as \\\\".to_owned()
        })
    };
    let first = unit(rest)?;
    let mut units = vec![first];
    if (0xd800..0xdc00).contains(&first) && rest.next_if_eq(&'\\').is_some() {
        rest.next_if_eq(&'u');
        units.push(unit(rest)?);
    }
    let decoded: Result<String, _> = char::decode_utf16(units).collect();
    let decoded = decoded.ok().and_then(|text| text.chars().next());
    decoded.ok_or_else(|| format!("\\u{first:04x} is half of a character"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(String, String)> {
        parse_properties(text.as_bytes()).unwrap()
    }

    #[test]
    fn lines_are_read_as_java_reads_them() {
        let cases = [
            ("a=b", "a", "b"),
            ("a = b c ", "a", "b c "),
            ("a:b", "a", "b"),
            ("a b", "a", "b"),
            ("  a\t=\t b", "a", "b"),
            ("a", "a", ""),
            ("a=", "a", ""),
            ("a==b", "a", "=b"),
            ("a=b=c", "a", "b=c"),
            ("a\\ b=c", "a b", "c"),
            ("a\\=b=c", "a=b", "c"),
            ("a=x\\\n   y", "a", "xy"),
            ("a=x,\\\n b.pasadena:1", "a", "x,b.pasadena:1"),
            ("a=x,\\\n cost.money=1", "a", "x,cost.money=1"),
            ("a=x,\\\n SASL_SSL: SSL", "a", "x,SASL_SSL: SSL"),
            (
                "a=x\\\n ssl.keystore.kye=1",
                "a",
                "xssl.keystore.kye=[hidden]",
            ),
            ("a=x\\\\", "a", "x\\"),
            ("a=x\\", "a", "x"),
            ("a=\\t\\n\\q", "a", "\t\nq"),
            ("a=\\u00e9\\ud83d\\ude00", "a", "é😀"),
            ("a=1\r", "a", "1"),
        ];
        for (text, key, value) in cases {
            assert_eq!(
                pairs(text),
                [(key.to_owned(), value.to_owned())],
                "{text:?}"
            );
        }
        assert_eq!(pairs("# a=b\n! c=d\n\n  # e=f\n"), []);
        assert_eq!(pairs("a=1\r\nb=2\rc=3\nd=4").len(), 4);
        let latin = parse_properties(b"# \xfcber\na=\xe9").unwrap();
        assert_eq!(latin, [("a".to_owned(), "é".to_owned())]);
        let marked = parse_properties("\u{feff}a=é".as_bytes()).unwrap();
        assert_eq!(marked, latin);
    }

    #[test]
    fn settings_on_several_lines_keep_their_values() {
        for text in [
            "listeners=A://h:1,|B://h:2",
            "controller.quorum.voters=1@a.example:1,|2@b.example:1",
            "bootstrap.servers=|a.example:9092 ,|b.example:${env:PORT}",
            "listener.security.protocol.map=A:SSL,|B: SASL_PLAINTEXT",
            "log.dirs=/a,|/b c=d",
            "ssl.enabled.protocols=TLSv1.2 ,|TLSv1.3 ",
            "super.users=User:a;|User:CN=b.example,|OU=Big |Corp Inc.,|OID.2.5.4.5=1",
            "ssl.principal.mapping.rules=RULE:^CN=(.*),|OU=(.*)$/$1/,|RULE:x/y/,|DEFAULT",
            "max.connections.per.ip.overrides=a.example:100000,|fd00:ab::1:5",
            "sasl.oauthbearer.jwks.endpoint.url=https://h/|keys",
            "sasl.jaas.config=Module required |username=a |oauth.scope=b;",
            "match=|client_id=a,|client_software_name=b",
        ] {
            let found = parse_settings(text.replace('|', "\\\n  ").as_bytes()).unwrap();
            assert_eq!(found, pairs(&text.replace('|', "")), "{text}");
        }
    }

    /// A few bytes that begin like a mark of UTF-8 or UTF-16 ended the process once.
    #[test]
    fn no_bytes_panic() {
        let mut state = 0x2545_f491_4f6c_dd1d_u64;
        let mut byte = || {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            (state >> 32) as u8
        };
        for first in 0..=u8::MAX {
            let _ = parse_properties(&[first]);
        }
        let syntax = b"\\u=:#! \n\rd8";
        for round in 0..50_000_usize {
            let bytes: Vec<u8> = (0..round % 40)
                .map(|_| match byte() {
                    b if b < 160 => syntax[usize::from(b) % syntax.len()],
                    b => b,
                })
                .collect();
            let _ = (parse_properties(&bytes), parse_settings(&bytes));
        }
    }

    #[test]
    fn what_is_no_text_is_refused_with_its_line() {
        let cases: [(&[u8], usize); 6] = [
            (b"\xef\xbb\xbfa=\xe9", 1),
            (b"a=b\n\0\0", 2),
            (b"PK\x03\x04", 1),
            (b"\xff\xfea\0=\0b\0", 1),
            (b"a=\\u12", 1),
            (b"a=1\nb=\\ud800x", 2),
        ];
        for (bytes, line) in cases {
            let error = parse_properties(bytes).unwrap_err();
            assert_eq!(error.line, line, "{error}");
        }
    }
}
