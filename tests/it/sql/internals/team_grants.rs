//! Grants for topics, for queue patterns, and for the schedules and subscriptions of some queues.

use crate::sql::role::Role;
use crate::sql::session::Session;

/// Creates a role and the queue `theirs`, and returns a session that acts as the role. In `setup`, `ROLE` is its name.
async fn team(s: &Session, setup: &str) -> (Session, Role) {
    let role = Role::create(s, "team").await;
    s.run(&format!("SELECT vtq.create_queue('theirs'); {}", setup.replace("ROLE", role.name()))).await;
    let session = s.another().await;
    session.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
    (session, role)
}

async fn publish(s: &Session, arguments: &str) -> Vec<String> {
    s.values(&format!("SELECT queue || '/' || msg_id FROM vtq.publish({arguments})")).await
}

const PAID: &str = "'order.paid', '1'";
const PUBLISHER: &str = "SELECT vtq.grant_topic('order.*', 'ROLE'), vtq.subscribe('theirs', '#')";

#[tokio::test]
async fn subscription_never_changes_who_may_publish() {
    let s = Session::with_queue("{}").await;
    let (shop, role) =
        team(&s, "SELECT vtq.grant_topic('order.*', 'ROLE'), vtq.grant('q', 'ROLE', 'send')").await;

    for (subscriber, expected) in [
        ("", vec![]),
        ("vtq.subscribe('q', '#')", vec!["q/1"]),
        ("vtq.subscribe('theirs', '#')", vec!["q/2", "theirs/1"]),
    ] {
        s.run(&format!("SELECT {subscriber}")).await;

        assert_eq!(publish(&shop, PAID).await, expected);
        let refusal = shop.refusal("SELECT vtq.publish('invoice.sent', '1')").await;
        assert!(refusal.ends_with("lacks the grant publish on topic \"invoice.sent\""), "{refusal}");
    }
    shop.run("BEGIN ISOLATION LEVEL SERIALIZABLE").await;
    assert_eq!(publish(&shop, &format!("{PAID}, group_key => 'g'")).await, ["q/3", "theirs/2"]);
    shop.run("COMMIT").await;

    s.run(&format!("SELECT vtq.revoke_topic('order.*', '{}')", role.name())).await;
    assert_eq!(shop.code(&format!("SELECT vtq.publish({PAID})")).await, "42501");
    role.drop(&s).await;
}

