//! Installs the SQL functions, and checks whether those in a database match this library's.

use std::sync::LazyLock;

use tokio_postgres::GenericClient;
use tokio_postgres::error::SqlState;

use super::digest;
use super::file::{FUNCTIONS_CHECKSUM, run_file};
use super::history::{FUNCTIONS_VERSION, History, record};
use super::revision::REVISION;
use crate::error::{Error, Result};
use crate::sql::call::{self, Caller};
use crate::sql::param::Params;
use crate::sql::{self, File, install};

/// Installs all functions, unless those in the database already match. Returns whether it installed them.
pub(super) async fn install_if_changed<C: GenericClient + Caller>(
    client: &C,
    history: &History,
) -> Result<bool> {
    if are_current(client, history).await? {
        return Ok(false);
    }
    for file in sql::FUNCTIONS {
        install(client, file).await?;
    }
    client.batch_execute(&closing_sql()).await.map_err(|error| Error::db("migrate", &error))?;
    record(client, FUNCTIONS_VERSION, "functions", &FUNCTIONS_CHECKSUM).await?;
    Ok(true)
}

pub(super) async fn are_current<C: Caller>(client: &C, history: &History) -> Result<bool> {
    Ok(history.has_our_functions() && changed(client).await?.is_empty())
}

/// The only function that has no file, because its body depends on the checksum of the files.
const REVISION_FUNCTION: &str = "_revision";

fn revision_body() -> String {
    format!("SELECT {}", *REVISION)
}

/// Returns the statements that follow the files of functions: they store the revision, set the privileges and create a trigger.
pub(super) fn closing_sql() -> String {
    let close = install::CLOSE.replace(install::NAMES, &names().join(","));
    let revision = install::create_revision_function(&revision_body());
    format!("{revision}\n{close};\n{}", install::CREATE_REPLICA_TRIGGER)
}

/// Returns the statements that follow the files of schema `pgmq`.
pub(super) fn pgmq_closing_sql() -> String {
    let names: Vec<&str> = PGMQ_DEFINITIONS.iter().map(|function| function.name).collect();
    format!("{};\n{};", install::PREPARE_PGMQ, install::MARK_PGMQ.replace(install::NAMES, &names.join(",")))
}

/// Returns the names of this program's functions in schema `vtq`.
pub(super) fn names() -> Vec<&'static str> {
    DEFINITIONS.iter().map(|function| function.name).chain([REVISION_FUNCTION]).collect()
}

/// Returns the revision of the installed functions, without relying on the record of migrations.
pub(super) async fn installed_revision<C: Caller>(client: &C) -> Result<i32> {
    let what = "look up the functions";
    match call::value(client, what, install::HAS_REVISION_FUNCTION, &[]).await? {
        true => call::value(client, what, install::INSTALLED_REVISION, &[]).await,
        false => Ok(0),
    }
}

/// Lists the roles, quoted, that may execute all of vtq's installed functions.
pub(super) async fn grantees<C: Caller>(client: &C) -> Result<Vec<String>> {
    call::values(client, "look up the functions", install::RUNNERS, &[&names()]).await
}

/// Grants these roles EXECUTE on the functions that this transaction has installed.
pub(super) async fn grant<C: GenericClient + Caller>(client: &C, roles: &[String]) -> Result<()> {
    if roles.is_empty() {
        return Ok(());
    }
    let what = "grant the new functions";
    let grant: String =
        call::value(client, what, install::GRANT_INSTALLED, &[&names(), &roles.to_vec()]).await?;
    client.batch_execute(&grant).await.map_err(|error| Error::db(what, &error))
}

/// Marks the private functions that this release no longer defines. Call it in the transaction that installs the others.
pub(super) async fn retire_unused<C: Caller>(client: &C) -> Result<()> {
    clean_up(client, true).await
}

/// Drops the private functions that an earlier release has retired, and that nothing calls any more.
pub(super) async fn drop_unused<C: Caller>(client: &C) -> Result<()> {
    clean_up(client, false).await
}

