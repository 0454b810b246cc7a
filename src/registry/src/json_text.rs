//! JSON as text, before it becomes a tree.

use crate::error::Invalid;

/// Each character, and whether it lies outside of strings. A string's opening quote does.
fn characters(json: impl Iterator<Item = char>) -> impl Iterator<Item = (char, bool)> {
    let mut is_in_string = false;
    let mut is_escaped = false;
    json.map(move |character| {
        let is_outside = !is_in_string;
        is_in_string = if is_in_string {
            is_escaped || character != '"'
        } else {
            character == '"'
        };
        is_escaped = !is_outside && !is_escaped && character == '\\';
        (character, is_outside)
    })
}

fn outside_strings(json: &[u8]) -> impl Iterator<Item = char> {
    characters(json.iter().copied().map(char::from))
        .filter_map(|(character, is_outside)| is_outside.then_some(character))
}

/// Keeps the order of keys and the spelling of numbers.
pub(crate) fn without_white_space(json: &str) -> String {
    characters(json.chars())
        .filter(|(character, is_outside)| !(*is_outside && character.is_ascii_whitespace()))
        .map(|(character, _)| character)
        .collect()
}

/// A tree of small objects takes a hundred times the memory of its text.
pub(crate) fn check_tree(json: &[u8], max_bytes: usize) -> Result<(), Invalid> {
    let bytes = outside_strings(json).map(|character| match character {
        '{' => 640,
        '[' => 128,
        ',' => 64,
        _ => 0,
    });
    if bytes.sum::<usize>() > max_bytes {
        return Err("the JSON has too many objects and values".into());
    }
    Ok(())
}

/// The numbers that a tree may round, as they are written.
pub(crate) fn long_numbers(json: &str) -> String {
    let outside: String = outside_strings(json.as_bytes()).collect();
    let words = outside.split(|c: char| !c.is_ascii_alphanumeric() && !"+-.".contains(c));
    words
        .filter(|word| word.len() > f64::DIGITS as usize)
        .collect::<Vec<_>>()
        .join(",")
}
