//! A documented export is a promise to other programs (ADR 72), so `exports.tsv` lists each one.
//!
//! Found by syntax: every `pub` module, item, re-export, field and method, and the variants and
//! trait items of a `pub` type, unless it or its parent is `#[doc(hidden)]`. A `pub` declaration
//! in a private module counts too, because a signature can expose it. A line names no module, so
//! code may move within its crate. Not found: items that a macro or a build script generates.
//! `.ci/semver` compares paths and signatures with the last release.

use std::collections::{BTreeMap, BTreeSet};

use quote::ToTokens;
use syn::{Attribute, Fields, Ident, ImplItem, Item, TraitItem, Type, UseTree, Visibility};

use crate::source::{SourceFile, is_test, production, repository};
use crate::text::one_line;
use crate::walk::line;

const LIST: &str = "tests/tidy/exports.tsv";

/// A crate and a declaration, such as `fn Quorum::submit`.
type Export = (String, String);

struct Declaration {
    kind: &'static str,
    /// The type or trait of a member.
    owner: Option<String>,
    name: String,
    is_hidden: bool,
    place: String,
}

fn is_hidden(attributes: &[Attribute]) -> bool {
    let mut texts = attributes
        .iter()
        .map(|a| one_line(a.meta.to_token_stream()));
    texts.any(|text| text == "doc(hidden)")
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

struct Declarations<'f> {
    path: &'f str,
    found: &'f mut Vec<Declaration>,
    /// The folders of the modules that are hidden, and whose items are in other files.
    hidden_modules: &'f mut Vec<String>,
}