/// Returns the qualified name of each function, and the digest of its body.
pub(super) fn digests() -> (Vec<String>, Vec<String>) {
    let definitions = DEFINITIONS.iter().chain(&*PGMQ_DEFINITIONS);
    definitions
        .map(|function| (format!("{}.{}", function.schema, function.name), function.digest.clone()))
        .chain([(format!("vtq.{REVISION_FUNCTION}"), digest::of_body(&revision_body()))])
        .unzip()
}

/// Returns a statement for a printed script. It fails if a tool has changed the functions of these files on their way.
pub(super) fn verification_sql(files: &'static [File]) -> String {
    let (names, digests): (Vec<String>, Vec<String>) = files
        .iter()
        .flat_map(Definition::all)
        .map(|function| (format!("{}.{}", function.schema, function.name), function.digest))
        .unzip();
    let literal = |values: Vec<String>| format!("{{{}}}", values.join(",\n"));
    install::require_digests(&literal(names), &literal(digests))
}

async fn clean_up<C: Caller>(client: &C, is_installed: bool) -> Result<()> {
    let (names, digests) = digests();
    call::rows(
        client,
        "drop unused functions",
        install::DROP_UNUSED_FUNCTIONS,
        &[&names, &digests, &is_installed],
    )
    .await
    .map(drop)
}

/// Installs one file ahead of the others, so that a query can use it. The caller rolls that back.
pub(super) async fn install_ahead<C: GenericClient + Caller>(client: &C, name: &str) -> Result<()> {
    for file in sql::FUNCTIONS.iter().filter(|file| file.name == name) {
        install(client, file).await?;
    }
    Ok(())
}

/// Installs the functions of a file, in place of those that are there.
///
/// PostgreSQL cannot replace a function whose result columns have changed. Such a function is dropped and created
/// again, with the same grants.
pub(super) async fn install<C: GenericClient + Caller>(client: &C, file: &File) -> Result<()> {
    if replace(client, file.name, file.text).await? {
        return Ok(());
    }
    let mut parts = file.text.split(CREATE);
    run_file(client, file.name, parts.next().unwrap_or_default()).await?;
    for function in parts {
        let create = format!("{CREATE}{function}");
        if replace(client, file.name, &create).await? {
            continue;
        }
        let name = function.split('(').next().unwrap_or_default();
        let what = format!("replace function {name}");
        let row = call::row(client, &what, install::DROP_AND_GRANT, &[&name]).await?;
        let (drop, grant): (String, String) = (call::column(&row, 0, &what)?, call::column(&row, 1, &what)?);
        let anew = format!("{drop}; {create}\n; {grant}");
        client.batch_execute(&anew).await.map_err(|error| Error::db(&what, &error))?;
    }
    Ok(())
}

/// Creates or replaces functions. Returns `false`, and changes nothing, if the result type of one has changed.
async fn replace<C: GenericClient>(client: &C, name: &str, text: &str) -> Result<bool> {
    let db = |error| Error::db(format!("run sql/{name}.sql"), &error);
    match client.batch_execute(&format!("SAVEPOINT replace; {text}\n; RELEASE SAVEPOINT replace")).await {
        Err(error) if error.code() == Some(&SqlState::INVALID_FUNCTION_DEFINITION) => {
            client.batch_execute("ROLLBACK TO SAVEPOINT replace").await.map_err(db)?;
            Ok(false)
        }
        answer => answer.map(|()| true).map_err(db),
    }
}

/// Looks up which of our functions are missing or changed, by name.
///
/// A restore can lose functions, and security linters advise changing their `search_path` or SECURITY DEFINER.
pub(crate) async fn changed<C: Caller>(client: &C) -> Result<Vec<String>> {
    let definitions = &*DEFINITIONS;
    let names: Vec<&str> = definitions.iter().map(|definition| definition.name).collect();
    let digests: Vec<&str> = definitions.iter().map(|definition| definition.digest.as_str()).collect();
    let paths: Vec<Option<&str>> = definitions.iter().map(|definition| definition.search_path).collect();
    let setting_cts: Vec<i32> = definitions.iter().map(|definition| definition.setting_ct).collect();
    let definers: Vec<bool> = definitions.iter().map(|definition| definition.is_definer).collect();
    let params: Params<'_> = &[&names, &digests, &paths, &setting_cts, &definers];
    call::values(client, "look up the functions", install::CHANGED_FUNCTIONS, params).await
}

