//! Named access tokens for the HTTP API and the web UI.

use std::fmt;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::Serialize;
use sha2::{Digest, Sha256};
use tokio_postgres::Row;

use crate::admin::query::{FromRow, Query};
use crate::client::Vtq;
use crate::error::Result;
use crate::name::QueueName;
use crate::sql::call::column;
use crate::sql::param::Params;
use crate::worker::QueuePattern;

/// A permission of a [`Token`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Scope {
    /// View queues, statistics and the state of messages.
    View,
    /// Also read payloads, headers, results and error messages.
    Read,
    /// Send messages and signals, and publish.
    Send,
    /// Lease messages, which includes their payloads, and record their outcomes.
    Work,
    /// View and manage queues: pause, resume, retry, cancel, move and purge.
    Operate,
}

impl Scope {
    /// Every scope.
    pub const ALL: &[Self] = &[Self::View, Self::Read, Self::Send, Self::Work, Self::Operate];

    /// Returns the name that SQL and the CLI use.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::View => "view",
            Self::Read => "read",
            Self::Send => "send",
            Self::Work => "work",
            Self::Operate => "operate",
        }
    }

    /// Returns whether this scope permits everything that `other` permits.
    pub fn includes(self, other: Self) -> bool {
        self == other || (other == Self::View && matches!(self, Self::Read | Self::Operate))
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A named token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Token {
    /// The name, which the audit log records.
    pub name: String,
    /// Its permissions.
    pub scopes: Vec<Scope>,
    /// The queues and queue patterns that it is limited to, or `None` for all queues.
    pub queues: Option<Vec<String>>,
    /// The topic patterns that it may publish to, or `None` for all topics.
    pub topics: Option<Vec<String>>,
    /// When it was created.
    pub created_at: DateTime<Utc>,
    /// The database role that created it.
    pub created_by: String,
}

impl Token {
    /// How long a server may still accept a token after it was revoked.
    pub const REVOCATION_DELAY: Duration = Duration::from_secs(1);
}

impl FromRow for Token {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        let names: Vec<String> = column(row, "scopes", what)?;
        // A scope of a newer vtq grants nothing here.
        let scopes = Scope::ALL.iter().filter(|scope| names.iter().any(|name| name == scope.as_str()));
        Ok(Self {
            name: column(row, "name", what)?,
            scopes: scopes.copied().collect(),
            queues: column(row, "queues", what)?,
            topics: column(row, "topics", what)?,
            created_at: column(row, "created_at", what)?,
            created_by: column(row, "created_by", what)?,
        })
    }
}

/// Access tokens. With shards, the first shard stores them.
impl Vtq {
    /// Creates a token for some queues, or with `None` for all. Returns its secret, which cannot be retrieved later.
    ///
    /// # Errors
    /// [`ErrorKind::Refused`](crate::ErrorKind::Refused) if the name is in use.
    /// # SQL
    /// `vtq.create_token`
    pub async fn create_token(
        &self,
        name: &str,
        scopes: &[Scope],
        queues: Option<&[QueueName]>,
    ) -> Result<String> {
        let queues = queues.map(|queues| queues.iter().map(QueueName::as_str).collect());
        self.store_token(name, scopes, queues, None).await
    }

    /// Creates a token for the present and future queues and the topics that match these patterns. If there are none,
    /// it applies to all.
    ///
    /// # Errors
    /// As [`create_token`](Self::create_token).
    pub async fn create_token_matching(
        &self,
        name: &str,
        scopes: &[Scope],
        queues: &[QueuePattern],
        topics: &[&str],
    ) -> Result<String> {
        let queues = (!queues.is_empty()).then(|| queues.iter().map(AsRef::as_ref).collect());
        self.store_token(name, scopes, queues, (!topics.is_empty()).then(|| topics.to_vec())).await
    }

    async fn store_token(
        &self,
        name: &str,
        scopes: &[Scope],
        queues: Option<Vec<&str>>,
        topics: Option<Vec<&str>>,
    ) -> Result<String> {
        let scopes: Vec<&str> = scopes.iter().map(|scope| scope.as_str()).collect();
        let params: Params<'_> = &[&name, &scopes, &queues, &topics];
        let query = Query::new(self, "create a token", "SELECT vtq.create_token($1, $2, $3, $4)", params);
        query.on(self.first().await?).await
    }

    /// Revokes a token. Returns `false` if there is no such token.
    ///
    /// # SQL
    /// `vtq.revoke_token`
    pub async fn revoke_token(&self, name: &str) -> Result<bool> {
        let params: Params<'_> = &[&name];
        Query::new(self, "revoke a token", "SELECT vtq.revoke_token($1)", params)
            .on(self.first().await?)
            .await
    }

    /// Lists the tokens in order of name.
    ///
    /// # SQL
    /// `vtq.tokens_v2`
    pub async fn tokens(&self) -> Result<Vec<Token>> {
        let statement = "SELECT name, scopes, queues, topics, created_at, created_by FROM vtq.tokens_v2()";
        Query::new(self, "list tokens", statement, &[]).on(self.first().await?).await
    }

    /// Returns whether one of a token's patterns matches a topic. For `vtq-web`.
    #[doc(hidden)]
    pub async fn covers_topic(&self, patterns: &[String], topic: &str) -> Result<bool> {
        let patterns: Vec<&str> = patterns.iter().map(String::as_str).collect();
        let params: Params<'_> = &[&patterns, &topic];
        let query = Query::new(self, "check a topic", "SELECT vtq._covers_topic($1, $2)", params);
        query.on(self.first().await?).await
    }

    /// Returns the token that has this secret. Its queues include those that its patterns match. For `vtq-web`.
    #[doc(hidden)]
    pub async fn find_token(&self, secret: &str) -> Result<Option<Token>> {
        let statement =
            "SELECT name, scopes, queues, topics, created_at, created_by FROM vtq._find_token_v2($1)";
        let params: Params<'_> = &[&Sha256::digest(secret).to_vec()];
        Query::new(self, "verify a token", statement, params).on(self.first().await?).await
    }
}
