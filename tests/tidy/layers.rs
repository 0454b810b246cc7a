//! Each layer of a crate uses only the layers below it. A layer is a folder or a file at the top of the crate's `src`.
//!
//! A layer uses another one where its production code has a path into it: `crate::other`, or `super::other` at the top.
//!
//! Some crates have a core and modules beside it. The core uses none of those modules, not even
//! through a name that the crate's root imports from them.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use quote::ToTokens;
use syn::{Item, UseTree};

use crate::source::{SourceFile, is_test, production};

/// The crates that have layers, and their layers from the top down.
const LAYERS: &[(&str, &[&str])] = &[
    (
        "broker",
        &["server", "admin", "console", "pools", "network"],
    ),
    ("cluster", &["balancing", "membership"]),
    (
        "coordinator-runtime",
        &["transactions", "share", "groups", "runtime"],
    ),
    (
        "node",
        &[
            "tasks",
            "node",
            "lanes",
            "security",
            "limits",
            "config",
            "telemetry",
            "runtime",
        ],
    ),
];

/// The crates that have a core, and their modules beside it. Every other module is of the core.
const BESIDE_THE_CORE: &[(&str, &[&str])] = &[
    ("tiering", &["backup", "orphans", "relay"]),
    (
        "remote",
        &["backup", "orphans", "reconciler", "relay", "usage"],
    ),
];

/// For each layer the layers that it needs, with a file in which it does.
type Arrows<'f> = BTreeMap<&'f str, BTreeMap<String, &'f str>>;

/// The layer of a file, and how deep its module lies below the crate's root. The root and its
/// released names belong to no layer.
fn layer_of(path: &str) -> Option<(&str, usize)> {
    let inside = path.split_once("/src/")?.1.strip_suffix(".rs")?;
    let module = inside.strip_suffix("/mod").unwrap_or(inside);
    let layer = module.split('/').next()?;
    (!["lib", "released"].contains(&layer)).then(|| (layer, module.split('/').count()))
}

fn arrows(files: &[SourceFile]) -> Arrows<'_> {
    let mut arrows = Arrows::new();
    let layers: BTreeSet<&str> = files
        .iter()
        .filter_map(|f| Some(layer_of(&f.path)?.0))
        .collect();
    for file in files {
        let Some((layer, depth)) = layer_of(&file.path) else {
            continue;
        };
        let mut needs = BTreeSet::new();
        for item in file.tree.items.iter().filter(|item| !is_for_tests(item)) {
            paths_from_root(item.to_token_stream(), depth, &mut needs);
        }
        needs.retain(|need| need != layer && layers.contains(need.as_str()));
        let known = arrows.entry(layer).or_default();
        for need in needs {
            known.entry(need).or_insert(&file.path);
        }
    }
    arrows
}

fn is_for_tests(item: &Item) -> bool {
    match item {
        Item::Mod(item) => is_test(&item.attrs),
        Item::Use(item) => is_test(&item.attrs),
        Item::Fn(item) => is_test(&item.attrs),
        Item::Impl(item) => is_test(&item.attrs),
        _ => false,
    }
}

/// Collects the first names of paths that begin at the crate's root, which lies `depth` modules above.
fn paths_from_root(tokens: TokenStream, depth: usize, found: &mut BTreeSet<String>) {
    let trees: Vec<TokenTree> = tokens.into_iter().collect();
    let is = |at: usize, word: &str| {
        trees
            .get(at)
            .is_some_and(|t| !matches!(t, TokenTree::Group(_)) && t.to_string() == word)
    };
    let colons = |at: usize| is(at, ":") && is(at + 1, ":");
    let mut at = 0;
    let mut supers = 0;
    while let Some(tree) = trees.get(at) {
        at += 1;
        if let TokenTree::Group(group) = tree {
            paths_from_root(group.stream(), depth, found);
        }
        let root = match tree {
            TokenTree::Ident(word) if *word == "crate" => true,
            TokenTree::Ident(word) if *word == "super" => {
                supers += 1;
                supers == depth
            }
            TokenTree::Punct(punct) if punct.as_char() == ':' => continue,
            _ => false,
        };
        if root && colons(at) {
            match trees.get(at + 2) {
                Some(TokenTree::Ident(name)) => {
                    found.insert(name.to_string());
                }
                Some(TokenTree::Group(group)) if group.delimiter() == Delimiter::Brace => {
                    first_names(group.stream(), found);
                }
                _ => {}
            }
        }
        if !matches!(tree, TokenTree::Ident(word) if *word == "super") {
            supers = 0;
        }
    }
}

/// The names behind the commas of `{a::b, c, d::{e, f}}`.
fn first_names(list: TokenStream, found: &mut BTreeSet<String>) {
    let mut begins = true;
    for tree in list {
        match tree {
            TokenTree::Ident(name) if begins => {
                found.insert(name.to_string());
                begins = false;
            }
            TokenTree::Punct(punct) if punct.as_char() == ',' => begins = true,
            _ => {}
        }
    }
}

/// The dependencies that do not point down.
fn upward(arrows: &Arrows<'_>, layers: &[&str]) -> Vec<String> {
    let depth = |layer: &str| layers.iter().position(|known| *known == layer);
    let mut complaints = Vec::new();
    for (layer, needs) in arrows {
        let above = needs.iter().filter(|(need, _)| depth(need) < depth(layer));
        complaints.extend(above.map(|(need, file)| format!("{layer} uses {need} ({file})")));
    }
    complaints
}

