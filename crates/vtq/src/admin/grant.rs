//! Grants and revokes the privileges that roles need on queues.

use crate::client::Vtq;
use crate::error::Result;
use crate::name::QueueName;
use crate::queue::Queue;
use crate::sql::call;
use crate::sql::param::Params;
use crate::worker::QueuePattern;

/// A set of privileges that can be granted to a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// Send messages, without access to other messages.
    Send,
    /// Also send with a unique key, a group or an exclusive key. This requires some read access to other messages.
    SendUnique,
    /// Act as a worker: read messages, record outcomes, maintain the queue and fire its schedules.
    Work,
    /// Only send the messages of schedules.
    Fire,
    /// Manage the queue's schedules and subscriptions.
    Plan,
    /// Send, pause, cancel, redrive and purge.
    Operate,
    /// Inspect the queue without changing it.
    Read,
    /// Create and cancel batches, and send their members and follow-ups. Workers do not need it.
    Batch,
    /// Verify named tokens and keep the audit log, as `vtq serve` does. It covers all queues, and no messages.
    Serve,
    /// Send [signals](crate::steps) to the queue's messages. Workers and operators can already do so.
    Signal,
}

impl Purpose {
    fn word(self) -> &'static str {
        match self {
            Self::Send => "send",
            Self::SendUnique => "send_unique",
            Self::Work => "work",
            Self::Fire => "fire",
            Self::Plan => "plan",
            Self::Operate => "operate",
            Self::Read => "read",
            Self::Batch => "batch",
            Self::Serve => "serve",
            Self::Signal => "signal",
        }
    }
}

/// How many queues one statement covers, so that it stays within the statement limit.
const BATCH: usize = 100;
/// How many queues one revocation covers. From PostgreSQL 18, it holds up to seven locks for each.
const REVOKE_BATCH: usize = 500;

/// Privileges.
impl Queue {
    /// Grants a role the privileges for a purpose on this queue. Returns the GRANT statements that it ran.
    ///
    /// Fails with `InvalidArgument` if the role does not exist, and with `PermissionDenied` unless the caller owns the
    /// queue and the schema.
    ///
    /// # SQL
    /// `vtq.grant`
    pub async fn grant(&self, role: &str, purpose: Purpose) -> Result<Vec<String>> {
        self.needed_grants(role, purpose, false).await
    }

    /// Returns the GRANT statements that [`grant`](Self::grant) would run, without running them.
    pub async fn missing_grants(&self, role: &str, purpose: Purpose) -> Result<Vec<String>> {
        self.needed_grants(role, purpose, true).await
    }

    /// Returns the GRANT statements that a role lacks, and runs them unless `is_dry`.
    async fn needed_grants(&self, role: &str, purpose: Purpose, is_dry: bool) -> Result<Vec<String>> {
        let statement = "SELECT vtq.grant($1, $2, $3, $4)";
        let params: Params<'_> = &[&self.name.as_str(), &role, &purpose.word(), &is_dry];
        self.query("grant privileges on", statement, params).run().await
    }
}

/// Privileges.
impl Vtq {
    /// Grants a role privileges on several queues, and returns the GRANT statements that were needed; see
    /// [`Queue::grant`](crate::Queue::grant). With `is_dry`, the statements are not run.
    ///
    /// [`Purpose::Serve`] needs no queue. Without a queue, [`Purpose::Plan`] applies to all.
    ///
    /// Each transaction covers 100 queues. After an error, the grants of earlier transactions remain.
    pub async fn grant_many(
        &self,
        queues: &[QueueName],
        role: &str,
        purpose: Purpose,
        is_dry: bool,
    ) -> Result<Vec<String>> {
        let statement = "SELECT vtq._grant($1, $2, $3, $4)";
        let client = self.client().await?;
        let what = "grant privileges on queues";
        let mut statements = Vec::new();
        let is_for_all_queues = queues.is_empty() && matches!(purpose, Purpose::Plan | Purpose::Serve);
        for part in queues.chunks(BATCH).chain(is_for_all_queues.then_some(queues)) {
            let names: Vec<&str> = part.iter().map(QueueName::as_str).collect();
            let params: Params<'_> = &[&names, &role, &purpose.word(), &is_dry];
            let granted = call::values::<_, String>(&*client, what, statement, params);
            statements.extend(client.bounded(what, granted).await?);
        }
        Ok(statements)
    }

