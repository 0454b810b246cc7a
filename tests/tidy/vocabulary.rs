//! Errors, log lines and metric descriptions use Kafka's terms.

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;

use crate::source::{is_test, production};

/// The start of a word or phrase, and the term to use instead.
const REPLACED: &[(&str, &str)] = &[
    ("answer", "response"),
    ("question", "request"),
    ("refusal", "error"),
    ("cold ", "remote, or tiered storage"),
    ("wish", "AlterPartition request"),
    ("steps aside", "resigns"),
    ("step aside", "resign"),
    ("logged in", "authenticated"),
    ("logs in ", "authenticates"),
    ("authorities", "CAs"),
    ("processor", "CPU"),
    ("link of", "connection"),
    ("links of", "connections"),
    ("cut off", "truncated"),
    ("sweep", "garbage collection"),
    ("under way", "in flight"),
    ("damaged", "corrupt"),
    ("mended", "fixed"),
    ("no room", "no space"),
    ("here ", "this broker, or Strandline"),
];

/// Collects the string literals with several words, except comments and the texts of assertions.
fn messages(tokens: TokenStream, found: &mut Vec<String>) {
    let mut name = String::new();
    for token in tokens {
        match token {
            TokenTree::Ident(ident) => name = ident.to_string(),
            TokenTree::Group(_) if name == "expect" || name.contains("assert") => name.clear(),
            TokenTree::Group(group) => messages(group.stream(), found),
            TokenTree::Literal(text) if name != "doc" && text.to_string().contains(' ') => {
                found.push(text.to_string());
            }
            _ => {}
        }
    }
}

fn replaced_term(message: &str) -> Option<&'static (&'static str, &'static str)> {
    let words = message.to_lowercase();
    let words = words.replace(['"', '(', ')', ',', ';', ':', '.'], " ");
    REPLACED
        .iter()
        .find(|(old, _)| words.contains(&format!(" {old}")))
}

#[test]
fn messages_use_the_terms_of_kafka() {
    assert!(replaced_term("\"Answers of the store\"").is_some());
    assert!(replaced_term("\"there is no {answer}\"").is_none());
    let (mut complaints, mut count) = (Vec::new(), 0);
    for file in production() {
        let mut found = Vec::new();
        for item in &file.tree.items {
            if !matches!(item, syn::Item::Mod(module) if is_test(&module.attrs)) {
                messages(item.to_token_stream(), &mut found);
            }
        }
        count += found.len();
        for message in found {
            if let Some((old, new)) = replaced_term(&message) {
                complaints.push(format!("{}: {message}: for {old:?} write {new}", file.path));
            }
        }
    }
    assert!(count > 1000, "the messages were not found");
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}
