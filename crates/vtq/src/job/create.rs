//! Creates the queue of a job type, and reports the stored options that this changes.

use serde_json::json;

use super::{Job, declared, kindless};
use crate::admin::Declarations;
use crate::client::Vtq;
use crate::error::{ErrorKind, Result, chain};
use crate::events::log_event;
use crate::queue::Queue;
use crate::queue::options::{Created, QueueOptions};

/// Creating the queues of jobs.
impl Vtq {
    /// Creates a job's queue, or updates it to match [`Job::options`].
    ///
    /// Call it at startup. Options that the job does not set keep their current values. The call requires the privileges
    /// of the queue's owner. If your application's role only has worker privileges, call it during deployment, together
    /// with `migrate`.
    ///
    /// If it replaces a stored value, such as an operator's, it logs a warning with both values.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidArgument`] if this process has created the queue for a type with another value of an option.
    /// Declare one type's own options in [`Job::send_defaults`].
    /// # SQL
    /// `vtq.create_queue`, `vtq.set_queue`
    pub async fn create<J: Job>(&self) -> Result<Created> {
        kindless::note(J::QUEUE, J::KIND);
        let (queue, options) = (self.queue(J::QUEUE)?, J::options());
        if options.0.is_empty() {
            return queue.create_or_update(&options).await;
        }
        let job = std::any::type_name::<J>();
        declared::record(self.redacted(), J::QUEUE, job, &options)?;
        let manifest = json!({"queues": [{"name": J::QUEUE, "options": options.0}]});
        let stored = self.declarations(&manifest).await;
        // An unavailable database would delay the next statement as long again.
        if let Err(error) = &stored
            && error.is_retryable()
        {
            return Err(error.copy());
        }
        let created = queue.create_or_update(&options).await?;
        if let Err(error) = self.report_changes(job, stored).await {
            log_event!(module_path!(), STATEMENT_FAILED, queue = J::QUEUE, error = chain(&error);
                "cannot compare the options of `{job}` with the stored ones");
        }
        Ok(created)
    }

    async fn report_changes(&self, job: &str, stored: Result<Declarations>) -> Result<()> {
        for change in self.declared_changes(&stored?).await?.iter().filter(|change| !change.is_added) {
            log_event!(module_path!(), DECLARATION_CHANGED; "`create` of `{job}` has {}", change.says);
        }
        Ok(())
    }
}

impl Queue {
    /// Creates the queue, or sets these options if it exists. For `vtq migrate --manifest`.
    #[doc(hidden)]
    pub async fn create_or_update(&self, options: &QueueOptions) -> Result<Created> {
        match self.create(options).await {
            Err(error) if error.kind() == ErrorKind::QueueExists => {
                self.set(options).await?;
                Ok(Created::Existing)
            }
            created => created,
        }
    }
}
