//! The values of options as text: literals, and messages in Protobuf's text format.

use std::iter::Peekable;
use std::str::Chars;

use prost_reflect::prost_types::UninterpretedOption;

const MAX_DEPTH: usize = 32;

pub(super) enum Literal {
    /// A number or an identifier.
    Word(String),
    Bytes(Vec<u8>),
    /// The name of an extension keeps its brackets.
    Message(Vec<(String, Literal)>),
}

impl Literal {
    pub fn of(option: &UninterpretedOption) -> Option<Self> {
        if let Some(text) = &option.aggregate_value {
            return fields(&mut text.chars().peekable(), 0).map(Self::Message);
        }
        let word = option.identifier_value.clone();
        let word = word.or(option.positive_int_value.map(|number| number.to_string()));
        let word = word.or(option.negative_int_value.map(|number| number.to_string()));
        let word = word.or(option.double_value.map(|number| number.to_string()));
        word.map(Self::Word)
            .or_else(|| option.string_value.clone().map(Self::Bytes))
    }
}

type Text<'a> = Peekable<Chars<'a>>;

/// The next character that is no white space.
fn peek(text: &mut Text) -> Option<char> {
    while text.next_if(|c| c.is_whitespace()).is_some() {}
    text.peek().copied()
}

fn skip(text: &mut Text, wanted: &str) -> bool {
    peek(text).is_some_and(|next| wanted.contains(next)) && text.next().is_some()
}

fn word(text: &mut Text) -> Option<String> {
    let sign = if skip(text, "-") { "-" } else { "" };
    peek(text);
    let is_part = |c: &char| c.is_ascii_alphanumeric() || "_.+-".contains(*c);
    let word: String = std::iter::from_fn(|| text.next_if(is_part)).collect();
    (!word.is_empty()).then(|| format!("{sign}{word}"))
}

/// Up to a closing bracket, or to the end.
fn fields(text: &mut Text, depth: usize) -> Option<Vec<(String, Literal)>> {
    let mut fields = Vec::new();
    while peek(text).is_some() && !skip(text, "}>") {
        let name = if skip(text, "[") {
            let parts: String = std::iter::from_fn(|| word(text)).collect();
            skip(text, "]").then(|| format!("[{parts}]"))?
        } else {
            word(text)?
        };
        skip(text, ":");
        if skip(text, "[") {
            while !skip(text, "]") {
                fields.push((
                    name.get(..name.len().min(600))?.to_owned(),
                    value(text, depth)?,
                ));
                skip(text, ",");
            }
        } else {
            fields.push((name, value(text, depth)?));
        }
        skip(text, ",;");
    }
    Some(fields)
}

fn value(text: &mut Text, depth: usize) -> Option<Literal> {
    if depth < MAX_DEPTH && skip(text, "{<") {
        return fields(text, depth + 1).map(Literal::Message);
    }
    let mut bytes = None::<Vec<u8>>;
    while let Some(quote) = peek(text).filter(|next| matches!(next, '"' | '\'')) {
        text.next();
        unescape(text, quote, bytes.get_or_insert_default())?;
    }
    bytes
        .map(Literal::Bytes)
        .or_else(|| word(text).map(Literal::Word))
}

fn unescape(text: &mut Text, quote: char, bytes: &mut Vec<u8>) -> Option<()> {
    let number = |text: &mut Text, radix: u32, length: usize| {
        let digits = std::iter::from_fn(|| text.next_if(|c| c.is_digit(radix)));
        u32::from_str_radix(&digits.take(length).collect::<String>(), radix).ok()
    };
    loop {
        let character = match text.next()? {
            end if end == quote => return Some(()),
            '\\' if text.peek()?.is_digit(8) => {
                bytes.push(number(text, 8, 3)? as u8);
                continue;
            }
            '\\' => match text.next()? {
                'x' | 'X' => {
                    bytes.push(number(text, 16, 2)? as u8);
                    continue;
                }
                'u' => char::from_u32(number(text, 16, 4)?)?,
                'U' => char::from_u32(number(text, 16, 8)?)?,
                escaped => {
                    let mut controls = "abfnrtv".chars().zip("\x07\x08\x0c\n\r\t\x0b".chars());
                    controls
                        .find(|(letter, _)| *letter == escaped)
                        .map_or(escaped, |(_, control)| control)
                }
            },
            other => other,
        };
        bytes.extend(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
}

pub(super) fn quoted(bytes: &[u8]) -> String {
    let octal = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|byte| format!("\\{byte:03o}"))
            .collect::<String>()
    };
    let escaped = |character: char| match character {
        '"' | '\\' => format!("\\{character}"),
        _ if character.is_ascii_control() => octal(&[character as u8]),
        _ => character.to_string(),
    };
    let chunks = bytes.utf8_chunks();
    let parts = chunks.map(|chunk| {
        chunk.valid().chars().map(escaped).collect::<String>() + &octal(chunk.invalid())
    });
    format!("\"{}\"", parts.collect::<String>())
}