/// The properties of a function that are compared with `pg_proc`, parsed from its CREATE statement.
struct Definition<'a> {
    schema: &'a str,
    name: &'a str,
    digest: String,
    search_path: Option<&'a str>,
    setting_ct: i32,
    is_definer: bool,
}

/// The functions of schema `vtq`. A migration uses them in several steps, so they are parsed and hashed once.
static DEFINITIONS: LazyLock<Vec<Definition<'static>>> =
    LazyLock::new(|| sql::FUNCTIONS.iter().flat_map(Definition::all).collect());

/// The functions of schema `pgmq`.
static PGMQ_DEFINITIONS: LazyLock<Vec<Definition<'static>>> =
    LazyLock::new(|| sql::PGMQ.iter().flat_map(Definition::all).collect());

/// Parses the functions before a migration begins. On a busy machine, that can outlast a transaction's idle limit.
pub(super) fn parse_definitions() {
    LazyLock::force(&DEFINITIONS);
    LazyLock::force(&PGMQ_DEFINITIONS);
}

/// The text that precedes each function's name in a file.
const CREATE: &str = "\nCREATE OR REPLACE FUNCTION ";

impl<'a> Definition<'a> {
    /// Returns the functions of a file.
    fn all(file: &'a File) -> impl Iterator<Item = Self> {
        file.text.split(CREATE).skip(1).filter_map(Self::of)
    }

    /// Parses one function. `text` starts at its name.
    fn of(text: &'a str) -> Option<Self> {
        let mut parts = text.split("$$");
        let (head, body) = (parts.next()?, parts.next()?);
        let settings: Vec<&str> = head.lines().filter_map(|line| line.strip_prefix("SET ")).collect();
        let (schema, name) = head.split_once('(')?.0.split_once('.')?;
        Some(Self {
            schema,
            name,
            digest: digest::of_body(body),
            search_path: settings.iter().find_map(|setting| setting.strip_prefix("search_path = ")),
            setting_ct: i32::try_from(settings.len()).ok()?,
            is_definer: head.lines().any(|line| line == "SECURITY DEFINER"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A function that is not found would be dropped as unused.
    #[test]
    fn every_function_of_schema_pgmq_is_found() {
        for file in sql::PGMQ {
            assert_eq!(Definition::all(file).count(), file.text.matches(CREATE).count(), "{}", file.name);
        }
    }

    #[test]
    fn the_shape_of_every_function_is_found() {
        let definitions: Vec<_> = sql::FUNCTIONS.iter().flat_map(Definition::all).collect();

        let created = sql::FUNCTIONS.iter().map(|file| file.text.matches(CREATE).count()).sum::<usize>();
        assert!(created > 150, "{created}");
        assert_eq!(definitions.len(), created);
        let mut definers: Vec<_> = definitions
            .iter()
            .filter(|definition| definition.is_definer)
            .map(|definition| definition.name)
            .collect();
        definers.sort_unstable();
        assert_eq!(
            definers,
            [
                "_archive_ahead",
                "_cancel_batch_as_owner",
                "_due_as_owner",
                "_erase_as_owner",
                "_failed_as_owner",
                "_finish_as_owner",
                "_fire_as_owner",
                "_holds_as_owner",
                "_is_declared_as_owner",
                "_lookup_as_owner",
                "_maintain_tables_as_owner",
                "_manual_run_as_owner",
                "_notices_as_owner",
                "_outcomes_as_owner",
                "_pause_as_owner",
                "_publish_as_owner",
                "_runs_as_owner",
                "_schedule_add_as_owner",
                "_schedule_change_as_owner",
                "_schedules_as_owner",
                "_sequences_as_owner",
                "_signal_as_owner",
                "_subscribe_as_owner",
            ]
        );
    }
}
