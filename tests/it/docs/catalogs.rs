//! The manual's lists of log events and doctor findings, each from its source.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use vtq::events::{Event, GROUPS};
use vtq_tests::findings;

use super::psql::Session;
use super::{check, repository};

pub(super) fn events() -> String {
    let row = |event: &&Event| {
        let (first, rest) = event.text.split_at(1);
        let notes: String = event.notes.iter().map(|note| format!(" {note}.")).collect();
        let fields: Vec<String> = event.fields.iter().map(|field| format!("`{field}`")).collect();
        let meaning = format!("{}{rest}.{notes}", first.to_uppercase()).replace("--pipe", "`--pipe`");
        format!("\n| `{}` | {} | {meaning} | {} |", event.name, event.level.as_str(), fields.join(", "))
    };
    let sections = GROUPS.iter().map(|(title, events)| {
        let rows: String = events.iter().map(row).collect();
        format!("### {title}\n\n| Event | Level | Meaning | Fields |\n|---|---|---|---|{rows}")
    });
    sections.collect::<Vec<_>>().join("\n\n")
}

/// Each source file of doctor describes its codes in comments of the form `Finding CODE: MEANING`.
pub(super) fn doctor_findings() -> String {
    let source = findings::source();
    let comments = source.lines().filter_map(|line| line.get(2..)?.strip_prefix(" Finding "));
    let meanings: BTreeMap<&str, &str> = comments.filter_map(|comment| comment.split_once(": ")).collect();
    assert_eq!(meanings.keys().copied().collect::<BTreeSet<_>>(), findings::codes(&source));
    let rows: String = meanings.iter().map(|(code, meaning)| format!("\n| `{code}` | {meaning} |")).collect();
    format!("| Code | Meaning |\n|---|---|{rows}")
}

#[tokio::test]
async fn events_page_is_current() {
    check(&page!("manual/events.md"), Session::plain).await;
}

#[tokio::test]
async fn errors_page_is_current() {
    check(&page!("manual/errors.md"), Session::plain).await;
}

/// Finds the names of events in the sources of the Python and TypeScript packages.
fn events_of_the_packages() -> BTreeSet<String> {
    // Each row has a path, the text before a name, and the start of that name.
    let places = [
        ("python/src", r#""event": ""#, ""),
        ("python/src/vtq/_step_log.py", "\"", "step_"),
        ("typescript/src", "event: '", ""),
        ("typescript/src/step-log.ts", " ", "step_"),
    ];
    let mut names = BTreeSet::new();
    for (path, before, start) in places {
        let source = findings::read_all(&repository().join("clients").join(path));
        let marker = format!("{before}{start}");
        assert!(source.contains(&marker), "{path} has no events");
        for rest in source.split(&marker).skip(1) {
            let (end, _) = rest.split_once(['"', '\'', ':']).unwrap();
            names.insert(format!("{start}{end}"));
        }
    }
    names
}

#[test]
fn catalog_matches_the_events_of_the_packages() {
    let logged = events_of_the_packages();
    let listed: Vec<&str> = GROUPS.iter().flat_map(|(_, events)| *events).map(|event| event.name).collect();
    let (_, own) = GROUPS.iter().find(|(title, _)| *title == "Python and TypeScript").unwrap();

    let unlisted: Vec<_> = logged.iter().filter(|name| !listed.contains(&name.as_str())).collect();
    let unused: Vec<_> = own.iter().map(|event| event.name).filter(|name| !logged.contains(*name)).collect();

    assert!(unlisted.is_empty(), "add these events to crates/vtq/src/events.rs: {unlisted:?}");
    assert!(unused.is_empty(), "no package logs these events: {unused:?}");
}

#[tokio::test]
async fn reference_names_the_columns_that_each_function_returns() {
    let db = vtq_tests::TestDb::new().await;
    let client = db.client().await;
    let page =
        fs::read_to_string(repository().join("docs/manual/reference.md")).unwrap().replace("\n    ", " ");
    let blocks = page
        .split("```text\nvtq.")
        .skip(1)
        .filter_map(|rest| rest.split("\n```").next()?.split_once(")\nreturns "));
    let mut checked_ct = 0;
    for (call, result) in blocks {
        let (name, arguments) = call.split_once('(').unwrap();
        let typed =
            arguments.split(", ").filter_map(|argument| argument.split(" = ").next()?.split_once(' '));
        let nulls: Vec<String> =
            typed.map(|(argument, kind)| format!("{argument} => NULL::{kind}")).collect();
        let query = format!("SELECT * FROM vtq.{name}({})", nulls.join(", "));
        let result = result.trim_start_matches("rows of ");
        // The column of a plain value has the function's name.
        let named = format!("{name} {result}");
        let columns =
            result.strip_prefix('(').map_or(named.as_str(), |columns| columns.trim_end_matches(')'));
        let documented = columns.split(", ").map(|column| column.split_once(' ').unwrap());
        let documented: Vec<String> =
            documented.map(|(column, kind)| format!("NULL::{kind} AS {column}")).collect();

        let describe = async |sql: &str| {
            let statement = client.prepare(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
            statement
                .columns()
                .iter()
                .map(|column| format!("{} {}", column.name(), column.type_()))
                .collect::<Vec<_>>()
        };

        assert_eq!(
            describe(&query).await,
            describe(&format!("SELECT {}", documented.join(", "))).await,
            "{query}"
        );
        checked_ct += 1;
    }
    assert!(checked_ct > 100, "{checked_ct}");
}