#[tokio::test]
async fn publisher_can_neither_omit_a_subscriber_nor_join_a_batch() {
    let s = Session::with_queue("{}").await;
    let (shop, role) = team(&s, &format!("{PUBLISHER}; SELECT vtq.batch_create()")).await;
    let call = |headers: &str| {
        format!(
            "SELECT vtq._publish_as_owner('order.paid', '{{theirs}}', '{{1}}', {headers}, NULL, NULL, NULL, NULL, NULL, NULL)"
        )
    };

    shop.run(&call("NULL")).await;

    assert_eq!(shop.code(&call(r#"ARRAY['{"vtq_batch_id": 1}'::jsonb]"#)).await, "22023");
    assert_eq!(s.count("vtq.theirs").await, 1);
    role.drop(&s).await;
}

#[tokio::test]
async fn publish_runs_no_trigger_as_the_owner_even_if_its_snapshot_hides_it() {
    let s = Session::with_queue("{}").await;
    let (shop, role) = team(&s, PUBLISHER).await;
    shop.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await;

    s.run(
        "CREATE FUNCTION public.fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'it ran'; END $$;
        CREATE TRIGGER fail BEFORE INSERT ON vtq.theirs EXECUTE FUNCTION public.fail()",
    )
    .await;

    for code in ["40001", "42501"] {
        assert_eq!(shop.code(&format!("SELECT vtq.publish({PAID})")).await, code);
        shop.run("ROLLBACK").await;
    }
    role.drop(&s).await;
}

#[tokio::test]
async fn publisher_of_the_previous_release_keeps_its_topics() {
    let s = Session::with_queue("{}").await;
    let (shop, role) = team(
        &s,
        "SELECT vtq.grant('q', 'ROLE', 'send'), vtq.subscribe('q', 'order.*'), vtq.subscribe('theirs', 'invoice.*');
        DROP TABLE vtq._role_grant; DELETE FROM vtq._migration WHERE version = 28",
    )
    .await;

    vtq::Vtq::connect(s.url()).await.unwrap().migrate().await.unwrap();
    s.run("SELECT vtq.subscribe('theirs', '#')").await;

    assert_eq!(publish(&shop, PAID).await, ["q/1", "theirs/1"]);
    assert_eq!(shop.code("SELECT vtq.publish('invoice.sent', '1')").await, "42501");
    s.run(&format!("SELECT vtq.revoke_topic('#', '{}')", role.name())).await;
    assert_eq!(shop.code(&format!("SELECT vtq.publish({PAID})")).await, "42501");
    role.drop(&s).await;
}

#[tokio::test]
async fn unique_key_applies_to_each_copy_separately() {
    let s = Session::with_queue("{}").await;
    let kinds = "SELECT vtq.subscribe('q', '#', kind) FROM unnest('{NULL,mail,sms}'::text[]) AS kind";
    let (shop, role) = team(&s, &format!("{PUBLISHER}; {kinds}")).await;
    let once = format!("{PAID}, unique_key => 'paid/7', unique_for => '1 day'");
    let first = publish(&shop, &once).await;
    s.run("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q', qty => 2)").await;

    assert_eq!(first, ["q/1", "q/2", "q/3", "theirs/1"]);
    assert_eq!(publish(&shop, &once).await, first);

    s.run("SELECT vtq.cancel('theirs', 1)").await;
    assert_eq!(publish(&shop, &once).await[..3], first[..3]);
    assert_eq!((s.count("vtq.q").await, s.count("vtq.theirs").await), (1, 1));
    assert_eq!(shop.code(&format!("SELECT vtq.publish({PAID}, unique_for => '1 day')")).await, "22023");
    role.drop(&s).await;
}

#[tokio::test]
async fn pattern_covers_present_created_and_renamed_queues_until_it_is_revoked() {
    let s = Session::with_queue("{}").await;
    let (shop, role) = team(
        &s,
        "SELECT vtq.create_queue('shop_a'); SELECT vtq.grant('shop_*', 'ROLE', p) FROM unnest('{send,work,plan}'::text[]) AS p;
        SELECT vtq.create_queue('shop_b'), vtq.create_queue('shopping'), vtq.rename_queue('q', 'shop_c')",
    )
    .await;
    let name = role.name();

    for queue in ["shop_a", "shop_b", "shop_c"] {
        shop.run(&format!(
            "SELECT vtq.send('{queue}', '1'), vtq.read('{queue}'), vtq.subscribe('{queue}', 'a')"
        ))
        .await;
    }
    assert_eq!(shop.code("SELECT vtq.send('shopping', '1')").await, "42501");
    assert_eq!(s.code(&format!("SELECT vtq.revoke('shop_a*', '{name}')")).await, "22023");
    assert_eq!(s.code(&format!("SELECT vtq.grant('Shop*', '{name}', 'send')")).await, "22023");

    s.run(&format!("SELECT vtq.revoke('shop_*', '{name}'); SELECT vtq.create_queue('shop_d')")).await;

    let privileges = format!("pg_shdepend WHERE refobjid = '{name}'::regrole");
    assert_eq!((s.count(&privileges).await, s.count("vtq._role_grant").await), (0, 0));
    role.drop(&s).await;
}

#[tokio::test]
async fn pattern_outlasts_the_last_queue_but_not_drop_owned() {
    let s = Session::with_queue("{}").await;
    let (shop, role) = team(
        &s,
        "SELECT vtq.grant('shop_*', 'ROLE', 'send'); SELECT vtq.grant('q', 'ROLE', 'send'); SELECT vtq.revoke('q', 'ROLE');
        SELECT vtq.create_queue('shop_a')",
    )
    .await;
    let name = role.name();
    shop.run("SELECT vtq.send('shop_a', '1')").await;

    s.run(&format!(
        "DROP OWNED BY {name}; SELECT vtq.create_queue('shop_b');
        SELECT vtq.grant('mail_*', '{name}', 'send'); SELECT vtq.create_queue('shop_c')"
    ))
    .await;

    for queue in ["shop_b", "shop_c"] {
        assert_eq!(shop.code(&format!("SELECT vtq.send('{queue}', '1')")).await, "42501", "{queue}");
    }
    role.drop(&s).await;
}

#[tokio::test]
async fn grant_plan_changes_only_the_schedules_and_subscriptions_of_its_queues() {
    let s = Session::with_queue("{}").await;
    let (planner, role) = team(
        &s,
        "SELECT vtq.grant('q', 'ROLE', p) FROM unnest('{plan,send}'::text[]) AS p; SELECT vtq.grant('theirs', 'ROLE', 'send');
        SELECT vtq.schedule_add('theirs', '@daily', 'theirs', '1')",
    )
    .await;
    let calls = |name: &str| {
        [
            "schedule_add('NAME', '@hourly', 'NAME', 'null')",
            "schedule_add('NAME', '@daily', 'q', '2')",
            "schedule_pause('NAME')",
            "schedule_resume('NAME')",
            "schedule_run('NAME')",
            "schedule_remove('NAME')",
            "subscribe('NAME', 'a')",
            "unsubscribe('NAME', 'a')",
        ]
        .map(|call| format!("SELECT vtq.{}::text", call.replace("NAME", name)))
    };

    let mut results = Vec::new();
    for (own, foreign) in calls("q").iter().zip(calls("theirs")) {
        results.push(planner.value::<String>(own).await);
        let refusal = planner.refusal(&foreign).await;
        assert!(refusal.ends_with("lacks the grant plan on queue \"theirs\""), "{foreign}: {refusal}");
    }

    assert_eq!(results.join(" "), "true false true true 1 true true true");
    s.run(&format!("SELECT vtq.grant('*', '{}', 'plan')", role.name())).await;
    assert!(planner.value::<bool>("SELECT vtq.schedule_remove('theirs')").await);
    role.drop(&s).await;
}
