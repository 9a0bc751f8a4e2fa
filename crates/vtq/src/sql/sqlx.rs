//! Runs vtq's statements through sqlx.
//!
//! Both drivers use PostgreSQL's binary format. So parameters and columns are converted as for tokio-postgres, and sqlx
//! only carries their bytes.

use futures_util::future::BoxFuture;
use tokio::sync::Mutex;
use tokio_postgres::types::private::BytesMut;
use tokio_postgres::types::{FromSqlOwned, IsNull, Type};

use self::private::{Connection, Datum, Pool, Transaction};
use crate::error::{Error, ErrorKind, Fields, Result};
use crate::sql::call::{Columns, Driver};
use crate::sql::param::{Param, Params};

/// A `PgConnection`, a pooled connection or a transaction of sqlx.
///
/// Enable the feature `sqlx-0_8` for sqlx 0.8, or `sqlx-0_9` for sqlx 0.9.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a connection or a transaction of sqlx",
    note = "pass `&mut tx` or `&mut connection`, and enable vtq's feature for your version: `sqlx-0_8` or `sqlx-0_9`"
)]
pub trait SqlxConnection: Connection {}

/// A `Transaction<'_, Postgres>` of sqlx.
pub trait SqlxTransaction: SqlxConnection + Transaction {}

/// A `PgPool` of sqlx.
pub trait SqlxPool: Pool {}

pub(crate) mod private {
    use futures_util::future::BoxFuture;

    use crate::error::Result;

    /// A parameter or a column in the binary format. `None` is NULL.
    #[derive(derive_more::Debug)]
    pub struct Datum {
        pub(super) oid: u32,
        #[debug(skip)]
        pub(super) bytes: Option<Vec<u8>>,
    }

    pub trait Connection: Send {
        fn vtq_fetch<'a>(
            &'a mut self,
            what: &'a str,
            statement: &'a str,
            params: Vec<Datum>,
        ) -> BoxFuture<'a, Result<Vec<Vec<Datum>>>>;
    }

    pub trait Transaction: Connection + Sized {
        fn vtq_commit(self) -> impl Future<Output = Result<()>> + Send;
    }

    pub trait Pool: Sync {
        type Connection: Send;
        type Transaction: Transaction + std::ops::DerefMut<Target = Self::Connection>;

        fn vtq_begin(&self) -> BoxFuture<'_, Result<Self::Transaction>>;
    }
}

/// A connection of sqlx as a [`Driver`].
pub(crate) struct Sqlx<'a>(Mutex<&'a mut dyn Connection>);

impl<'a> Sqlx<'a> {
    pub(crate) fn new(connection: &'a mut impl Connection) -> Self {
        Self(Mutex::new(connection))
    }
}

impl Driver for Sqlx<'_> {
    type Row = Vec<Datum>;
    const IS_BORROWED: bool = true;

    async fn fetch(&self, what: &str, statement: &str, params: Params<'_>) -> Result<Vec<Self::Row>> {
        let params = params.iter().map(|param| encode(*param, what)).collect::<Result<_>>()?;
        self.0.lock().await.vtq_fetch(what, statement, params).await
    }
}

fn encode(param: &dyn Param, what: &str) -> Result<Datum> {
    let (sql_type, mut bytes) = (param.sql_type(), BytesMut::new());
    let is_null = param
        .to_sql_checked(&sql_type, &mut bytes)
        .map_err(|cause| Error::payload(format!("cannot {what}")).with_source(cause))?;
    Ok(Datum { oid: sql_type.oid(), bytes: matches!(is_null, IsNull::No).then(|| bytes.into()) })
}

impl Columns for Vec<Datum> {
    fn at<T: FromSqlOwned>(&self, index: usize, what: &str) -> Result<T> {
        let decode = |datum: &Datum| {
            let sql_type = Type::from_oid(datum.oid).filter(T::accepts)?;
            T::from_sql_nullable(&sql_type, datum.bytes.as_deref()).ok()
        };
        self.get(index).and_then(decode).ok_or_else(|| {
            Error::new(
                ErrorKind::Database,
                format!("cannot {what}: column {index} of the result has an unexpected type"),
            )
        })
    }
}

