//! Completes a job or saves a step in a sqlx transaction.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Result;
use crate::failure::Failure;
use crate::queue::step;
use crate::sql::sqlx::private::Transaction;
use crate::sql::sqlx::{Sqlx, SqlxPool, SqlxTransaction};
use crate::worker::handler::context::Context;
use crate::worker::handler::steps::encode_for_commit;
use crate::worker::handler::transaction::acknowledge;

/// sqlx. These methods require the feature `sqlx-0_8` or `sqlx-0_9`, and a connection to the job's database.
impl Context {
    /// Acknowledges the job in your transaction, and commits it. The handler's return value is then ignored,
    /// unless the transaction is nested in one that is rolled back.
    ///
    /// Set the [result](Self::set_result) first. A test context only commits.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(feature = "sqlx-0_8")] mod example { use sqlx_0_8 as sqlx;
    /// async fn charge(pool: &sqlx::PgPool, context: vtq::Context) -> Result<(), vtq::Failure> {
    ///     let mut tx = pool.begin().await?;
    ///     sqlx::query("INSERT INTO receipt (order_id) VALUES (7)").execute(&mut *tx).await?;
    ///     Ok(context.done_in_sqlx(tx).await?)
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Transaction::done`](crate::worker::Transaction::done).
    /// # Cancel safety
    /// Not cancel safe. If the future is dropped, the commit may still succeed.
    pub async fn done_in_sqlx(&self, mut transaction: impl SqlxTransaction) -> Result<()> {
        if let Some(run) = &self.run {
            acknowledge(&Sqlx::new(&mut transaction), &self.queue, self.lease, run.worker, &self.record)
                .await?;
        }
        transaction.vtq_commit().await?;
        // A nested transaction can still be rolled back, so a worker asks the database whether the job is done.
        if self.run.is_none() {
            self.record.settle();
        }
        Ok(())
    }

    /// Like [`step`](Self::step), but `run` gets the `PgConnection` of a new transaction, which commits together with
    /// the step. So its writes happen exactly once.
    ///
    /// # Examples
    /// `run` borrows the connection, so write it as `async |tx| { … }`, and not as `|tx| async { … }`:
    /// ```
    /// # #[cfg(feature = "sqlx-0_8")] mod example { use sqlx_0_8 as sqlx;
    /// async fn reserve(pool: &sqlx::PgPool, context: vtq::Context) -> Result<i64, vtq::Failure> {
    ///     let statement = "INSERT INTO reservation DEFAULT VALUES RETURNING id";
    ///     context.step_in_sqlx("reserve", pool, async |tx| Ok(sqlx::query_scalar(statement).fetch_one(tx).await?)).await
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`step`](Self::step), or the database's error.
    pub async fn step_in_sqlx<T: Serialize + DeserializeOwned, P: SqlxPool>(
        &self,
        name: &str,
        pool: &P,
        run: impl AsyncFnOnce(&mut P::Connection) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.saved_value(name, async {
            let mut transaction = pool.vtq_begin().await?;
            let value = encode_for_commit(name, &run(&mut transaction).await?)?;
            self.add_committed(name, self.commit_step(transaction, name, value).await)
        })
        .await
    }

    /// Returns the stored value, or `None` for a stale lease. It commits only if the step is new.
    async fn commit_step(
        &self,
        mut transaction: impl Transaction,
        name: &str,
        value: String,
    ) -> Result<Option<String>> {
        let saved = match &self.run {
            Some(run) => {
                step::save(&Sqlx::new(&mut transaction), &self.queue, self.lease, (name, &value), run.worker)
                    .await?
            }
            None => step::Saved { is_new: true, value: Some(value) },
        };
        if saved.is_new {
            transaction.vtq_commit().await?;
        }
        Ok(saved.value)
    }
}
