//! Creates the database on a project's server, and installs or upgrades vtq in it.

use anyhow::Context;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};
use vtq::{ConnectOptions, Vtq};
use vtq_dev::{Project, Session};

/// Frameworks connect to `postgres` to drop and create their databases, so the project gets another one.
pub(super) const NAME: &str = "dev";

/// Connects without the environment's settings, which describe another database.
pub(super) async fn prepare(project: &Project, session: &Session) -> anyhow::Result<Vtq> {
    let client = connect(session, "postgres").await.map_err(|error| {
        let what = match error.code() == Some(&SqlState::INVALID_PASSWORD) {
            true => format!(
                "the password has changed, so write the current one to {}",
                project.storage_dir().join("password").display()
            ),
            false => "cannot connect to the development database".to_owned(),
        };
        anyhow::Error::new(error).context(what)
    })?;
    warn_of_missing_time_zones(&client).await;
    create(client).await.context("cannot create the development database")?;
    let vtq = ConnectOptions::of_own_server(&session.url_for(NAME))?.param("sslmode", "disable")?.lazy()?;
    vtq.migrate().await.context("cannot install vtq in the development database")?;
    Ok(vtq)
}

/// Tells whether the application has created tables in the database.
pub(super) async fn has_tables(session: &Session) -> bool {
    let Ok(client) = connect(session, NAME).await else { return false };
    let tables = client.query("SELECT FROM pg_stat_user_tables WHERE schemaname <> 'vtq' LIMIT 1", &[]).await;
    tables.is_ok_and(|tables| !tables.is_empty())
}

async fn connect(session: &Session, database: &str) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(&session.url_for(database), NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// A distribution's server reads the system's time zone files, which a minimal container lacks.
async fn warn_of_missing_time_zones(client: &Client) {
    let set = client.batch_execute("SET TIME ZONE 'UTC'; SET TIME ZONE 'Europe/Berlin'").await;
    if set.is_err_and(|error| error.code() == Some(&SqlState::INVALID_PARAMETER_VALUE)) {
        tracing::warn!(
            "PostgreSQL finds no time zone files, so it rejects zones such as UTC: install the package tzdata"
        );
    }
}

async fn create(client: Client) -> Result<(), tokio_postgres::Error> {
    // Commands that start together take turns. The lock ends with the connection.
    client.batch_execute("SELECT pg_advisory_lock(hashtext('vtq dev'))").await?;
    if client.query_opt("SELECT FROM pg_database WHERE datname = $1", &[&NAME]).await?.is_none() {
        client.batch_execute(&format!("CREATE DATABASE {NAME}")).await?;
    }
    Ok(())
}