/// `$text` converts a statement to the type that this version of sqlx takes.
macro_rules! version {
    ($module:ident, $sqlx:ident, $text:path) => {
        mod $module {
            use $sqlx::encode::{Encode, IsNull};
            use $sqlx::error::BoxDynError;
            use $sqlx::pool::PoolConnection;
            use $sqlx::postgres::types::Oid;
            use $sqlx::postgres::{PgArgumentBuffer, PgDatabaseError, PgRow, PgTypeInfo};
            use $sqlx::{PgConnection, PgPool, Postgres, Row, ValueRef};

            use super::*;

            impl $sqlx::Type<Postgres> for Datum {
                /// `produces` replaces this type.
                fn type_info() -> PgTypeInfo {
                    PgTypeInfo::with_oid(Oid(0))
                }
            }

            impl Encode<'_, Postgres> for Datum {
                fn encode_by_ref(&self, buffer: &mut PgArgumentBuffer) -> Result<IsNull, BoxDynError> {
                    let Some(bytes) = &self.bytes else { return Ok(IsNull::Yes) };
                    buffer.extend_from_slice(bytes);
                    Ok(IsNull::No)
                }

                fn produces(&self) -> Option<PgTypeInfo> {
                    Some(PgTypeInfo::with_oid(Oid(self.oid)))
                }
            }

            fn columns(row: &PgRow) -> Vec<Datum> {
                let values = (0..row.len()).map_while(|index| row.try_get_raw(index).ok());
                let columns = values.map(|value| Datum {
                    oid: value.type_info().oid().map_or(0, |oid| oid.0),
                    bytes: value.as_bytes().ok().map(<[u8]>::to_vec),
                });
                columns.collect()
            }

            fn convert(what: &str, error: &$sqlx::Error) -> Error {
                let Some(answer) =
                    error.as_database_error().and_then(|e| e.try_downcast_ref::<PgDatabaseError>())
                else {
                    return Error::unavailable(format!("cannot {what}")).with_source(error.to_string());
                };
                Error::from_sqlstate(what, answer.code(), answer.message()).with_fields(Fields {
                    schema: answer.schema(),
                    table: answer.table(),
                    column: answer.column(),
                    constraint: answer.constraint(),
                })
            }

            impl Connection for PgConnection {
                fn vtq_fetch<'a>(
                    &'a mut self,
                    what: &'a str,
                    statement: &'a str,
                    params: Vec<Datum>,
                ) -> BoxFuture<'a, Result<Vec<Vec<Datum>>>> {
                    let query =
                        params.into_iter().fold($sqlx::query($text(statement)), |query, one| query.bind(one));
                    Box::pin(async move {
                        let rows = query.fetch_all(self).await.map_err(|error| convert(what, &error))?;
                        Ok(rows.iter().map(columns).collect())
                    })
                }
            }

            impl SqlxConnection for PgConnection {}
            wrapper!(PoolConnection<Postgres>);
            wrapper!($sqlx::Transaction<'_, Postgres>);

            impl Transaction for $sqlx::Transaction<'_, Postgres> {
                async fn vtq_commit(self) -> Result<()> {
                    self.commit().await.map_err(|error| convert("commit the transaction", &error))
                }
            }

            impl SqlxTransaction for $sqlx::Transaction<'_, Postgres> {}

            impl Pool for PgPool {
                type Connection = PgConnection;
                type Transaction = $sqlx::Transaction<'static, Postgres>;

                fn vtq_begin(&self) -> BoxFuture<'_, Result<Self::Transaction>> {
                    Box::pin(async {
                        self.begin().await.map_err(|error| convert("begin a transaction", &error))
                    })
                }
            }

            impl SqlxPool for PgPool {}
        }
    };
}

/// Implements the traits for a type that dereferences to a connection.
macro_rules! wrapper {
    ($wrapper:ty) => {
        impl Connection for $wrapper {
            fn vtq_fetch<'a>(
                &'a mut self,
                what: &'a str,
                statement: &'a str,
                params: Vec<Datum>,
            ) -> BoxFuture<'a, Result<Vec<Vec<Datum>>>> {
                (**self).vtq_fetch(what, statement, params)
            }
        }

        impl SqlxConnection for $wrapper {}
    };
}

#[cfg(feature = "sqlx-0_8")]
version!(v0_8, sqlx_0_8, std::convert::identity);
#[cfg(feature = "sqlx-0_9")]
version!(v0_9, sqlx_0_9, sqlx_0_9::AssertSqlSafe);
