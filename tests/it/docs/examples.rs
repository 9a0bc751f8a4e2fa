//! Compiles and runs the manual's Rust examples, and compares its excerpts with their sources.
//!
//! The Python and TypeScript examples run in the packages' `test_manual.py` and `manual.test.js`.

use std::process::{Command, ExitCode};
use std::{env, fs};

use vtq_tests::TestDb;

use super::repository;

/// A page's name, and the `main` function of one of its programs.
type Program = (&'static str, fn() -> ExitCode);

#[allow(
    unused,
    clippy::print_stdout,
    clippy::unit_arg,
    reason = "the examples print, and define more than they call"
)]
mod programs {
    include!(concat!(env!("OUT_DIR"), "/programs.rs"));
}

/// Tells a process of this test binary to run a page's programs.
const PAGE_VARIABLE: &str = "VTQ_DOCS_PAGE";
const RUNNER: &str = "docs::examples::rust_programs_print_what_their_pages_show";
/// A reader runs these first, in an empty database.
const GUIDES: [&str; 2] = ["quick-start", "rust"];

fn read(path: &str) -> String {
    fs::read_to_string(repository().join(path)).unwrap()
}

#[test]
fn rust_programs_print_what_their_pages_show() {
    if let Ok(page) = env::var(PAGE_VARIABLE) {
        for (_, main) in programs::PROGRAMS.iter().filter(|(name, _)| *name == page) {
            assert_eq!(main(), ExitCode::SUCCESS);
        }
        return;
    }
    let mut pages: Vec<_> = programs::PROGRAMS.iter().map(|(page, _)| *page).collect();
    pages.dedup();
    assert!(GUIDES.iter().all(|guide| pages.contains(guide)), "{pages:?}");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        for page in pages {
            let (db, runs) =
                if GUIDES.contains(&page) { (TestDb::empty().await, 2) } else { (TestDb::new().await, 1) };
            (0..runs).for_each(|_| run(page, &db));
        }
    });
}

/// The programs read `DATABASE_URL` and handle signals, so they need their own process.
fn run(page: &str, db: &TestDb) {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", RUNNER, "--nocapture"]).env(PAGE_VARIABLE, page).env("DATABASE_URL", db.url());

    let output = command.output().unwrap();

    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let text = read(&format!("docs/manual/{page}.md"));
    let (shown, _) = text.split_once("```text output\n").unwrap().1.split_once("```").unwrap();
    assert!(output.status.success(), "{page}.md has failed:\n{stdout}{stderr}");
    assert_eq!(stdout.matches(shown).count(), 1, "{page}.md must print this once:\n{shown}\n{stdout}");
}

/// The example projects have their own tests.
#[test]
fn excerpts_equal_their_example_projects() {
    let unindented = |text: &str| text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let mut checked = 0;

    for page in super::links::pages_in("docs/manual") {
        for excerpt in fs::read_to_string(&page).unwrap().split("<!-- excerpt: ").skip(1) {
            let (path, rest) = excerpt.split_once(" -->\n```").unwrap();
            let (code, _) = rest.split_once('\n').unwrap().1.split_once("```").unwrap();
            assert!(
                unindented(&read(path)).contains(&unindented(code)),
                "{page:?} differs from {path}:\n{code}"
            );
            checked += 1;
        }
    }

    assert!(checked > 10, "only {checked} excerpts were found");
}
