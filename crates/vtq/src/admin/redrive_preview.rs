//! The dry run of a retry, for the CLI and the web UI.

use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio_postgres::Row;

use crate::admin::filter::RedriveFilter;
use crate::admin::query::FromRow;
use crate::admin::redrive::{RedriveOptions, Restart};
use crate::error::Result;
use crate::queue::Queue;
use crate::shards::merge::Merge;
use crate::sql::call::column;
use crate::sql::param::Params;

/// The result of `vtq._redrive_preview`.
#[doc(hidden)]
#[derive(Debug, Clone, Default, Deserialize)]
#[non_exhaustive]
pub struct RedrivePreview {
    pub dead_letters: u64,
    pub steps: Vec<RepeatedStep>,
}

/// A saved step that a retry would discard, and the number of dead letters that have it.
#[doc(hidden)]
#[derive(derive_more::Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RepeatedStep {
    #[debug(skip)]
    pub name: String,
    pub kind: String,
    pub state: String,
    pub dead_letters: u64,
}

impl FromRow for RedrivePreview {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(column::<tokio_postgres::types::Json<Self>>(row, 0, what)?.0)
    }
}

impl Merge for RedrivePreview {
    fn merge(&mut self, other: Self) {
        self.dead_letters += other.dead_letters;
        for step in other.steps {
            let key = (&step.name, &step.kind, &step.state);
            match self.steps.iter_mut().find(|known| (&known.name, &known.kind, &known.state) == key) {
                Some(known) => known.dead_letters += step.dead_letters,
                None => self.steps.push(step),
            }
        }
    }
}

impl Queue {
    /// Returns what [`redrive_with`](Self::redrive_with) would repeat for up to `limit` dead letters.
    #[doc(hidden)]
    pub async fn redrive_preview(
        &self,
        limit: u64,
        filter: &RedriveFilter,
        options: &RedriveOptions,
    ) -> Result<RedrivePreview> {
        let statement = "SELECT vtq._redrive_preview($1, $2, $3, $4)";
        let restart = options.restart.as_ref().map(|restart| match restart {
            Restart::FromStart => json!({}),
            Restart::FromStep(name) => json!({ "from_step": name }),
            Restart::Reopen(pattern) => json!({ "reopen": pattern }),
        });
        let mut preview = RedrivePreview::default();
        for shard in self.vtq.all().await? {
            let remainder = i64::try_from(limit - preview.dead_letters).ok();
            let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?, &restart, &remainder];
            preview.merge(self.query("count dead letters of", statement, params).on(shard).await?);
        }
        Ok(preview)
    }
}
