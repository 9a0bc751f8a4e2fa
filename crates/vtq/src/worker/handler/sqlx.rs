//! Completes a job or saves a step in a sqlx transaction.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Result;
use crate::failure::Failure;
use crate::queue::step;
use crate::sql::sqlx::private::Transaction;
use crate::sql::sqlx::{Sqlx, SqlxPool, SqlxTransaction};
use crate::worker::handler::context::Context;
use crate::worker::handler::step_errors::SaveError;
use crate::worker::handler::step_options::StepOptions;
use crate::worker::handler::step_store::database_failure;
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
        self.saved_once(name, self.run_in_sqlx(name, pool, run)).await
    }

    /// Like [`step_in_sqlx`](Self::step_in_sqlx), with options. Each try has its own transaction.
    ///
    /// # Errors
    /// As [`step_with`](Self::step_with), or the database's error.
    pub async fn step_in_sqlx_with<T: Serialize + DeserializeOwned, P: SqlxPool>(
        &self,
        name: &str,
        options: &StepOptions,
        pool: &P,
        run: impl AsyncFnOnce(&mut P::Connection) -> Result<T, Failure> + Clone,
    ) -> Result<T, Failure> {
        self.saved_value(name, options, move || self.run_in_sqlx(name, pool, run.clone())).await
    }

    async fn run_in_sqlx<T: Serialize + DeserializeOwned, P: SqlxPool>(
        &self,
        name: &str,
        pool: &P,
        run: impl AsyncFnOnce(&mut P::Connection) -> Result<T, Failure>,
    ) -> Result<(), SaveError> {
        let mut transaction = pool.vtq_begin().await.map_err(|error| SaveError::Own(error.into()))?;
        let returned = self.fail_try_on_panic(async { run(&mut transaction).await }).await;
        let value = self.encode_step(name, returned)?;
        self.save_in_sqlx(transaction, name, value).await
    }

    async fn save_in_sqlx(
        &self,
        mut transaction: impl Transaction,
        name: &str,
        value: String,
    ) -> Result<(), SaveError> {
        let Some(run) = &self.run else {
            transaction.vtq_commit().await.map_err(|error| SaveError::Function(database_failure(error)))?;
            return self.save(name, value).await;
        };
        let saved =
            step::save(&Sqlx::new(&mut transaction), &self.queue, self.lease, (name, &value), run.worker)
                .await;
        self.commit_step(name, saved, async { transaction.vtq_commit().await }).await
    }
}