    /// Like [`grant_many`](Self::grant_many), for patterns. They also cover the queues that are created or renamed later.
    pub async fn grant_matching(
        &self,
        patterns: &[QueuePattern],
        role: &str,
        purpose: Purpose,
        is_dry: bool,
    ) -> Result<Vec<String>> {
        let texts: Vec<&str> = patterns.iter().map(AsRef::as_ref).collect();
        let mut statements = Vec::new();
        if patterns.iter().any(|pattern| pattern.name().is_none()) {
            // An unknown name must fail before anything is granted.
            self.matching_queues(patterns).await?;
            let params: Params<'_> = &[&texts, &role, &purpose.word(), &is_dry];
            let statement = "SELECT vtq._grant_patterns($1, $2, $3, $4)";
            statements = self.values("grant privileges on queue patterns", statement, params).await?;
        }
        let queues = self.matching_queues(patterns).await?;
        if !queues.is_empty() && !(purpose == Purpose::Plan && texts.contains(&"*")) {
            statements.extend(self.grant_many(&queues, role, purpose, is_dry).await?);
        }
        Ok(statements)
    }

    /// Returns the existing queues that match the patterns. Fails with `QueueNotFound` for an unknown name.
    #[doc(hidden)]
    pub async fn matching_queues(&self, patterns: &[QueuePattern]) -> Result<Vec<QueueName>> {
        let texts: Vec<&str> = patterns.iter().map(AsRef::as_ref).collect();
        let statement = "SELECT unnest(vtq._matching_queues($1))";
        let names: Vec<String> = self.values("find the queues", statement, &[&texts]).await?;
        names.iter().map(|name| QueueName::new(name)).collect()
    }

    /// Lets a role publish to the topics that match a pattern, and returns the statements that were needed. With
    /// `is_dry`, they are not run.
    ///
    /// # SQL
    /// `vtq.grant_topic`
    pub async fn grant_topic(&self, pattern: &str, role: &str, is_dry: bool) -> Result<Vec<String>> {
        self.values("grant a topic", "SELECT vtq.grant_topic($1, $2, $3)", &[&pattern, &role, &is_dry]).await
    }

    /// Like [`revoke`](Self::revoke), for the patterns of [`grant_matching`](Self::grant_matching) and
    /// [`grant_topic`](Self::grant_topic). The queue pattern `*` revokes everything, and the topic pattern `#` all topics.
    pub async fn revoke_matching(
        &self,
        patterns: &[QueuePattern],
        topics: &[&str],
        role: &str,
        is_dry: bool,
    ) -> Result<Vec<String>> {
        let texts: Vec<&str> = patterns.iter().map(AsRef::as_ref).collect();
        let topics = topics.to_vec();
        let (what, statement) = ("revoke privileges on queues", "SELECT vtq._revoke($1, $2, $3, $4)");
        let queues = self.matching_queues(patterns).await?;
        let mut statements = Vec::new();
        if !is_dry && queues.len() > REVOKE_BATCH {
            // A dry run checks the arguments before the first transaction commits.
            self.values::<String>(what, statement, &[&texts, &role, &true, &topics]).await?;
            statements = self.revoke(&queues, role, false).await?;
        }
        statements.extend(self.values::<String>(what, statement, &[&texts, &role, &is_dry, &topics]).await?);
        Ok(statements)
    }

    /// Revokes a role's privileges on these queues, and returns the REVOKE statements. Revoking its last queue also
    /// revokes all its privileges in schema `vtq`. With `is_dry`, the statements are not run.
    ///
    /// Fails with `InvalidArgument` if the role does not exist, and with `PermissionDenied` unless the caller can revoke
    /// all of the privileges. Each transaction covers 500 queues.
    pub async fn revoke(&self, queues: &[QueueName], role: &str, is_dry: bool) -> Result<Vec<String>> {
        let statement = "SELECT vtq._revoke($1, $2, $3)";
        let names: Vec<&str> = queues.iter().map(QueueName::as_str).collect();
        let what = "revoke privileges on queues";
        // Only a single dry run can see that the role is losing its last queue.
        if is_dry || names.len() <= REVOKE_BATCH {
            return self.values(what, statement, &[&names, &role, &is_dry]).await;
        }
        let mut statements = Vec::new();
        for part in names.chunks(REVOKE_BATCH) {
            let revoked: Vec<String> = self.values(what, statement, &[&part, &role, &is_dry]).await?;
            statements.extend(revoked);
        }
        Ok(statements)
    }
}