impl Declarations<'_> {
    fn note(&mut self, kind: &'static str, owner: Option<String>, name: &Ident, hidden: bool) {
        self.found.push(Declaration {
            kind,
            owner,
            name: name.to_string(),
            is_hidden: hidden,
            place: format!("{}:{}", self.path, line(name)),
        });
    }

    fn member(&mut self, kind: &'static str, owner: &Ident, name: &Ident, of: &[Attribute]) {
        if !is_test(of) {
            self.note(kind, Some(owner.to_string()), name, is_hidden(of));
        }
    }

    fn item(&mut self, item: &Item, hidden: bool) {
        let (kind, visibility, attributes, name) = match item {
            Item::Const(i) => ("const", &i.vis, &i.attrs, &i.ident),
            Item::Enum(i) => ("enum", &i.vis, &i.attrs, &i.ident),
            Item::Fn(i) => ("fn", &i.vis, &i.attrs, &i.sig.ident),
            Item::Mod(i) => ("mod", &i.vis, &i.attrs, &i.ident),
            Item::Static(i) => ("static", &i.vis, &i.attrs, &i.ident),
            Item::Struct(i) => ("struct", &i.vis, &i.attrs, &i.ident),
            Item::Trait(i) => ("trait", &i.vis, &i.attrs, &i.ident),
            Item::Type(i) => ("type", &i.vis, &i.attrs, &i.ident),
            Item::Impl(i) if !is_test(&i.attrs) && !is_hidden(&i.attrs) => return self.methods(i),
            Item::Use(i) if is_public(&i.vis) && !is_test(&i.attrs) => {
                return self.re_exports(&i.tree, None, hidden || is_hidden(&i.attrs));
            }
            _ => return,
        };
        if is_test(attributes) {
            return;
        }
        let hidden = hidden || is_hidden(attributes);
        if let Item::Mod(module) = item {
            let items = module.content.iter().flat_map(|(_, items)| items);
            items.for_each(|item| self.item(item, hidden));
            if hidden {
                let parent = module_of(self.path);
                self.hidden_modules.push(format!("{parent}{name}/"));
            }
        }
        if is_public(visibility) {
            self.note(kind, None, name, hidden);
            if !hidden {
                self.members(item, name);
            }
        }
    }

    fn members(&mut self, item: &Item, owner: &Ident) {
        match item {
            Item::Struct(of) if matches!(of.fields, Fields::Named(_)) => {
                for field in of.fields.iter().filter(|field| is_public(&field.vis)) {
                    let name = field.ident.as_ref().expect("the fields have names");
                    self.member("field", owner, name, &field.attrs);
                }
            }
            Item::Enum(of) => {
                for variant in &of.variants {
                    self.member("variant", owner, &variant.ident, &variant.attrs);
                }
            }
            Item::Trait(of) => {
                for member in &of.items {
                    match member {
                        TraitItem::Const(i) => self.member("const", owner, &i.ident, &i.attrs),
                        TraitItem::Fn(i) => self.member("fn", owner, &i.sig.ident, &i.attrs),
                        TraitItem::Type(i) => self.member("type", owner, &i.ident, &i.attrs),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }

    fn methods(&mut self, block: &syn::ItemImpl) {
        let Type::Path(of) = &*block.self_ty else {
            return;
        };
        let owner = &of.path.segments.last().expect("a path has a name").ident;
        for member in &block.items {
            match member {
                ImplItem::Const(i) if is_public(&i.vis) => {
                    self.member("const", owner, &i.ident, &i.attrs);
                }
                ImplItem::Fn(i) if is_public(&i.vis) => {
                    self.member("fn", owner, &i.sig.ident, &i.attrs);
                }
                _ => {}
            }
        }
    }

    fn re_exports(&mut self, tree: &UseTree, parent: Option<&Ident>, hidden: bool) {
        match tree {
            UseTree::Path(path) => self.re_exports(&path.tree, Some(&path.ident), hidden),
            UseTree::Name(name) => self.note("use", None, &name.ident, hidden),
            UseTree::Rename(name) => self.note("use", None, &name.rename, hidden),
            UseTree::Glob(_) => self.note("glob", None, parent.expect("a module"), hidden),
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.re_exports(tree, parent, hidden);
                }
            }
        }
    }
}

/// The folder in which the modules of a file lie, with a slash at its end.
fn module_of(path: &str) -> String {
    let own = ["mod.rs", "lib.rs", "main.rs"].map(|name| path.strip_suffix(name));
    let own = own.into_iter().flatten().find(|rest| rest.ends_with('/'));
    own.map_or_else(|| format!("{}/", path.trim_end_matches(".rs")), Into::into)
}

/// The declarations of one crate. `files` has each module before its parent.
fn declarations(files: &[&SourceFile]) -> Vec<Declaration> {
    let mut found = Vec::new();
    let mut hidden_modules: Vec<String> = Vec::new();
    for file in files.iter().rev() {
        let module = module_of(&file.path);
        let hidden = hidden_modules.iter().any(|above| module.starts_with(above));
        let mut declarations = Declarations {
            path: &file.path,
            found: &mut found,
            hidden_modules: &mut hidden_modules,
        };
        for item in &file.tree.items {
            declarations.item(item, hidden);
        }
    }
    found
}

/// The places of each documented export. Two modules may declare the same name.
fn exports(files: &[SourceFile]) -> BTreeMap<Export, Vec<String>> {
    let mut exports = BTreeMap::<Export, Vec<String>>::new();
    let packages: BTreeSet<&str> = files.iter().map(|file| &*file.package).collect();
    for package in packages {
        let own: Vec<_> = files.iter().filter(|f| f.package == package).collect();
        let found = declarations(&own);
        let names = |hidden: bool| -> BTreeSet<&str> {
            let items = found
                .iter()
                .filter(|d| d.owner.is_none() && d.kind != "use");
            let items = items.filter(|d| d.is_hidden == hidden);
            items.map(|d| &*d.name).collect()
        };
        let documented = names(false);
        let hidden = &names(true) - &documented;
        for each in found.iter().filter(|each| !each.is_hidden) {
            let name = match &each.owner {
                Some(owner) if documented.contains(&**owner) => format!("{owner}::{}", each.name),
                None if !hidden.contains(&*each.name) => each.name.clone(),
                _ => continue,
            };
            let export = (package.to_owned(), format!("{} {name}", each.kind));
            exports.entry(export).or_default().push(each.place.clone());
        }
    }
    exports
}

fn complaints(found: &BTreeMap<Export, Vec<String>>, list: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut listed = BTreeMap::<Export, usize>::new();
    for row in list.lines().filter(|row| !row.starts_with('#')) {
        match row.split('\t').collect::<Vec<_>>()[..] {
            [package, declaration, reason] if !reason.trim().is_empty() => {
                let export = (package.to_owned(), declaration.to_owned());
                *listed.entry(export).or_default() += 1;
            }
            _ => complaints.push(format!("without a release or a reason: {row}")),
        }
    }
    for (export @ (package, declaration), places) in found {
        if places.len() > listed.get(export).copied().unwrap_or_default() {
            let places = places.join(", ");
            complaints.push(format!("not listed: {package}\t{declaration}\t({places})"));
        }
    }
    for (export @ (package, declaration), count) in &listed {
        if *count > found.get(export).map_or(0, Vec::len) {
            complaints.push(format!("gone or hidden: {package}\t{declaration}"));
        }
    }
    complaints
}

#[test]
fn a_new_documented_export_is_listed_on_purpose() {
    let list = std::fs::read_to_string(repository().join(LIST)).expect("the list of exports");
    let complaints = complaints(&exports(&production()), &list);
    assert!(
        complaints.is_empty(),
        "{LIST} does not fit the code.\n\n{}\n\nAn item that only our crates need is `pub(crate)`, or has \
         `#[doc(hidden)]` at its definition. Add a line by hand only if other programs are meant to use the item. \
         Remove a line only if `.ci/semver` still passes.",
        complaints.join("\n")
    );
}

#[test]
fn deprecated_items_are_in_the_released_file_of_their_crate() {
    let files = production();
    let misplaced = files.iter().filter(|file| !file.is_released_names());
    let code = |file: &SourceFile| file.tree.to_token_stream().to_string();
    let misplaced = misplaced.filter(|file| code(file).contains("# [deprecated"));
    let misplaced: Vec<_> = misplaced.map(|file| &file.path).collect();
    assert!(misplaced.is_empty(), "use src/released.rs: {misplaced:?}");
}

#[test]
fn documented_declarations_are_found_and_hidden_ones_are_not() {
    let file = |path: &str, text: &str| SourceFile {
        package: "a".into(),
        path: format!("src/a/src/{path}"),
        tree: syn::parse_file(text).unwrap(),
    };
    let root = "
        #[doc(hidden)] pub mod inner;
        mod private;
        pub use private::{Open, Internal, Open as Alias};
        #[cfg(test)] pub fn for_tests() {}";
    let private = "
        pub struct Open { pub shown: u8, #[doc(hidden)] pub not_shown: u8, own: u8 }
        impl Open { pub fn new() {} pub(crate) fn own() {} #[doc(hidden)] pub fn ours() {} }
        #[doc(hidden)] pub struct Internal { pub field: u8 }
        impl Internal { pub fn new() {} }
        pub(crate) struct Own { pub field: u8 }
        pub enum Kind { First }";
    let found = exports(&[
        file("inner/deep.rs", "pub fn deep() {}"),
        file("inner/mod.rs", "pub mod deep; pub fn shallow() {}"),
        file("private.rs", private),
        file("lib.rs", root),
    ]);
    let names: Vec<_> = found.keys().map(|(_, name)| &**name).collect();
    let expected = "enum Kind, field Open::shown, fn Open::new, struct Open, use Alias, use Open, variant Kind::First";
    assert_eq!(names.join(", "), expected);

    let rows: Vec<_> = names.iter().map(|n| format!("a\t{n}\t0.1.3\n")).collect();
    let wrong = |list: String| complaints(&found, &list).concat();
    assert_eq!(wrong(rows.concat()), "");
    assert!(wrong(rows[1..].concat()).starts_with("not listed: a\tenum Kind"));
    assert!(wrong(rows.concat() + &rows[0]).starts_with("gone or hidden"));
    assert!(wrong(rows.concat() + "a\tfn new\t\n").starts_with("without a release"));
}
