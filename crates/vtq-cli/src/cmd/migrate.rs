//! `vtq migrate`.

use std::path::Path;
use std::{fs, io};

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use vtq::Vtq;
use vtq::admin::{DeclaredChange, MigrateOptions, SchemaState};

use crate::args::{Global, MigrateArgs};
use crate::exit::Exit;
use crate::input::whole;
use crate::manifest::{Manifest, Selection, name_conflict};
use crate::output::{Output, clean, print};

const MANIFEST_MIB: u64 = 64;
/// An application can declare a schedule for each of its tenants.
const SHOWN_ADDITIONS: usize = 10;

pub(super) async fn run(global: &Global, output: Output, args: &MigrateArgs) -> anyhow::Result<Exit> {
    let options = MigrateOptions::new().pgmq(args.pgmq).timeout(args.timeout);
    if let Some(release) = &args.from {
        print(&Vtq::upgrade_sql(release, &options)?)?;
        return Ok(Exit::Done);
    }
    if args.sql {
        print(&Vtq::schema_sql())?;
        if args.pgmq {
            print(&Vtq::pgmq_sql())?;
        }
        return Ok(Exit::Done);
    }
    let manifest = args.manifest.as_deref().map(read_manifest).transpose()?;
    let vtq = global.connect_for_slow_statements().await?;
    let database = vtq.redacted();
    if args.dry_run {
        let is_current =
            vtq.schema_state().await? == SchemaState::Current && !vtq.has_changed_functions().await?;
        let text = match is_current {
            true => format!("{database} is up to date"),
            false => format!("{database} is not up to date: run vtq migrate"),
        };
        output.result(&text, &json!({"database": database, "up_to_date": is_current}))?;
        return Ok(Exit::Done);
    }
    let report = vtq.migrate_with(&options.on_progress(move |text| output.remark(&clean(text)))).await?;
    if let Some(manifest) = manifest {
        declare(&manifest, &vtq, output).await?;
    }
    let mut steps = Vec::new();
    for (migrations, what) in [(&report.recorded, "found and recorded again"), (&report.applied, "applied")] {
        // The individual migrations mean nothing to the user of a new database.
        if report.recorded.is_empty() && migrations.first().is_some_and(|(version, _)| *version == 1) {
            steps.push(format!("schema vtq installed at version {}", report.version));
        } else if !migrations.is_empty() {
            let names: Vec<_> =
                migrations.iter().map(|(version, name)| format!("{version} {name}")).collect();
            steps.push(format!("migration {} {what}", names.join(", ")));
        }
    }
    if steps.is_empty() && report.installed_functions {
        steps.push("functions installed".to_owned());
    }
    if report.installed_pgmq {
        steps.push("PGMQ-compatible functions installed".to_owned());
    }
    let mut text = match steps.is_empty() && report.remarks.is_empty() {
        true => format!("{database} was up to date"),
        false if steps.is_empty() => format!("{database} is up to date"),
        false => format!("migrated {database}: {}", steps.join("; ")),
    };
    if report.is_newer {
        text.push_str("\nthe schema is newer than this version of vtq and is compatible, so it was kept");
    }
    for remark in &report.remarks {
        text.push_str(&format!("\n{remark}"));
    }
    let document = json!({
        "database": database,
        "version": report.version,
        "is_newer": report.is_newer,
        "applied": listed(&report.applied),
        "recorded": listed(&report.recorded),
        "installed_functions": report.installed_functions,
        "installed_pgmq": report.installed_pgmq,
        "remarks": report.remarks,
    });
    output.done(&text, &document)?;
    Ok(Exit::Done)
}

/// Writes the manifest, and prints what that changes and what it leaves.
async fn declare(manifest: &Manifest, vtq: &Vtq, output: Output) -> anyhow::Result<()> {
    let remark = |sentence: &String| output.remark(&clean(sentence));
    let declarations = manifest.declarations(vtq).await;
    let known = declarations.as_ref().ok().and_then(Option::as_ref);
    if let Some(known) = known {
        let conflicts: Vec<_> = vtq.foreign_schedules(known).await?.iter().map(name_conflict).collect();
        ensure!(conflicts.is_empty(), conflicts.join("\n"));
    }
    let applied = async {
        let all = Selection::default();
        manifest.apply_queues(vtq, &all).await?;
        manifest.apply_subscriptions(vtq, &all).await?;
        manifest.apply_schedules(vtq, &all, known).await
    }
    .await;
    // A manifest that has failed may have been written in part.
    let changes = match known {
        Some(known) => vtq.record_declarations(known).await,
        None => Ok(Vec::new()),
    };
    describe(changes.as_deref().unwrap_or_default()).iter().for_each(remark);
    applied?;
    if let Some(known) = known {
        vtq.record_manifest(known, true).await?;
    }
    if let Err(error) = declarations.and(changes) {
        remark(&crate::report::chain(&error.into()));
    }
    manifest.check_jobs(vtq).await?;
    manifest.undeclared(vtq).await?.iter().for_each(remark);
    Ok(())
}

/// Returns a sentence for each change, and for the first additions to queues that existed before.
fn describe(changes: &[DeclaredChange]) -> Vec<String> {
    let (added, changed): (Vec<_>, Vec<_>) =
        changes.iter().filter(|change| !change.is_queue_new).partition(|change| change.is_added);
    let shown = changed.iter().chain(added.iter().take(SHOWN_ADDITIONS));
    let mut sentences: Vec<_> = shown.map(|change| change.says.clone()).collect();
    if added.len() > SHOWN_ADDITIONS {
        sentences.push(format!("added {} more schedules or subscriptions", added.len() - SHOWN_ADDITIONS));
    }
    sentences
}

fn read_manifest(path: &Path) -> anyhow::Result<Manifest> {
    let text = if path == Path::new("-") {
        whole::read(io::stdin(), MANIFEST_MIB)
    } else {
        fs::File::open(path).and_then(|file| whole::read(file, MANIFEST_MIB))
    };
    Manifest::parse(&text.with_context(|| format!("cannot read the manifest {}", path.display()))?)
}

fn listed(migrations: &[(i32, &'static str)]) -> Vec<Value> {
    migrations.iter().map(|(version, name)| json!({"version": version, "name": name})).collect()
}
