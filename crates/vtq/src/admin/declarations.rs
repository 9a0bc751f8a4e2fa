//! Compares an application's declarations with the stored values of the first shard. For `vtq start` and `vtq migrate`.

use serde_json::Value;
use tokio_postgres::Row;

use crate::admin::query::{FromRow, Query};
use crate::client::Vtq;
use crate::error::Result;
use crate::sql::call::column;
use crate::sql::param::Params;

const WHAT: &str = "compare the application's declarations";

/// What an application declares, and what was stored before it wrote that. See `sql/admin/declared_values.sql`.
#[derive(Debug)]
pub struct Declarations {
    /// The result of `vtq._declared_values`.
    pub declared: Value,
    /// Identifies this version of the declarations.
    pub code: String,
    /// `None` if the role may not read the stored values.
    previous: Option<Value>,
}

/// A stored value that the application has added or changed.
#[derive(Debug)]
pub struct DeclaredChange {
    /// The change in words, with both values.
    pub says: String,
    /// Whether the object is new.
    pub is_added: bool,
    /// Whether its queue is new too.
    pub is_queue_new: bool,
}

impl FromRow for Declarations {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            declared: column(row, "declared", what)?,
            code: column(row, "code", what)?,
            previous: column(row, "previous", what)?,
        })
    }
}

impl FromRow for DeclaredChange {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            says: column(row, "says", what)?,
            is_added: column(row, "is_added", what)?,
            is_queue_new: column(row, "is_queue_new", what)?,
        })
    }
}

/// A queue option, a subscription or a schedule, named as in `vtq._declaration`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DeclaredObject {
    /// `option`, `subscription` or `schedule`.
    pub category: String,
    /// Its queue.
    pub queue: String,
    /// The name of an option or a schedule. For a subscription, `PATTERN` or `PATTERN (KIND)`.
    pub name: String,
}

impl FromRow for DeclaredObject {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            category: column(row, "type", what)?,
            queue: column(row, "queue", what)?,
            name: column(row, "name", what)?,
        })
    }
}

impl Vtq {
    /// Reads the stored values that a manifest is about to replace.
    #[doc(hidden)]
    pub async fn declarations(&self, manifest: &Value) -> Result<Declarations> {
        let statement = "SELECT declared, vtq._code_digest(declared) AS code, vtq._stored_values(declared) AS previous \
            FROM vtq._declared_values($1) AS declared";
        let params: Params<'_> = &[manifest];
        Query::new(self, WHAT, statement, params).on(self.first().await?).await
    }

    /// Returns the stored schedules of other applications whose names the manifest also uses.
    #[doc(hidden)]
    pub async fn foreign_schedules(&self, declarations: &Declarations) -> Result<Vec<DeclaredObject>> {
        let statement = "SELECT 'schedule' AS type, queue, name FROM vtq._foreign_schedules($1)";
        let params: Params<'_> = &[&declarations.declared];
        Query::new(self, WHAT, statement, params).on(self.first().await?).await
    }

    /// Returns the objects that a worker must not write now, because that would undo a deployment.
    #[doc(hidden)]
    pub async fn replaced_values(&self, declarations: &Declarations) -> Result<Vec<DeclaredObject>> {
        let statement = "SELECT type, queue, name FROM vtq._replaced_values($1, $2)";
        let params: Params<'_> = &[&declarations.declared, &declarations.previous];
        Query::new(self, WHAT, statement, params).on(self.first().await?).await
    }

    /// Records which code has declared the schedules and subscriptions, and ends their holds.
    #[doc(hidden)]
    pub async fn record_manifest(&self, declarations: &Declarations, is_migration: bool) -> Result<()> {
        let params: Params<'_> = &[&declarations.declared, &is_migration];
        let query = Query::new(self, WHAT, "SELECT vtq._record_manifest($1, $2)", params);
        self.on_present(|shard| query.on::<()>(shard)).await.map(drop)
    }

    /// Returns the changes that writing the manifest has made, and records nothing.
    ///
    /// Doctor expects a running worker to report each recorded declaration, and Rust workers report none.
    pub(crate) async fn declared_changes(&self, declarations: &Declarations) -> Result<Vec<DeclaredChange>> {
        let Declarations { declared, previous: Some(previous), .. } = declarations else {
            return Ok(Vec::new());
        };
        // The function writes nothing in a read-only transaction.
        let statement = "SELECT says, is_added, is_queue_new \
            FROM vtq._record_declarations($1, CASE set_config('transaction_read_only', 'on', true) WHEN 'on' THEN $2 END)";
        let params: Params<'_> = &[declared, previous];
        Query::new(self, WHAT, statement, params).on(self.first().await?).await
    }

    /// Records that the manifest was written, and returns its changes.
    #[doc(hidden)]
    pub async fn record_declarations(&self, declarations: &Declarations) -> Result<Vec<DeclaredChange>> {
        let Declarations { declared, previous: Some(previous), .. } = declarations else {
            return Ok(Vec::new());
        };
        let statement = "SELECT says, is_added, is_queue_new FROM vtq._record_declarations($1, $2)";
        let params: Params<'_> = &[declared, previous];
        Query::new(self, WHAT, statement, params).on(self.first().await?).await
    }
}
