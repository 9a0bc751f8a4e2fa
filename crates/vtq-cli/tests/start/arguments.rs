//! The command line of `vtq start`, and a worker that ends by itself.

use std::fs;

use crate::worker::{Worker, World};

#[tokio::test(flavor = "multi_thread")]
async fn usage_errors_are_one_line_and_exit_with_2() {
    let world = World::new().await;
    for (args, words) in [
        (&["--queues", "q"][..], "--exec"),
        (&["--exec", "true"], "--queues"),
        (&["--queues", "q", "--exec", "true", "--pipe", "cat"], "cannot be used with"),
        (&["--queues", "q: many", "--exec", "true"], "in \"q: many\": \"many\" is not a valid concurrency"),
        (&["--queues", "q; Q", "--exec", "true"], "in \"Q\": "),
        (&["--queues", "q", "--exec", " "], "the command is empty"),
        (&["--queues", "q", "--url", "nonsense"], "--url must be a URL"),
        (&["--queues", "q", "--url", "ftp://host/"], "must begin with http:// or https://"),
        (&["--queues", "q, q", "--exec", "true"], "queue `q` is listed more than once"),
        (&["--queues", "nope", "--exec", "true"], "queue \"nope\" does not exist"),
        (
            &["--queues", "nope; q, neither", "--exec", "true"],
            "queues \"nope\", \"neither\" do not exist: create each with: vtq queue create NAME",
        ),
        (&["q", "--exec", "true"], "`vtq start` takes queues as an option: use --queues q"),
        (&["--queues", "q", "mails", "--exec", "true"], "quote the whole list"),
        (&["--queues", "mails", "mail", "--exec", "true"], "quote the whole list"),
        (&["--queues", "q:", "5", "--exec", "true"], "quote the whole list"),
        (&["--queues", "q: 5, mails: 2", "--exec", "true"], "write \"q: 5; mails: 2\""),
        (&["--queues", "q", "--exec", "true", "--vt", "3s", "--heartbeat", "2s"], "too slow for queue `q`"),
        (&["--queues", "q", "--exec", "true", "--no-listen", "--listen-url", "x"], "cannot be used with"),
    ] {
        let ended = Worker::start(&mut world.command(args)).ended().await;

        assert_eq!(ended.code, Some(2), "{args:?}: {}", ended.stderr);
        assert!(ended.stderr.contains(words), "{args:?}: {}", ended.stderr);
        // The startup line precedes the errors that only the database can detect.
        let errors = ended.stderr.lines().filter(|line| !line.contains(" info  starting vtq "));
        assert_eq!(errors.count(), 1, "{args:?}: {}", ended.stderr);
        assert_eq!(ended.stdout, "", "{args:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn once_exits_with_0_on_an_empty_queue() {
    let world = World::new().await;

    let ended = world.once(&["--exec", "true", "--no-listen"]).await;

    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert!(ended.stderr.contains("stopped: 0 done"), "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn once_processes_all_ready_messages_of_each_worker_pool() {
    let world = World::new().await;
    world.client.batch_execute("SELECT vtq.create_queue('urgent'), vtq.create_queue('mails')").await.unwrap();
    world
        .client
        .batch_execute(
            "SELECT vtq.send(queue, '1') FROM unnest(ARRAY['q', 'urgent', 'mails']) AS queue, \
        generate_series(1, 30)",
        )
        .await
        .unwrap();
    let delayed = "SELECT vtq.send('q', '2', delay => interval '1 hour')";
    world.client.batch_execute(delayed).await.unwrap();

    let args = ["--queues", "urgent: 5; q, mails: 10", "--once", "--exec", "echo $VTQ_QUEUE >> seen"];
    let ended = Worker::start(&mut world.command(&args)).ended().await;

    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert!(ended.stderr.contains("with --exec for queues urgent: 5; q, mails: 10"), "{}", ended.stderr);
    assert!(ended.stderr.contains("stopped: 90 done"), "{}", ended.stderr);
    assert_eq!(fs::read_to_string(world.path("seen")).unwrap().lines().count(), 90);
    assert_eq!(world.count("vtq.q").await, 1);
}
