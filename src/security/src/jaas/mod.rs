//! `sasl.jaas.config`: one login module with its options, in the syntax of Java's configuration files.
//!
//! `org.apache.kafka.common.security.scram.ScramLoginModule required username="alice" password="alice-secret";`

mod file;

use std::collections::BTreeMap;
use std::fmt;

use strandline_types::Secret;

pub use file::{JAAS_LOCATION, JaasFile, location_in_java_options};

/// A login module's options. Their values are secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JaasConfig {
    /// The class without its package: `ScramLoginModule`.
    pub module: String,
    options: BTreeMap<String, Secret>,
}

/// The place where the text stops making sense. The text itself, which has passwords, is not shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JaasError {
    pub at: usize,
    pub expected: &'static str,
}

impl fmt::Display for JaasError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, expected } = self;
        write!(f, "at character {at}: expected {expected}")
    }
}

impl JaasConfig {
    pub fn option(&self, name: &str) -> Option<&Secret> {
        self.options.get(name)
    }

    /// Options whose names begin like this, without that beginning: `user_alice` for the prefix `user_`.
    pub fn options_with<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Secret)> {
        let all = self.options.iter();
        all.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value)))
    }

    pub fn parse(text: &str) -> Result<Self, JaasError> {
        let mut tokens = Tokens { text, at: 0 };
        let config = Self::read(&mut tokens)?;
        tokens.skip_space();
        if tokens.rest().is_empty() {
            Ok(config)
        } else {
            Err(tokens.error("nothing behind the first login module"))
        }
    }

    /// The text that [`Self::parse`] reads back, with the passwords.
    pub fn to_text(&self) -> Secret {
        let quoted = |text: &str| format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""));
        let options = self.options.iter();
        let options =
            options.map(|(name, value)| format!(" {}={}", quoted(name), quoted(value.expose())));
        let options: String = options.collect();
        Secret::new(format!("{} required{options};", quoted(&self.module)))
    }

    /// Keeps the options that `keeps` accepts, by name and value.
    pub fn retain(&mut self, keeps: impl Fn(&str, &Secret) -> bool) {
        self.options.retain(|name, value| keeps(name, value));
    }

    /// Adds the options of `other` that this module lacks.
    pub fn complete_with(&mut self, other: Self) {
        for (name, value) in other.options {
            self.options.entry(name).or_insert(value);
        }
    }

    /// Reads one login module, up to and including its semicolon.
    fn read(tokens: &mut Tokens<'_>) -> Result<Self, JaasError> {
        let class = tokens.word("a login module")?;
        let module = class.rsplit('.').next().unwrap_or_default().to_owned();
        let flag = tokens.word("required, requisite, sufficient or optional")?;
        let flags = ["required", "requisite", "sufficient", "optional"];
        if !flags.iter().any(|known| flag.eq_ignore_ascii_case(known)) {
            return Err(tokens.error("required, requisite, sufficient or optional"));
        }
        let mut options = BTreeMap::new();
        while !tokens.takes(';') {
            let name = tokens.word("an option or ;")?;
            if !tokens.takes('=') {
                return Err(tokens.error("="));
            }
            let value = tokens.word("a value")?;
            options.insert(name, Secret::new(value));
        }
        Ok(Self { module, options })
    }
}

struct Tokens<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Tokens<'a> {
    fn rest(&self) -> &'a str {
        self.text.get(self.at..).unwrap_or_default()
    }

    fn error(&self, expected: &'static str) -> JaasError {
        let before = self.text.get(..self.at).unwrap_or_default();
        let at = before.chars().count() + 1;
        JaasError { at, expected }
    }

    /// Skips white space and comments.
    fn skip_space(&mut self) {
        loop {
            let rest = self.rest().trim_start();
            self.at = self.text.len() - rest.len();
            let end = match rest.get(..2) {
                Some("//") => "\n",
                Some("/*") => "*/",
                _ => return,
            };
            let behind = rest.get(2..).and_then(|comment| comment.split_once(end));
            self.at = self.text.len() - behind.map_or(0, |(_, behind)| behind.len());
        }
    }

    fn takes(&mut self, wanted: char) -> bool {
        self.skip_space();
        let found = self.rest().starts_with(wanted);
        self.at += if found { wanted.len_utf8() } else { 0 };
        found
    }

    /// A bare word, or a text in quotes, where a backslash stands before a quote.
    fn word(&mut self, expected: &'static str) -> Result<String, JaasError> {
        self.skip_space();
        let quote = self
            .rest()
            .chars()
            .next()
            .filter(|c| matches!(c, '"' | '\''));
        let Some(quote) = quote else {
            let ends = |c: char| c.is_whitespace() || matches!(c, '=' | ';' | '"' | '\'');
            let rest = self.rest();
            let word = rest.split(ends).next().unwrap_or_default();
            self.at += word.len();
            return if word.is_empty() {
                Err(self.error(expected))
            } else {
                Ok(word.to_owned())
            };
        };
        let begun = self.at;
        let mut word = String::new();
        let mut characters = self.rest().char_indices().skip(1);
        while let Some((_, character)) = characters.next() {
            let next = match character {
                '\\' => characters.next().map(|(_, escaped)| escaped),
                end if end == quote => {
                    self.at = characters
                        .next()
                        .map_or(self.text.len(), |(at, _)| begun + at);
                    return Ok(word);
                }
                other => Some(other),
            };
            word.extend(next);
        }
        Err(self.error("the quote at the end"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_module_has_options_in_quotes_or_without() {
        let text = r#" org.apache.kafka.common.security.plain.PlainLoginModule required
            username="admin" password='a "b\' ; c' user_admin=x user_bob="" ; "#;
        let config = JaasConfig::parse(text).unwrap();
        assert_eq!(config.module, "PlainLoginModule");
        let option = |name| config.option(name).map(Secret::expose);
        assert_eq!(option("password"), Some("a \"b' ; c"));
        let users: Vec<_> = config.options_with("user_").map(|(name, _)| name).collect();
        assert_eq!(users, ["admin", "bob"]);
        assert_eq!(
            JaasConfig::parse(config.to_text().expose()).as_ref(),
            Ok(&config)
        );
        assert!(!format!("{config:?}").contains("admin\", password"));
    }

    #[test]
    fn a_mistake_is_told_by_its_place_without_the_text() {
        let cases = [
            ("", 1, "a login module"),
            ("a.Module", 9, "required, requisite, sufficient or optional"),
            (
                "a.Module perhaps;",
                17,
                "required, requisite, sufficient or optional",
            ),
            ("M required password", 20, "="),
            ("M required password=", 21, "a value"),
            ("M required password=\"secret;", 21, "the quote at the end"),
            ("M required password=x", 22, "an option or ;"),
            (
                "M required; N required;",
                13,
                "nothing behind the first login module",
            ),
        ];
        for (text, at, expected) in cases {
            assert_eq!(
                JaasConfig::parse(text),
                Err(JaasError { at, expected }),
                "{text}"
            );
        }
    }
}
