//! Runs one statement and reads its result.

use std::fmt::Display;

use tokio_postgres::row::RowIndex;
use tokio_postgres::types::FromSqlOwned;
use tokio_postgres::{GenericClient, Row};

use crate::error::{Error, ErrorKind, Result};
use crate::sql::param::{Params, with_types};

/// Something that runs statements: a connection, a transaction, or a client that caches prepared statements.
pub(crate) trait Caller {
    /// Whether statements may run inside a transaction that an error would abort.
    const MAY_BE_IN_TRANSACTION: bool = false;

    async fn call(&self, statement: &str, params: Params<'_>) -> Result<Vec<Row>, tokio_postgres::Error>;
}

impl<C: GenericClient> Caller for C {
    const MAY_BE_IN_TRANSACTION: bool = true;

    async fn call(&self, statement: &str, params: Params<'_>) -> Result<Vec<Row>, tokio_postgres::Error> {
        self.query_typed(statement, &with_types(params)).await
    }
}

/// A [`Caller`], or a connection of sqlx. A function that takes a `Driver` serves both.
pub(crate) trait Driver {
    type Row: Columns;
    /// As [`Caller::MAY_BE_IN_TRANSACTION`].
    const IS_BORROWED: bool;

    async fn fetch(&self, what: &str, statement: &str, params: Params<'_>) -> Result<Vec<Self::Row>>;
}

impl<C: Caller> Driver for C {
    type Row = Row;
    const IS_BORROWED: bool = C::MAY_BE_IN_TRANSACTION;

    async fn fetch(&self, what: &str, statement: &str, params: Params<'_>) -> Result<Vec<Row>> {
        self.call(statement, params).await.map_err(|error| Error::db(what, &error))
    }
}

/// A row of any [`Driver`].
pub(crate) trait Columns {
    fn at<T: FromSqlOwned>(&self, index: usize, what: &str) -> Result<T>;
}

impl Columns for Row {
    fn at<T: FromSqlOwned>(&self, index: usize, what: &str) -> Result<T> {
        column(self, index, what)
    }
}

/// Runs a statement; `what` completes "cannot ..." should it fail.
pub(crate) async fn rows<C: Driver>(
    client: &C,
    what: &str,
    statement: &str,
    params: Params<'_>,
) -> Result<Vec<C::Row>> {
    client.fetch(what, statement, params).await
}

/// Runs `per_queue`, a per-queue function. If that is missing it runs the public function, whose error reports whether
/// the queue or only its functions are missing.
pub(crate) async fn per_queue_rows<C: Driver>(
    client: &C,
    what: &str,
    per_queue: &str,
    public: &str,
    params: Params<'_>,
) -> Result<Vec<C::Row>> {
    match rows(client, what, per_queue, params).await {
        Err(error) if error.is_missing_function() => match rows(client, what, public, params).await {
            Err(after) if after.is_in_failed_transaction() => Err(error.without_queue(what)),
            answer => answer,
        },
        answer => answer,
    }
}

/// Runs a per-queue function that returns one column; see [`per_queue_rows`].
pub(crate) async fn per_queue_values<C: Driver, T: FromSqlOwned>(
    client: &C,
    what: &str,
    per_queue: &str,
    public: &str,
    params: Params<'_>,
) -> Result<Vec<T>> {
    per_queue_rows(client, what, per_queue, public, params).await?.iter().map(|row| row.at(0, what)).collect()
}

/// Returns the only row of a result.
pub(crate) fn only<'a, R>(rows: &'a [R], what: &str) -> Result<&'a R> {
    rows.first().ok_or_else(|| no_answer(what))
}

fn no_answer(what: &str) -> Error {
    Error::new(ErrorKind::Database, format!("cannot {what}: the database returned no row"))
}

/// Runs a statement that returns one row.
pub(crate) async fn row<C: Driver>(
    client: &C,
    what: &str,
    statement: &str,
    params: Params<'_>,
) -> Result<C::Row> {
    rows(client, what, statement, params).await?.pop().ok_or_else(|| no_answer(what))
}

/// Runs a statement that returns one value.
pub(crate) async fn value<C: Driver, T: FromSqlOwned>(
    client: &C,
    what: &str,
    statement: &str,
    params: Params<'_>,
) -> Result<T> {
    row(client, what, statement, params).await?.at(0, what)
}

/// Runs a statement that returns one column.
pub(crate) async fn values<C: Driver, T: FromSqlOwned>(
    client: &C,
    what: &str,
    statement: &str,
    params: Params<'_>,
) -> Result<Vec<T>> {
    rows(client, what, statement, params).await?.iter().map(|row| row.at(0, what)).collect()
}

/// Reads one column of a row, by name or index.
pub(crate) fn column<T: FromSqlOwned>(row: &Row, column: impl RowIndex + Display, what: &str) -> Result<T> {
    row.try_get(column).map_err(|error| Error::db(what, &error))
}

/// Reads a `bigint` column that holds a count.
pub(crate) fn count(row: &Row, index: impl RowIndex + Display, what: &str) -> Result<u64> {
    column(row, index, what).map(i64::unsigned_abs)
}
