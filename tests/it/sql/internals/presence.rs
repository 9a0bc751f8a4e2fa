//! The backend and the lease of a worker that sends no heartbeat during a job.

use crate::sql::session::Session;

/// No backend has this process ID.
const ENDED: i32 = 999_999_999;

async fn with_running_job() -> Session {
    let s = Session::with_queue("{}").await;
    s.send().await;
    s.run("SET vtq.worker = 'php'; SELECT vtq.read('q', '1 h')").await;
    s
}

/// Returns whether the job's reader is connected, and for how many seconds its worker may be silent.
async fn presence(s: &Session) -> (Option<bool>, i32) {
    (
        s.value("SELECT vtq._is_reader_connected('q', 1)").await,
        s.value("SELECT extract(epoch FROM vtq._worker_silence('php'))::integer").await,
    )
}

#[tokio::test]
async fn presence_lasts_as_long_as_the_backend_and_the_delivery() {
    let s = with_running_job().await;
    let record = "SELECT vtq._record_presence('php', pg_backend_pid(), '1 h', 'q', 1, 1)";

    s.run(record).await;
    s.run("SELECT vtq.report_progress('q', 1, 1, 50)").await;
    assert_eq!(presence(&s).await, (Some(true), 3610));

    s.run(&format!("UPDATE vtq.q SET backend_pid = {ENDED}; UPDATE vtq._worker SET backend_pid = {ENDED}"))
        .await;
    assert_eq!(presence(&s).await, (Some(false), 120));

    s.run("SELECT vtq.defer('q', 1, 1, '0 s')").await;
    s.read(1).await;
    s.run(record).await;
    assert_eq!(presence(&s).await.0, None);
}

#[tokio::test]
async fn worker_behind_a_pooler_has_its_whole_lease() {
    let s = with_running_job().await;

    s.run(&format!("SELECT vtq._record_presence('php', {ENDED}, '1 h', 'q', 1, 1)")).await;

    assert_eq!(presence(&s).await, (None, 3610));
}
