//! Every relative link of a document leads to a file, and to a heading if it names one.

use std::fs;
use std::path::{Path, PathBuf};

use crate::source::repository;

fn documents(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("a folder of the repository can be read");
    let paths = entries.map(|entry| entry.expect("an entry can be read").path());
    paths
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .collect()
}

/// As GitHub derives them.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    let headings = text.lines().filter(|line| line.starts_with('#'));
    headings.map(|heading| {
        let mut anchor = heading.trim_start_matches(['#', ' ']).to_lowercase();
        anchor.retain(|c| c.is_alphanumeric() || " -_".contains(c));
        anchor.replace(' ', "-")
    })
}

#[test]
fn every_link_has_its_target() {
    let mut broken = Vec::new();
    for folder in [
        ".",
        "docs",
        "docs/adr",
        "terraform",
        "config/helm/strandline",
    ] {
        let folder = repository().join(folder);
        for page in documents(&folder) {
            let text = fs::read_to_string(&page).expect("a document is text");
            let links = text
                .split("](")
                .skip(1)
                .filter_map(|rest| Some(rest.split_once(')')?.0));
            for link in links.filter(|link| !link.contains("://")) {
                let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
                let target = if file.is_empty() {
                    page.clone()
                } else {
                    folder.join(file)
                };
                let has_anchor = || {
                    fs::read_to_string(&target)
                        .is_ok_and(|text| anchors(&text).any(|one| one == anchor))
                };
                if !target.exists() || !anchor.is_empty() && !has_anchor() {
                    broken.push(format!("{}: {link}", page.display()));
                }
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}
