//! Creates the database on a project's server, and installs or upgrades vtq in it.

use anyhow::Context;
use tokio_postgres::NoTls;
use vtq::{ConnectOptions, Vtq};
use vtq_dev::Session;

/// Frameworks connect to `postgres` to drop and create their databases, so the project gets another one.
pub(super) const NAME: &str = "dev";

/// Connects without the environment's settings, which describe another database.
pub(super) async fn prepare(session: &Session) -> anyhow::Result<Vtq> {
    create(session).await.context("cannot create the development database")?;
    let vtq = ConnectOptions::from_url(&session.url_for(NAME))?.lazy()?;
    vtq.migrate().await.context("cannot install vtq in the development database")?;
    Ok(vtq)
}

async fn create(session: &Session) -> Result<(), tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(&session.url_for("postgres"), NoTls).await?;
    tokio::spawn(connection);
    // Commands that start together take turns. The lock ends with the connection.
    client.batch_execute("SELECT pg_advisory_lock(hashtext('vtq dev'))").await?;
    if client.query_opt("SELECT FROM pg_database WHERE datname = $1", &[&NAME]).await?.is_none() {
        client.batch_execute(&format!("CREATE DATABASE {NAME}")).await?;
    }
    Ok(())
}
