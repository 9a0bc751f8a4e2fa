//! Adapts the database's URL to the project's framework.

use std::path::PathBuf;
use std::{env, fs};

use vtq_dev::{Project, Session};

use super::database::{self, NAME};

const RAILS_CONFIGURATION: &str = "config/database.yml";
const RAILS_ADVICE: &str = "set `database: dev` under `development:` in config/database.yml";

/// Returns the lines of the banner that say how to connect.
pub(super) fn instructions(project: &Project, session: &Session) -> String {
    if rails_configuration(project).is_some() {
        return format!(
            "  export DATABASE_URL={}\n  export PGDATABASE={NAME}\n\n\
             The URL names no database, so Rails' tests keep their own. For the web UI and\n\
             existing data, {RAILS_ADVICE}.",
            server_url(session)
        );
    }
    let url = session.url_for(NAME);
    match find(project, "go.mod") {
        // lib/pq requires TLS by default. Some other drivers reject this parameter.
        Some(_) => format!("  export DATABASE_URL='{url}?sslmode=disable'"),
        None => format!("  export DATABASE_URL={url}"),
    }
}

/// Returns the variables of a command that depend on the framework.
pub(super) async fn variables(project: &Project, session: &Session) -> Vec<(&'static str, String)> {
    let mut variables = vec![("DATABASE_URL", command_url(project, session).await)];
    // Go's lib/pq requires TLS by default. Other projects keep their default, which also applies to remote servers.
    if find(project, "go.mod").is_some() {
        variables.push(("PGSSLMODE", "disable".to_owned()));
    }
    variables
}

/// Returns a command's DATABASE_URL. In Rails, a database in it would also apply to the test environment.
async fn command_url(project: &Project, session: &Session) -> String {
    let Some(file) = rails_configuration(project) else { return session.url_for(NAME) };
    let names_database = fs::read_to_string(file).unwrap_or_default().lines().any(|line| {
        line.split_whitespace().take(2).map(|word| word.trim_matches(['"', '\''])).eq(["database:", NAME])
    });
    if names_database || !database::has_tables(session).await {
        return server_url(session);
    }
    // Only the URL leads this application to its existing data.
    tracing::warn!("Rails' tests would replace the development data: {RAILS_ADVICE}");
    session.url_for(NAME)
}

/// Other frameworks have a file of the same name.
fn rails_configuration(project: &Project) -> Option<PathBuf> {
    find(project, RAILS_CONFIGURATION).filter(|file| file.with_file_name("application.rb").is_file())
}

fn server_url(session: &Session) -> String {
    session.url_for("").trim_end_matches('/').to_owned()
}

/// Looks for a file from the current directory up to the project's root.
fn find(project: &Project, name: &str) -> Option<PathBuf> {
    let current = env::current_dir().unwrap_or_default();
    let inside = current.ancestors().take_while(|directory| directory.starts_with(project.root()));
    let directories = [current.as_path()].into_iter().chain(inside).chain([project.root()]);
    directories.map(|directory| directory.join(name)).find(|file| file.is_file())
}
