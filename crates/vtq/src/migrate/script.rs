//! Prints the steps of a migration as one PL/pgSQL statement, for teams whose schema changes pass through another tool.
//!
//! `script.sql` is the frame, and declares the variables. The statements are those that `step.rs` runs.

use super::file::checksum;
use super::history::{FUNCTIONS_VERSION, PGMQ_VERSION, REBUILD_VERSION, VERSION, lock_sql};
use super::options::MigrateOptions;
use super::revision::{OLDEST, REVISION};
use super::step::{RETIRING_REVISION, SETTINGS, Step};
use super::{functions, old_workers, owner};
use crate::error::{Error, ErrorKind, Result};
use crate::sql::{self, File, LAST_GRANTING_VERSION, LAST_OFFLINE_VERSION, MIGRATIONS, Migration, install};

const FRAME: &str = include_str!("script.sql");
/// Each release, and the number of migrations that every build with its version has.
const RELEASES: [(&str, usize); 8] = [
    ("0.1.0", 9),
    ("0.2.0", 12),
    ("0.3.0", 14),
    ("0.4.0", 16),
    ("0.5.0", 17),
    ("0.6.0", 19),
    ("0.7.0", 22),
    ("0.8.0", 23),
];
/// Stands for a database without vtq. Its script also upgrades every release.
const NO_RELEASE: &str = "none";

/// Returns the script that upgrades from `release`.
pub(super) fn generate(release: &str, options: &MigrateOptions) -> Result<String> {
    let (applied, missing) = MIGRATIONS.split_at(applied_by(release)?);
    let is_pgmq_wanted = options.is_pgmq_wanted;
    let mut checks = vec![begin(is_pgmq_wanted)];
    let title = if release == NO_RELEASE {
        checks.push(create_schema());
        format!("Installs the schema of vtq {VERSION}.")
    } else {
        format!("Upgrades the schema of vtq from {release} to {VERSION}.")
    };
    checks.push(check_history(release, applied, is_pgmq_wanted));
    checks.push(execute(&old_workers::refusal_sql()));
    let steps = missing.iter().flat_map(Step::of_migration).chain(Step::CLOSING);
    let steps: Vec<String> = steps.map(|step| render(&step, is_pgmq_wanted)).collect();
    Ok(FRAME
        .replace("{title}", &title)
        .replace("{timeout}", &options.timeout.as_millis().min(i32::MAX as u128).to_string())
        .replace("{checks}", &checks.join("\n"))
        .replace("{steps}", &steps.join("\n\n")))
}

fn applied_by(release: &str) -> Result<usize> {
    if release == NO_RELEASE {
        return Ok(LAST_OFFLINE_VERSION as usize);
    }
    let version = release.strip_prefix('v').unwrap_or(release);
    let found = RELEASES.iter().find(|(known, _)| *known == version);
    found.map(|(_, migration_ct)| *migration_ct).ok_or_else(|| {
        let known = RELEASES.map(|(known, _)| known).join(", ");
        let why = format!(
            "cannot upgrade from release {release:?} to {VERSION}: it must be {known}, or {NO_RELEASE} for a database without vtq"
        );
        Error::new(ErrorKind::InvalidArgument, why)
    })
}

/// Takes the lock of migrations and the owner's role, and looks at the schema `pgmq`.
fn begin(is_pgmq_wanted: bool) -> String {
    format!(
        "{SETTINGS};
PERFORM {lock};
EXECUTE {owner} INTO owner_role, owner_may_do_all USING {is_pgmq_wanted};
PERFORM set_config('role', owner_role, true) WHERE owner_may_do_all;
EXECUTE {missing_privilege} INTO remark;
IF remark IS NOT NULL AND has_schema_privilege(to_regnamespace('vtq')::oid, 'CREATE') IS NOT TRUE THEN
    RAISE '%', remark USING ERRCODE = '42501';
END IF;
EXECUTE {pgmq} INTO has_pgmq_schema, has_our_pgmq, foreign_pgmq;
IF {is_pgmq_wanted} AND NOT has_our_pgmq AND foreign_pgmq IS NOT NULL THEN
    RAISE 'PGMQ is installed in schema pgmq (%): run vtq import pgmq', foreign_pgmq USING ERRCODE = 'VT005';
END IF;",
        lock = lock_sql(),
        owner = quoted(owner::OWNER),
        missing_privilege = quoted(install::MISSING_PRIVILEGE),
        pgmq = quoted(install::PGMQ),
    )
}

