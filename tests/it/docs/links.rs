//! Checks the relative links in the Markdown files, and the table of contents of the book.

use std::fs;
use std::path::{Path, PathBuf};

use super::repository;

#[test]
fn every_link_leads_to_a_file_and_its_heading() {
    let mut broken = Vec::new();
    let mut followed = 0;

    for page in ["", "docs", "docs/manual", "docs/internals", "sql", "tests", "crates/vtq-bench"]
        .into_iter()
        .flat_map(pages_in)
    {
        let text = prose(&page);
        let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            followed += 1;
            if !(target.exists() && (anchor.is_empty() || has_heading(&target, anchor))) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }

    assert!(broken.is_empty(), "broken links: {broken:#?}");
    assert!(followed > 100, "only {followed} links were followed: are the pages read?");
}

/// mdBook silently omits a page that `SUMMARY.md` does not list.
#[test]
fn the_book_lists_every_page() {
    let summary = page!("SUMMARY.md").text;

    for folder in ["manual", "internals"] {
        for page in pages_in(&format!("docs/{folder}")) {
            let link = format!("({folder}/{})", page.file_name().unwrap().to_str().unwrap());
            assert!(summary.contains(&link), "docs/SUMMARY.md does not list {link}");
        }
    }
}

pub(super) fn pages_in(folder: &str) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(repository().join(folder)).unwrap();
    entries
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|ending| ending == "md"))
}

/// Returns the page without its code blocks.
fn prose(page: &Path) -> String {
    fs::read_to_string(page).unwrap().split("\n```").step_by(2).collect()
}

/// An anchor is its heading in lower case, with hyphens for spaces and without other punctuation.
fn has_heading(page: &Path, anchor: &str) -> bool {
    prose(page).lines().filter(|line| line.starts_with('#')).any(|line| {
        let heading = line.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
        heading.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).eq(anchor.chars())
    })
}
