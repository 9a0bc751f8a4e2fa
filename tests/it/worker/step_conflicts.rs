//! Handlers whose steps would give them a wrong answer: lists of children that change, and a sleep beside a wait.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vtq::worker::{Capsule, json as typed};
use vtq::{Context, Failure, JobWithResult};

use super::Fixture;
use super::steps::{fixture, result_of, send};

const DAY: Duration = Duration::from_secs(86_400);

/// Returns its name in upper case. It fails for `x`, and returns nothing for a digit.
#[derive(Serialize, Deserialize)]
struct Render(char);

impl JobWithResult for Render {
    const QUEUE: &'static str = "renders";
    const KIND: Option<&'static str> = Some("render");
    type State = ();
    type Output = Option<char>;

    async fn compute(self, (): &(), _: Context) -> Result<Option<char>, Failure> {
        match self.0 {
            'x' => Err(Failure::permanent("no invoice")),
            name => Ok(name.is_alphabetic().then(|| name.to_ascii_uppercase())),
        }
    }
}

/// Has one list of children for each delivery. Its result shows no value as `-`, and a failure as `!`.
async fn parent(lists: Vec<String>, context: Context) -> Result<(), Failure> {
    let delivery = usize::try_from(context.lease().read_ct)?.min(lists.len());
    let children: Vec<_> = lists[delivery - 1].chars().map(Render).collect();
    let outcomes = match context.call_for_results("render", &children).await {
        Ok(results) => results.into_iter().map(Ok).collect(),
        Err(_) => context.child_outcomes("render")?,
    };
    // The failures are saved here, and the next delivery loads them.
    context.sleep("pause", Duration::from_millis(1)).await?;
    let shown = outcomes.into_iter().map(|outcome| outcome.map_or('!', |result| result.unwrap_or('-')));
    context.set_result(&shown.collect::<String>());
    Ok(())
}

async fn error_class(f: &Fixture, id: i64) -> Option<String> {
    f.queue.wait_for_result(id, DAY).await.unwrap().error_class
}

#[tokio::test]
async fn each_call_gets_its_own_outcome_or_the_parent_fails() {
    let f = fixture().await;
    f.vtq.create::<Render>().await.unwrap();
    let worker =
        f.start_custom(|builder| builder.capsule(Capsule::new(["q"], typed(parent))).job::<Render>(()));

    for (lists, expected) in [
        (&["abca", "caab"][..], "CAAB"),
        (&["axb", "xba", "bax"], "BA!"),
        (&["ab", "yz"], "AB"),
        (&["ab", ""], "AB"),
        (&["123", "234"], "---"),
    ] {
        assert_eq!(result_of(&f, send(&f, &lists).await).await, json!(expected), "{lists:?}");
    }
    for lists in [["abc", "bcd"], ["abc", "c"], ["ab", "zab"], ["axb", "xbc"]] {
        assert_eq!(
            error_class(&f, send(&f, &lists).await).await.as_deref(),
            Some("InvalidStep"),
            "{lists:?}"
        );
    }
    worker.stop().await;
}

#[tokio::test]
async fn longest_list_is_paired() {
    let f = fixture().await;
    let reversed = "
        SELECT (vtq._pair_children(
            'all',
            jsonb_build_object('value', jsonb_agg(n), 'digest', string_agg(n::text, ' ')),
            string_agg(n::text, ' ' ORDER BY n DESC)
        ) -> 'value' = jsonb_agg(n ORDER BY n DESC))::text
        FROM generate_series(1, 10000) AS n";

    assert_eq!(f.text(reversed).await, "true");
}

async fn race(is_sleep_first: bool, context: Context) -> Result<(), Failure> {
    let (wait, sleep) = (context.wait::<Value>("approved", DAY), context.sleep("deadline", DAY));
    if is_sleep_first {
        tokio::select! { biased; slept = sleep => slept, approved = wait => approved.map(drop) }
    } else {
        tokio::select! { biased; approved = wait => approved.map(drop), slept = sleep => slept }
    }
}

#[tokio::test]
async fn sleep_beside_a_wait_is_rejected_by_a_worker_and_in_a_test() {
    let f = fixture().await;
    let worker = f.start(typed(race), |builder| builder);

    for is_sleep_first in [true, false] {
        let in_test = race(is_sleep_first, vtq::testing::context()).await.unwrap_err();

        assert_eq!(in_test.error_class(), Some("InvalidStep"));
        assert!(in_test.message().starts_with(r#"step "deadline" sleeps while step "approved" waits"#));
        assert_eq!(error_class(&f, send(&f, &is_sleep_first).await).await.as_deref(), Some("InvalidStep"));
    }
    worker.stop().await;
}

#[tokio::test]
async fn rejected_sleep_does_not_take_its_branch() {
    static BRANCH_CT: AtomicU32 = AtomicU32::new(0);
    async fn ignore_results(_: bool, context: Context) -> Result<(), Failure> {
        tokio::select! {
            _ = context.wait::<Value>("approved", DAY) => {}
            _ = context.sleep("deadline", DAY) => {}
        }
        BRANCH_CT.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
    let f = fixture().await;
    let worker = f.start(typed(ignore_results), |builder| builder);

    assert_eq!(error_class(&f, send(&f, &true).await).await.as_deref(), Some("InvalidStep"));

    assert_eq!(BRANCH_CT.load(Ordering::SeqCst), 0);
    worker.stop().await;
}