/// Creates the shared tables of a new database.
fn create_schema() -> String {
    let mut lines = vec![
        format!("IF to_regnamespace('vtq') IS NULL THEN\n    {}\nEND IF;", install::CREATE_SCHEMA),
        "IF NOT EXISTS (SELECT FROM pg_class AS c WHERE c.relnamespace = to_regnamespace('vtq')) THEN"
            .to_owned(),
        execute(&sql::SCHEMA_FILE.text.replacen(install::CREATE_SCHEMA, "", 1)),
        execute(install::BOOTSTRAP),
        execute(install::ADD_REVISION_COLUMNS),
    ];
    for migration in MIGRATIONS {
        lines.extend(migration.files_for_new_database().map(|file| execute(file.text)));
        lines.push(record(migration.version, migration.name, migration.files));
    }
    lines.push("END IF;".to_owned());
    lines.join("\n")
}

/// Rejects a schema that is older than the release, and leaves a current or a newer one unchanged.
fn check_history(release: &str, applied: &[Migration], is_pgmq_wanted: bool) -> String {
    format!(
        "IF NOT ({has_migrations}) THEN
    RAISE 'vtq is not installed: use the script of vtq migrate --sql --from {NO_RELEASE}' USING ERRCODE = 'VT005';
ELSIF NOT EXISTS (SELECT FROM vtq._migration) THEN
    RAISE 'vtq has no record of its migrations, as after a schema-only dump: run vtq migrate' USING ERRCODE = 'VT005';
ELSIF NOT {checksums} <@ ARRAY(SELECT m.checksum FROM vtq._migration AS m) THEN
    RAISE 'this script was printed with --from {release}, but the database has an earlier schema, of vtq %',
        (SELECT m.vtq_version FROM vtq._migration AS m WHERE m.version = {FUNCTIONS_VERSION})
        USING ERRCODE = 'VT005', HINT = 'Print the script for that release, or run vtq migrate.';
END IF;
previous_revision := coalesce((SELECT m.revision FROM vtq._migration AS m WHERE m.version = {FUNCTIONS_VERSION}), 0);
IF ({has_revision}) THEN
    previous_revision := ({installed_revision});
END IF;
EXIT upgrade WHEN previous_revision > {revision};
EXIT upgrade WHEN previous_revision = {revision} AND (has_our_pgmq OR NOT {is_pgmq_wanted})
    AND NOT EXISTS (SELECT FROM vtq._migration AS m WHERE m.version = {REBUILD_VERSION});",
        has_migrations = install::HAS_MIGRATIONS,
        checksums = array(applied.iter().map(|migration| checksum(migration.files))),
        has_revision = install::HAS_REVISION_FUNCTION,
        installed_revision = install::INSTALLED_REVISION,
        revision = *REVISION,
    )
}

fn render(step: &Step, is_pgmq_wanted: bool) -> String {
    let statements = match step {
        Step::RunFile(migration, file) => run_file(migration, file),
        Step::Record(Migration { version, name, files, .. }) => format!(
            "IF NOT EXISTS (SELECT FROM vtq._migration AS m WHERE m.version = {version}) THEN\n{}\nEND IF;",
            record(*version, name, files)
        ),
        Step::Install => install_functions(is_pgmq_wanted),
        Step::CleanUp => {
            [clean_up(false), per_queue(install::LOST_QUEUES, install::RESTORE_QUEUE, "")].join("\n")
        }
        Step::RepairCatalog => [
            execute(install::RECORD_UNRECORDED_SUCCESSES),
            forget(REBUILD_VERSION),
            with_remarks(install::REPAIR_CATALOG, ""),
            per_queue(install::QUEUES, install::REPAIR_QUEUE, ", true"),
        ]
        .join("\n"),
        // These depend on the database. `vtq._prepare_queues` changes the tables, and the steps above loop over the queues.
        Step::Plan
        | Step::AddColumns { .. }
        | Step::AddIndex { .. }
        | Step::RebuildQueue(_)
        | Step::RestoreQueue(_)
        | Step::RepairQueue(_) => String::new(),
    };
    format!("-- Step: {}\n{statements}", step.describe())
}

