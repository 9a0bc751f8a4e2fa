//! Sending and acknowledging on a sqlx connection or transaction.

use std::future::Future;

use serde::Serialize;

use crate::error::{Error, Result};
use crate::message::{Lease, MessageId, payload};
use crate::name::QueueName;
use crate::queue::Queue;
use crate::queue::send::{self, Outgoing, SendOptions};
use crate::queue::settle::{Settled, settled};

/// A queue bound to a sqlx connection or transaction. Created by [`Queue::on_sqlx`].
#[derive(Debug)]
pub struct QueueOnSqlx<'a, C> {
    connection: &'a mut C,
    name: &'a QueueName,
}

/// A sqlx `PgConnection`. Enable the feature `sqlx-0_8` for sqlx 0.8, or `sqlx-0_9` for sqlx 0.9.
pub trait SqlxConnection: Send + private::Sealed {
    /// Runs a statement that takes text parameters and returns one number.
    #[doc(hidden)]
    fn number(
        &mut self,
        statement: &'static str,
        params: Vec<Option<String>>,
    ) -> impl Future<Output = Result<i64, Refusal>> + Send;
}

/// An error reported by sqlx.
#[doc(hidden)]
#[derive(Debug)]
pub struct Refusal {
    /// The SQLSTATE, if the database returned one.
    code: Option<String>,
    message: String,
}

mod private {
    pub trait Sealed {}
}

macro_rules! connection {
    ($sqlx:ident) => {
        impl private::Sealed for $sqlx::PgConnection {}

        impl SqlxConnection for $sqlx::PgConnection {
            async fn number(
                &mut self,
                statement: &'static str,
                params: Vec<Option<String>>,
            ) -> Result<i64, Refusal> {
                let mut query = $sqlx::query_scalar::<_, i64>(statement);
                for value in params {
                    query = query.bind(value);
                }
                query.fetch_one(self).await.map_err(|error| {
                    let answer = error.as_database_error();
                    Refusal {
                        code: answer.and_then(|answer| answer.code()).map(|code| code.into_owned()),
                        message: answer
                            .map_or_else(|| error.to_string(), |answer| answer.message().to_owned()),
                    }
                })
            }
        }
    };
}

#[cfg(feature = "sqlx-0_8")]
connection!(sqlx_0_8);
#[cfg(feature = "sqlx-0_9")]
connection!(sqlx_0_9);

impl Queue {
    /// Binds the queue to a sqlx connection or transaction. Requires the feature `sqlx-0_8` or `sqlx-0_9`.
    ///
    /// # Examples
    /// This handler commits its changes and its acknowledgement together:
    /// ```
    /// # #[cfg(feature = "sqlx-0_8")] mod example { use sqlx_0_8 as sqlx;
    /// async fn charge(pool: &sqlx::PgPool, charges: &vtq::Queue, context: vtq::Context) -> Result<(), vtq::Failure> {
    ///     let mut tx = pool.begin().await?;
    ///     sqlx::query("INSERT INTO receipt (order_id) VALUES (7)").execute(&mut *tx).await?;
    ///     match charges.on_sqlx(&mut *tx).ack(context.lease()).await? {
    ///         vtq::Settled::Done => Ok(tx.commit().await?),
    ///         // Another worker may have it: nothing is committed.
    ///         vtq::Settled::LeaseLost => Err("the lease was lost")?,
    ///     }
    /// }
    /// # }
    /// ```
    pub fn on_sqlx<'a, C: SqlxConnection>(&'a self, connection: &'a mut C) -> QueueOnSqlx<'a, C> {
        QueueOnSqlx { connection, name: self.name() }
    }
}

impl<C: SqlxConnection> QueueOnSqlx<'_, C> {
    /// As [`Queue::send`]. The message is sent only if the transaction commits.
    pub async fn send(&mut self, message: &(impl Serialize + ?Sized)) -> Result<MessageId> {
        self.send_with(&Outgoing::new(message)?, &SendOptions::default()).await
    }

    /// As [`Queue::send_with`].
    pub async fn send_with(&mut self, message: &Outgoing, options: &SendOptions) -> Result<MessageId> {
        const SEND: &str = "SELECT msg_id FROM vtq.enqueue($1::text::jsonb, $2::text::jsonb)";
        let described = send::description::Described::new(self.name, std::slice::from_ref(message), options)?;
        let params = described.parts.into_iter().chain([described.defaults]).map(Some).collect();
        self.run("send to", SEND, params).await
    }

    /// As [`Queue::ack`]. The message is acknowledged only if the transaction commits.
    pub async fn ack(&mut self, lease: Lease) -> Result<Settled> {
        const ACK: &str = "SELECT coalesce((SELECT a FROM vtq.ack($1, ARRAY[$2::text::bigint], \
                           ARRAY[$3::text::integer]) AS a), 0)";
        let params = [self.name.to_string(), lease.id.to_string(), lease.read_ct.to_string()];
        let acked = self.run("acknowledge messages in", ACK, params.map(Some).to_vec()).await?;
        Ok(settled(lease, &[acked]))
    }

    /// As [`Queue::ack_with_result`]. The message is acknowledged only if the transaction commits.
    pub async fn ack_with_result(
        &mut self,
        lease: Lease,
        value: &(impl Serialize + ?Sized),
    ) -> Result<Settled> {
        const ACK: &str = "SELECT vtq.ack_with_result($1, $2::text::bigint, $3::text::integer, $4::text::jsonb)::integer::bigint";
        let json = payload::encode("the result", value)?;
        let params = [self.name.to_string(), lease.id.to_string(), lease.read_ct.to_string(), json];
        let acked_ct = self.run("acknowledge a message in", ACK, params.map(Some).to_vec()).await?;
        Ok(if acked_ct == 1 { Settled::Done } else { Settled::LeaseLost })
    }

    async fn run(&mut self, what: &str, statement: &'static str, params: Vec<Option<String>>) -> Result<i64> {
        let answer = self.connection.number(statement, params).await;
        answer.map_err(|Refusal { code, message }| {
            Error::from_sqlx(format!("{what} queue `{}`", self.name), code.as_deref(), &message)
        })
    }
}
