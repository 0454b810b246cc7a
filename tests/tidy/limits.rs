//! `limits.tsv` names a test, or the file of one, for each bound; the test must be there.

use std::collections::BTreeSet;
use std::path::Path;

use crate::source::repository;

/// Names of all functions under `folder`.
fn functions(folder: &Path, found: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(folder).expect("a folder of the repository can be read") {
        let path = entry
            .expect("a folder of the repository can be read")
            .path();
        if path.is_dir() && !path.ends_with("target") {
            functions(&path, found);
        } else if path.extension().is_some_and(|e| e == "rs") {
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            let names = text.split("fn ").skip(1).filter_map(|rest| {
                let end = rest.find(['(', '<'])?;
                rest.get(..end).map(str::to_owned)
            });
            found.extend(names);
        }
    }
}

#[test]
fn each_bound_has_a_test_that_exists() {
    let root = repository();
    let table = include_str!("limits.tsv");
    let mut known = BTreeSet::new();
    for folder in ["src", "tiering", "tests"] {
        functions(&root.join(folder), &mut known);
    }
    assert!(table.lines().count() > 20, "the table was not read");
    let mut wrong = Vec::new();
    for line in table.lines() {
        let [subject, _, tests] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("limits.tsv: not three columns: {line}");
        };
        for test in tests.split(' ') {
            let is_there = known.contains(test) || test.contains('/') && root.join(test).exists();
            if test.is_empty() || !is_there {
                wrong.push(format!("{subject}: the test {test:?} does not exist"));
            }
        }
    }
    assert!(wrong.is_empty(), "limits.tsv:\n{}", wrong.join("\n"));
}
