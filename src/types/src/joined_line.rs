//! Tells a line that continues a setting's value from a property that a stray backslash has joined.
//!
//! Such a property may be a secret under a key that nobody can recognise, and the value of an
//! ordinary setting appears in errors, logs and responses. So the shape of the line decides.

/// The ends of the keys whose values have principals, patterns or addresses with any punctuation.
const FREE_TEXT_ENDS: [&str; 9] = [
    "super.users",
    ".readers",
    ".rules",
    ".overrides",
    ".audience",
    ".scope",
    ".pattern",
    ".hosts",
    "match",
];
/// The words of a listener's security protocol.
#[doc(hidden)]
pub const PROTOCOL_WORDS: [&str; 3] = ["plaintext", "ssl", "sasl"];

/// Whether `line` sets a property instead of continuing `before`, the logical line of `key` so far.
pub(crate) fn is_another_property(key: &str, before: &str, line: &str) -> bool {
    let line = line.trim_start().trim_start_matches(['#', '!', ' ', '\t']);
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let rest = line.trim_start_matches(is_in_name);
    let name = line.strip_suffix(rest).unwrap_or_default();
    let Some(separator) = separator(key, rest) else {
        return false;
    };
    if !name.starts_with(char::is_alphabetic) {
        return false;
    }
    // `Inc.` and `OID.2.5.4.5` are parts of a principal.
    let mut later_words = name.split('.').skip(1);
    if later_words.any(|word| word.starts_with(char::is_alphabetic)) {
        return true;
    }
    let before = before.trim_end();
    if FREE_TEXT_ENDS.iter().any(|end| key.ends_with(end)) {
        // `OU=` follows a comma or a colon, and never a word or the end of a principal.
        return separator == '=' && before.ends_with(|c: char| c.is_alphanumeric() || c == ';');
    }
    // The query of a URL.
    !before.ends_with(['?', '&'])
}

/// The character between a key and its value, if `rest` has a value.
fn separator(key: &str, rest: &str) -> Option<char> {
    let trimmed = rest.trim_start();
    if trimmed.starts_with('=') {
        return Some('=');
    }
    if let Some(value) = trimmed.strip_prefix(':') {
        return (!continues_address(key, value)).then_some(':');
    }
    let has_value = !trimmed.is_empty() && !trimmed.starts_with([',', ';', '\\']);
    (trimmed.len() < rest.len() && has_value).then_some(' ')
}

/// The text behind the colon of `host:9092`, `host:${env:PORT}`, `NAME://host`, `NAME:SSL`, or of a
/// host's limit of connections.
fn continues_address(key: &str, value: &str) -> bool {
    let first = value.split([',', '\\']).next().unwrap_or_default();
    let first = first.trim().to_lowercase();
    first.starts_with("//")
        || first.starts_with("${")
        || first.parse::<u16>().is_ok()
        || key.ends_with(".overrides") && first.parse::<u32>().is_ok()
        || first.split('_').all(|word| PROTOCOL_WORDS.contains(&word))
}
