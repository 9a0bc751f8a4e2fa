//! Every flag that takes a list accepts spaces around its items.

use serde_json::{Value, json};

use crate::support::{Cli, bare, run};

fn options_after(cli: &Cli, flags: &[&str]) -> Value {
    cli.run(&[&["queue", "set", "a", "--json"], flags].concat()).json()["options"].take()
}

#[tokio::test]
async fn lists_accept_spaces() {
    let cli = Cli::with_queues(&["a", "b"]).await;
    cli.sql("SELECT vtq.send('a', '1'), vtq.send('a', '2', delay => '1 h')").await;

    let granted = cli.run(&["grant", "pg_monitor", "--to", "read", "--queue", " a , b", "--json"]).json();
    let revoked = cli.run(&["revoke", "pg_monitor", "--queue", "a, b", "--json"]).json();
    let messages = cli.run(&["messages", "a", "--state", "ready, delayed", "--json"]).json();
    let set = options_after(&cli, &["--priorities", "-1, 0 , 10", "--max-attempts", "9"]);
    let unset = options_after(&cli, &["--unset", "priorities, max-attempts"]);

    assert_eq!([&granted["queues"], &revoked["queues"]], [&json!(["a", "b"]); 2]);
    assert_eq!(messages.as_array().unwrap().len(), 2);
    assert_eq!(set["priorities"], json!([-1, 0, 10]));
    assert_eq!((&unset["priorities"], &unset["max_attempts"]), (&json!([0]), &json!(10)));
}

#[tokio::test]
async fn priorities_can_be_a_range() {
    let cli = Cli::with_queues(&["a"]).await;

    for (flags, first) in [(["--priorities", "-100..100"], -100), (["-o", "priorities=100..-100"], 100)] {
        let levels = &options_after(&cli, &flags)["priorities"];
        assert_eq!((&levels[0], levels.as_array().unwrap().len()), (&json!(first), 201));
    }
    for command in [&["queue", "list"][..], &["queue", "show", "a"]] {
        assert!(cli.run(command).stdout().contains("100..-100"), "{command:?}");
    }
    let mixed = cli.run(&["queue", "set", "a", "--priorities", "200,100..0"]);
    assert!(mixed.stderr().contains("give either a list or one range"), "{}", mixed.stderr());
}

/// The error comes from the last flag, so the lists before it were accepted.
#[test]
fn lists_of_the_web_server_accept_spaces() {
    let error =
        run(bare(&["serve", "--allow", "read, act", "--host", "a.test, b.test", "--color", "blue"])).failed();

    assert!(error.contains("blue"), "{error}");
}

#[tokio::test]
async fn shard_urls_accept_a_comma_before_the_space() {
    let (first, second) = (Cli::with_queues(&["a"]).await, Cli::with_queues(&[]).await);
    let mut command = bare(&["queue", "show", "a", "--shard", "0"]);

    command.env("VTQ_SHARD_URLS", format!("{}, {}", first.db.url(), second.db.url()));

    run(command).done();
}

#[tokio::test]
async fn backoff_of_a_send_delays_the_retries_of_its_messages() {
    let cli = Cli::with_queues(&["orders"]).await;

    cli.run(&["send", "orders", "1", "--backoff", "10h,20h"]).done();
    cli.run_on(&["send", "orders", "--backoff", r#"{"kind": "fixed", "base": 36000, "max": 36000}"#], b"2\n")
        .expect(0);
    cli.run(&["send", "orders", "3"]).done();

    let delayed = "SELECT array_agg(f.vt > now() + interval '8 h' ORDER BY r.msg_id)
        FROM vtq.read('orders', qty => 3) AS r, vtq.fail('orders', r.msg_id, r.read_ct) AS f";
    assert_eq!(cli.sql(delayed).await, "{t,t,f}");
    assert!(cli.run(&["send", "orders", "4", "--backoff", "soon"]).failed().contains("--backoff"));
    assert!(cli.run(&["send", "orders", "4", "--backoff", r#"{"kind": "odd"}"#]).failed().contains("odd"));
}

#[tokio::test]
async fn list_of_durations_is_a_backoff_schedule() {
    let cli = Cli::with_queues(&["a"]).await;

    for (flags, delays) in [
        (["--backoff", "10,60,300"], json!([10, 60, 300])),
        (["--backoff", "500ms, 1 min, 1h 30m"], json!([0.5, 60, 5400])),
        (["--backoff", "30"], json!([30])),
        (["-o", "backoff=1s, 2s"], json!([1, 2])),
    ] {
        let backoff = &options_after(&cli, &flags)["backoff"];

        assert_eq!((&backoff["kind"], &backoff["delays"]), (&json!("list"), &delays), "{flags:?}");
    }
    let simulated = cli.run(&["backoff", "--policy", "10, 60", "--runs", "1", "--json"]).json();
    assert_eq!(simulated["policy"]["delays"], json!([10, 60]));
    let error = cli.run(&["queue", "set", "a", "--backoff", "10, soon"]).failed();
    assert!(error.contains("--backoff") && error.contains("\"soon\""), "{error}");
}