/// Collects the names that a `use` brings into scope.
fn imported_names(tree: &UseTree, names: &mut BTreeSet<String>) {
    match tree {
        UseTree::Path(path) => imported_names(&path.tree, names),
        UseTree::Name(name) => drop(names.insert(name.ident.to_string())),
        UseTree::Rename(name) => drop(names.insert(name.rename.to_string())),
        UseTree::Group(group) => {
            for tree in &group.items {
                imported_names(tree, names);
            }
        }
        UseTree::Glob(_) => panic!("a glob at a crate's root hides where a name comes from"),
    }
}

/// The paths of the core that lead into one of `siblings`.
fn uses_of_siblings(files: &[SourceFile], siblings: &[&str]) -> Vec<String> {
    let mut forbidden: BTreeSet<String> = siblings.iter().map(|name| (*name).into()).collect();
    let roots = files.iter().filter(|f| f.path.ends_with("/src/lib.rs"));
    for item in roots.flat_map(|root| &root.tree.items) {
        if let Item::Use(item) = item
            && let UseTree::Path(path) = &item.tree
            && siblings.iter().any(|sibling| path.ident == sibling)
        {
            imported_names(&path.tree, &mut forbidden);
        }
    }
    let mut complaints = Vec::new();
    for file in files {
        let core = layer_of(&file.path).filter(|(layer, _)| !siblings.contains(layer));
        let Some((_, depth)) = core else {
            continue;
        };
        let mut needs = BTreeSet::new();
        for item in file.tree.items.iter().filter(|item| !is_for_tests(item)) {
            paths_from_root(item.to_token_stream(), depth, &mut needs);
        }
        let used = needs.intersection(&forbidden);
        complaints.extend(used.map(|name| format!("{} uses {name}", file.path)));
    }
    complaints
}

#[test]
fn the_core_uses_no_module_beside_it() {
    for (package, siblings) in BESIDE_THE_CORE {
        let mut files = production();
        files.retain(|file| file.package == *package);
        let modules = arrows(&files);
        for sibling in *siblings {
            assert!(modules.contains_key(sibling), "{package} has no {sibling}");
        }
        let complaints = uses_of_siblings(&files, siblings);
        assert!(
            complaints.is_empty(),
            "move the shared part into the core, or let the core call a trait:\n{}",
            complaints.join("\n")
        );
    }
}

#[test]
fn each_layer_uses_only_those_below() {
    let mut all = production();
    for (package, layers) in LAYERS {
        let files: Vec<_> = all
            .extract_if(.., |file| file.package == *package)
            .collect();
        let arrows = arrows(&files);
        let found: BTreeSet<&str> = arrows.keys().copied().collect();
        let listed: BTreeSet<&str> = layers.iter().copied().collect();
        assert_eq!(found, listed, "a module belongs in one of the layers");
        let complaints = upward(&arrows, layers);
        assert!(
            complaints.is_empty(),
            "move the shared part down, or pass events up through a channel:\n{}",
            complaints.join("\n")
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> SourceFile {
        SourceFile {
            package: "broker".into(),
            path: format!("src/broker/src/{path}"),
            tree: syn::parse_file(text).expect("Rust"),
        }
    }

    fn complaints(files: &[SourceFile]) -> Vec<String> {
        upward(&arrows(files), &["a", "b", "c", "z"])
    }

    #[test]
    fn a_dependency_that_points_up_is_found() {
        let files = [
            file("a/x.rs", "use crate::b::B;"),
            file("b.rs", "use std::io;\nuse crate::{z::Z, c};"),
            file("c/mod.rs", "fn f() { let _ = vec![crate::a::x::g()]; }"),
            file("z.rs", "struct Z;"),
        ];
        assert_eq!(complaints(&files), ["c uses a (src/broker/src/c/mod.rs)"]);
    }

    #[test]
    fn a_name_that_the_root_imports_from_a_sibling_counts() {
        let files = [
            file("lib.rs", "pub use b::{x::B, Old as New}; use a::A;"),
            file("a.rs", "use crate::{A, New};"),
            file("c.rs", "use crate::b::x;"),
            file("b/x.rs", "use crate::{A, B};"),
        ];
        let expected = ["src/broker/src/a.rs uses New", "src/broker/src/c.rs uses b"];
        assert_eq!(uses_of_siblings(&files, &["b"]), expected);
    }

    #[test]
    fn paths_that_climb_to_the_root_are_read() {
        let files = [
            file("a/x/y.rs", "use super::super::super::b::B;"),
            file("b/mod.rs", "use super::a; use self::a::Own;"),
        ];
        assert_eq!(complaints(&files), ["b uses a (src/broker/src/b/mod.rs)"]);
        assert!(arrows(&files)["a"].contains_key("b"));
    }

    #[test]
    fn paths_within_a_layer_and_those_of_tests_do_not_count() {
        let files = [
            file("a.rs", "use crate::b;"),
            file("b/x.rs", "use super::a::A; use crate::b::a;"),
            file("c.rs", "#[cfg(test)] mod tests { use crate::a; }"),
        ];
        assert_eq!(complaints(&files), [""; 0]);
    }
}
