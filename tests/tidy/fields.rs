//! The numbers of fields and variants in CBOR: `fields.tsv` lists each with the level of `strandline.version` that brought it. A number
//! keeps its type for ever, and one that is not used any more is given to nothing else.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;

use quote::ToTokens;
use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Attribute, Fields, Item, LitInt, Meta, Token};

use crate::source::{is_test, production, repository};
use crate::text::one_line;

const HEAD: &str = "# Fields and variants of everything in CBOR. See fields.rs.\n\
    # crate, type, number, type of the field with its encoding, level, name. A number that nothing uses any more has the type \"-\".\n";
/// The type of a number that was given up.
const GIVEN_UP: &str = "-";
/// The highest released level, and the count of the numbers up to that level.
const RELEASED_LEVEL: i16 = 4;
const RELEASED_NUMBERS: usize = 1146;

/// Crate, type or variant, and number.
type Place = (String, String, u64);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Row {
    kind: String,
    level: i16,
    name: String,
}

fn path() -> PathBuf {
    repository().join("tests/tidy/fields.tsv")
}

fn listed() -> BTreeMap<Place, Row> {
    let text = std::fs::read_to_string(path()).unwrap_or_default();
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let row = |line: &str| {
        let mut columns = line.split('\t').map(str::to_owned);
        let mut next = || columns.next();
        let place = (next()?, next()?, next()?.parse().ok()?);
        let row = Row {
            kind: next()?,
            level: next()?.parse().ok()?,
            name: next()?,
        };
        Some((place, row))
    };
    lines
        .map(|line| row(line).unwrap_or_else(|| panic!("fields.tsv: {line}")))
        .collect()
}

/// A field or variant in the code.
struct Found {
    kind: String,
    name: String,
    /// A reader can do without it.
    is_optional: bool,
}

struct Numbers<'a> {
    package: &'a str,
    found: &'a mut BTreeMap<Place, Found>,
}

/// The number of `#[n(3)]` or `#[cbor(n(3), …)]`, and the other words in `cbor`.
fn number(attributes: &[Attribute]) -> Option<(u64, String)> {
    let value = |meta: &Meta| match meta {
        Meta::List(list) if list.path.is_ident("n") => {
            list.parse_args::<LitInt>().ok()?.base10_parse().ok()
        }
        _ => None,
    };
    attributes.iter().find_map(|attribute| {
        if !attribute.path().is_ident("cbor") {
            return Some((value(&attribute.meta)?, String::new()));
        }
        let parts = attribute.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated);
        let parts = parts.ok()?;
        let number = parts.iter().find_map(value)?;
        let others = parts.iter().filter(|part| value(part).is_none());
        let others: Vec<String> = others.map(|p| one_line(p.to_token_stream())).collect();
        Some((number, others.join(", ")))
    })
}

impl Numbers<'_> {
    fn fields(&mut self, of: &str, fields: &Fields) {
        for (position, field) in fields.iter().enumerate() {
            let Some((number, encoding)) = number(&field.attrs) else {
                continue;
            };
            let name = field.ident.as_ref();
            let name = name.map_or_else(|| position.to_string(), ToString::to_string);
            let declared = one_line(field.ty.to_token_stream());
            let found = Found {
                is_optional: declared.starts_with("Option<") || encoding.contains("default"),
                kind: [declared, encoding].join(" ").trim().to_owned(),
                name,
            };
            self.add(of, number, found);
        }
    }

    fn add(&mut self, of: &str, number: u64, found: Found) {
        let place = (self.package.to_owned(), of.to_owned(), number);
        let name = found.name.clone();
        let before = self.found.insert(place, found);
        assert!(before.is_none(), "{of}::{name}: {number} is there twice");
    }
}

impl<'ast> Visit<'ast> for Numbers<'_> {
    fn visit_item(&mut self, item: &'ast Item) {
        match item {
            Item::Mod(module) if is_test(&module.attrs) => {}
            Item::Struct(item) => self.fields(&item.ident.to_string(), &item.fields),
            Item::Enum(item) => {
                let of = item.ident.to_string();
                for variant in &item.variants {
                    let name = variant.ident.to_string();
                    if let Some((number, _)) = number(&variant.attrs) {
                        let found = Found {
                            kind: "variant".into(),
                            name: name.clone(),
                            is_optional: true,
                        };
                        self.add(&of, number, found);
                    }
                    self.fields(&format!("{of}::{name}"), &variant.fields);
                }
            }
            _ => visit::visit_item(self, item),
        }
    }
}

