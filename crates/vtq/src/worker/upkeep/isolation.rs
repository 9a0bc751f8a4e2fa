//! Shows other workers that this one isolates a suspect. `sql/core/isolation.sql` has the rule.

use std::time::{Duration, Instant};

use crate::sql::wire::Interval;
use crate::sql::{self, call};
use crate::worker::connection::Session;
use crate::worker::shared::report::IsolationAnswer;
use crate::worker::shared::state::Shared;

const MAX_DURATION: Duration = Duration::from_secs(9);

/// What the database has of this worker's isolation.
#[derive(Debug, Default)]
pub(crate) struct RecordedIsolation {
    /// `None` while the worker isolates nothing.
    extended_at: Option<Instant>,
}

impl RecordedIsolation {
    /// Asks whether the worker may isolate. It may after an error, because a suspect must never be stranded.
    pub(crate) async fn begin(&mut self, shared: &Shared, session: &mut Session) -> IsolationAnswer {
        let what = "begin an isolation";
        let refusal = session.run(what, |client| async move {
            call::value(
                &*client,
                what,
                sql::BEGIN_ISOLATION,
                &[&&*shared.worker_id, &Interval(duration(shared))],
            )
            .await
        });
        if let Ok(Some(Interval(age))) = refusal.await {
            return IsolationAnswer::Refused(age);
        }
        self.extended_at = Some(Instant::now());
        IsolationAnswer::Granted
    }

    pub(super) async fn tick(&mut self, shared: &Shared, session: &mut Session) {
        if self.extended_at.is_some_and(|at| at.elapsed() >= duration(shared) / 3) {
            self.extended_at = Some(Instant::now());
            extend(shared, session, Some(Interval(duration(shared)))).await;
        }
    }

    pub(crate) async fn end(&mut self, shared: &Shared, session: &mut Session) {
        if self.extended_at.take().is_some() {
            extend(shared, session, None).await;
        }
    }
}

/// How long an isolation still counts after its suspect has crashed the worker. It must not outlast that suspect's lease.
fn duration(shared: &Shared) -> Duration {
    shared.shortest_lease().min(MAX_DURATION)
}

async fn extend(shared: &Shared, session: &mut Session, duration: Option<Interval>) {
    let what = "extend an isolation";
    let extension = session.run(what, |client| async move {
        call::rows(&*client, what, sql::EXTEND_ISOLATION, &[&&*shared.worker_id, &duration]).await
    });
    // After an error, either another extension follows, or the isolation expires.
    let _ = extension.await;
}
