//! Stops a worker whose credentials have expired, so that its supervisor starts it with new ones.

use std::time::Duration;

use tokio::time::sleep;
use vtq::worker::{Condition, WorkerHealth};
use vtq::{ErrorKind, Vtq};

const INTERVAL: Duration = Duration::from_secs(1);
/// A pooler can reject a single login while it reloads its users.
const MAX_REJECTIONS: u32 = 5;

/// Runs until the database has rejected several logins in a row. It connects only while the worker cannot.
pub(super) async fn give_up_when_rejected(vtq: Vtq, health: WorkerHealth) {
    let mut rejections = 0;
    loop {
        sleep(INTERVAL).await;
        let is_cut_off = matches!(health.condition(), Condition::Disconnected | Condition::PasswordRejected);
        let error = if is_cut_off { vtq.dedicated().await.err() } else { None };
        let Some(error) = error.filter(|error| error.kind() == ErrorKind::PermissionDenied) else {
            rejections = 0;
            continue;
        };
        rejections += 1;
        if rejections == MAX_REJECTIONS {
            return health
                .give_up(format!("the database rejects the credentials that it started with ({error})"));
        }
    }
}
