//! Hides in reports what a backslash has joined to a value, if that looks like an assignment.
//!
//! The parser hides a line that is no valid part of its value. A line such as `OU=x` behind a
//! principal keeps its effect. Reports are passed on to strangers, so they hide that line too.

use std::collections::BTreeSet;
use std::path::Path;

use strandline_metadata::config::{ConfigDef, broker_or_listener_def};
use strandline_types::{PROTOCOL_WORDS, is_continued};

/// Stands for a value that a report must not show.
pub(super) const HIDDEN: &str = "[hidden]";
const SEPARATORS: [char; 5] = ['=', ':', ' ', '\t', '\u{c}'];

/// All text is in lower case.
#[derive(Default)]
pub(super) struct JoinedLines {
    /// The key of each joined line, with the separator behind it.
    heads: BTreeSet<String>,
    /// The words of their values. A message may quote any part of a value.
    words: BTreeSet<String>,
}

impl JoinedLines {
    /// The parser reports a file that cannot be read.
    pub fn of_file(path: &Path) -> Self {
        let bytes = std::fs::read(path).unwrap_or_default();
        let text = match bytes.strip_prefix(b"\xef\xbb\xbf") {
            Some(marked) => String::from_utf8_lossy(marked).into_owned(),
            None => bytes.into_iter().map(char::from).collect(),
        };
        Self::of_text(&text.to_lowercase().replace("\r\n", "\n"))
    }

    fn of_text(text: &str) -> Self {
        let mut joined = Self::default();
        let mut lines = text.split(['\n', '\r']).map(str::trim_start);
        while let Some(first) = lines.next() {
            let mut last = first;
            let mut is_in_assignment = false;
            while !first.starts_with(['#', '!']) && is_continued(last) {
                last = lines.next().unwrap_or_default();
                match assignment(last) {
                    _ if is_hidden_anyway(first) => {}
                    _ if is_in_assignment => joined.add_words(last),
                    Some((head, value)) => {
                        joined.heads.insert(head.to_owned());
                        is_in_assignment = !is_address_or_protocol(head, value);
                        if is_in_assignment {
                            joined.add_words(value);
                        }
                    }
                    None => {}
                }
            }
        }
        joined
    }

    fn add_words(&mut self, value: &str) {
        // The parser removes a backslash, which may join two words.
        for value in [value, &value.replace('\\', "")] {
            let words = value.split(|c: char| !c.is_alphanumeric());
            let words = words.filter(|word| !word.is_empty());
            self.words.extend(words.map(str::to_owned));
        }
    }

    /// Whether a value has a joined line, or is derived from such a value.
    pub fn are_in(&self, value: &str) -> bool {
        let value = value.to_lowercase();
        self.heads.iter().any(|head| value.contains(head))
    }

    /// A message without the words of the joined values.
    pub fn hide(&self, message: &str) -> String {
        let mut shown = String::new();
        for piece in message.split_inclusive(|c: char| !c.is_alphanumeric()) {
            let word = piece.trim_end_matches(|c: char| !c.is_alphanumeric());
            let is_secret = self.words.contains(&word.to_lowercase());
            shown += if is_secret { HIDDEN } else { word };
            shown += piece.strip_prefix(word).unwrap_or_default();
        }
        shown
    }

    /// The state of a node, whose rack may have a joined line. Other strings keep their words.
    pub fn hide_in_state(&self, state: &str) -> String {
        let pieces = state.split_inclusive(['"', '\n']).map(|piece| {
            if self.are_in(piece) {
                self.hide(piece)
            } else {
                piece.to_owned()
            }
        });
        pieces.collect()
    }
}

/// The lines of a login configuration or a PEM key look like assignments.
fn is_hidden_anyway(first_line: &str) -> bool {
    let key = first_line.split(SEPARATORS).next().unwrap_or_default();
    key.ends_with("jaas.config") || broker_or_listener_def(key).is_some_and(ConfigDef::is_sensitive)
}

/// The key with its first separator, and the rest. The line may be a comment.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let line = line.trim_start_matches(['#', '!', ' ', '\t']);
    let position = line.find(SEPARATORS)?;
    let (head, value) = line.split_at_checked(position + 1)?;
    (position > 0 && !value.trim_matches(['\\', ' ']).is_empty()).then_some((head, value))
}

/// Messages about `host:9092`, `NAME://host` and `NAME:SSL` must stay readable.
fn is_address_or_protocol(head: &str, value: &str) -> bool {
    let first = value.split([',', '\\']).next().unwrap_or_default().trim();
    head.ends_with(':')
        && (first.starts_with("//")
            || first.parse::<u16>().is_ok()
            || first.split('_').all(|word| PROTOCOL_WORDS.contains(&word)))
}
