//! The family of a group id or a transactional id: its name without numbers, UUIDs and
//! the suffixes of pod names.
//!
//! An application that makes names without end numbers them, so its names have one family. A
//! family needs no authentication, and a coordinator finds it again when it loads its log.

use std::sync::Arc;

/// Only this many characters of a family count.
const MAX_CHARACTERS: usize = 128;
/// The shortest part of a UUID, which may happen to have no digit.
const SHORTEST_HEX_WORD: usize = 4;

/// Whether a word can be a suffix that Kubernetes generates, which has no vowel.
fn is_generated(word: &str) -> bool {
    (5..=10).contains(&word.len())
        && word
            .chars()
            .all(|c| "bcdfghjklmnpqrstvwxz2456789".contains(c))
}

/// `orders-sink-3-1041` has the family `orders-sink-#`.
#[doc(hidden)]
pub fn family_of(name: &str) -> Arc<str> {
    let is_separator = |c: char| !c.is_alphanumeric() && c != '#';
    let mut family = String::new();
    let push_number = |family: &mut String| {
        let word_end = family.trim_end_matches(is_separator);
        if word_end.ends_with('#') {
            let length = word_end.len();
            family.truncate(length);
        } else {
            family.push('#');
        }
    };
    for piece in name.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        let is_number = word.bytes().all(|byte| byte.is_ascii_hexdigit())
            && (word.len() >= SHORTEST_HEX_WORD || word.bytes().any(|byte| byte.is_ascii_digit()));
        let mut rest = piece;
        if is_number || family.ends_with('-') && is_generated(word) {
            push_number(&mut family);
            rest = piece.strip_prefix(word).unwrap_or_default();
        }
        for character in rest.chars() {
            if character.is_ascii_digit() {
                push_number(&mut family);
            } else {
                family.push(character);
            }
        }
    }
    let kept: String = family.chars().take(MAX_CHARACTERS).collect();
    kept.into()
}