fn complaints(found: &BTreeMap<Place, Found>, listed: &BTreeMap<Place, Row>) -> Vec<String> {
    let mut wrong = Vec::new();
    for (place, field) in found {
        let shown = format!(
            "{} {}, number {}: {}",
            place.0, place.1, place.2, field.name
        );
        let Some(row) = listed.get(place) else {
            wrong.push(format!("not listed: {shown}"));
            continue;
        };
        if row.kind != field.kind {
            wrong.push(format!("{shown} was {}, and is {}", row.kind, field.kind));
        }
        let of_type = listed.range((place.0.clone(), place.1.clone(), 0)..=place.clone());
        let first = of_type.map(|(_, row)| row.level).min();
        if first.is_some_and(|first| row.level > first) && !field.is_optional {
            wrong.push(format!(
                "{shown} came later than its type: it needs Option or #[cbor(default)]"
            ));
        }
    }
    for (place, row) in listed {
        if row.kind != GIVEN_UP && !found.contains_key(place) {
            wrong.push(format!(
                "gone from the code: {place:?}, {}; its type in the list becomes \"{GIVEN_UP}\"",
                row.name
            ));
        }
    }
    wrong
}

#[test]
fn a_number_of_a_released_format_keeps_its_meaning() {
    let mut found = BTreeMap::new();
    for file in &production() {
        let package = &file.package;
        Numbers {
            package,
            found: &mut found,
        }
        .visit_file(&file.tree);
    }
    assert!(found.len() > 200, "the walk found too little");
    let mut listed = listed();
    if std::env::var_os("UPDATE_TIDY").is_some() {
        // Only adds: a line that is there is changed by hand.
        for (place, field) in &found {
            let row = || Row {
                kind: field.kind.clone(),
                level: RELEASED_LEVEL + 1,
                name: field.name.clone(),
            };
            listed.entry(place.clone()).or_insert_with(row);
        }
        let mut text = HEAD.to_owned();
        for ((package, of, number), Row { kind, level, name }) in &listed {
            let _ = writeln!(text, "{package}\t{of}\t{number}\t{kind}\t{level}\t{name}");
        }
        std::fs::write(path(), text).expect("tests/tidy can be written");
    }
    let released = listed.values().filter(|row| row.level <= RELEASED_LEVEL);
    assert_eq!(
        released.count(),
        RELEASED_NUMBERS,
        "level {RELEASED_LEVEL} is released; a new number needs the next level"
    );
    let wrong = complaints(&found, &listed);
    assert!(
        wrong.is_empty(),
        "tests/tidy/fields.tsv: {}\n\nA new number: UPDATE_TIDY=1 cargo test -p strandline-tidy. A released number \
         never changes its type; give the new form a new number.",
        wrong.join("\n")
    );
}

#[test]
fn a_changed_a_gone_and_a_late_compulsory_number_are_each_refused() {
    let place = |number| ("quorum".to_owned(), "T".to_owned(), number);
    let row = |kind: &str, level| Row {
        kind: kind.into(),
        level,
        name: "x".into(),
    };
    let field = |kind: &str, is_optional| Found {
        kind: kind.into(),
        name: "x".into(),
        is_optional,
    };
    let listed = BTreeMap::from([
        (place(0), row("i32", 1)),
        (place(1), row("String", 1)),
        (place(2), row("u8", 2)),
        (place(3), row("Option<u8>", 2)),
        (place(4), row(GIVEN_UP, 1)),
    ]);
    let found = BTreeMap::from([
        (place(0), field("i64", false)),
        (place(2), field("u8", false)),
        (place(3), field("Option<u8>", true)),
    ]);
    let wrong = complaints(&found, &listed);
    assert_eq!(wrong.len(), 3, "{wrong:?}");
    assert!(wrong[0].contains("was i32, and is i64"));
    assert!(wrong[1].contains("came later"));
    assert!(wrong[2].contains("gone from the code"));
}
