//! Errors, log lines and metric descriptions use Kafka's terms. So do the file names, identifiers and
//! comments of the crates in [`CHECKED_CRATES`], except for the names that a release has exported.

use std::collections::BTreeSet;

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;

use crate::prose::comment;
use crate::source::{is_test, production, repository};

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

const CHECKED_CRATES: &[&str] = &[
    "cluster",
    "coordinator-runtime",
    "quorum",
    "remote",
    "replica",
    "replication",
    "tiering",
];

/// Whole words or phrases of identifiers and comments, and the term to use instead.
const REPLACED_WORDS: &[(&[&str], &str)] = &[
    (&["answer", "answers", "answered", "unanswered"], "response"),
    (&["question", "questions"], "request"),
    (&["refusal", "refusals"], "error, or rejection"),
    (&["wish", "wishes", "wished"], "AlterPartition request"),
    (&["standing"], "state"),
    (&["attention"], "the name of the job"),
    (&["room"], "space, or capacity"),
    (&["cold"], "remote, or tiered storage"),
    (&["said", "unsaid"], "reported"),
    (&["sweep", "sweeps", "sweeping"], "garbage collection"),
    (&["damaged"], "corrupt"),
    (&["mend", "mended"], "repair"),
    (&["under way"], "in flight"),
    (&["step aside", "steps aside"], "resign"),
    (&["vouch", "vouches", "vouched"], "confirm"),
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

/// The names that releases have exported, in any crate.
fn released_names() -> BTreeSet<String> {
    let list = std::fs::read_to_string(repository().join("tests/tidy/exports.tsv"));
    let list = list.expect("the exports can be read");
    let released = list.lines().filter_map(|line| {
        let (declaration, version) = line.split_once('\t')?.1.split_once('\t')?;
        let name = declaration.rsplit([' ', ':']).next()?;
        version.starts_with("0.").then(|| name.to_owned())
    });
    released.collect()
}

/// The term to use instead of a word of `text`, which may be in camel case or snake case.
fn replaced_word(text: &str) -> Option<&'static str> {
    let mut words = String::from(" ");
    let mut follows_lower_case = false;
    for letter in text.chars() {
        if letter.is_uppercase() && follows_lower_case || !letter.is_alphabetic() {
            words.push(' ');
        }
        words.extend(letter.to_lowercase().filter(|l| l.is_alphabetic()));
        follows_lower_case = letter.is_lowercase();
    }
    words.push(' ');
    let is_used = |old: &&str| words.contains(&format!(" {old} "));
    let found = REPLACED_WORDS
        .iter()
        .find(|(old, _)| old.iter().any(is_used));
    found.map(|(_, new)| *new)
}

fn identifiers(tokens: TokenStream, found: &mut BTreeSet<String>) {
    for token in tokens {
        match token {
            TokenTree::Ident(ident) => _ = found.insert(ident.to_string()),
            TokenTree::Group(group) => identifiers(group.stream(), found),
            _ => {}
        }
    }
}

#[test]
fn identifiers_and_comments_use_the_terms_of_kafka() {
    for text in ["IsrWish", "has_room", "COLD_READS", "A move is under way."] {
        assert!(replaced_word(text).is_some(), "{text}");
    }
    assert_eq!(replaced_word("headroom, outstanding, recommended"), None);
    let released = released_names();
    let mut complaints = Vec::new();
    let mut crates = BTreeSet::new();
    for file in production() {
        if !CHECKED_CRATES.contains(&file.package.as_str()) || file.is_released_names() {
            continue;
        }
        let mut texts = BTreeSet::from([file.path.clone()]);
        identifiers(file.tree.to_token_stream(), &mut texts);
        let source = std::fs::read_to_string(repository().join(&file.path));
        for line in source.expect("the file can be read").lines() {
            // A name in backticks is checked where the code has it.
            let prose = comment(line)
                .into_iter()
                .flat_map(|c| c.split('`').step_by(2));
            texts.extend(prose.map(str::to_owned));
        }
        for text in texts.difference(&released) {
            if let Some(new) = replaced_word(text) {
                complaints.push(format!("{}: {text}: write {new}", file.path));
            }
        }
        crates.insert(file.package);
    }
    assert_eq!(crates.len(), CHECKED_CRATES.len(), "{crates:?}");
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}
