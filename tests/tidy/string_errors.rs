//! An error has a type, so that no caller matches on its text. `string_errors.tsv` has the number
//! of `Result<_, String>` that each crate still has outside its `released.rs`. A number only falls.

use std::collections::BTreeMap;
use std::fmt::Write;

use syn::visit::{self, Visit};
use syn::{GenericArgument, Item, PathArguments, PathSegment, Type};

use crate::source::{is_test, production, repository};

const FILE: &str = "tests/tidy/string_errors.tsv";
const HEAD: &str = "# The most `Result<_, String>` that a crate may have. See string_errors.rs.\n";

#[derive(Default)]
struct Counter(usize);

impl Visit<'_> for Counter {
    fn visit_item(&mut self, item: &Item) {
        let attributes = match item {
            Item::Mod(item) => &item.attrs[..],
            Item::Fn(item) => &item.attrs,
            Item::Impl(item) => &item.attrs,
            _ => &[],
        };
        if !is_test(attributes) {
            visit::visit_item(self, item);
        }
    }

    fn visit_path_segment(&mut self, segment: &PathSegment) {
        if segment.ident == "Result"
            && let PathArguments::AngleBracketed(arguments) = &segment.arguments
            && let Some(GenericArgument::Type(Type::Path(error))) = arguments.args.iter().nth(1)
            && error.path.is_ident("String")
        {
            self.0 += 1;
        }
        visit::visit_path_segment(self, segment);
    }
}

fn count(file: &syn::File) -> usize {
    let mut counter = Counter::default();
    counter.visit_file(file);
    counter.0
}

#[test]
fn no_crate_gains_a_string_error() {
    let mut found = BTreeMap::<String, usize>::new();
    for file in production() {
        if !file.is_released_names() {
            *found.entry(file.package).or_default() += count(&file.tree);
        }
    }
    let path = repository().join(FILE);
    let text = std::fs::read_to_string(&path).expect("the list can be read");
    let rows = text.lines().filter_map(|line| line.split_once('\t'));
    let listed: BTreeMap<&str, usize> = rows
        .map(|(package, most)| (package, most.parse().expect("a count is a number")))
        .collect();
    let mut renewed = HEAD.to_owned();
    for (package, count) in &found {
        let most = listed.get(package.as_str()).copied().unwrap_or(0);
        assert!(
            *count <= most,
            "{package} has {count} `Result<_, String>`, and may have {most}: give the new error a type"
        );
        if *count > 0 {
            let _ = writeln!(renewed, "{package}\t{count}");
        }
    }
    if std::env::var_os("UPDATE_TIDY").is_some() {
        std::fs::write(path, renewed).expect("tests/tidy can be written");
    } else {
        assert_eq!(text, renewed, "a count has fallen; UPDATE_TIDY=1 lowers it");
    }
}

#[test]
fn only_errors_of_production_code_are_counted() {
    let code = "fn a() -> Result<Vec<Result<u8, String>>, String> {}
                fn b() -> Result<String, Error> {}
                #[cfg(test)] mod tests { fn c() -> Result<(), String> {} }";
    assert_eq!(count(&syn::parse_file(code).unwrap()), 2);
}
