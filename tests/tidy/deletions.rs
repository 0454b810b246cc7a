//! One file deletes segment objects and manifest pages (ADR 61).

use std::collections::BTreeSet;

use quote::ToTokens;

use crate::source::{is_test, production};

/// Files that call a store's delete, and why.
const DELETERS: &[(&str, &str)] = &[
    ("tiering/src/collector/delete.rs", "the garbage collector"),
    ("tiering/src/meter.rs", "counts the calls of others"),
    ("tiering/src/store/probe.rs", "its own probe objects"),
];

fn deletes(file: &syn::File) -> bool {
    let is_production = |item: &&syn::Item| !matches!(item, syn::Item::Mod(m) if is_test(&m.attrs));
    file.items.iter().filter(is_production).any(|item| {
        let code = item.to_token_stream().to_string();
        code.contains(". delete (") || code.contains(". delete_stream (")
    })
}

#[test]
fn only_the_garbage_collector_deletes_objects() {
    let files = production().into_iter();
    let found: BTreeSet<String> = files
        .filter(|file| {
            file.path.starts_with("tiering/") || file.path.starts_with("src/broker/src/remote/")
        })
        .filter(|file| deletes(&file.tree))
        .map(|file| file.path)
        .collect();
    let listed: BTreeSet<String> = DELETERS
        .iter()
        .map(|(path, _)| (*path).to_owned())
        .collect();
    assert_eq!(found, listed, "found on the left, listed on the right");
}
