//! Jobs on a sqlx connection or transaction.

use serde::Serialize;

use super::{Job, messages};
use crate::error::Result;
use crate::message::MessageId;
use crate::name::QueueName;
use crate::queue::on::{QueueOnSqlx, SqlxConnection, VtqOnSqlx};
use crate::queue::send::SendOptions;
use crate::queue::step::SignalOutcome;

impl<C: SqlxConnection> VtqOnSqlx<'_, C> {
    /// As [`Vtq::enqueue`](crate::Vtq::enqueue).
    pub async fn enqueue<J: Job>(&mut self, job: &J) -> Result<MessageId> {
        self.enqueue_with(job, &SendOptions::default()).await
    }

    /// As [`Vtq::enqueue_with`](crate::Vtq::enqueue_with).
    pub async fn enqueue_with<J: Job>(&mut self, job: &J, options: &SendOptions) -> Result<MessageId> {
        let queue = QueueName::new(J::QUEUE)?;
        let (message, options) = messages::one(job, options)?;
        self.queue(&queue).send_with(&message, &options).await
    }

    /// As [`Vtq::enqueue_batch`](crate::Vtq::enqueue_batch).
    pub async fn enqueue_batch<J: Job>(
        &mut self,
        jobs: &[J],
        options: &SendOptions,
    ) -> Result<Vec<MessageId>> {
        let queue = QueueName::new(J::QUEUE)?;
        let (messages, options) = messages::many(jobs, options)?;
        self.queue(&queue).send_batch(&messages, &options).await
    }

    /// As [`QueueOnSqlx::signal`], for a job of the type `J`.
    pub async fn signal<J: Job>(
        &mut self,
        id: MessageId,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<SignalOutcome> {
        self.queue(&QueueName::new(J::QUEUE)?).signal(id, name, value).await
    }

    fn queue<'a>(&'a mut self, name: &'a QueueName) -> QueueOnSqlx<'a, C> {
        QueueOnSqlx { connection: self.connection, name }
    }
}
