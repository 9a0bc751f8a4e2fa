//! `vtq dev`: runs a project's development database, with the web UI or for a command.

mod command;
mod database;
mod foreground;
mod framework;

use std::path::Path;
use std::process::{self, Command};

use anyhow::{Context, bail};
use vtq_dev::{Project, Session};

use crate::args::dev::DevArgs;
use crate::exit::Exit;
use crate::output::{Output, ask};
use crate::report;

/// Until the database is ready, a signal kills this process. Each step is safe to interrupt.
pub(super) async fn run(output: Output, args: DevArgs) -> anyhow::Result<Exit> {
    if let (Some(storage), Some(pid)) = (&args.storage, args.watched_pid) {
        Session::watch(storage, pid)?;
        return Ok(Exit::Done);
    }
    if let Some(word) = args.misplaced.first() {
        bail!("unexpected argument `{word}`: a command follows two dashes, as in `vtq dev -- psql`");
    }
    let project = choose_project(output, &args)?;
    if args.reset && project.has_data() {
        if !args.yes && !confirm_reset(&project)? {
            output.remark("nothing was deleted");
            return Ok(Exit::Nothing);
        }
        project.reset()?;
    }
    let session = open(output, &project)?;
    // Without its type, the error gets no hint about the database of the other commands.
    let prepared = database::prepare(&project, &session).await.map_err(|error| report::chain(&error));
    let Some((program, arguments)) = args.command.split_first() else {
        let served = match prepared {
            Ok(vtq) => foreground::serve(output, &project, &session, &vtq).await,
            Err(error) => Err(anyhow::Error::msg(error)),
        };
        session.close()?;
        return served.map(|()| Exit::Done);
    };
    // The command may be the psql or the pg_dump that the user needs for a repair.
    if let Err(error) = prepared {
        tracing::warn!("{error}");
    }
    command::exec(&session, framework::variables(&project, &session).await, program, arguments)
}

fn choose_project(output: Output, args: &DevArgs) -> anyhow::Result<Project> {
    if let Some(root) = &args.project {
        return Ok(Project::at(root)?);
    }
    let (package, used) = (Project::containing(Path::new("."))?, Project::used_in(Path::new("."))?);
    if used.root().starts_with(package.root()) {
        return Ok(used);
    }
    let (own, shared) = (package.root().display(), used.root().display());
    // Without a question that names it, a reset deletes no database above the current package.
    if args.yes {
        tracing::warn!("{own} now has its own database, and the database of {shared} is unchanged");
        return Ok(package);
    }
    output.remark(&format!(
        "using the database of {shared}. For a separate one, run `vtq dev --project .` once in {own}"
    ));
    Ok(used)
}

fn confirm_reset(project: &Project) -> anyhow::Result<bool> {
    let what = format!("all data in the development database of {}", project.root().display());
    ask(&format!("delete {what}?"))?.with_context(|| format!("{what} would be deleted: add --yes to confirm"))
}

fn open(output: Output, project: &Project) -> anyhow::Result<Session> {
    if !project.has_data() {
        output.remark(&format!("creating a development database for {}", project.root().display()));
    }
    let mut watcher = Command::new(std::env::current_exe().context("cannot find the vtq executable")?);
    watcher
        .args(["dev", "--watched-pid", &process::id().to_string(), "--storage"])
        .arg(project.storage_dir());
    let session = project.open(&watcher)?;
    if session.port() != session.usual_port() {
        output.remark(&format!(
            "port {} was taken, so the development database uses port {} until it stops",
            session.usual_port(),
            session.port()
        ));
    }
    Ok(session)
}
