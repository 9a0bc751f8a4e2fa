//! Every public function that can write is a step of the model, or is listed here with the reason why it is not.

use std::collections::BTreeSet;

use vtq::Vtq;
use vtq_tests::TestDb;

/// The functions that the model calls. Each of them changes a row or an option in the default run.
pub(super) const STEPS: &str = "
    vtq.enqueue
    vtq.send vtq.send_report vtq.send_batch vtq.send_batch_report vtq.read vtq.ack vtq.ack_one vtq.extend vtq.fail
    vtq.defer vtq.release vtq.dead_letter vtq.sweep vtq.set_queue vtq.run_now vtq.run_now_all vtq.cancel vtq.cancel_all
    vtq.move_all vtq.redrive vtq.redrive_all vtq.redrive_batch vtq.redrive_to vtq.redrive_with vtq.dlq_purge
    vtq.dlq_purge_all vtq.undo vtq.fan_out vtq.batch_create vtq.batch_seal vtq.batch_cancel vtq.batch_finish
    vtq.restore pgmq.read pgmq.pop pgmq.delete pgmq.archive pgmq.set_vt";

/// The further steps of the seeds from `FIRST_COPYING_SEED`.
pub(super) const COPYING_STEPS: &str = "vtq.publish vtq.publish_batch vtq.resend";

/// The further steps of the seeds from `FIRST_ADMIN_SEED`.
pub(super) const ADMIN_STEPS: &str =
    "pgmq.purge_queue vtq.drop_queue vtq.rename_queue vtq.redrive_start vtq.redrive_step vtq.interrupt";

/// The further steps of the seeds from `FIRST_STEP_SEED`.
pub(super) const JOB_STEPS: &str = "
    vtq.step_load vtq.step_save vtq.step_start vtq.suspend vtq.step_give_up vtq.signal vtq.redrive_from_start
    vtq.redrive_from_step vtq.signal_by_key vtq.dlq_import
    vtq._answer_steps vtq._suspend_many vtq._reopen_steps vtq._drop_steps vtq._expire_steps";

/// What the rules must also have met in those seeds.
pub(super) const SITUATIONS: &str =
    "saved_failure locked_child swept_orphan dead_middle_level purged_child undo_across_queues second_move";

/// What the rules must have met in the seeds with `KINDS_SEED`.
pub(super) const KEY_SITUATIONS: &str = "waiting_replacement kept_slot awaited_holder";

/// The further step of the seeds from `FIRST_TRY_SEED`, and what the rules must have met in them.
pub(super) const TRY_STEPS: &str = "vtq.redrive_reopening";
pub(super) const TRY_SITUATIONS: &str = "ended_backoff reset_tries kept_failure late_children";

/// The further steps of the seeds with `BY_ID_SEED`. The second needs jobs with steps.
pub(super) const BY_ID_STEPS: &str =
    "vtq.reschedule vtq.reschedule_by_key vtq.cancel_with_undo vtq._cancel_by_payload";
pub(super) const FAMILY_STEPS: &str = "vtq.redrive_family";

/// The further step of the seeds with `ERASING_SEED`.
pub(super) const ERASING_STEPS: &str = "vtq.archive_purge";

/// The model calls this too, but a history is too short for any retention to remove a message.
const STEPS_WITHOUT_WRITES: &str = "vtq.maintain";

/// The functions that only the histories with results call.
const RESULT_STEPS: &str = "vtq.request_result vtq.watch_results vtq.ack_with_result vtq.report_progress";

/// The functions that write messages and are not steps.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("pgmq.drop_queue", "it calls vtq.drop_queue"),
    ("vtq.set_defaults", "it changes options as vtq.set_queue does"),
    (
        "vtq.inline_read vtq.inline_settle",
        "they call vtq.read, vtq.run_now, vtq.sweep and the functions that record outcomes",
    ),
    ("vtq.redrive_with_ancestors", "it calls vtq.redrive"),
    ("vtq.inline_step", "it calls vtq._answer_steps"),
    ("vtq.schedule_run vtq.try_on_dead", "they send through vtq.send"),
    ("pgmq.send pgmq.send_batch pgmq.send_topic pgmq.send_batch_topic", "they send messages without keys"),
    (
        "pgmq.read_with_poll pgmq.read_grouped pgmq.read_grouped_with_poll pgmq.read_grouped_rr
        pgmq.read_grouped_rr_with_poll pgmq.read_grouped_head pgmq.read_grouped_head_with_poll",
        "they are variants of pgmq.read that wait, or that group messages by a header",
    ),
];

/// Volatile functions that write no messages.
const OTHERS: &str = "
    vtq.redrive_stop vtq.redrive_continue
    vtq.backoff vtq.simulate_backoff vtq.create_queue vtq.pause vtq.resume vtq.grant vtq.revoke
    vtq.batch_status vtq.batches vtq.batches_v2 vtq.batch_resolve vtq.results
    vtq.leave vtq.wait vtq.shard vtq.schedule_add vtq.schedule_pause vtq.schedule_remove vtq.schedule_resume
    vtq.schedule_add_v2 vtq.subscribe vtq.unsubscribe vtq.report_deliveries
    pgmq.acquire_queue_lock pgmq.bind_topic pgmq.unbind_topic pgmq.convert_archive_partitioned pgmq.create
    pgmq.create_fifo_index pgmq.create_fifo_indexes_all pgmq.create_non_partitioned pgmq.create_partitioned
    pgmq.create_unlogged pgmq.detach_archive pgmq.disable_notify_insert pgmq.enable_notify_insert
    pgmq.update_notify_insert pgmq.notify_queue_listeners pgmq.metrics pgmq.metrics_all
    vtq.create_token vtq.revoke_token vtq.grant_topic vtq.revoke_topic";

/// The steps that are not among the functions that have written.
pub(super) fn idle_steps<'a>(steps: &'a str, writers: &BTreeSet<String>) -> Vec<&'a str> {
    steps.split_whitespace().filter(|name| !writers.contains(*name)).collect()
}

/// PostgreSQL allows only volatile functions to write.
#[tokio::test]
async fn every_public_function_that_writes_messages_is_a_step_or_an_exception() {
    let db = TestDb::new().await;
    let client = db.client().await;
    client.batch_execute(&Vtq::pgmq_sql()).await.unwrap();
    let sql = "SELECT pronamespace::regnamespace || '.' || proname FROM pg_proc
        WHERE pronamespace::regnamespace::text IN ('vtq', 'pgmq') AND provolatile = 'v' AND proname !~ '^_'";
    let rows = client.query(sql, &[]).await.unwrap();

    let volatile: BTreeSet<&str> = rows.iter().map(|row| row.get(0)).collect();
    let lists = [
        STEPS,
        COPYING_STEPS,
        ADMIN_STEPS,
        JOB_STEPS,
        TRY_STEPS,
        BY_ID_STEPS,
        FAMILY_STEPS,
        ERASING_STEPS,
        STEPS_WITHOUT_WRITES,
        RESULT_STEPS,
        OTHERS,
    ]
    .into_iter()
    .chain(EXCEPTIONS.iter().map(|(names, _)| *names));
    let listed: BTreeSet<&str> =
        lists.flat_map(str::split_whitespace).filter(|name| !name.contains("._")).collect();

    let unlisted: Vec<_> = volatile.difference(&listed).collect();
    assert!(unlisted.is_empty(), "add a step to the model for each of these, or list it here: {unlisted:?}");
    let missing: Vec<_> = listed.difference(&volatile).collect();
    assert!(missing.is_empty(), "these are listed, but are not volatile public functions: {missing:?}");
}
