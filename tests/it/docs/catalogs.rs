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

#[test]
fn events_page_lists_the_events_of_the_packages() {
    let page = fs::read_to_string(repository().join("docs/manual/events.md")).unwrap();
    for (folder, key, quote) in [("python/src", r#""event": ""#, '"'), ("typescript/src", "event: '", '\'')] {
        let source = findings::read_all(&repository().join("clients").join(folder));
        let names: Vec<&str> =
            source.split(key).skip(1).filter_map(|rest| rest.split(quote).next()).collect();

        let missing: Vec<_> = names.iter().filter(|name| !page.contains(&format!("| `{name}` |"))).collect();

        assert!(names.len() > 5 && missing.is_empty(), "{folder}: {missing:?}");
    }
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
