//! Runs the SQL examples in `docs/`, in order, and checks that each page shows the actual results.
//!
//! `bash docs/generate` writes the results into the pages instead. Only timestamps are masked, so an example must show
//! nothing else that varies between runs.

/// The page with this path, relative to `docs/`. Defined before the modules, which use it.
macro_rules! page {
    ($name:literal) => {
        $crate::docs::Page {
            name: $name,
            text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/", $name)),
        }
    };
}

mod catalogs;
mod clock;
mod developing;
mod examples;
mod filters;
mod guarantees;
mod inspecting;
mod links;
mod operating;
mod options;
mod page;
mod psql;
mod send_options;
mod tables;

use std::path::{Path, PathBuf};
use std::{env, fs};

use vtq_tests::TestDb;

use self::psql::Session;

/// A page whose text is compiled in, because the tests may run without the repository.
struct Page {
    name: &'static str,
    text: &'static str,
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Runs the SQL of a page, and compares the results with the page or writes them into it.
async fn check(page: &Page, open: impl AsyncFnOnce(TestDb) -> Session) {
    let is_writing = env::var("VTQ_DOCS").is_ok_and(|mode| mode == "write");
    let path = repository().join("docs").join(page.name);
    let text = if is_writing { fs::read_to_string(&path).unwrap() } else { page.text.to_owned() };
    let mut session = open(TestDb::new().await).await;

    let right = page::filled_in(&text, &mut session).await;

    if is_writing {
        if right != text {
            // Other tests read the page meanwhile, so it is replaced in one step.
            let draft = path.with_extension("draft");
            fs::write(&draft, right).unwrap();
            fs::rename(draft, path).unwrap();
        }
    } else if let Some(difference) = difference(&text, &right) {
        panic!(
            "docs/{} is out of date: run `bash docs/generate`, and read what it changes\n{difference}",
            page.name
        );
    }
}

/// The first lines in which two texts differ.
fn difference(got: &str, expected: &str) -> Option<String> {
    let mut lines = got.lines();
    let mut number = 0;
    for expected in expected.lines() {
        number += 1;
        let got = lines.next().unwrap_or_default();
        if got != expected {
            return Some(format!("line {number}\n  the page: {got}\n  expected: {expected}"));
        }
    }
    lines.next().map(|got| format!("line {}\n  the page: {got}\n  expected: nothing more", number + 1))
}