fn run_file(migration: &Migration, file: &File) -> String {
    let Some(table) = file.table() else {
        return format!("IF NOT ({}) THEN\n{}\nEND IF;", migration.is_there, execute(file.text));
    };
    let mut lines = vec![
        format!("IF to_regclass('{table}') IS NULL THEN"),
        "PERFORM set_config('role', owner_role, true) WHERE NOT owner_may_do_all;".to_owned(),
        execute(&file.text.replace(install::EARLY_REVOKE, "")),
        "PERFORM set_config('role', caller_settings ->> 'role', true) WHERE NOT owner_may_do_all;".to_owned(),
    ];
    if migration.version > LAST_GRANTING_VERSION {
        lines.push(format!("new_tables := new_tables || '{table}'::text;"));
    }
    lines.push("END IF;".to_owned());
    lines.join("\n")
}

fn install_functions(is_pgmq_wanted: bool) -> String {
    let files = |files: &'static [File]| {
        let installs = files.iter().map(|file| execute(file.text));
        installs.chain([execute(&functions::verification_sql(files))]).collect::<Vec<_>>().join("\n")
    };
    format!(
        "EXECUTE {runners} INTO grantees USING {names};
{functions}
{closing}
{record_functions}
IF has_our_pgmq OR {is_pgmq_wanted} THEN
IF NOT has_pgmq_schema THEN
    {create_pgmq}
END IF;
{pgmq}
{pgmq_closing}
{bindings}
{record_pgmq}
ELSE
{forget_pgmq}
END IF;
IF grantees <> '{{}}' THEN
    EXECUTE {grant} INTO next_statement USING {names}, grantees;
    EXECUTE next_statement;
END IF;
FOR next_statement IN EXECUTE {access} USING new_tables LOOP
    EXECUTE next_statement;
END LOOP;
{retire}
IF previous_revision >= {RETIRING_REVISION} AND previous_revision < {revision} THEN
    {revoke}
END IF;
{prepare}
{rebuild}",
        runners = quoted(&format!("SELECT ARRAY({})", install::RUNNERS)),
        names = array(functions::names()),
        functions = files(sql::FUNCTIONS),
        closing = execute(&functions::closing_sql()),
        record_functions = record(FUNCTIONS_VERSION, "functions", sql::FUNCTIONS),
        create_pgmq = install::CREATE_PGMQ,
        pgmq = files(sql::PGMQ),
        pgmq_closing = execute(&functions::pgmq_closing_sql()),
        bindings = execute(install::DEFINE_BINDINGS),
        record_pgmq = record(PGMQ_VERSION, "pgmq", sql::PGMQ),
        forget_pgmq = forget(PGMQ_VERSION),
        grant = quoted(install::GRANT_INSTALLED),
        access = quoted(install::ACCESS_STATEMENTS),
        retire = clean_up(true),
        revision = *REVISION,
        revoke = execute(install::REVOKE_RETIRED_PRIVILEGES),
        prepare = execute(install::PREPARE_QUEUES),
        rebuild = per_queue(install::QUEUES, install::REBUILD_QUEUE, ""),
    )
}

fn clean_up(is_installed: bool) -> String {
    let (names, digests) = functions::digests();
    let statement = quoted(install::DROP_UNUSED_FUNCTIONS);
    format!("EXECUTE {statement} USING {}, {}, {is_installed};", array(names), array(digests))
}

fn record(version: i32, name: &str, files: &[File]) -> String {
    format!(
        "EXECUTE {} USING {version}, '{name}', '{}', '{VERSION}', {}, {};",
        quoted(install::RECORD_MIGRATION),
        checksum(files),
        *REVISION,
        OLDEST.revision
    )
}

fn forget(version: i32) -> String {
    format!("EXECUTE {} USING {version};", quoted(install::FORGET_MIGRATION))
}

/// Runs a repair for each queue that a query lists.
fn per_queue(queues: &str, statement: &str, more_arguments: &str) -> String {
    let repair = with_remarks(statement, &format!(" USING next_queue{more_arguments}"));
    format!("FOREACH next_queue IN ARRAY ARRAY({queues}) LOOP\n{repair}\nEND LOOP;")
}

fn with_remarks(statement: &str, using: &str) -> String {
    format!(
        "FOR remark IN EXECUTE {}{using} LOOP\n    RAISE WARNING '%', remark;\nEND LOOP;",
        quoted(statement)
    )
}

fn execute(statements: &str) -> String {
    format!("EXECUTE {};", quoted(statements))
}

/// The spaces keep a `$` of the text from forming a tag.
fn quoted(text: &str) -> String {
    format!("$vtq_sql$ {text} $vtq_sql$")
}

/// No escaping is needed: the values are names and digests.
fn array(values: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let values: Vec<String> = values.into_iter().map(|value| value.as_ref().to_owned()).collect();
    format!("'{{{}}}'::text[]", values.join(","))
}
